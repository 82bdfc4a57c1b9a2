//! Transactions that their prepares commit (`docs/internals/one-round.md`). Node 4 coordinates and
//! holds nothing. Node 1 leads the shard of `A`, which decides, and node 2 that of `B`.

use coracle_driver::testing::Cluster;
use coracle_engine::testing::{addr, show};
use coracle_engine::{FeatureLevel, Token};
use coracle_raft::{GroupId, NodeId};

use crate::backups::{cut_around, read};
use crate::cross_shard::{
    A, B, assert_nothing_is_left, call, cluster_at, cluster_of, command, multi, submit, total,
};
use crate::locked_reads;
use crate::shared_batches::{TICK, replies};
use crate::two_phase::leader_of;

fn cluster() -> Cluster {
    let cluster = locked_reads::cluster();
    assert_eq!([A, B].map(|key| leader_of(&cluster, key)), [1, 2]);
    cluster
}

/// Runs until both leaders have appended their prepares.
fn prepare(cluster: &mut Cluster) -> Token {
    let both = multi(cluster, &[], &[A, B].map(|key| format!("INCR {key}")));
    let before = total(cluster, |it| it.proposals);
    let token = submit(cluster, 4, both);
    assert!(cluster.run_until(100, |it| total(it, |it| it.proposals) == before + 2));
    token
}

/// The client has its reply, and these nodes never hear of the outcome.
fn commit_without(cluster: &mut Cluster, nodes: &[u32]) {
    let token = prepare(cluster);
    nodes.iter().for_each(|&node| cluster.mute(4, node));
    assert_eq!(show(&cluster.wait(token)), "[:1 :1]");
    cluster.run(6 * TICK);
    cluster.pause(4, true);
}

fn values(cluster: &mut Cluster) -> String {
    call(cluster, 3, &format!("MGET {A} {B}"))
}

#[test]
pub(super) fn a_commit_outlives_its_coordinator() {
    for nodes in [&[1, 2][..], &[1], &[2]] {
        let mut cluster = cluster();
        commit_without(&mut cluster, nodes);
        assert_eq!(values(&mut cluster), "[$1 $1]", "lost without {nodes:?}");
        assert_nothing_is_left(&mut cluster);
    }
}

#[test]
pub(super) fn a_missing_prepare_aborts_all() {
    for node in [1, 2] {
        let mut cluster = cluster();
        cluster.mute(4, node);
        let mset = command(&cluster, &format!("MSET {A} 7 {B} 7"));
        submit(&mut cluster, 4, mset);
        cluster.run(TICK);
        cluster.pause(4, true);
        assert_eq!(values(&mut cluster), "[$0 $0]", "half of it without {node}");
        assert_nothing_is_left(&mut cluster);
    }
}

/// The prepare of `B` comes back, because its leader hands over. It is sent again when the next
/// leader has appended the inquiry, and has not applied it.
#[test]
pub(super) fn a_prepare_behind_an_inquiry_does_not_count() {
    let mut cluster = cluster();
    assert!(cluster.core_mut(addr(2, 0)).transfer_leadership(GroupId::new(1), NodeId::new(3)));
    let mset = command(&cluster, &format!("MSET {A} 7 {B} 7"));
    let token = submit(&mut cluster, 4, mset);
    cluster.pause(4, true);
    assert!(cluster.run_until(800, |it| total(it, |it| it.transactions_recovered) > 0));
    (1..=3).for_each(|node| cluster.freeze_disk(node, true));
    cluster.run(5);
    cluster.pause(4, false);
    cluster.run(2 * TICK);
    (1..=3).for_each(|node| cluster.freeze_disk(node, false));
    assert_eq!(show(&cluster.wait(token)), "+OK");
    assert_eq!(values(&mut cluster), "[$7 $7]", "lost");
    assert_nothing_is_left(&mut cluster);
}

#[test]
pub(super) fn a_coordinator_without_a_vote_learns_of_the_commit() {
    let mut cluster = cluster();
    let token = prepare(&mut cluster);
    cluster.mute(2, 4);
    cluster.pause(4, true);
    cluster.run(2 * TICK);
    assert_eq!(values(&mut cluster), "[$1 $1]");
    cluster.cut(2, 4);
    cluster.pause(4, false);
    cluster.heal();
    assert_eq!(show(&cluster.wait(token)), "[:1 :1]", "twice");
    assert_nothing_is_left(&mut cluster);
}

#[test]
fn a_shard_that_does_not_answer_keeps_no_other_locked() {
    let mut cluster = cluster();
    cluster.mute(4, 2);
    let mset = command(&cluster, &format!("MSET {A} 7 {B} 7"));
    submit(&mut cluster, 4, mset);
    cluster.run(TICK);
    let began = cluster.steps();
    assert_eq!(call(&mut cluster, 1, &format!("GET {A}")), "$0");
    assert!(cluster.steps() < began + 16 * TICK, "it has waited for the recovery");
}

#[test]
pub(super) fn a_backup_has_a_commit_that_no_shard_knows() {
    let mut cluster = cluster();
    commit_without(&mut cluster, &[1, 2]);
    let views = cut_around(&mut cluster, 1000, |_| {}).unwrap();
    let keys = read(&mut cluster, &views).unwrap();
    assert_eq!([&keys[A], &keys[B]], ["1", "1"], "lost");
}

#[test]
pub(super) fn a_backup_lacks_a_transaction_that_is_withdrawn_after_its_cut() {
    let mut cluster = cluster();
    prepare(&mut cluster);
    cluster.mute(2, 4);
    let views = cut_around(&mut cluster, 1000, |it| it.run(8 * TICK)).unwrap();
    let keys = read(&mut cluster, &views).unwrap();
    assert_eq!([&keys[A], &keys[B]], ["0", "0"], "withdrawn");
}

/// Each is first in the shard that its own node leads.
#[test]
pub(super) fn of_two_crossed_transactions_the_younger_waits() {
    let mut cluster = cluster();
    let tokens = [1, 2].map(|node| {
        let mset = command(&cluster, &format!("MSET {A} {node} {B} {node}"));
        submit(&mut cluster, node, mset)
    });
    let are_done = |it: &Cluster| tokens.iter().all(|&token| it.answer(token).is_some());
    assert!(cluster.run_until(4 * TICK, are_done), "slow");
    assert_eq!(replies(&mut cluster, tokens.into()), ["+OK"; 2]);
    assert_eq!(total(&cluster, |it| it.transaction_conflicts), 1, "conflicts");
}

/// A prepare and an outcome in each shard. The nodes of 0.5.0 need a decision between them.
#[test]
fn only_a_cluster_of_the_newest_level_commits_in_one_round() {
    for (mut cluster, before_reply) in
        [(cluster_of(3, 1), 2), (cluster_at(FeatureLevel::OLDEST, 3, 1), 3)]
    {
        let (mset, before) = (format!("MSET {A} 1 {B} 1"), total(&cluster, |it| it.proposals));
        assert_eq!(call(&mut cluster, 3, &mset), "+OK");
        assert_eq!(total(&cluster, |it| it.proposals), before + before_reply);
        assert_nothing_is_left(&mut cluster);
    }
}
