//! A command has the same effect on a replica that cannot read its value, and a record with another
//! version of a value is as good as unreadable.

use coracle_driver::testing::{Cluster, ClusterOptions};
use coracle_engine::command::{Command, SessionLimits, SessionTag, transaction, transaction_once};
use coracle_engine::testing::{addr, show};
use coracle_engine::{CoreAddr, Reply, SlotId, Token};
use coracle_raft::GroupId;

use crate::cross_shard::{call, command, run, submit};
use crate::moves::{checkpoint, place, restart, voters};
use crate::repair::{followers, read_at, set};
use crate::values::long;

/// One shard of two buckets that keeps no long value in memory; its leader and its followers.
fn cluster() -> (Cluster, [CoreAddr; 3]) {
    let options =
        ClusterOptions { groups: 1, buckets: 2, segment_bytes: 128 << 10, ..Default::default() };
    let mut cluster = Cluster::with_config(options, |config| {
        (config.value_cache_bytes_max, config.check_interval_ticks) = (0, 5);
    });
    cluster.configuration();
    cluster.run(300);
    let leader = cluster.leader(0).unwrap();
    let [first, second] = followers(leader);
    (cluster, [leader, first, second])
}

fn assert_equal(cluster: &mut Cluster, nodes: [CoreAddr; 3], key: &str) {
    cluster.assert_replicas_agree();
    let values = nodes.map(|at| read_at(cluster, at, key));
    assert!(values.iter().all(|it| *it == values[0] && !it.starts_with('-')), "{values:?}");
    assert!(cluster.divergences().is_empty(), "{:?}", cluster.divergences());
}

/// Makes a transaction one entry, as earlier releases did with any on one bucket.
fn log(cluster: &mut Cluster, leader: CoreAddr, command: &Command) {
    cluster.core_mut(leader).propose_bytes(GroupId::new(0), command.payload().bytes()).unwrap();
}

#[derive(Clone, Copy, Debug)]
enum Form {
    Plain,
    Transaction,
    Session,
}

/// Each command that takes the bytes of a string on its shard.
#[test]
fn effects_do_not_depend_on_a_readable_disk() {
    let sparse = [&b"HYLL\x01"[..], &[0; 11], &[63; 256]].concat();
    let cases = [
        "PFADD k a",
        "PFADD k",
        "APPEND k !,PFADD k a",
        "SETRANGE k 0 X,PFADD k a",
        "PFADD k a,PFADD k a,PFCOUNT k",
        "SETBIT k 900 1,BITFIELD k OVERFLOW FAIL INCRBY u8 800 250,BITFIELD k GET u8 0",
        "GETEX k EX 900,GETRANGE k 0 80,BITCOUNT k,INCR k,INCRBYFLOAT k 1,STRLEN k",
        "APPEND k !,SET k v NX GET,GETDEL k",
        "DUMP k",
        "APPEND k !,LRANGE k 0 -1",
    ];
    for form in [Form::Plain, Form::Transaction, Form::Session] {
        for (case, value) in cases.iter().flat_map(|it| [(it, &sparse[..]), (it, &[b'.'; 272])]) {
            let (mut cluster, nodes @ [leader, behind, _]) = cluster();
            let Reply::Integer(client) = cluster.call(leader, "KV.SESSION") else {
                panic!("no id")
            };
            let (client, limits) = (client.cast_unsigned(), SessionLimits::default());
            let tag = SessionTag { client, number: 1, acknowledged: 0, limits };
            let token = cluster.submit(leader, &[b"SET", b"k", value]);
            cluster.wait(token);
            cluster.assert_replicas_agree();
            cluster.damage_values(behind, value);
            cluster.isolate(behind.node.get());
            let lines = case.split(',').chain(["APPEND k ?"]);
            let parts: Vec<_> = lines.map(|line| command(&cluster, line)).collect();
            let commands = match form {
                Form::Plain => parts,
                Form::Transaction => vec![transaction(&[], &parts, cluster.wall())],
                Form::Session => vec![transaction_once(&[], &parts, cluster.wall(), tag)],
            };
            for command in commands {
                match form {
                    Form::Plain => drop(run(&mut cluster, leader.node.get(), command)),
                    Form::Transaction | Form::Session => log(&mut cluster, leader, &command),
                }
            }
            cluster.run(30);
            cluster.heal();
            assert_equal(&mut cluster, nodes, "k");
            assert!(
                cluster.core(behind).stats().values_repaired > 0,
                "{form:?} {case}: all readable"
            );
        }
    }
}

