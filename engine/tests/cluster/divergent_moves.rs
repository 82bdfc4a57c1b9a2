//! A move does not spread a replica that differs from the others.

use coracle_driver::testing::{Cluster, ClusterOptions};
use coracle_engine::Reply;
use coracle_engine::testing::{addr, show};
use coracle_raft::GroupId;

use crate::moves::{assert_keys, checkpoint, cluster_of, move_to, options, place, restart, voters};

const SHARD: GroupId = GroupId::new(0);
const KEY: &[u8] = b"phantom";

/// One shard on nodes 1 to 3, led by node 1, whose log is too short to fill a replica.
fn cluster() -> Cluster {
    let mut cluster =
        cluster_of(ClusterOptions { groups: 1, segment_bytes: 64 << 10, ..options() }, 3);
    for _ in 0..3 {
        for _ in 0..6 {
            cluster.call(addr(1, 0), &format!("SET filler {}", "x".repeat(30_000)));
        }
        checkpoint(&mut cluster);
    }
    assert_eq!(cluster.leader(0), Some(addr(1, 0)));
    assert!(cluster.core(addr(1, 0)).group_status(SHARD).unwrap().base.get() > 0);
    cluster
}

fn has_key(cluster: &Cluster, node: u32) -> bool {
    cluster.core(addr(node, 0)).version_of(SHARD, KEY).is_some()
}

#[test]
fn a_leader_that_differs_is_found_before_it_is_copied() {
    let mut cluster = cluster();
    cluster.core_mut(addr(1, 0)).stray(KEY).unwrap();
    place(&mut cluster, 1, &[4, 5, 6]);
    assert!(cluster.run_until(20_000, |it| {
        assert!((2..=6).all(|node| !has_key(it, node)), "the key has spread");
        it.is_settled()
    }));
    assert_keys(&mut cluster, 4);
}

#[test]
fn a_wrong_copy_never_votes_and_is_made_again() {
    let mut cluster = cluster();
    place(&mut cluster, 1, &[4, 5, 6]);
    let has_learners =
        |it: &Cluster| !it.core(addr(1, 0)).raft(SHARD).unwrap().membership().learners.is_empty();
    assert!(cluster.run_until(2000, has_learners));
    cluster.core_mut(addr(1, 0)).stray(KEY).unwrap();
    let mut was_copied = false;
    assert!(cluster.run_until(40_000, |it| {
        for node in (4..=6).filter(|&node| has_key(it, node)) {
            was_copied = true;
            assert!(!voters(it, node).contains(&node), "node {node} votes with the key");
        }
        it.is_settled()
    }));
    assert!(was_copied, "the test shows nothing");
    assert_keys(&mut cluster, 4);
}

/// Seed 912461099 of `backup-moves`: no snapshot replaced the checkpoint of the earlier replica,
/// because the new one was filled from the log.
#[test]
fn a_removed_replica_does_not_come_back_with_its_checkpoint() {
    let mut cluster = cluster_of(ClusterOptions { groups: 1, ..options() }, 1);
    move_to(&mut cluster, &[1, 2, 4]);
    cluster.core_mut(addr(4, 0)).stray(KEY).unwrap();
    cluster.checkpoint(1 << 20);
    cluster.run(60);
    restart(&mut cluster, 4..=4);
    assert!(has_key(&cluster, 4), "the test shows nothing");
    move_to(&mut cluster, &[1, 2, 3]);
    move_to(&mut cluster, &[1, 2, 4]);
    assert!(!has_key(&cluster, 4));
    restart(&mut cluster, 4..=4);
    assert!(!has_key(&cluster, 4), "the key is back");
    assert_keys(&mut cluster, 4);
}

#[test]
fn two_survivors_that_differ_are_not_copied_until_the_key_is_written() {
    let mut cluster = cluster();
    cluster.kill(3);
    cluster.core_mut(addr(1, 0)).stray(KEY).unwrap();
    place(&mut cluster, 1, &[1, 2, 4]);
    cluster.run(3000);
    assert_eq!(voters(&cluster, 1), [1, 2, 3]);
    assert!(cluster.core(addr(4, 0)).raft(SHARD).is_none());
    assert!(cluster.core(addr(1, 0)).report().led[0].is_undecided);
    assert_eq!(cluster.call(addr(1, 0), "SET phantom right"), Reply::OK);
    cluster.wait_for_moves();
}

#[test]
fn a_lost_node_is_replaced_beside_a_replica_that_is_known_to_differ() {
    let mut cluster = cluster();
    cluster.core_mut(addr(2, 0)).stray(KEY).unwrap();
    cluster.core_mut(addr(1, 0)).check_soon();
    assert!(cluster.run_until(2000, |it| it.core(addr(2, 0)).has_diverged(SHARD)));
    cluster.run(100);
    cluster.kill(3);
    place(&mut cluster, 1, &[1, 2, 4]);
    cluster.wait_for_moves();
    assert!(!has_key(&cluster, 4));
}

#[test]
fn a_shard_does_not_shrink_onto_a_replica_that_differs() {
    let mut cluster = cluster();
    cluster.core_mut(addr(3, 0)).stray(KEY).unwrap();
    place(&mut cluster, 1, &[3]);
    cluster.run(3000);
    assert_eq!(voters(&cluster, 1), [1, 2, 3]);
}

/// The write stays in the log, so a learner that got the log applied it, and differed for good.
#[test]
fn a_write_that_a_lone_replica_gave_up_reaches_no_new_one() {
    let options = ClusterOptions { nodes: 1, groups: 1, ..options() };
    let mut cluster = Cluster::with_config(options, |config| {
        (config.value_cache_bytes_max, config.computed_bytes_max) = (0, 0);
    });
    cluster.wait_for_leaders();
    cluster.add_spare(1);
    let at = addr(1, 0);
    // Its result is in no entry of the log, so it is read from the disk.
    for command in [format!("SET key bad{}", "0".repeat(200)), "APPEND key 1".to_owned()] {
        cluster.call(at, &command);
    }
    cluster.run(200);
    cluster.damage_values(at, b"bad0");
    assert!(show(&cluster.call(at, "APPEND key 2")).starts_with("-UNCERTAIN"));
    cluster.mend_values(at);
    place(&mut cluster, 1, &[1, 2]);
    let is_moved = cluster.run_until(900, Cluster::is_settled);
    assert!(is_moved, "the first copy is wrong");
    cluster.assert_replicas_agree();
}
