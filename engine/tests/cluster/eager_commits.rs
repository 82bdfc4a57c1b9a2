//! Sole replicas apply entries before they are durable, and nobody sees that
//! (`docs/internals/eager-commits.md`). A frozen disk keeps entries unsynced.

use coracle_control::Change;
use coracle_driver::testing::{Cluster, ClusterOptions};
use coracle_engine::testing::{addr, show};
use coracle_engine::{DiskSpace, EventFilter, Token};
use coracle_raft::GroupId;

use crate::connection_order::Connection;
use crate::cross_shard::{call, command, eval, submit, total};
use crate::key_events::{events, follow};
use crate::shared_batches::{key, replies};

/// Steps that suffice for all that does not wait for a frozen disk. Its leaders still lead then.
const A_WHILE: u64 = 40;

/// With two cores, `b` is on the first, and `c` and `a` are on the second.
pub(super) fn sole(cores: u16) -> Cluster {
    let options = ClusterOptions { nodes: 1, cores, ..Default::default() };
    let mut cluster = Cluster::new(options);
    cluster.configuration();
    cluster.run(300);
    call(&mut cluster, 1, "MSET a 0 b 0 c 0 {b}old 0");
    cluster.run(A_WHILE);
    cluster
}

fn send(cluster: &mut Cluster, line: &str) -> Token {
    let command = match line.strip_prefix("EVAL ") {
        Some(body) => eval(cluster, body, &[], false),
        None => command(cluster, line),
    };
    submit(cluster, 1, command)
}

/// The reply, unless it takes the disk.
fn early_reply(cluster: &mut Cluster, line: &str) -> Option<String> {
    let token = send(cluster, line);
    cluster.run(15);
    cluster.answer(token).map(show)
}

fn lose_power(cluster: &mut Cluster) {
    cluster.kill(1);
    cluster.freeze_disk(1, false);
    cluster.start(1);
    cluster.wait_for_leaders();
}

#[test]
pub(super) fn reads_wait_for_the_disk_only_if_they_show_an_unsynced_entry() {
    let reads =
        ["GET b", "EXISTS a b", "MGET a b", "TTL b", "EVAL GET b", "WATCH b", "DBSIZE", "KEYS *"];
    for (cores, write) in [(1, "INCR b"), (2, "INCR b"), (1, "DEL b"), (1, "EXPIRE b 100")] {
        let mut cluster = sole(cores);
        cluster.freeze_disk(1, true);
        assert_eq!([write, "SET {c}new 1"].map(|it| early_reply(&mut cluster, it)), [None, None]);
        for (read, want) in [
            ("GET {b}old", "$0"),
            ("GET c", "$0"),
            ("EXISTS {c}none", ":0"),
            ("MGET c {b}old", "[$0 $0]"),
            ("EVAL GET {b}old", "[$0]"),
        ] {
            assert_eq!(early_reply(&mut cluster, read).as_deref(), Some(want), "{read} has waited");
        }
        let tokens = reads.map(|read| send(&mut cluster, read));
        cluster.run(A_WHILE);
        for (token, read) in tokens.iter().zip(reads) {
            assert_eq!(cluster.answer(*token), None, "{read} shows the unsynced {write}");
        }
        cluster.freeze_disk(1, false);
        assert!(replies(&mut cluster, tokens.into()).iter().all(|it| !it.starts_with('-')));
    }
}

#[test]
fn a_stalled_disk_makes_writes_uncertain_and_closes_woken_waiters() {
    let mut cluster = sole(1);
    let (connection, pop) = (Connection::open(&mut cluster, 1), send(&mut cluster, "BRPOP q 0"));
    cluster.run(A_WHILE);
    cluster.freeze_disk(1, true);
    let lines = ["INCR b", "GET b", "LPUSH q x", "EVAL INCR a;INCR c"].map(String::from);
    let tokens = connection.send(&mut cluster, &lines);
    let all = replies(&mut cluster, [&tokens[..], &[pop]].concat());
    let codes: Vec<_> = all.iter().filter_map(|it| it.split(' ').next()).collect();
    assert_eq!(codes.join(" "), "-UNCERTAIN -TRYAGAIN -UNCERTAIN -UNCERTAIN -UNCERTAIN");
    assert!(cluster.is_disconnected(pop));
    assert_eq!(cluster.unused_effects(addr(1, 0)).stopped[0], tokens[0]);
    assert_eq!(cluster.core(addr(1, 0)).withheld_bytes(), 0);
}

