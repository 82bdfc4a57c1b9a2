//! Random sequences of changes and failures keep the rules of all configurations.

use std::time::Duration;

use coracle_control::{Change, ChangeError, Configuration, NodeState, Policy, Role, may_fail};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;

use crate::common::{after, cluster_of, copies, count, join, node, replicas, spread};

fn change() -> impl Strategy<Value = Change> {
    let (id, set, shard) = (|| 1..13_u32, || 1..7_u32, || 0..8_u32);
    prop_oneof![
        1 => (set(), vec(id(), 1..5)).prop_map(|(set, ids)| join(set, &ids)),
        1 => vec(set(), 1..3).prop_map(Change::Leave),
        1 => (shard(), set()).prop_map(|(shard, set)| Change::Move { shard, set }),
        2 => shard().prop_map(Change::Unpin),
        4 => vec(id(), 1..3).prop_map(Change::Add),
        2 => vec(id(), 1..3).prop_map(Change::Drain),
        1 => vec(id(), 1..2).prop_map(Change::Remove),
        1 => (id(), id()).prop_map(|(old, new)| Change::Replace { old, new }),
        3 => (select(&[3, 5, 5, 7][..]), any::<bool>()).prop_map(|(it, anew)| replicas(it, anew)),
    ]
}

fn check(before: &Configuration, change: &Change, next: &Configuration) {
    assert_eq!(next.may_follow(before), Ok(()));
    let active = next.nodes.values().filter(|node| node.state == NodeState::Active);
    let eligible = active.filter(|node| node.role != Role::Kv).count();
    if eligible >= 5 && next.controllers.len() == 3 && next.has_zones() {
        assert!(next.safety_of(&next.controllers, |_| true).fatal_zones.is_empty(), "{next:?}");
    } else if eligible >= 7 && next.replicas_per_shard().all(|count| count == 7) {
        assert_eq!(next.controllers.len(), 7);
    } else {
        assert_eq!(next.controllers.len(), if eligible >= 5 { 5 } else { eligible.min(3) });
    }
    let keeps_sizes = matches!(change, Change::Replace { .. } | Change::Leave(_));
    if !next.has_manual_sets && next.sets != before.sets && !keeps_sizes {
        let holders = next.nodes.values().filter(|node| node.state == NodeState::Active);
        let holders = holders.filter(|node| node.role != Role::Ctrl).count();
        let size = next.replication_factor.get().min(holders);
        assert!(next.sets.values().all(|set| set.len() == size), "{change:?}: {next:?}");
    }
    if matches!(change, Change::Join(_) | Change::Leave(_)) && next.pins.is_empty() {
        assert!(spread(next.sets.keys().map(|&set| count(&next.shards, set))) <= 1);
    }
    if !matches!(change, Change::Move { .. }) {
        assert!(next.pins.iter().all(|&it| next.shards[it as usize] == before.shards[it as usize]));
    }
    // Until something moves, the leaders are those of the first start.
    for (shard, &leader) in (0..).zip(&next.leaders).filter(|_| next.shards != before.shards) {
        let on_core =
            Vec::from_iter(next.leaders.iter().copied().skip(shard as usize % 2).step_by(2));
        let led = |id| count(&on_core, id);
        assert!(next.replicas(shard).iter().all(|&other| led(leader) <= led(other) + 1));
    }
}

/// The policy comes to rest, no shard loses a live replica on the way, and no fewer nodes may fail.
fn check_policy(mut now: Configuration, dead: &[u32]) {
    let silence = |id| Duration::from_secs(if dead.contains(&id) { 60 } else { 0 });
    let live = |ids: &[u32]| ids.iter().filter(|id| !dead.contains(id)).count();
    for _ in 0..dead.len() + 3 {
        let Some(next) = now.decide(&silence).and_then(|it| it.next) else { return };
        assert_eq!(next.may_follow(&now), Ok(()));
        assert!(copies(&now, &next).iter().all(|id| !dead.contains(id)));
        for shard in 0..now.shards.len() as u32 {
            assert!(live(next.replicas(shard)) >= live(now.replicas(shard)));
        }
        let survived = |it: &Configuration| {
            it.shards_may_fail(|_| true).min(may_fail(&it.controllers, |_| true))
        };
        assert!(survived(&next) >= survived(&now), "{now:?} to {next:?}");
        assert_eq!(next.leaving().count(), now.leaving().count());
        now = next;
    }
    panic!("the policy goes on and on: {now:?}");
}

proptest! {
    #[test]
    fn every_change_gives_a_sound_configuration_or_a_reason(
        roles in vec(select(&[Role::All, Role::All, Role::All, Role::Kv, Role::Ctrl][..]), 11),
        zones in vec(select(&[None, None, Some("a"), Some("b"), Some("c")][..]), 12),
        founders in 1..10_usize,
        shards in 1..30_u32,
        steps in vec((change(), vec(1..13_u32, 0..3)), 1..40),
    ) {
        let roles = [Role::All].into_iter().chain(roles);
        let nodes: Vec<_> = roles.zip(zones).map(|(role, zone)| node(role, zone)).collect();
        let auto = Change::Policy(Policy::Auto { timeout_seconds: 60 });
        let mut now = after(&cluster_of(&nodes, founders, shards), [auto]);
        for (change, dead) in steps {
            match now.changed(&change) {
                Ok(next) => {
                    check(&now, &change, &next);
                    check_policy(next.clone(), &dead);
                    now = next;
                }
                Err(ChangeError::Invalid(error)) => panic!("{change:?}: {error}"),
                Err(_) => now = now.without_leaving(),
            }
        }
    }
}
