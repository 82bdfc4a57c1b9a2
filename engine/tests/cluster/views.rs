//! Checkpoints and snapshots of one large bucket, taken in many parts while it is written to, and
//! searches in it.

use std::ops::Range;

use coracle_driver::testing::{Cluster, ClusterOptions};
use coracle_engine::testing::{addr, show};
use coracle_engine::{CoreAddr, CoreConfig, Reply, Token};
use coracle_raft::{GroupId, LogIndex};

use crate::checkpoint::base;
use crate::values::long;

/// More than a window of pieces with as many keys as a piece may have.
const KEYS: u32 = 6000;

/// One bucket, all keys in one slot.
fn cluster(seed: u64) -> Cluster {
    let options = ClusterOptions { groups: 1, buckets: 1, seed, ..ClusterOptions::default() };
    let mut cluster = Cluster::new(options);
    cluster.wait_for_log_time();
    cluster
}

/// Adds to some of the keys, so that an entry that is applied twice or never shows; removes others,
/// or has them expire.
fn submit(cluster: &mut Cluster, at: CoreAddr, keys: impl Iterator<Item = u32>) -> Vec<Token> {
    let command = |n: u32| {
        let key = format!("{{t}}{n}");
        let words: &[&[u8]] = match n % 16 {
            3 => &[b"DEL", key.as_bytes()],
            5 => &[b"SET", key.as_bytes(), b"v", b"PX", b"20000"],
            _ => &[b"APPEND", key.as_bytes(), b"x"],
        };
        cluster.submit(at, words)
    };
    keys.map(command).collect()
}

/// The same, and waits for the answers.
fn write(cluster: &mut Cluster, at: CoreAddr, keys: impl Iterator<Item = u32>) {
    for token in submit(cluster, at, keys) {
        let reply = cluster.wait(token);
        assert!(matches!(reply, Reply::Integer(_) | Reply::OK), "{}", show(&reply));
    }
}

/// A node that dies while its only bucket is being written down, or just after, comes back with the
/// same data as the others.
#[test]
pub(super) fn a_large_bucket_is_checkpointed_in_parts_under_writes() {
    for seed in 1..=3 {
        let mut cluster = cluster(seed);
        let leader = cluster.leader(0).unwrap();
        write(&mut cluster, leader, 0..KEYS);
        let victim = leader.node.get() % 3 + 1;
        let at = addr(victim, 0);
        let (mut parts, mut files) = (0, 0);
        while files < 2 {
            let written = cluster.core(at).stats().checkpoints;
            cluster.checkpoint_on(at, 4 << 10);
            let from = parts * 379 % KEYS;
            write(&mut cluster, leader, (from..from + 40).chain(KEYS - from..KEYS - from + 40));
            parts += 1;
            files += cluster.core(at).stats().checkpoints - written;
        }
        assert!(parts > 30, "{parts} parts for two files: the bucket is not taken in parts");
        if seed != 2 {
            (0..15).for_each(|_| cluster.checkpoint_on(at, 4 << 10));
        }
        cluster.kill(victim);
        write(&mut cluster, leader, 100..200);
        cluster.start(victim);
        cluster.assert_replicas_agree();
    }
}

/// A follower gets a bucket piece by piece as it was at one moment, while the leader goes on with
/// it; and again from the start, if everything is removed meanwhile.
#[test]
pub(super) fn a_large_bucket_is_sent_in_parts_under_writes() {
    for seed in 1..=4 {
        let mut cluster = cluster(seed);
        let leader = cluster.leader(0).unwrap();
        let victim = leader.node.get() % 3 + 1;
        cluster.kill(victim);
        write(&mut cluster, leader, 0..KEYS);
        let live = [leader, addr(victim % 3 + 1, 0)];
        while live.iter().any(|&at| base(&cluster, at, 0) < LogIndex::new(u64::from(KEYS) / 2)) {
            cluster.checkpoint(1 << 20);
            write(&mut cluster, leader, 0..1);
        }
        cluster.start(victim);
        let (mut parts, mut sent) = (0, 0);
        while cluster.core(addr(victim, 0)).stats().snapshots_installed == 0 {
            sent += u32::from(cluster.core(leader).is_sending_snapshot(GroupId::new(0)));
            if seed == 4 && sent == 2 {
                cluster.submit(leader, &[b"FLUSHALL"]);
            }
            let from = parts * 379 % KEYS;
            let keys = (from..from + 20).chain(KEYS - from..KEYS - from + 20);
            submit(&mut cluster, leader, keys);
            cluster.run(1);
            parts += 1;
            assert!(parts < 5000, "no snapshot arrives");
        }
        assert!(sent > 5, "seed {seed}: {sent} steps: too few to write much while it is sent");
        cluster.assert_replicas_agree();
    }
}

/// One replica with one bucket.
fn alone(configure: fn(&mut CoreConfig)) -> (Cluster, CoreAddr) {
    let options = ClusterOptions { nodes: 1, groups: 1, buckets: 1, ..ClusterOptions::default() };
    let mut cluster = Cluster::with_config(options, configure);
    cluster.wait_for_leaders();
    (cluster, addr(1, 0))
}

fn set(cluster: &mut Cluster, at: CoreAddr, keys: Range<u32>) {
    let set = |n| cluster.submit(at, &[b"SET", format!("k{n}").as_bytes(), b"v"]);
    let tokens: Vec<_> = keys.map(set).collect();
    tokens.into_iter().for_each(|token| assert_eq!(cluster.wait(token), Reply::OK));
}

/// A step of a checkpoint passes over some keys that came after its bucket was begun, not over all
/// of them.
#[test]
fn new_keys_are_passed_over_in_parts() {
    let (mut cluster, at) = alone(|_| {});
    set(&mut cluster, at, 0..10);
    cluster.checkpoint_on(at, 1);
    set(&mut cluster, at, 10..KEYS);
    let mut steps = 0;
    while cluster.core_mut(at).checkpoint_step(16 << 10) > 0 {
        steps += 1;
    }
    assert!(steps > 5, "{KEYS} keys in {steps} steps");
}

/// The last value of an old segment is looked for in some keys at a time, not in all of them.
#[test]
fn an_old_value_is_found_in_parts() {
    let (mut cluster, at) = alone(|config| config.segment_bytes = u64::MAX);
    assert_eq!(cluster.call(at, &format!("SET old {}", long(1))), Reply::OK);
    set(&mut cluster, at, 0..KEYS);
    let (oldest, mut steps) = (cluster.core(at).oldest_value().unwrap(), 0);
    while cluster.core(at).oldest_value() == Some(oldest) {
        steps += u32::from(cluster.core_mut(at).gc_step(oldest + 1, 4 << 10));
        cluster.run(1);
        assert!(steps < KEYS, "it is not found");
    }
    assert!(steps > 5, "{KEYS} keys in {steps} steps");
}
