//! Configurations change, and shards move to other nodes.

use coracle_control::{Change, Configuration, Obstacle, Policy};
use coracle_driver::testing::{Cluster, ClusterOptions};
use coracle_engine::command::read_configuration;
use coracle_engine::testing::{addr, show};
use coracle_engine::{DiskSpace, Input, PeerMessage, ReadMode, Reply, Via, WallClocks};
use coracle_raft::{Body, GroupId, LogIndex, Message, NodeId, Term};

const SHARD: GroupId = GroupId::new(0);
const KEYS: usize = 40;

pub(crate) fn options() -> ClusterOptions {
    ClusterOptions { groups: 2, buckets: 4, ..ClusterOptions::default() }
}

fn value(key: usize) -> String {
    format!("{key}.").repeat(1 + key % 3 * 400)
}

/// A cluster with some keys and so many spares.
pub(crate) fn cluster_of(options: ClusterOptions, spares: u32) -> Cluster {
    let mut cluster = Cluster::new(options);
    cluster.wait_for_leaders();
    write_keys(&mut cluster, 1);
    (0..spares).for_each(|_| cluster.add_spare(1));
    cluster
}

fn write_keys(cluster: &mut Cluster, node: u32) {
    for key in 0..KEYS {
        assert_eq!(cluster.call(addr(node, 0), &format!("SET k{key} {}", value(key))), Reply::OK);
    }
}

pub(crate) fn assert_keys(cluster: &mut Cluster, node: u32) {
    for key in 0..KEYS {
        let found = show(&cluster.call(addr(node, 0), &format!("GET k{key}")));
        assert_eq!(found, format!("${}", value(key)));
    }
}

/// Begins to move all shards to these nodes.
pub(crate) fn place(cluster: &mut Cluster, via: u32, nodes: &[u32]) {
    let mut next = Configuration::clone(&cluster.configuration());
    next.number += 1;
    next.nodes.values_mut().for_each(|node| node.state = coracle_control::NodeState::Active);
    next.sets = [(1, nodes.to_vec())].into();
    next.shards.fill(1);
    next.leaders.fill(nodes[0]);
    cluster.run(100);
    assert_eq!(cluster.store(via, next.clone()), Reply::OK);
    assert!(cluster.run_until(2000, |it| it.map().number() == next.number));
}

pub(crate) fn move_to(cluster: &mut Cluster, nodes: &[u32]) {
    place(cluster, 1, nodes);
    cluster.wait_for_moves();
}

pub(crate) fn voters(cluster: &Cluster, node: u32) -> Vec<u32> {
    let raft = cluster.core(addr(node, 0)).raft(SHARD).expect("the replica is gone");
    raft.membership().voters.iter().map(|node| node.get()).collect()
}

pub(crate) fn checkpoint(cluster: &mut Cluster) {
    for _ in 0..8 {
        cluster.checkpoint(1 << 20);
        cluster.run(60);
    }
}

pub(crate) fn restart(cluster: &mut Cluster, nodes: impl Iterator<Item = u32> + Clone) {
    nodes.clone().for_each(|node| cluster.kill(node));
    nodes.for_each(|node| cluster.start(node));
}

fn tell(cluster: &mut Cluster, (from, to): (u32, u32), term: Term, body: Body) {
    let message = Message { from: NodeId::new(from), to: NodeId::new(to), term, body };
    let message = PeerMessage::Raft { group: SHARD, message };
    cluster.core_mut(addr(to, 0)).handle(Input::Peer { from: addr(from, 0), message });
}

#[test]
fn the_first_layout_is_adopted_once_all_nodes_have_started() {
    let mut cluster = Cluster::new(ClusterOptions { nodes: 5, groups: 4, ..options() });
    let first = cluster.map().clone();
    cluster.kill(5);
    cluster.run(2000);
    assert!(cluster.core(addr(1, 0)).raft(first.controller()).is_none());
    cluster.start(5);
    assert_eq!(cluster.configuration().number, 1);
    for group in (0..4).map(GroupId::new) {
        assert!(cluster.map().replicas(group).eq(first.replicas(group)), "{group} would move");
    }
}

#[test]
fn history_is_kept_and_outdated_changes_are_refused() {
    let mut cluster = cluster_of(options(), 0);
    let first = cluster.configuration();
    cluster.run(100);
    cluster.block_configurations(2, true);
    cluster.add_spare(1);
    let late = first.changed(&Change::Policy(Policy::Auto { timeout_seconds: 60 })).unwrap();
    assert!(show(&cluster.store(1, late.clone())).starts_with("-OUTDATED"));
    assert_eq!(cluster.store(2, late), Reply::Null, "also by a node that is behind itself");
    cluster.block_configurations(2, false);
    checkpoint(&mut cluster);
    restart(&mut cluster, 1..=4);
    let commands = [1, 3].map(|number| read_configuration(number, cluster.wall())).into();
    let tokens = cluster.submit_all(addr(4, 0), Via::Plain, ReadMode::Leader, None, commands);
    assert_eq!(show(&cluster.wait(tokens[0])), show(&Reply::Bulk(first.encode())));
    assert_eq!(cluster.wait(tokens[1]), Reply::Null);
    assert_eq!(cluster.call(addr(4, 0), "GET {config}/1"), Reply::Null, "it is no key of clients");
    assert_eq!(cluster.call(addr(4, 0), "DBSIZE"), Reply::Integer(KEYS as i64));
}

