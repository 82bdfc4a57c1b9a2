//! When the auto policy acts, and when it does not.

use std::time::Duration;

use coracle_control::Change::{self, Add, Drain, Replace};
use coracle_control::{Configuration, NodeState, Policy, Role};

use crate::common::{after, cluster, cluster_of, join, node};

fn auto(configuration: &Configuration) -> Configuration {
    after(configuration, [Change::Policy(Policy::Auto { timeout_seconds: 60 })])
}

fn step(now: &Configuration, silent: &[u32], seconds: u64) -> Option<Configuration> {
    now.by_policy(&|id| Duration::from_secs(if silent.contains(&id) { seconds } else { 0 }))
}

#[test]
fn only_live_spares_are_used() {
    let now = auto(&cluster(3, 2, 8));
    assert_eq!(step(&now, &[4], 3), Some(after(&now, [Add(vec![5])])));
    assert_eq!(step(&now, &[2, 4], 60), Some(after(&now, [Replace { old: 2, new: 5 }])));
}

#[test]
fn a_spare_in_the_same_zone_is_preferred() {
    let nodes = ["a", "b", "c", "a", "b"].map(|zone| node(Role::All, Some(zone)));
    let now = auto(&cluster_of(&nodes, 3, 8));
    assert_eq!(step(&now, &[2], 60), Some(after(&now, [Replace { old: 2, new: 5 }])));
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
