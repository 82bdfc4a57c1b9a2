//! Changes of the replication factor, and the return to computed sets.

use std::time::Duration;

use coracle_control::Change::{self, Add, Drain, Leave, Move};
use coracle_control::{Configuration, FeatureLevel, NodeState, Policy, Role, may_fail};

use crate::common::{after, cluster, cluster_of, copies, count, join, node, replicas, spread};

fn with(before: &Configuration, count: usize) -> Configuration {
    after(before, [replicas(count, false)])
}

#[test]
fn a_group_survives_the_healthy_voters_beyond_its_majority() {
    for (voters, down, want) in [(1, 0, 0), (3, 0, 1), (4, 0, 1), (5, 0, 2), (5, 1, 1), (5, 4, 0)] {
        assert_eq!(may_fail(&Vec::from_iter(1..=voters), |id| id > down), want, "{voters}, {down}");
    }
}

#[test]
fn only_the_added_replicas_are_copied() {
    for (nodes, shards) in (5..=12).flat_map(|nodes| [1, 10, 64].map(|shards| (nodes, shards))) {
        let grown = after(&cluster(3, nodes - 3, shards), [Add((4..=nodes as u32).collect())]);
        for mut now in [cluster(nodes, 0, shards), grown] {
            for factor in [5, 3, 7, 5, 7, 3].into_iter().filter(|&factor| factor <= nodes) {
                let next = with(&now, factor);
                let added = factor.saturating_sub(now.replication_factor.get()) * shards as usize;
                assert_eq!(copies(&now, &next).len(), added, "{now:?} to {next:?}");
                assert!(next.replicas_per_shard().all(|count| count == factor));
                assert!(spread(next.nodes.keys().map(|&id| next.replica_count(id))) <= 1);
                assert!(spread(next.nodes.keys().map(|&id| count(&next.leaders, id))) <= 1);
                assert_eq!(next.controllers.len(), factor.max(5));
                assert_eq!(next.founders.of_shard(0), [1, 2, 3]);
                now = next;
            }
        }
    }
}

/// The loss of a zone then leaves a majority.
#[test]
fn no_zone_gets_three_of_five_replicas() {
    let mut nodes =
        ["a", "a", "a", "b", "b", "c", "c"].map(|it| node(Role::All, Some(it))).to_vec();
    nodes.push(node(Role::Ctrl, Some("c")));
    let pinned = after(&cluster_of(&nodes, 8, 21), [Move { shard: 0, set: 3 }]);
    let five = with(&pinned, 5);
    for (now, most) in [(&five, 2), (&with(&five, 3), 1)] {
        for (ids, zone) in now.sets.values().flat_map(|ids| ["a", "b", "c"].map(|it| (ids, it))) {
            let inside = ids.iter().filter(|id| now.nodes[id].zone.as_deref() == Some(zone));
            assert!(inside.count() <= most && !ids.contains(&8), "{ids:?} of {now:?}");
        }
    }
}

#[test]
fn a_pinned_shard_follows_the_factor_on_its_own_nodes() {
    let three = after(&cluster(7, 0, 7), [Move { shard: 0, set: 3 }]);
    let five = with(&three, 5);
    let back = with(&five, 3);
    for (small, large) in [(&three, &five), (&back, &five)] {
        assert_eq!((small.replicas(0).len(), large.replicas(0).len()), (3, 5));
        assert!(small.replicas(0).iter().all(|id| large.replicas(0).contains(id)));
    }
    assert_eq!(back.pins, three.pins);
}

#[test]
fn the_factor_outlasts_a_lack_of_nodes() {
    let four = after(&with(&cluster(5, 1, 8), 5), [Drain(vec![2])]);
    assert_eq!(four.shards_may_fail(|_| true), 1);
    assert_eq!(after(&four, [Add(vec![6])]).replicas(0), [1, 3, 4, 5, 6]);
}

#[test]
fn manual_sets_return_to_computed_ones() {
    let manual = after(&cluster(5, 1, 8), [join(9, &[1, 2, 3, 4, 5]), Leave((1..=5).collect())]);
    let computed = after(&manual, [replicas(5, true)]);
    assert_eq!((computed.has_manual_sets, copies(&manual, &computed)), (false, Vec::new()));
    let grown = after(&computed, [Add(vec![6])]);
    assert_eq!((grown.nodes[&6].state, grown.sets.len()), (NodeState::Active, 6));
    let small = after(&cluster(2, 0, 4), [join(2, &[2]), replicas(3, true)]);
    assert_eq!(Vec::from_iter(small.sets.into_values()), [[1, 2]]);
}

#[test]
fn the_controller_is_not_left_weaker_than_the_shards() {
    let roles = [Role::All, Role::All, Role::All, Role::All, Role::All, Role::Kv, Role::Kv];
    let five = with(&cluster_of(&roles.map(|role| node(role, None)), 7, 7), 5);
    let auto = after(&five, [Change::Policy(Policy::Auto { timeout_seconds: 60 })]);
    let without =
        |dead| auto.decide(&|id| Duration::from_secs(if id == dead { 60 } else { 0 }))?.next;
    assert_eq!((without(1), without(7).is_some()), (None, true));
    let left =
        after(&five, [join(9, &[3, 4, 5, 6, 7]), Leave(five.sets.keys().copied().collect())]);
    assert_eq!(left.controllers, [1, 2, 3, 4, 5]);
}

#[test]
fn a_factor_that_cannot_be_had_is_refused() {
    let old = Configuration { level: FeatureLevel::new(4), ..cluster(5, 0, 8) };
    let roles = [Role::All, Role::All, Role::All, Role::All, Role::Ctrl];
    for (before, want) in [
        (cluster(3, 2, 8), "5 replicas need 5 active data nodes, and the cluster has 3"),
        (cluster_of(&roles.map(|role| node(role, None)), 5, 8), "the cluster has 4"),
        (after(&cluster(5, 0, 8), [join(9, &[1])]), "the sets are manual"),
        (old, "the cluster has level 4"),
    ] {
        let error = before.changed(&replicas(5, false)).expect_err(want).to_string();
        assert!(error.contains(want), "{error}");
    }
}

/// A program of an earlier level writes back only the fields that it knows.
#[test]
fn the_factor_is_stored_and_cannot_be_erased() {
    let text = |it: &Configuration| String::from_utf8(it.encode()).expect("JSON");
    let five = with(&cluster(5, 0, 8), 5);
    assert!(!text(&with(&five, 3)).contains("replication_factor"));
    assert_eq!(Configuration::decode(&five.encode()).as_ref(), Ok(&five));
    let next = text(&Configuration { number: five.number + 1, ..five.clone() });
    let stored = format!(",\"level\":{},\"replication_factor\":5", FeatureLevel::NEWEST);
    for (written, want) in [
        ("", "older than the cluster"),
        (",\"level\":5,\"replication_factor\":4", "must be 3, 5 or 7"),
    ] {
        let read = Configuration::decode(next.replace(&stored, written).as_bytes());
        let error = read.and_then(|it| it.may_follow(&five)).expect_err(want).to_string();
        assert!(error.contains(want), "{error}");
    }
}