#[test]
fn no_command_fails_while_shards_move() {
    let mut cluster = cluster_of(ClusterOptions { cores: 2, groups: 4, ..options() }, 3);
    let mut count = 0;
    for nodes in [&[4, 5, 6][..], &[1, 2, 3], &[5], &[2], &[1, 3, 6], &[1, 2, 3, 4, 5], &[4, 6]] {
        place(&mut cluster, 1, nodes);
        let limit = count + 2000;
        while !cluster.is_settled() {
            count += 1;
            let at = addr(count % 6 + 1, 0);
            assert_eq!(cluster.call(at, "INCR n"), Reply::Integer(count.into()), "{nodes:?}");
            assert!(count < limit, "the move to {nodes:?} does not end");
            cluster.checkpoint(2000);
        }
        assert_keys(&mut cluster, 1);
    }
    restart(&mut cluster, 1..=6);
    cluster.wait_for_moves();
    cluster.assert_replicas_agree();
    assert_keys(&mut cluster, 1);
    assert_eq!(cluster.core(addr(1, 0)).keys_hosted(), 0);
}

#[test]
pub(crate) fn members_are_remembered_when_their_entries_are_long_gone() {
    let mut cluster = cluster_of(options(), 1);
    move_to(&mut cluster, &[1, 2, 4]);
    // The other shard takes the log far ahead, while this one keeps its base.
    for _ in 0..4 {
        checkpoint(&mut cluster);
        for _ in 0..20 {
            cluster.call(addr(1, 0), &format!("SET foo {}", "x".repeat(100_000)));
        }
    }
    restart(&mut cluster, 1..=4);
    assert_eq!(voters(&cluster, 1), [1, 2, 4], "the members are forgotten");
}

#[test]
pub(crate) fn a_lost_disk_is_rebuilt_after_the_first_members_are_gone() {
    let mut cluster = cluster_of(options(), 2);
    cluster.kill(3);
    cluster.run(1000);
    cluster.change(1, &Change::Replace { old: 3, new: 4 });
    assert!(cluster.run_until(20_000, |it| it.map().configuration().removed.contains(&3)));
    cluster.wait_for_moves();
    for node in [1, 4, 5] {
        cluster.replace_disk(node);
        cluster.wait_for_moves();
    }
    checkpoint(&mut cluster);
    assert!(cluster.core(addr(1, 0)).stats().checkpoints > 0);
    cluster.kill(2);
    assert_keys(&mut cluster, 5);
}

#[test]
pub(crate) fn a_removed_replica_keeps_its_term_and_comes_back_without_a_vote() {
    let mut cluster = cluster_of(options(), 3);
    let term = |it: &Cluster, node| it.core(addr(node, 0)).raft(SHARD).unwrap().term();
    let old = term(&cluster, 1);
    move_to(&mut cluster, &[4, 5, 6]);
    checkpoint(&mut cluster);
    restart(&mut cluster, 1..=1);
    let heartbeat = Body::Heartbeat { commit: LogIndex::ZERO, round: 1 };
    tell(&mut cluster, (2, 1), old, heartbeat.clone());
    let raft =
        cluster.core(addr(1, 0)).raft(SHARD).expect("nobody tells the leader the newer term");
    assert!(raft.leader().is_none() && raft.term() > old, "it follows a deposed leader");
    let new = term(&cluster, 4);
    tell(&mut cluster, (4, 1), new, heartbeat);
    tell(&mut cluster, (2, 1), new.next(), Body::Vote { last: Default::default(), transfer: true });
    let vote = cluster.core(addr(1, 0)).raft(SHARD).unwrap().vote();
    assert_ne!(vote, Some(NodeId::new(2)), "it votes with an empty log");
}

#[test]
pub(crate) fn old_members_serve_while_the_new_ones_do_not_answer() {
    let mut cluster = cluster_of(options(), 3);
    (4..=6).for_each(|node| cluster.kill(node));
    place(&mut cluster, 1, &[4, 5, 6]);
    cluster.run(2000);
    assert_eq!(voters(&cluster, 1), [1, 2, 3]);
    assert_keys(&mut cluster, 2);
    assert_eq!(obstacles(&cluster), [4, 5, 6].map(|node| (node, Obstacle::Unreachable)));
    (4..=6).for_each(|node| cluster.start(node));
    cluster.wait_for_moves();
}

fn obstacles(cluster: &Cluster) -> Vec<(u32, Obstacle)> {
    cluster.core(cluster.leader(0).unwrap()).report().led.remove(0).obstacles
}

