//! An edit of a string logs its change, also in a script, a transaction or a batch.

use coracle_driver::testing::{Cluster, ClusterOptions};
use coracle_engine::set_tiny_limits;
use coracle_engine::testing::{addr, show};
use coracle_raft::Record;

use crate::connection_order::{Connection, spread};
use crate::cross_shard::{
    A, B, C, assert_nothing_is_left, call, cluster_of, command, multi, run, submit,
};
use crate::passes::{begin, script};
use crate::shared_batches::{TICK, committed};

/// Bytes of all entries in the log of node 1.
fn logged(cluster: &mut Cluster) -> usize {
    cluster.run(5 * TICK);
    let bytes = |it| if let Record::Entry { entry, .. } = it { entry.payload.len() } else { 0 };
    cluster.disk(addr(1, 0)).into_iter().map(bytes).sum()
}

#[test]
fn edits_log_their_change_and_survive_restarts() {
    let mut cluster = cluster_of(3, 1);
    cluster.add_spare(1);
    // `B` gets the same edits as plain commands, and stays one value.
    for key in [A, B] {
        call(&mut cluster, 1, &format!("SETRANGE {key} 102390 end"));
    }
    call(&mut cluster, 1, &format!("PEXPIREAT {A} 9000000000000"));
    script(&mut cluster, 1, &format!("SETBIT {A} 0 0"), &[A]);
    for node in 1..=4 {
        let edits = [
            format!("SETBIT # 70000{node} 1"),
            format!("BITFIELD # INCRBY u16 32760 {node} GET u8 0 SET u8 400000 {node}"),
            format!("SETRANGE # 8190 node{node}"),
            "APPEND # tail".to_owned(),
            "GETRANGE # -6 -1".to_owned(),
        ];
        for way in ["script", "undeclared", "transaction", "pipeline"] {
            let want = edits.each_ref().map(|it| call(&mut cluster, 1, &it.replace('#', B)));
            let mut lines = Vec::from_iter(edits.iter().map(|it| it.replace('#', A)));
            lines.extend(spread(&cluster, "INCR #", 8));
            let (before, transactions) = (logged(&mut cluster), committed(&cluster));
            let got = match way {
                "script" => script(&mut cluster, node, &lines.join(";"), &[A]),
                "undeclared" => script(&mut cluster, node, &lines.join(";"), &[C]),
                "transaction" => {
                    let exec = multi(&cluster, &[], &lines);
                    run(&mut cluster, node, exec)
                }
                _ => Connection::open(&mut cluster, node).call(&mut cluster, &lines).join(" "),
            };
            assert!(got.contains(&want.join(" ")), "{way} at {node}: {got}, not {want:?}");
            let bytes = logged(&mut cluster) - before;
            assert!(bytes < 3000, "{way} at {node}: {bytes} bytes");
            assert_eq!(committed(&cluster), transactions + 1, "{way} at {node}");
        }
    }
    for _ in ["from the log", "from a checkpoint"] {
        (1..=3).for_each(|node| cluster.kill(node));
        (1..=3).for_each(|node| cluster.start(node));
        cluster.wait_for_leaders();
        let [split, whole] = [A, B].map(|key| call(&mut cluster, 2, &format!("GET {key}")));
        assert!(split == whole && split.ends_with("tail"));
        assert_eq!(call(&mut cluster, 3, &format!("PEXPIRETIME {A}")), ":9000000000000");
        assert_nothing_is_left(&mut cluster);
        cluster.checkpoint(1 << 20);
    }
}

#[test]
fn all_commands_answer_as_on_one_value() {
    // A sparse HyperLogLog with a run for each register.
    let value = [&b"HYLL\x01\0\0\0\0\0\0\0\0\0\0\x80"[..], &[0; 16_384]].concat();
    let mut cluster = cluster_of(3, 1);
    let lines = "GETDEL #;GETSET # v;GETEX # EX 900;SET # v NX GET;MGET # other;STRLEN #;DUMP #;\
        APPEND # ;APPEND # x;SETRANGE # 30000 x;SETBIT # 9 1;BITFIELD # INCRBY i64 32740 -1;\
        BITCOUNT #;BITPOS # 1 5;GETRANGE # 4090 4100;INCR #;INCRBYFLOAT # 1;TYPE #;LPUSH # x;\
        OBJECT ENCODING #;PFADD # a b;PFADD #;PFCOUNT #;PFMERGE # other;BITOP NOT # #;\
        LCS # other;RENAME # {#}new;COPY # new REPLACE;SORT #";
    for (line, is_queued) in lines.split(';').flat_map(|line| [(line, false), (line, true)]) {
        let [split, whole] = [A, B].map(|key| {
            let set = cluster.submit(addr(1, 0), &[b"SET", key.as_bytes(), &value]);
            cluster.wait(set);
            if key == A {
                script(&mut cluster, 1, &format!("SETRANGE {A} 0 H"), &[A]);
            }
            let line = line.replace('#', key);
            let sent = match is_queued {
                true => multi(&cluster, &[], &[line]),
                false => command(&cluster, &line),
            };
            let reply = run(&mut cluster, 2, sent);
            (reply, cluster.call(addr(3, 0), &format!("DUMP {key}")))
        });
        assert!(split == whole, "{line}: {:.80}, not {:.80}", split.0, whole.0);
    }
    assert_nothing_is_left(&mut cluster);
}

#[test]
fn strings_stay_whole_when_memory_is_short() {
    let mut cluster = cluster_of(3, 1);
    call(&mut cluster, 1, &format!("LPUSH list {}", "x".repeat(450_000)));
    cluster.core_mut(addr(1, 0)).set_memory_budget(1 << 20);
    for bit in [160_000, 1] {
        let before = logged(&mut cluster);
        assert_eq!(script(&mut cluster, 1, &format!("SETBIT {A} {bit} 1"), &[A]), "[:0]");
        assert!(logged(&mut cluster) - before > 20_000);
    }
}

#[test]
fn a_pipeline_splits_more_strings_than_one_batch_can_fetch() {
    let options = ClusterOptions { segment_bytes: 32 << 20, ..Default::default() };
    let mut cluster = Cluster::new(options);
    cluster.configuration();
    cluster.run(300);
    let lines = spread(&cluster, "SETBIT # 16000000 1", 8);
    lines.iter().for_each(|line| drop(call(&mut cluster, 1, line)));
    let client = Connection::open(&mut cluster, 1);
    assert_eq!(client.call(&mut cluster, &lines), [":1"; 8]);
    let before = committed(&cluster);
    assert_eq!(client.call(&mut cluster, &lines), [":1"; 8]);
    assert_eq!(committed(&cluster), before + 1);
}

/// No entry may edit a long string, which a few bytes on their way can make of a split one.
#[test]
fn a_plain_edit_follows_a_script_that_makes_the_string_long() {
    set_tiny_limits(true);
    let mut cluster = cluster_of(3, 1);
    let leader = cluster.leader(0).unwrap().node.get();
    for steps in 0..12 {
        script(&mut cluster, leader, &format!("DEL {A};SETRANGE {A} 16380 x"), &[A]);
        cluster.run(5 * TICK);
        let append = begin(&mut cluster, leader, &format!("APPEND {A} 12345678"), &[A]);
        cluster.run(steps);
        let edit = command(&cluster, &format!("SETBIT {A} 1 1"));
        let edit = submit(&mut cluster, leader, edit);
        assert_eq!([append, edit].map(|it| show(&cluster.wait(it))), ["[:16389]", ":0"]);
    }
    assert_nothing_is_left(&mut cluster);
}