/// A reply says that all commands before it have taken effect (seeds 940258 and 954896 of `sole`).
#[test]
fn no_read_succeeds_behind_a_write_that_a_crash_would_undo() {
    let reads = [
        "GET {b}old",
        "GET {b}old|STRLEN {b}old",
        "GET c",
        "GET c|GET {b}old",
        "GET a|GET c|GET {b}old|GET a|GET c",
        "MGET c {b}old",
        "SUNION {a}none {c}none {b}none",
        "EVAL GET c;GET {b}old",
        "XREAD BLOCK 1 STREAMS {c}none 0",
        "DBSIZE",
    ];
    let writes = ["INCR b", "MSET b 1 c 1", "EVAL INCR b;GET c"];
    let cases = writes.into_iter().flat_map(|write| reads.map(|reads| (write, reads)));
    let cases = cases.flat_map(|it| [(1, 0, it), (1, 1, it), (2, 0, it), (2, 1, it)]);
    for (cores, pause, (write, reads)) in cases {
        let mut cluster = sole(cores);
        let connection = Connection::open(&mut cluster, 1);
        cluster.freeze_log(addr(1, 0), true);
        let mut tokens = connection.send(&mut cluster, &[write.to_owned()]);
        cluster.run(pause);
        let lines: Vec<_> = reads.split('|').map(String::from).collect();
        tokens.extend(connection.send(&mut cluster, &lines));
        let all = replies(&mut cluster, tokens);
        assert!(
            all.iter().all(|it| it.starts_with('-')),
            "{cores} cores, {write}|{reads}: {all:?}"
        );
    }
}

#[test]
fn unsynced_entries_count_as_writes_in_flight() {
    let mut cluster = sole(1);
    cluster.freeze_disk(1, true);
    let limit = cluster.core(addr(1, 0)).config().inflight_bytes_max;
    let value = vec![b'v'; 512 << 10];
    for _ in 0..limit / value.len() + 2 {
        cluster.submit(addr(1, 0), &[b"SET", b"b", &value]);
        cluster.step();
    }
    assert!(total(&cluster, |it| it.uncommitted_bytes) <= limit as u64);
    assert!(total(&cluster, |it| it.refused_overload) > 0);
}

/// One disk stops at each step of the commands, and the other goes on.
#[test]
pub(super) fn two_logs_keep_whole_transactions_and_a_prefix_of_each_pipeline() {
    let mut cluster = sole(2);
    for (core, step) in (0..16).flat_map(|step| [(0, step), (1, step)]) {
        call(&mut cluster, 1, "MSET b 0 c 0 {b}first 0 {c}second 0");
        cluster.run(A_WHILE);
        // A long value keeps the pipeline from becoming a transaction.
        let first = format!("SET {{b}}first {}", "1".repeat(70_000));
        let lines = [first, "SET {c}second 1".to_owned()];
        Connection::open(&mut cluster, 1).send(&mut cluster, &lines);
        send(&mut cluster, "MSET b 1 c 1");
        cluster.run(step);
        cluster.freeze_log(addr(1, core), true);
        cluster.run(A_WHILE);
        lose_power(&mut cluster);
        assert_eq!(call(&mut cluster, 1, "GET b"), call(&mut cluster, 1, "GET c"), "torn");
        assert_ne!(call(&mut cluster, 1, "MGET {b}first {c}second"), "[$0 $1]", "no prefix");
    }
}

/// A script that may write gets the key at once, and has to verify it if it does not write.
#[test]
pub(super) fn no_reply_shows_an_unsynced_key_of_a_sibling() {
    let mut cluster = sole(2);
    cluster.freeze_log(addr(1, 1), true);
    early_reply(&mut cluster, "INCR c");
    assert_eq!(early_reply(&mut cluster, "EVAL GET c"), None, "unsynced");
}

#[test]
pub(super) fn a_feed_gets_no_event_of_an_unsynced_entry() {
    let mut cluster = sole(1);
    follow(&mut cluster, 1, EventFilter::All);
    assert_eq!(events(&mut cluster, 1), ["gap"]);
    cluster.freeze_disk(1, true);
    early_reply(&mut cluster, "INCR b");
    assert!(cluster.unused_effects(addr(1, 0)).events.is_empty(), "an unsynced event");
    cluster.freeze_disk(1, false);
    assert_eq!(events(&mut cluster, 1), ["IncrBy"]);
}

#[test]
fn the_message_of_a_script_waits_for_its_write() {
    let mut cluster = sole(1);
    cluster.freeze_disk(1, true);
    let script = send(&mut cluster, "EVAL INCR b;PUBLISH news done");
    cluster.run(A_WHILE);
    assert_eq!(cluster.unused_effects(addr(1, 0)).publications.len(), 0);
    cluster.freeze_disk(1, false);
    cluster.wait(script);
    assert_eq!(cluster.unused_effects(addr(1, 0)).publications.len(), 1);
}