/// The snapshot is older than the end of the bucket's line, and must outlast restarts.
#[test]
fn a_bucket_is_repaired_while_it_is_written() {
    for damaged in 0..2 {
        let (mut cluster, nodes) = cluster();
        set(&mut cluster, "k", &long(1));
        cluster.assert_replicas_agree();
        cluster.damage_values(nodes[damaged], long(1).as_bytes());
        let mut acknowledged = Vec::new();
        for line in ["APPEND k !", "PFADD k a", "INCR {k}n"].repeat(100) {
            let command = command(&cluster, line);
            let token = submit(&mut cluster, nodes[2].node.get(), command);
            acknowledged.extend(line.starts_with("INCR").then_some(token));
            cluster.run(1);
        }
        acknowledged.retain(|&token| show(&cluster.wait(token)).starts_with(':'));
        let count: usize = call(&mut cluster, 1, "GET {k}n")[1..].parse().unwrap();
        assert!((acknowledged.len()..=100).contains(&count), "{count}");
        for _ in 0..2 {
            assert_equal(&mut cluster, nodes, "k");
            restart(&mut cluster, 1..=3);
            cluster.wait_for_leaders();
            checkpoint(&mut cluster);
        }
    }
}

/// Only a leader sends snapshots, so each of the two must lead in turn.
#[test]
fn two_replicas_that_need_buckets_of_each_other_go_on() {
    for keys in [["a", "b"], ["b", "a"]] {
        let (mut cluster, [leader, follower, away]) = cluster();
        let buckets = keys.map(|key| cluster.map().bucket_of(SlotId::of_key(key.as_bytes())));
        assert_ne!(buckets[0], buckets[1]);
        for (n, (key, at)) in (0..).zip(keys.into_iter().zip([leader, follower])) {
            set(&mut cluster, key, &long(n + 11));
            cluster.assert_replicas_agree();
            cluster.damage_values(at, long(n + 11).as_bytes());
        }
        cluster.kill(away.node.get());
        for key in keys {
            let parts = ["PFADD", "APPEND"].map(|it| command(&cluster, &format!("{it} {key} !")));
            let both = transaction(&[], &parts, cluster.wall());
            log(&mut cluster, leader, &both);
        }
        cluster.run(100);
        cluster.assert_replicas_agree();
        for (n, key) in (0..).zip(keys) {
            assert_eq!(read_at(&mut cluster, follower, key), format!("${}!", long(n + 11)));
        }
    }
}

/// The index leads to an older value with the same key and length.
#[test]
pub(super) fn a_record_with_another_version_is_repaired() {
    let uses: [fn(&mut Cluster, CoreAddr); 4] = [
        |_, _| {},
        |cluster, at| drop(cluster.call(at, "SETRANGE k 0 0")),
        |cluster, at| {
            (0..40).for_each(|n| set(cluster, "filler", &long(n)));
            for _ in 0..20 {
                cluster.move_values(at, 1 << 20);
                cluster.run(10);
            }
        },
        |cluster, at| cluster.damage_values(followers(at)[1], long(2).as_bytes()),
    ];
    for first_use in uses {
        let (mut cluster, nodes @ [leader, ..]) = cluster();
        set(&mut cluster, "k", &long(1));
        cluster.assert_replicas_agree();
        let old = cluster.core(leader).stored_values().find(|it| it.key == b"k").unwrap();
        set(&mut cluster, "k", &long(2));
        assert_eq!(call(&mut cluster, 1, "EXPIRE k 900"), ":1");
        cluster.assert_replicas_agree();
        cluster.core_mut(leader).misplace(&old);
        first_use(&mut cluster, leader);
        for at in nodes.into_iter().rev() {
            assert_eq!(read_at(&mut cluster, at, "k"), format!("${}", long(2)), "stale at {at}");
        }
        assert_eq!(cluster.core(leader).stats().values_repaired, 1);
    }
}

