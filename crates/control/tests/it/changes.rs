//! What each change does, and which ones are refused.

use coracle_control::Change::{self, Add, Drain, Leave, Move, Remove, Replace, Unpin};
use coracle_control::{ChangeError, Configuration, Node, NodeState, Policy, Role};

use crate::common::{after, cluster, cluster_of, copies, count, join, node, spread};

fn digits(configuration: &Configuration) -> String {
    configuration.shards.iter().map(u32::to_string).collect()
}

#[test]
fn ten_shards_follow_the_golden_sequence() {
    let mut now = after(&cluster(3, 6, 10), [join(9, &[1, 2, 3]), Leave(vec![1])]);
    for (changes, want) in [
        (vec![join(1, &[1, 2, 3]), Leave(vec![9])], "1111111111"),
        (vec![join(2, &[4, 5, 6])], "1111122222"),
        (vec![join(3, &[9, 8, 7])], "1111322233"),
        (vec![Leave(vec![1])], "2323322233"),
    ] {
        now = after(&now, changes);
        assert_eq!(digits(&now), want);
    }
    assert_eq!(now.controllers, [4, 5, 6, 7, 8]);
    assert!((1..=3).all(|id| now.nodes[&id].state == NodeState::Spare));
}

#[test]
fn a_join_moves_only_its_share_and_a_leave_only_its_own() {
    let mut before = cluster(3, 0, 64);
    for set in 2..=12 {
        let next = after(&before, [join(set, &[1, 2, 3])]);
        let pairs = before.shards.iter().zip(&next.shards);
        assert!(pairs.clone().all(|(old, &new)| *old == new || new == set));
        assert_eq!(count(&next.shards, set), 64 / set as usize);
        assert_eq!(next.leaders, before.leaders);
        let left = after(&next, [Leave(vec![1])]);
        assert!(next.shards.iter().zip(&left.shards).all(|(old, new)| old == new || *old == 1));
        before = next;
    }
}

#[test]
fn a_pin_holds_until_unpin_or_the_end_of_its_set() {
    let pinned = after(&cluster(3, 3, 4), [Move { shard: 3, set: 1 }]);
    assert_eq!(digits(&after(&pinned, [join(2, &[4, 5, 6])])), "1221");
    assert_eq!(digits(&after(&pinned, [Unpin(3), join(2, &[4, 5, 6])])), "1122");
    assert_eq!(after(&pinned, [Add(vec![4, 5, 6])]).replicas(3), [1, 2, 3]);
    assert!(after(&pinned, [join(2, &[4, 5, 6]), Leave(vec![1])]).pins.is_empty());
}

#[test]
fn a_pinned_shard_gains_replicas_like_the_others() {
    let pin = || Move { shard: 3, set: 1 };
    assert_eq!(after(&cluster(1, 2, 4), [pin(), Add(vec![2, 3])]).replicas(3), [1, 2, 3]);
    let back = after(&cluster(3, 0, 4), [pin(), Drain(vec![3]), Add(vec![3])]);
    assert_eq!((back.replicas(3), back.sets.len()), (&[1, 2, 3][..], 1));
}

#[test]
fn a_fourth_node_gets_its_share_and_nothing_else_changes() {
    let before = cluster(3, 1, 64);
    let next = after(&before, [Add(vec![4])]);
    assert_eq!(
        Vec::from_iter(next.sets.values()),
        [&[1, 2, 3], &[2, 3, 4], &[1, 3, 4], &[1, 2, 4]]
    );
    assert_eq!(copies(&before, &next), [4; 48]);
    let changed = before.leaders.iter().zip(&next.leaders).filter(|(old, new)| old != new);
    assert!((16..=17).contains(&changed.count()), "its share, and one that evens out two cores");
    assert_eq!(after(&next, [Drain(vec![4])]).sets, before.sets);
}

#[test]
fn nodes_hold_and_lead_equal_shares_at_every_size() {
    for shards in [1, 10, 64, 1000] {
        let mut now = cluster(1, 11, shards);
        let growth = (2..=12).map(|id| Add(vec![id]));
        for change in growth.chain([5, 1, 12, 7, 8, 2, 3, 10, 11].map(|id| Remove(vec![id]))) {
            now = after(&now, [change]);
            let active = now.nodes.keys().filter(|id| now.nodes[id].state == NodeState::Active);
            assert!(spread(active.clone().map(|&id| now.replica_count(id))) <= 1, "{now:?}");
            assert!(spread(active.map(|&id| count(&now.leaders, id))) <= 1, "{now:?}");
        }
    }
}

/// Compared with every other way to give the new sets as many shards.
#[test]
fn no_assignment_needs_fewer_copies() {
    for (nodes, change) in [(4, Add(vec![5])), (6, Drain(vec![2])), (6, Drain(vec![1, 4]))] {
        let before = cluster(nodes, 1, 7);
        let mut next = after(&before, [change]);
        let (chosen, cost) = (next.shards.clone(), copies(&before, &next).len());
        for mut permutation in 0..5040 {
            let mut rest = chosen.clone();
            for set in &mut next.shards {
                let at = permutation % rest.len();
                permutation /= rest.len();
                *set = rest.remove(at);
            }
            assert!(copies(&before, &next).len() >= cost, "{:?} beats {chosen:?}", next.shards);
        }
    }
}

