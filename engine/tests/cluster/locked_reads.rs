//! Reads that wait for one lock while other transactions come and go.

use coracle_driver::testing::Cluster;
use coracle_engine::testing::show;
use coracle_engine::{SlotId, Token};

use crate::cross_shard::{
    A, B, C, assert_nothing_is_left, call, cluster_of, command, multi, multi_once, shard_of,
    submit, total,
};

/// Nodes 4 and 5 hold nothing, so each can stand still with its transaction alone.
pub(super) fn cluster() -> Cluster {
    let mut cluster = cluster_of(3, 1);
    (0..2).for_each(|_| cluster.add_spare(1));
    for node in [4, 5] {
        assert_eq!(call(&mut cluster, node, &format!("MSET {A} 0 {B} 0 {C} 0")), "+OK");
    }
    assert_nothing_is_left(&mut cluster);
    cluster
}

/// A node begins a transaction on two shards, and stands still once so many entries are proposed.
/// With three it is in a session: the bucket of its first key has decided, and the other shard does
/// not hear of that.
pub(super) fn stall(cluster: &mut Cluster, node: u32, lines: &[String], entries: u64) {
    let all = if entries == 3 { multi_once(cluster, lines) } else { multi(cluster, &[], lines) };
    let before = total(cluster, |it| it.proposals);
    submit(cluster, node, all);
    assert!(cluster.run_until(100, |it| total(it, |it| it.proposals) == before + entries));
    cluster.pause(node, true);
    cluster.run(20);
}

/// A read that waits for a transaction of node 4. Meanwhile node 5 commits `INCR A` and `second`,
/// of which the shard of `B` does not hear.
fn overtaken(cluster: &mut Cluster, read: &str, second: String) -> Token {
    stall(cluster, 4, &[format!("INCR {C}"), format!("INCR {{{B}}}first")], 2);
    let read = command(cluster, read);
    let token = submit(cluster, 1, read);
    cluster.run(20);
    stall(cluster, 5, &[format!("INCR {A}"), second], 3);
    assert_eq!(call(cluster, 1, &format!("GET {A}")), "$1");
    assert!(cluster.answer(token).is_none());
    token
}

#[test]
fn a_read_that_sees_a_write_after_a_commit_sees_the_commit() {
    let mut cluster = cluster();
    let read = format!("MGET {{{B}}}first {B} {{{B}}}later");
    let token = overtaken(&mut cluster, &read, format!("INCR {B}"));
    assert_eq!(call(&mut cluster, 1, &format!("SET {{{B}}}later 7")), "+OK");
    cluster.pause(4, false);
    assert_eq!(show(&cluster.wait(token)), "[$1 $1 $7]");
}

#[test]
fn a_read_that_sees_an_expiry_after_a_commit_sees_the_commit() {
    let mut cluster = cluster();
    assert_eq!(call(&mut cluster, 1, &format!("SET {{{B}}}brief 7 PX 1000")), "+OK");
    let read = format!("MGET {{{B}}}first {B} {{{B}}}brief");
    let token = overtaken(&mut cluster, &read, format!("INCR {B}"));
    assert_eq!(call(&mut cluster, 1, &format!("GET {{{B}}}brief")), "$7");
    cluster.advance_wall(1000);
    cluster.pause(4, false);
    assert_eq!(show(&cluster.wait(token)), "[$1 $1 _]");
}

/// A transaction locks its keys that are missing too, and one that has expired may not be removed
/// yet.
#[test]
fn a_lock_does_not_bring_an_expired_key_back_into_a_scan() {
    // The leader looks for expired keys every 40 steps: the lock must come before it does.
    (0..40).step_by(10).for_each(scan_behind_a_lock);
}

fn scan_behind_a_lock(delay: u64) {
    let mut cluster = cluster();
    cluster.run(delay);
    let bucket_of = |key: &str| cluster.map().bucket_of(SlotId::of_key(key.as_bytes()));
    let is_apart = |key: &String| {
        shard_of(&cluster, key) == shard_of(&cluster, B) && bucket_of(key) != bucket_of(B)
    };
    let brief = (0..).map(|number| format!("brief{number}")).find(is_apart).expect("a key");
    assert_eq!(call(&mut cluster, 1, &format!("SET {brief} 7 PX 1000")), "+OK");
    stall(&mut cluster, 4, &[format!("INCR {C}"), format!("INCR {B}")], 2);
    cluster.advance_wall(1000);
    // This moves the log clock, and removes no key of another bucket.
    assert_eq!(call(&mut cluster, 1, &format!("SET {{{B}}}timed 1 PX 100000")), "+OK");
    assert_eq!(call(&mut cluster, 1, &format!("EXISTS {brief}")), ":0");
    let scan = command(&cluster, "KEYS brief*");
    let token = submit(&mut cluster, 1, scan);
    stall(&mut cluster, 5, &[format!("INCR {A}"), format!("DEL {brief}")], 3);
    cluster.pause(4, false);
    assert_eq!(show(&cluster.wait(token)), "[]");
}