#[test]
pub(super) fn no_checkpoint_holds_an_unsynced_entry() {
    let mut cluster = sole(1);
    cluster.freeze_disk(1, true);
    early_reply(&mut cluster, "INCR b");
    for _ in 0..A_WHILE {
        cluster.checkpoint(1 << 20);
        cluster.step();
    }
    assert_eq!(total(&cluster, |it| it.checkpoints), 0, "it is ahead of the log");
    lose_power(&mut cluster);
    assert_eq!(call(&mut cluster, 1, "GET b"), "$0");
}

/// The other shard keeps its single replica, so the core goes on committing eagerly.
#[test]
pub(super) fn a_busy_replica_syncs_before_it_gets_a_learner() {
    let mut cluster = sole(1);
    cluster.add_spare(1);
    let next = cluster.configuration().changed(&Change::Join([(9, vec![2])].into())).unwrap();
    let shard = next.shards.iter().position(|&set| set == 9).unwrap() as u32;
    let line = format!("INCR {}", key(&cluster, shard, 0));
    let store = cluster.core(addr(1, 0)).store_configuration(next, cluster.wall()).unwrap();
    submit(&mut cluster, 1, store);
    for step in 0..2000 {
        cluster.freeze_disk(1, step % 17 > 0);
        send(&mut cluster, &line);
        cluster.step();
        let raft = cluster.core(addr(1, 0)).raft(GroupId::new(shard)).unwrap();
        if !raft.membership().learners.is_empty() {
            return assert!(!raft.has_unsynced_commits(), "the learner gets unsynced entries");
        }
    }
    panic!("the writes keep the shard from moving");
}

#[test]
pub(super) fn a_pipeline_waits_for_a_write_that_is_held() {
    let mut cluster = sole(2);
    let (connection, other) = (Connection::open(&mut cluster, 1), key(&cluster, 2, 0));
    cluster.pause_core(addr(1, 1), true);
    early_reply(&mut cluster, "MSET b 1 c 1");
    connection.send(&mut cluster, &["SET b 2".into(), format!("SET {other} 2")]);
    cluster.run(10);
    assert_eq!(call(&mut cluster, 1, &format!("EXISTS {other}")), ":0", "it has passed");
}

/// Each entry has more than half of a disk write.
#[test]
pub(super) fn a_crash_keeps_all_or_nothing_of_a_one_phase_commit() {
    let mut cluster = sole(1);
    for step in 0..12 {
        let value = "v".repeat((150 << 10) + step);
        send(&mut cluster, &format!("MSET a {value} b {value} c {value}"));
        cluster.run(step as u64 % 6);
        assert_eq!(total(&cluster, |it| it.transactions_decided), 0);
        lose_power(&mut cluster);
        let [a, b, c] = ["a", "b", "c"].map(|key| call(&mut cluster, 1, &format!("STRLEN {key}")));
        assert!(a == b && b == c, "torn");
        cluster.run(200);
    }
}

#[test]
pub(super) fn a_refusal_of_one_shard_keeps_all_from_appending() {
    let mut cluster = sole(1);
    // It has room for removals.
    cluster.set_disk_space(1, DiskSpace::Low);
    cluster.run(A_WHILE);
    let script = send(&mut cluster, "EVAL DEL b;SET c 1");
    assert!(replies(&mut cluster, vec![script])[0].starts_with("-OOM"));
    assert_eq!(call(&mut cluster, 1, "MGET b c"), "[$0 $0]", "torn");
}

#[test]
pub(super) fn no_read_comes_between_the_entries_of_a_one_phase_commit() {
    let mut cluster = sole(1);
    cluster.freeze_disk(1, true);
    early_reply(&mut cluster, "MSET b 1 c 1");
    let read = send(&mut cluster, "MGET b c");
    cluster.run(5);
    cluster.freeze_disk(1, false);
    assert_eq!(show(&cluster.wait(read)), "[$1 $1]", "torn");
}

#[test]
fn a_reply_of_the_driver_waits_for_the_entries_that_it_may_show() {
    let mut cluster = sole(1);
    // It lends its token, since it gets no reply of its own.
    let token = send(&mut cluster, "BRPOP nothing 0");
    cluster.run(A_WHILE);
    assert!(!cluster.core(addr(1, 0)).has_unsynced_entries());
    cluster.freeze_disk(1, true);
    assert_eq!(early_reply(&mut cluster, "SET new 1"), None);
    assert!(cluster.core(addr(1, 0)).has_unsynced_entries());
    cluster.core_mut(addr(1, 0)).withhold_reply(token, coracle_engine::Reply::OK);
    cluster.run(A_WHILE);
    assert_eq!(cluster.answer(token), None);
    cluster.freeze_disk(1, false);
    assert_eq!(replies(&mut cluster, vec![token]), ["+OK"]);
}