#[test]
fn replicas_and_controllers_are_spread_over_zones() {
    let nodes = ["a", "a", "b", "b", "c", "c", "a"].map(|zone| node(Role::All, Some(zone)));
    let mut now = cluster_of(&nodes, 3, 24);
    for change in [Add(vec![5]), Add(vec![4, 6]), Add(vec![7]), Drain(vec![3])] {
        now = after(&now, [change]);
        for ids in now.sets.values().chain([&now.controllers]) {
            let has = |zone| ids.iter().any(|id| now.nodes[id].zone.as_deref() == Some(zone));
            assert!(has("a") && has("b") && has("c"), "{ids:?} of {now:?}");
        }
    }
}

#[test]
fn a_replacement_takes_the_place_of_the_old_node_and_keeps_it() {
    let before = cluster(8, 2, 72);
    let next = after(&before, [Replace { old: 4, new: 9 }]);
    assert_eq!(copies(&before, &next), [9; 27]);
    assert_eq!((&next.controllers[..], next.leaders[3]), (&[1, 2, 3, 5, 9][..], 9));
    assert_eq!(Vec::from_iter(next.leaving()), [4]);
    let cost = |it: &Configuration| copies(it, &after(it, [Add(vec![10])])).len();
    assert_eq!(cost(&next), cost(&before));
}

#[test]
fn manual_sets_are_refilled_and_never_recomputed() {
    let manual = after(&cluster(3, 4, 8), [join(2, &[4, 5, 6])]);
    let sets = |change| Vec::from_iter(after(&manual, [change]).sets.into_values());
    assert_eq!(after(&manual, [Add(vec![7])]).nodes, manual.nodes);
    assert_eq!(sets(Drain(vec![5])), [[1, 2, 3], [1, 4, 6]]);
    assert_eq!(sets(Replace { old: 5, new: 7 }), [[1, 2, 3], [4, 6, 7]]);
    assert_eq!(sets(Remove(vec![4, 5, 6])), [[1, 2, 3]]);
}

#[test]
fn the_controller_stays_where_the_shards_cannot_take_it_along() {
    let nodes = [Role::All, Role::All, Role::All, Role::Kv, Role::All].map(|role| node(role, None));
    let next = after(&cluster_of(&nodes, 3, 4), [join(2, &[4, 5]), Leave(vec![1])]);
    assert_eq!((&next.controllers[..], next.nodes[&1].state), (&[2, 3, 5][..], NodeState::Spare));
}

#[test]
fn a_new_address_changes_nothing_else() {
    let before = cluster(3, 0, 8);
    let moved = Node { host: "new".to_owned(), ..node(Role::Ctrl, Some("z")) };
    let next = after(&before, [Change::Readdress { id: 2, node: moved.clone() }]);
    let mut want = Configuration { number: 2, ..before };
    want.nodes.insert(2, Node { role: Role::All, state: NodeState::Active, ..moved });
    assert_eq!(next, want);
}

#[test]
fn bad_changes_say_what_is_wrong() {
    let roles = [Role::Ctrl, Role::Kv, Role::Kv, Role::Ctrl, Role::All, Role::All];
    let start = cluster_of(&roles.map(|role| node(role, None)), 2, 8);
    let now = after(&after(&start, [Remove(vec![6])]).without_leaving(), [Remove(vec![5])]);
    let register = |id, cores| Change::Register { id, node: Node::default(), cores };
    for (change, want) in [
        (join(1, &[3]), "set 1 exists"),
        (join(0, &[3]), "number above 0"),
        (join(2, &[]), "no node or set"),
        (join(2, &[3, 3]), "3 is named twice"),
        (join(2, &[9]), "no node 9"),
        (join(2, &[4]), "node 4 has the role 'ctrl'"),
        (join(2, &[5]), "node 5 is being removed"),
        (Leave(vec![2]), "no set 2"),
        (Leave(vec![1]), "last replicas of the shards"),
        (Move { shard: 8, set: 1 }, "no shard 8: the shards are 0 to 7"),
        (Move { shard: 0, set: 2 }, "no set 2"),
        (Unpin(0), "not pinned"),
        (register(2, 2), "a node 2 already"),
        (register(6, 2), "never used again"),
        (register(7, 9), "has 9 cores, but it can use only 1 to 8"),
        (register(0, 2), "id 0"),
        (Add(vec![2]), "in use already"),
        (Add(vec![6]), "was removed"),
        (Drain(vec![2]), "last replicas of the shards"),
        (Remove(vec![1]), "last replicas of the controller"),
        (Replace { old: 3, new: 4 }, "node 3 is not in use"),
        (Replace { old: 2, new: 1 }, "node 1 is in use"),
        (Replace { old: 2, new: 4 }, "role 'ctrl'"),
        (Replace { old: 1, new: 3 }, "role 'kv'"),
        (Change::Policy(Policy::Auto { timeout_seconds: 2 }), "at least 3 s"),
    ] {
        let error = now.changed(&change).expect_err(want).to_string();
        assert!(error.contains(want), "{change:?}: {error}");
    }
    assert_eq!(Configuration::default().changed(&Unpin(0)), Err(ChangeError::NotReady));
}
