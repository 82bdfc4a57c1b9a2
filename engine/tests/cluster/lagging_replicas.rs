//! Commands that would read a replica of their own node, while that is far behind.

use coracle_driver::testing::Cluster;
use coracle_engine::testing::{addr, show};
use coracle_engine::{ReadMode, Via};
use coracle_raft::GroupId;

use crate::cross_shard::{A, B, call, cluster_of, multi, shard_of, submit};
use crate::moves::{checkpoint, move_to, place};

/// `A` is too large to be sent to a coordinator, which therefore prefers its own replica.
fn cluster_with_a_long_list() -> Cluster {
    let mut cluster = cluster_of(3, 1);
    let elements = format!(" {}", "x".repeat(1000)).repeat(80);
    assert_eq!(call(&mut cluster, 1, &format!("RPUSH {A}{elements}")), ":80");
    cluster
}

#[track_caller]
fn assert_commits_within(cluster: &mut Cluster, node: u32, steps: u64) {
    let lines = [format!("LSET {A} 0 y"), format!("SET {B} 1")];
    let token = submit(cluster, node, multi(cluster, &[], &lines));
    cluster.run(steps);
    assert_eq!(cluster.answer(token).map(show).as_deref(), Some("[+OK +OK]"));
}

/// An empty replica takes the founders for the voters, and so a founder's own for one of them.
#[test]
fn a_founder_commits_while_its_shards_come_back() {
    let mut cluster = cluster_with_a_long_list();
    cluster.add_spare(1);
    move_to(&mut cluster, &[1, 2, 4]);
    checkpoint(&mut cluster);
    place(&mut cluster, 1, &[1, 2, 3]);
    let group = GroupId::new(shard_of(&cluster, A));
    let follows = |it: &Cluster| it.core(addr(3, 0)).raft(group).and_then(|it| it.leader());
    assert!(cluster.run_until(2000, |it| follows(it).is_some()));
    cluster.freeze_disk(3, true);
    assert_commits_within(&mut cluster, 3, 150);
}

#[test]
fn a_follower_leaves_reads_to_the_leader_until_it_has_caught_up() {
    let mut cluster = cluster_with_a_long_list();
    move_to(&mut cluster, &[1, 2, 3]);
    cluster.freeze_disk(3, true);
    // The leader then sends it no further entries.
    cluster.run(600);
    (0..5).for_each(|_| assert_commits_within(&mut cluster, 1, 150));
    assert_commits_within(&mut cluster, 3, 500);
    assert_commits_within(&mut cluster, 3, 150);

    cluster.freeze_disk(3, false);
    cluster.run(1000);
    let args = [b"LLEN", A.as_bytes()];
    let token = cluster.submit_as(addr(3, 0), Via::Core, ReadMode::AnyReplica, None, &args);
    assert_eq!(show(&cluster.wait(token)), ":80");
}
