//! When the auto policy acts, and when it does not.

use std::time::Duration;

use coracle_control::Change::{self, Add, Drain, Replace};
use coracle_control::{Configuration, NodeState, Policy};

use crate::common::{after, cluster, join, replicas, zoned};

fn auto(configuration: &Configuration) -> Configuration {
    after(configuration, [Change::Policy(Policy::Auto { timeout_seconds: 60 })])
}

fn step(now: &Configuration, silent: &[u32], seconds: u64) -> Option<Configuration> {
    now.decide(&|id| Duration::from_secs(if silent.contains(&id) { seconds } else { 0 }))?.next
}

/// The policy removes no node.
fn replaced(now: &Configuration, old: u32, new: u32) -> Configuration {
    let mut next = after(now, [Replace { old, new }]);
    next.nodes.get_mut(&old).expect("it is leaving").state = NodeState::Spare;
    next
}

/// The text of the decision, and the next configuration if there is one.
fn decide(now: &Configuration, silent: &[u32]) -> (String, Configuration) {
    let decision = now.decide(&|id| Duration::from_secs(if silent.contains(&id) { 60 } else { 0 }));
    decision.map_or((String::new(), now.clone()), |it| (it.text, it.next.unwrap_or(now.clone())))
}

#[test]
fn only_live_spares_are_used() {
    let now = auto(&cluster(3, 2, 8));
    assert_eq!(step(&now, &[4], 3), Some(after(&now, [Add(vec![5])])));
    assert_eq!(step(&now, &[2, 4], 60), Some(replaced(&now, 2, 5)));
}

#[test]
fn replicas_go_to_the_first_place_that_adds_no_fatal_zone() {
    let cases: [(&str, usize, &[u32], &str); 8] = [
        ("aabbccac", 6, &[6], "replaces node 6 by node 8: nothing was heard from node 6 for 60 s"),
        ("aabbccd", 6, &[6], "drains node 6"),
        ("abcad", 3, &[3], "replaces node 3 by node 5"),
        ("abcd", 4, &[3], "drains node 3"),
        ("abca", 3, &[3], "but on other nodes, a majority would depend on zone a"),
        ("aabbcc", 6, &[5, 6], "but on other nodes, a majority would depend on zones a, b"),
        ("abc-", 3, &[3], "but there is no spare, and the other nodes are too few"),
        ("abc-", 3, &[], "leaves node 4 unused: no zone is set"),
    ];
    for (zones, founders, silent, want) in cases {
        let now = auto(&after(&zoned(zones, founders), [replicas(3, true)]));
        let (text, next) = decide(&now, silent);
        assert!(text.contains(want), "{zones}: {text}");
        assert!(next.fatal_zones(|_| true).is_empty() && next.leaving().count() == 0, "{zones}");
    }
}

#[test]
fn zones_are_repaired_once_all_nodes_are_alive() {
    let now = auto(&zoned("aabbcc", 6));
    assert_eq!(step(&now, &[1], 3), None);
    let (text, next) = decide(&now, &[]);
    assert!(text.ends_with("a majority depends on zones a, b, c"), "{text}");
    assert_eq!((next.safety(|_| true).zones_may_fail, &*decide(&next, &[]).0), (1, ""));
}

#[test]
fn the_reserve_waits_for_a_failure_and_not_beyond() {
    let now = auto(&cluster(3, 2, 8)).with_spares_kept(1);
    let (text, now) = decide(&now, &[]);
    assert_eq!((&*text, &*decide(&now, &[]).0), ("adds node 5: not needed as a spare", ""));
    // The reserve is down too, so the others take over, perhaps without the room for it.
    let (text, now) = decide(&now, &[1, 4]);
    assert!(text.starts_with("drains node 1") && now.vacancies().eq([1]), "{text}");
    assert!(now.changed(&Change::Policy(Policy::Manual)).unwrap().moves_leave_room());
    for (silent, added) in [(1, 4), (4, 1)] {
        let next = decide(&now, &[silent]).1;
        assert_eq!((next.nodes[&added].state, next.vacancies().count()), (NodeState::Active, 0));
        assert_eq!(decide(&next, &[]).0, "", "the other one is the reserve");
    }
}

#[test]
fn without_a_spare_the_others_take_over_until_the_node_is_back() {
    let without = step(&auto(&cluster(4, 0, 8)), &[2], 60).expect("three are enough");
    assert_eq!((without.replica_count(2), without.nodes[&2].state), (0, NodeState::Spare));
    assert_eq!(step(&without, &[2], 61), None);
    assert_eq!(step(&without, &[], 0).expect("it is back").replica_count(2), 6);
}

#[test]
fn it_does_nothing_that_could_harm() {
    let three = auto(&cluster(3, 2, 8));
    let cases: [(&str, Configuration, &[u32], u64); 6] = [
        ("manual policy", cluster(3, 2, 8), &[1], 600),
        ("before the timeout", three.clone(), &[1], 59),
        ("a set has no majority", auto(&cluster(6, 2, 8)), &[5, 6], 600),
        ("two replicas would be left", three.clone(), &[1, 4, 5], 600),
        ("drained nodes stay out", after(&three, [Drain(vec![4, 5])]), &[1], 600),
        ("manual sets keep spares", after(&three, [join(2, &[1, 2, 4])]), &[], 0),
    ];
    for (name, now, silent, seconds) in cases {
        assert_eq!(step(&now, silent, seconds), None, "{name}");
    }
}
