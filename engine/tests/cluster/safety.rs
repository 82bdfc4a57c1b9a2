//! What a leader reports as safe is safe, moves keep zones, and the auto policy does no harm.

use coracle_control::{Change, Configuration, Node, NodeState, Obstacle, Policy, Safety};
use coracle_driver::testing::{Cluster, ClusterOptions};
use coracle_engine::testing::{addr, show};
use coracle_engine::{DiskSpace, FailoverInput, Reply};
use coracle_raft::GroupId;

use crate::moves::{assert_keys, cluster_of, options, place, voters};

const SHARD: GroupId = GroupId::new(0);
const AUTO: Change = Change::Policy(Policy::Auto { timeout_seconds: 5 });

/// One shard on nodes 1 to 3, which node 1 leads. `zones` has a letter for each node, or none.
fn cluster(spares: u32, zones: &str) -> Cluster {
    let options = ClusterOptions { groups: 1, ..options() };
    let mut cluster = cluster_of(options, spares);
    for (id, zone) in (1..).zip(zones.chars()) {
        let node = Node { zone: Some(zone.into()), ..cluster.configuration().nodes[&id].clone() };
        cluster.change(1, &Change::Readdress { id, node });
    }
    cluster.run(500);
    cluster
}

fn safety(cluster: &Cluster, node: u32) -> Option<Safety> {
    cluster.core(addr(node, 0)).safety().find(|it| it.0 == SHARD).map(|it| it.1)
}

fn may_fail(cluster: &Cluster) -> usize {
    safety(cluster, 1).expect("node 1 leads").nodes_may_fail
}

fn state(cluster: &Cluster, id: u32) -> NodeState {
    cluster.map().configuration().nodes[&id].state
}

fn decision(cluster: &mut Cluster) -> String {
    cluster.unused_effects(addr(1, 0)).policy_decision.take().unwrap_or_default()
}

fn keep_spares(cluster: &mut Cluster, count: u32) {
    let next = cluster.map().configuration().changed(&AUTO).unwrap().with_spares_kept(count);
    assert_eq!(cluster.store(1, next), Reply::OK);
    cluster.run(500);
}

#[test]
pub(crate) fn a_voter_that_answers_and_stores_nothing_does_not_count() {
    let mut cluster = cluster(0, "");
    assert_eq!(may_fail(&cluster), 1);
    cluster.freeze_disk(3, true);
    assert_eq!(cluster.call(addr(1, 0), "SET a 1"), Reply::OK);
    cluster.run(1000);
    assert_eq!(may_fail(&cluster), 0, "untrue");
    assert_eq!(cluster.core(addr(1, 0)).voter_reports()[&0].lagging, [3]);
    cluster.freeze_disk(3, false);
    assert!(cluster.run_until(1000, |it| may_fail(it) == 1));
}

/// Status said that a node may fail, and then writes stayed `UNCERTAIN`.
#[test]
pub(crate) fn a_full_follower_forwards_reads_and_is_no_part_of_a_majority() {
    let mut cluster = cluster(0, "");
    cluster.set_disk_space(3, DiskSpace::Out);
    cluster.run(20);
    assert_eq!(cluster.call(addr(1, 0), "SET a 1"), Reply::OK);
    assert_eq!((may_fail(&cluster), show(&cluster.call(addr(3, 0), "GET a"))), (0, "$1".into()));
    assert!(cluster.core_mut(addr(3, 0)).poll_fallen_behind());
    cluster.kill(2);
    cluster.run(20);
    let reply = show(&cluster.call(addr(1, 0), "SET a 2"));
    assert!(reply.starts_with("-OOM"), "not refused: {reply}");
    cluster.set_disk_space(3, DiskSpace::Ample);
    let has_caught_up = |_| {
        cluster.run(50);
        !cluster.core_mut(addr(3, 0)).poll_fallen_behind()
    };
    assert!((0..40).any(has_caught_up));
    assert_eq!(cluster.call(addr(1, 0), "SET a 2"), Reply::OK);
}

