//! `WATCH` on missing keys.

use coracle_driver::testing::Cluster;
use coracle_engine::command::Watched;
use coracle_engine::testing::show;

use crate::cross_shard::{B, call, cluster_of, eval, multi, run, shard_of, submit, watch};

const KEY: &str = "{w}lock";

fn holds(cluster: &mut Cluster, node: u32, watched: &[Watched], line: &str) -> bool {
    let exec = multi(cluster, watched, &[line.to_owned()]);
    let reply = run(cluster, node, exec);
    assert!(!reply.starts_with('-'), "{line}: {reply}");
    reply != "_"
}

fn come_and_go(cluster: &mut Cluster, key: &str) {
    assert_eq!(call(cluster, 2, &format!("SET {key} 1")), "+OK");
    assert_eq!(call(cluster, 2, &format!("DEL {key}")), ":1");
}

#[test]
fn only_the_creation_of_the_key_breaks_a_watch() {
    let mut cluster = cluster_of(3, 1);
    for (changes, want) in [
        ("SET {w}lock 1,DEL {w}lock", false),
        ("SET {w}lock 1 PX 1", false),
        ("SET {w}lock 1,FLUSHALL", false),
        ("SET {w}lock 1;DEL {w}lock", false),
        ("RPUSH {w}lock 1;LPOP {w}lock;SET elsewhere 1", false),
        ("DEL {w}lock;LPOP {w}lock;SET {w}lock 1 XX;ZADD {w}lock XX 1 a", true),
        ("SET {w}other 1,DEL {w}other,FLUSHALL", true),
    ] {
        let watched = watch(&mut cluster, &[KEY]);
        for change in changes.split(',') {
            if change.contains(';') {
                let script = eval(&cluster, change, &[KEY], false);
                run(&mut cluster, 2, script);
            } else {
                call(&mut cluster, 2, change);
            }
        }
        // A list of this size is read on the replica of the coordinator's node.
        call(&mut cluster, 2, &format!("RPUSH {{w}}list {}", "e".repeat(20_000)));
        cluster.run(50);
        let reads = [format!("GET {B}"), format!("SUNION {{w}}list {B}")];
        for line in ["INCR {w}n", &format!("INCR {B}"), &reads[0], &reads[1]] {
            let got = [1, 2, 3].map(|node| holds(&mut cluster, node, &watched, line));
            assert_eq!(got, [want; 3], "{changes}, then {line}");
        }
    }
    cluster.assert_replicas_agree();
}

#[test]
fn a_leader_that_lacks_the_watch_misses_no_creation() {
    let mut cluster = cluster_of(3, 2);
    let watched = watch(&mut cluster, &[KEY]);
    come_and_go(&mut cluster, KEY);
    let leader = cluster.leader(shard_of(&cluster, KEY)).expect("a leader").node.get();
    cluster.kill(leader);
    cluster.wait_for_leaders();
    assert!(!holds(&mut cluster, leader % 3 + 1, &watched, "INCR {w}n"));
    cluster.start(leader);
    cluster.checkpoint(1 << 20);
    (1..=3).for_each(|node| cluster.kill(node));
    (1..=3).for_each(|node| cluster.start(node));
    cluster.wait_for_leaders();
    // A leader that hands over to the preferred one takes its notes with it.
    cluster.run(2500);
    let renewed = watch(&mut cluster, &[KEY]);
    come_and_go(&mut cluster, "{w}other");
    assert!(!holds(&mut cluster, 1, &watched, "INCR {w}n"));
    assert!(holds(&mut cluster, 1, &renewed, "INCR {w}n"));
}

/// The key comes and goes between the fetch of a transaction and its commit.
#[test]
fn the_commit_checks_the_absence_again() {
    let mut cluster = cluster_of(3, 3);
    let leader = cluster.leader(shard_of(&cluster, KEY)).expect("a leader").node.get();
    assert_ne!(shard_of(&cluster, KEY), shard_of(&cluster, B));
    call(&mut cluster, 1, &format!("SET {B} {}", "v".repeat(200)));
    cluster.run(500);
    let watched = watch(&mut cluster, &[KEY]);
    let cores: Vec<_> = cluster.map().cores().collect();
    cores.iter().for_each(|&at| cluster.delay_reads(at, true));
    let exec = multi(&cluster, &watched, &[format!("APPEND {B} v")]);
    let token = submit(&mut cluster, leader, exec);
    cluster.run(20);
    come_and_go(&mut cluster, KEY);
    assert!(cluster.answer(token).is_none());
    cores.iter().for_each(|&at| cluster.delay_reads(at, false));
    assert_eq!(show(&cluster.wait(token)), "_");
}