#[test]
fn a_node_without_room_gets_no_replica_or_loses_it_again() {
    let mut cluster = cluster_of(options(), 1);
    cluster.core_mut(addr(4, 0)).set_memory_budget(100);
    place(&mut cluster, 1, &[1, 2, 4]);
    cluster.run(500);
    assert_eq!(obstacles(&cluster), [(4, Obstacle::Memory)]);
    cluster.core_mut(addr(4, 0)).set_memory_budget(u64::MAX);
    assert!(cluster.run_until(2000, |it| it.core(addr(4, 0)).raft(SHARD).is_some()));
    cluster.set_disk_space(4, DiskSpace::Low);
    assert!(cluster.run_until(2000, |it| it.core(addr(4, 0)).raft(SHARD).is_none()));
    assert_eq!(
        (obstacles(&cluster), voters(&cluster, 1)),
        (vec![(4, Obstacle::Disk)], vec![1, 2, 3])
    );
    cluster.set_disk_space(4, DiskSpace::Ample);
    cluster.wait_for_moves();
}

#[test]
fn a_leader_that_leaves_does_not_hand_over_to_a_full_disk() {
    let mut cluster = cluster_of(options(), 1);
    cluster.set_disk_space(2, DiskSpace::Low);
    move_to(&mut cluster, &[2, 3, 4]);
    assert_eq!(cluster.core(addr(2, 0)).raft(SHARD).unwrap().term(), Term::new(2));
}

#[test]
fn a_core_fills_few_replicas_at_once() {
    let mut cluster = cluster_of(ClusterOptions { groups: 16, buckets: 16, ..options() }, 1);
    place(&mut cluster, 1, &[1, 2, 4]);
    let mut most = 0;
    assert!(cluster.run_until(20_000, |it| {
        most = it.core(addr(4, 0)).report().filling.len().max(most);
        it.is_settled()
    }));
    assert_eq!(most, 4);
}

#[test]
pub(crate) fn disks_that_were_replaced_long_ago_found_the_controller() {
    let mut cluster = Cluster::new(ClusterOptions { nodes: 4, groups: 1, ..options() });
    // It holds nothing, but the controller waits for it.
    cluster.kill(4);
    cluster.wait_for_leaders();
    for node in [1, 2] {
        cluster.replace_disk(node);
        assert!(cluster.run_until(20_000, |it| it.core(addr(node, 0)).stats().recalling == 0));
    }
    cluster.start(4);
    assert_eq!(cluster.configuration().number, 1);
}

#[test]
pub(crate) fn a_leader_with_an_old_configuration_reverses_nothing() {
    let mut cluster = cluster_of(options(), 1);
    cluster.run(100);
    cluster.block_configurations(2, true);
    cluster.block_configurations(3, true);
    place(&mut cluster, 1, &[1, 2, 4]);
    assert!(cluster.run_until(20_000, |it| it.core(addr(3, 0)).raft(SHARD).is_none()));
    assert!(cluster.core_mut(addr(1, 0)).transfer_leadership(SHARD, NodeId::new(2)));
    let is_back = cluster.run_until(2000, |it| it.core(addr(3, 0)).raft(SHARD).is_some());
    assert!(!is_back, "the move is reversed");
    assert_eq!(cluster.leader(0), Some(addr(2, 0)));
}

#[test]
fn all_founders_can_be_removed_and_shards_serve_without_the_controller() {
    let mut cluster = cluster_of(options(), 3);
    move_to(&mut cluster, &[4, 5, 6]);
    (1..=3).for_each(|node| cluster.kill(node));
    restart(&mut cluster, 4..=6);
    write_keys(&mut cluster, 4);
    (1..=3).for_each(|node| cluster.start(node));
    cluster.change(4, &Change::Remove(vec![1, 2, 3]));
    assert!(cluster.run_until(20_000, |it| (1..=3).all(|node| !it.is_up(node))));
    cluster.add_spare(4);
    assert_keys(&mut cluster, 7);
}

#[test]
fn the_auto_policy_replaces_a_failed_node() {
    let mut cluster = cluster_of(options(), 1);
    cluster.change(1, &Change::Policy(Policy::Auto { timeout_seconds: 10 }));
    cluster.kill(3);
    let is_replaced =
        |it: &Cluster| it.is_settled() && it.map().replicas(SHARD).all(|node| node.get() != 3);
    assert!(cluster.run_until(20_000, is_replaced));
    cluster.kill(1);
    assert_keys(&mut cluster, 2);
}

#[test]
fn stopped_spares_do_not_count_for_the_time() {
    let mut cluster = cluster_of(options(), 3);
    (4..=6).for_each(|node| cluster.kill(node));
    cluster.run(400);
    assert!(matches!(cluster.core(addr(1, 0)).wall_clocks(), WallClocks::Agree(_)));
    (2..=3).for_each(|node| cluster.kill(node));
    cluster.run(400);
    assert_eq!(cluster.core(addr(1, 0)).wall_clocks(), WallClocks::Unknown);
}
