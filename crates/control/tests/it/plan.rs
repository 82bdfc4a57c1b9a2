//! Pinned leaders, and the plans that relieve busy cores and full nodes.

use coracle_control::{
    Balance, Change, ChangeError, Configuration, FeatureLevel, Relief, ShardCost,
};
use proptest::collection::vec;
use proptest::prelude::*;

use crate::common::{cluster, replicas, zoned};

fn costs(configuration: &Configuration, busy: &[(u32, u64)]) -> Vec<ShardCost> {
    let mut costs = vec![ShardCost { leader: 1, follower: 0 }; configuration.shards.len()];
    for &(shard, leader) in busy {
        costs[shard as usize] = ShardCost { leader, follower: leader / 7 };
    }
    costs
}

fn relieved(configuration: &Configuration, busy: &[(u32, u64)]) -> Relief {
    configuration.relieved(&costs(configuration, busy), Balance::Load, &|_| true)
}

fn is_empty(before: &Configuration, relief: &Relief) -> bool {
    (&before.shards, &before.leaders) == (&relief.next.shards, &relief.next.leaders)
}

#[test]
fn a_pinned_leader_outlasts_changes_until_its_node_goes() {
    let first = cluster(3, 3, 12);
    assert_eq!(first.with_leader(0, 4), Err(ChangeError::NoReplica(0, 4)));
    let mut now = first.with_leader(0, 2).and_then(|it| it.with_leader(3, 2)).unwrap();
    let changes = [Change::Add(vec![4, 5, 6]), replicas(5, true), Change::Drain(vec![1])];
    for change in changes {
        now = now.changed(&change).unwrap();
        assert_eq!((now.leaders[0], now.leaders[3], now.pins.len()), (2, 2, 0), "{change:?}");
    }
    assert_eq!(Configuration::decode(&now.encode()).as_ref(), Ok(&now));
    assert_eq!(now.changed(&Change::Unpin(3)).unwrap().leader_pins(), [(0, 2)].into());
    assert_eq!(now.changed(&Change::Drain(vec![2])).unwrap().leader_pins(), [].into());
}

#[test]
fn a_client_that_drops_the_pins_keeps_those_whose_leaders_it_leaves() {
    let before = cluster(3, 0, 4).with_leader(0, 2).unwrap().with_leader(1, 1).unwrap();
    let mut next = Configuration { number: before.number + 1, leader_pins: None, ..before.clone() };
    next.leaders[1] = 3;
    assert_eq!(next.following(&before).unwrap().leader_pins(), [(0, 2)].into());
    let old = Configuration { level: FeatureLevel::new(6), ..cluster(3, 0, 4) };
    assert_eq!(old.with_leader(0, 2), Err(ChangeError::Outdated(FeatureLevel::new(6))));
}

/// Shards 0 and 6 are both led by core 0 of node 1.
#[test]
fn two_busy_shards_part_without_a_copy() {
    let (before, busy) = (cluster(3, 0, 12), [(0, 700), (6, 700)]);
    let relief = relieved(&before, &busy);
    assert_eq!((&relief.next.shards, relief.next.leader_pins().len()), (&before.shards, 1));
    assert_ne!(relief.next.leaders[0], relief.next.leaders[6]);
    assert!(relief.burdens.iter().all(|it| it.after < 810), "{:?}", relief.burdens);
    assert!(is_empty(&relief.next, &relieved(&relief.next, &busy)));
    assert_eq!(relief.next.changed(&replicas(3, true)).unwrap().leader_pins(), [].into());
}

#[test]
fn a_plan_leaves_alone_what_it_cannot_or_may_not_help() {
    let before = cluster(3, 0, 12);
    let alone = relieved(&before, &[(5, 700)]);
    assert!(is_empty(&before, &alone) && alone.dominant_shard == Some(5), "{alone:?}");
    assert!(is_empty(&before, &relieved(&before, &[(0, 700), (6, 50)])), "under a tenth");
    let busy = [(0, 700), (6, 700)];
    let pinned = before.with_leader(0, 1).and_then(|it| it.with_leader(6, 1)).unwrap();
    assert!(is_empty(&pinned, &relieved(&pinned, &busy)), "an operator's pins");
    let only_1 = before.relieved(&costs(&before, &busy), Balance::Load, &|id| id == 1);
    assert!(is_empty(&before, &only_1), "raft.leaders");
}

#[test]
fn large_shards_swap_their_sets_and_keep_the_zones() {
    let before = zoned("abcabc", 6);
    let bytes = |shard| if shard % 6 == 0 { 1000 } else { 10 };
    let costs =
        Vec::from_iter((0..12).map(|it| ShardCost { leader: bytes(it), follower: bytes(it) }));
    let relief = before.relieved(&costs, Balance::Bytes, &|_| true);
    assert!(relief.burdens.iter().all(|it| it.after < 1100), "{:?}", relief.burdens);
    assert!(relief.next.fatal_zones(|_| true).is_empty() && relief.next.leader_pins().is_empty());
    assert!((1..=6).all(|id| relief.next.replica_count(id) == 6));
}

proptest! {
    #[test]
    fn a_plan_never_harms_and_a_second_one_is_empty(
        nodes in 3..10_usize,
        cores in 1..17_u16,
        busy in vec((0..32_u32, 1..2000_u64), 0..12),
    ) {
        let before = Configuration { cores, ..cluster(nodes, 0, 32) };
        let Relief { next, burdens, .. } = relieved(&before, &busy);
        prop_assert_eq!(next.may_follow(&before), Ok(()));
        let highest = burdens.iter().map(|it| it.before).max();
        prop_assert!(burdens.iter().map(|it| it.after).max() <= highest);
        let keeps_count = |id| next.replica_count(id) == before.replica_count(id);
        prop_assert!((1..=nodes as u32).all(keeps_count));
        prop_assert!(is_empty(&next, &relieved(&next, &busy)));
    }
}