/// The newcomer of the leader's zone is the first to be ready.
#[test]
pub(crate) fn every_step_of_a_move_survives_any_zone() {
    let mut cluster = cluster(3, "abcabc");
    [5, 6].into_iter().for_each(|node| cluster.pause(node, true));
    place(&mut cluster, 1, &[4, 5, 6]);
    let check = |it: &Cluster| {
        for safety in (1..=6).filter_map(|node| safety(it, node)) {
            assert_eq!(safety.zones_may_fail, 1, "a zone is fatal: {safety:?}");
        }
        it.is_settled()
    };
    assert!(!cluster.run_until(1500, check));
    [5, 6].into_iter().for_each(|node| cluster.pause(node, false));
    assert!(cluster.run_until(20_000, check));
    assert_keys(&mut cluster, 4);
}

/// The replica would fit, but leave no room for clients.
#[test]
pub(crate) fn a_repair_waits_for_room_also_after_the_policy_has_ended() {
    let mut cluster = cluster(1, "");
    cluster.change(1, &Change::Add(vec![4]));
    cluster.wait_for_moves();
    let report = cluster.core(addr(1, 0)).report();
    let needed = report.led.iter().find(|it| it.shard == 0).expect("it leads").memory_bytes;
    let held = cluster.core(addr(4, 0)).stats().memory_bytes;
    cluster.core_mut(addr(4, 0)).set_memory_budget(held + needed + needed / 8);
    cluster.change(1, &AUTO);
    cluster.kill(3);
    assert!(cluster.run_until(20_000, |it| state(it, 3) == NodeState::Spare));
    cluster.run(100);
    assert_eq!(decision(&mut cluster), "drains node 3: nothing was heard from node 3 for 5 s");
    cluster.change(1, &Change::Policy(Policy::Manual));
    cluster.run(1500);
    let report = cluster.core(addr(1, 0)).report();
    let obstacles = &report.led.iter().find(|it| it.shard == 0).expect("it leads").obstacles;
    assert_eq!(*obstacles, [(4, Obstacle::Memory)], "it is filled");
    cluster.core_mut(addr(4, 0)).set_memory_budget(u64::MAX);
    cluster.wait_for_moves();
}

#[test]
pub(crate) fn a_node_that_others_hear_has_not_failed() {
    let mut cluster = cluster(1, "");
    keep_spares(&mut cluster, 1);
    (1..=4).for_each(|node| cluster.core_mut(addr(node, 0)).set_failover(FailoverInput::default()));
    cluster.run(200);
    let number = cluster.map().number();
    cluster.cut(1, 3);
    cluster.run(5000);
    assert_eq!(cluster.map().number(), number, "it is drained: {}", decision(&mut cluster));
}

#[test]
fn a_spare_that_dies_while_it_fills_gives_way_to_the_next() {
    let mut cluster = cluster(2, "");
    keep_spares(&mut cluster, 2);
    cluster.freeze_disk(4, true);
    cluster.kill(3);
    assert!(cluster.run_until(20_000, |it| it.core(addr(4, 0)).raft(SHARD).is_some()));
    cluster.kill(4);
    assert!(cluster.run_until(20_000, |it| state(it, 5) == NodeState::Active));
    cluster.wait_for_moves();
    assert_eq!(voters(&cluster, 1), [1, 2, 5]);
    let Configuration { removed, .. } = &**cluster.map().configuration();
    assert_eq!(
        (removed.len(), state(&cluster, 3), state(&cluster, 4)),
        (0, NodeState::Spare, NodeState::Spare)
    );
    assert_keys(&mut cluster, 5);
}

#[test]
fn a_node_that_returns_halfway_becomes_the_reserve() {
    let mut cluster = cluster(1, "");
    keep_spares(&mut cluster, 1);
    cluster.freeze_disk(4, true);
    cluster.kill(3);
    assert!(cluster.run_until(20_000, |it| state(it, 4) == NodeState::Active));
    let number = cluster.map().number();
    cluster.start(3);
    assert!(cluster.run_until(5000, |it| may_fail(it) == 1), "it still holds its replica");
    cluster.freeze_disk(4, false);
    cluster.wait_for_moves();
    cluster.run(2000);
    assert_eq!((voters(&cluster, 1), cluster.map().number()), (vec![1, 2, 4], number));
    assert_keys(&mut cluster, 3);
}
