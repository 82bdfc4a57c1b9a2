//! The measure of safety, and the changes that keep a cluster able to lose any zone.

use coracle_control::{Change, Configuration, Role};
use proptest::collection::vec;
use proptest::prelude::*;

use crate::common::{after, cluster_of, copies, node, replicas, zoned};

fn fatal(configuration: &Configuration, down: &[u32]) -> String {
    configuration.fatal_zones(|id| !down.contains(&id)).into_iter().collect()
}

#[test]
fn only_healthy_voters_count() {
    type Nodes = &'static [u32];
    let all = zoned("abcabde-", 8);
    let cases: [(Nodes, Nodes, (usize, usize), &str); 8] = [
        (&[1, 2, 3], &[], (1, 1), ""),
        (&[1, 2, 3], &[3], (0, 0), "ab"),
        (&[1, 2, 4], &[], (1, 0), "a"),
        (&[1, 2, 3, 4], &[], (1, 0), "a"),
        (&[1, 2, 3, 4, 5], &[], (2, 1), ""),
        (&[1, 2, 3, 4, 5], &[1], (1, 0), "b"),
        (&[1, 2, 3, 6, 7], &[], (2, 2), ""),
        (&[1, 2, 8], &[], (1, 0), ""),
    ];
    for (voters, down, may_fail, zones) in cases {
        let safety = all.safety_of(voters, |id| !down.contains(&id));
        assert_eq!((safety.nodes_may_fail, safety.zones_may_fail), may_fail, "{voters:?} {down:?}");
        assert_eq!(String::from_iter(safety.fatal_zones), zones, "{voters:?} {down:?}");
    }
}

#[test]
fn a_move_counts_with_the_worse_of_its_ends() {
    let moving = after(&zoned("abca", 3), [Change::Replace { old: 3, new: 4 }]);
    let safety = moving.safety_on_the_way(0, &[1, 2, 3], |id| id != 4);
    assert_eq!((safety.nodes_may_fail, String::from_iter(safety.fatal_zones)), (1, "a".into()));
}

#[test]
fn a_new_cluster_follows_its_zones_and_not_its_ids() {
    let first = zoned("aabbcc", 6);
    assert_eq!(fatal(&first, &[]), "abc");
    let spread = first.spread_over_cores();
    assert_eq!((spread.number, fatal(&spread, &[])), (1, String::new()));
    assert_eq!(spread.with_repaired_zones(), None);
}

/// It once put all replicas of ten shards into one zone.
#[test]
fn a_replacement_in_another_zone_moves_what_it_must() {
    let before = after(&zoned("aabbccad", 6), [replicas(3, true)]);
    let next = after(&before, [Change::Replace { old: 6, new: 7 }]);
    assert_eq!((fatal(&next, &[]), next.replica_count(5)), (String::new(), 12));
    let next = after(&before, [Change::Replace { old: 6, new: 8 }]);
    assert_eq!((fatal(&next, &[]), copies(&before, &next)), (String::new(), vec![8; 6]));
}

/// Found by the random changes below, which took the removal of a spare for a repair.
#[test]
fn a_fatal_zone_from_before_a_replacement_is_left_to_the_repair() {
    let in_two_zones =
        after(&zoned("abcaba", 3), [Change::Drain(vec![3]), Change::Add(vec![4, 5])]);
    let next = after(&in_two_zones, [Change::Replace { old: 1, new: 3 }, Change::Remove(vec![6])]);
    assert_eq!(fatal(&next, &[]), "b");
    let repaired = next.with_repaired_zones().expect("there are three zones");
    assert_eq!(fatal(&repaired, &[]), "");
}

/// One node of zone b had 38 of 64 shards, and one of zone a had 13.
#[test]
fn the_nodes_of_a_zone_share_its_replicas_evenly() {
    let next = after(&zoned("abcabca", 3), [Change::Add(vec![4, 5, 6, 7])]);
    assert_eq!(Vec::from_iter((1..=7).map(|id| next.replica_count(id))), [4, 6, 6, 4, 6, 6, 4]);
}

#[test]
fn the_controller_goes_by_zones_before_roles_and_size() {
    let mut nodes = ["a", "b", "c"].map(|zone| node(Role::All, Some(zone))).to_vec();
    nodes.extend(vec![node(Role::Ctrl, Some("a")); 3]);
    let next = after(&cluster_of(&nodes, 3, 4), [Change::Add(vec![4, 5, 6])]);
    assert_eq!(next.controllers, [2, 3, 4]);
    assert_eq!(after(&zoned("abcab", 3), [Change::Add(vec![4, 5])]).controllers.len(), 5);
}

fn change() -> impl Strategy<Value = Change> {
    let id = || 1..13_u32;
    prop_oneof![
        3 => vec(id(), 1..4).prop_map(Change::Add),
        2 => vec(id(), 1..3).prop_map(Change::Drain),
        1 => vec(id(), 1..2).prop_map(Change::Remove),
        3 => (id(), id()).prop_map(|(old, new)| Change::Replace { old, new }),
        1 => Just(replicas(3, true)),
    ]
}

proptest! {
    #[test]
    fn three_zones_with_nodes_are_enough_after_any_change(
        zones in "[abcd]{9}",
        changes in vec(change(), 1..30),
    ) {
        let mut now = zoned(&format!("abc{zones}"), 3);
        for change in changes {
            let Ok(next) = now.changed(&change) else { continue };
            let holders = (1..13).filter(|&id| next.sets.values().any(|set| set.contains(&id)));
            let used = std::collections::BTreeSet::from_iter(holders.map(|id| next.zone_of(id)));
            // These copy no more than they must, so they leave a fatal zone to the repair.
            let repairs_nothing = match change {
                Change::Replace { .. } => true,
                Change::Drain(_) | Change::Remove(_) => next.sets == now.sets,
                _ => false,
            };
            let was_bad = repairs_nothing && !fatal(&now, &[]).is_empty();
            let repaired = was_bad.then(|| next.with_repaired_zones());
            let last = repaired.flatten().unwrap_or_else(|| next.clone());
            prop_assert!(used.len() < 3 || fatal(&last, &[]).is_empty(), "{change:?}: {last:?}");
            now = next;
        }
    }
}