/// One node whose key `k` has its value on the disk only.
fn lone_replica() -> (Cluster, CoreAddr) {
    let options = ClusterOptions { nodes: 1, groups: 1, buckets: 1, ..Default::default() };
    let mut cluster = Cluster::with_config(options, |config| config.value_cache_bytes_max = 0);
    cluster.configuration();
    cluster.wait_for_leaders();
    set(&mut cluster, "k", &long(1));
    (cluster, addr(1, 0))
}

#[test]
fn a_write_that_a_lone_replica_has_skipped_stays_skipped() {
    let (mut cluster, at) = lone_replica();
    cluster.damage_values(at, long(1).as_bytes());
    assert!(call(&mut cluster, 1, "APPEND k a").starts_with("-UNCERTAIN"));
    cluster.mend_values(at);
    assert_eq!(call(&mut cluster, 1, "APPEND k b"), ":91");
    restart(&mut cluster, 1..=1);
    cluster.wait_for_leaders();
    assert_eq!(call(&mut cluster, 1, "GET k"), format!("${}b", long(1)));
}

#[test]
fn a_lone_replica_skips_no_write_that_it_has_acknowledged() {
    let (mut cluster, at) = lone_replica();
    assert_eq!(call(&mut cluster, 1, "APPEND k a"), ":91");
    restart(&mut cluster, 1..=1);
    cluster.damage_values(at, long(1).as_bytes());
    assert!(cluster.run_until(2000, |it| it.core(at).stats().failed_reads > 0));
    cluster.run(50);
    cluster.mend_values(at);
    assert_eq!(call(&mut cluster, 1, "GET k"), format!("${}a", long(1)));
}

/// Sends a command on a value that no replica can read, and removes all replicas but that of node 1
/// while it waits.
fn left_alone(args: &[&[u8]]) -> (Cluster, CoreAddr, Token) {
    let (mut cluster, nodes) = cluster();
    let at = addr(1, 0);
    set(&mut cluster, "k", &long(1));
    cluster.assert_replicas_agree();
    nodes.into_iter().for_each(|at| cluster.damage_values(at, long(1).as_bytes()));
    place(&mut cluster, 1, &[1]);
    assert!(cluster.run_until(2000, |it| voters(it, 1) == [1]));
    let token = cluster.submit(at, args);
    assert!(cluster.run_until(2000, |it| {
        it.core(at).raft(GroupId::new(0)).is_some_and(|it| it.membership().members().len() == 1)
    }));
    assert!(cluster.core(at).stats().failed_reads > 0 && cluster.answer(token).is_none());
    (cluster, at, token)
}

/// The repair outlived the other replicas, and refused the read for a stale read error.
#[test]
fn a_replica_that_is_left_alone_tries_its_disk_again() {
    let (mut cluster, at, read) = left_alone(&[b"GET", b"k"]);
    cluster.mend_values(at);
    assert_eq!(show(&cluster.wait(read)), format!("${}", long(1)));
}

#[test]
fn a_replica_that_is_left_alone_skips_no_write_that_others_may_have_applied() {
    let (mut cluster, at, _) = left_alone(&[b"APPEND", b"k", b"a"]);
    cluster.run(1000);
    cluster.mend_values(at);
    assert_eq!(call(&mut cluster, 1, "GET k"), format!("${}a", long(1)));
}
