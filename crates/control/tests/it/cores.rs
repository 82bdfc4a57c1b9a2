//! Replicas and leaders are even over the cores of every shape.

use std::collections::BTreeMap;

use coracle_control::{Change, Configuration, FeatureLevel, Node};

use crate::common::{copies, count, join, replicas, spread};

const SHARDS: u32 = 64;

fn first(nodes: u32, cores: u16, shards: u32) -> Configuration {
    let first = Configuration::first(
        (1..=nodes).map(|id| (id, Node::default())).collect(),
        cores,
        4096,
        shards,
    );
    Configuration { level: FeatureLevel::NEWEST, ..first }
}

/// Adds nodes with these numbers of cores in one step, as `ctl init` does.
fn grown(start: &Configuration, cores: &[u16]) -> Configuration {
    let ids: Vec<u32> = (start.nodes.len() as u32 + 1..).take(cores.len()).collect();
    let register = |(&id, &cores)| Change::Register { id, node: Node::default(), cores };
    let changes = ids.iter().zip(cores).map(register).chain([Change::Add(ids.clone())]);
    changes.fold(start.clone(), |before, change| before.changed(&change).expect("it is allowed"))
}

/// By node and core: its replicas and its leaders.
fn loads(it: &Configuration) -> BTreeMap<(u32, u32), [usize; 2]> {
    let cores =
        it.nodes.keys().flat_map(|&id| (0..it.cores_of(id).into()).map(move |core| (id, core)));
    let mut loads: BTreeMap<_, _> = cores.map(|core| (core, [0, 0])).collect();
    for (shard, leader) in (0..).zip(&it.leaders) {
        for id in it.replicas(shard) {
            let [held, led] =
                loads.get_mut(&(*id, shard % u32::from(it.cores_of(*id)))).expect("a core");
            (*held, *led) = (*held + 1, *led + usize::from(id == leader));
        }
    }
    loads
}

/// The cores of each node hold nearly the same, and no leader would be better off elsewhere.
fn check(it: &Configuration, shape: &str) {
    let loads = loads(it);
    for &id in it.nodes.keys() {
        let held = loads.range((id, 0)..(id + 1, 0)).map(|(_, it)| it[0]);
        let least = held.clone().min().expect("it has cores");
        assert!(spread(held.clone()) <= 2, "{shape}: node {id} has {:?}", held.collect::<Vec<_>>());
        assert!(
            least > 0 || it.replica_count(id) < 2 * usize::from(it.cores_of(id)),
            "{shape}: {id}"
        );
    }
    for (shard, &leader) in (0..).zip(&it.leaders) {
        let led = |id| loads[&(id, shard % u32::from(it.cores_of(id)))][1];
        assert!(it.replicas(shard).iter().all(|&id| led(leader) <= led(id) + 1), "{shape}");
    }
    assert_eq!(it.with_leaders_by_core(), None, "{shape} does not settle");
}

fn check_equal(it: &Configuration, shape: &str) {
    check(it, shape);
    let loads = loads(it);
    let led = loads.values().map(|it| it[1]);
    assert!(spread(led.clone()) <= 1, "{shape}: {:?}", led.collect::<Vec<_>>());
    assert!(spread(it.nodes.keys().map(|&id| count(&it.leaders, id))) <= 1, "{shape}");
}

#[test]
fn every_shape_of_a_table_is_founded_evenly() {
    for (nodes, cores) in (1..=30).flat_map(|nodes| (1..=32).map(move |cores| (nodes, cores))) {
        let first = first(nodes, cores, SHARDS);
        let founded = first.spread_over_cores();
        check_equal(&founded, &format!("{nodes}x{cores}"));
        assert!(cores > 1 || founded == first, "nodes of one core need no change");
    }
}

#[test]
fn every_shape_grows_evenly_from_one_node() {
    for (nodes, cores) in (2..=30).flat_map(|nodes| (1..=32).map(move |cores| (nodes, cores))) {
        let all = grown(&first(1, cores, SHARDS), &vec![cores; nodes - 1]);
        check_equal(&all, &format!("{nodes}x{cores}"));
    }
}

/// These changes copy nothing for the sake of cores, and still have enough choices.
#[test]
fn cores_stay_in_use_while_nodes_come_and_go_one_by_one() {
    for cores in [2, 3, 4, 6, 8] {
        let mut now = first(3, cores, SHARDS).spread_over_cores();
        for step in 0..10 {
            now = match step {
                ..5 => grown(&now, &[cores]),
                _ => now.changed(&Change::Drain(vec![step - 4])).unwrap(),
            };
            assert_eq!(now.empty_cores(), BTreeMap::new(), "{cores} cores, step {step}");
        }
    }
}

#[test]
fn the_largest_shape_is_even_with_four_shards_for_each_core() {
    check_equal(&first(30, 32, 3840).spread_over_cores(), "30x32");
}

#[test]
fn mixed_nodes_are_balanced_by_their_own_cores() {
    for (nodes, step) in (2..=30).flat_map(|nodes| [1, 2, 5, 8, 16, 31].map(|step| (nodes, step))) {
        let cores: Vec<u16> = (1..nodes).map(|at| (3 + at * step) % 32 + 1).collect();
        check(&grown(&first(1, 4, SHARDS), &cores), &format!("4 and {cores:?}"));
    }
    let mixed = grown(&first(1, 2, SHARDS), &[2, 4]);
    assert_eq!([1, 2, 3].map(|id| count(&mixed.leaders, id)), [16, 16, 32]);
}

#[test]
fn a_cluster_of_an_earlier_version_gets_leaders_by_itself_and_moves_on_request() {
    let next = first(3, 6, SHARDS).with_leaders_by_core().expect("6 of 18 cores lead");
    check_equal(&next, "3x6");
    let old = first(6, 6, SHARDS);
    let next = old.with_leaders_by_core().expect("6 of 36 cores lead");
    assert_eq!((next.number, &next.shards), (2, &old.shards));
    assert_eq!(next.empty_cores().values().flatten().count(), 18);
    let moved = next.changed(&replicas(3, true)).unwrap();
    check_equal(&moved, "6x6");
    assert!(moved.empty_cores().is_empty());
    let again = moved.changed(&replicas(3, true)).unwrap();
    assert_eq!((&again.shards, &again.leaders), (&moved.shards, &moved.leaders));
}

#[test]
fn pins_manual_sets_and_chosen_leaders_stay() {
    let old = first(6, 6, SHARDS);
    let pins = (0..12).map(|shard| Change::Move { shard, set: old.shards[shard as usize] });
    let pinned =
        pins.chain([replicas(3, true)]).fold(old.clone(), |it, next| it.changed(&next).unwrap());
    assert_eq!(pinned.shards[..12], old.shards[..12]);
    let manual = old.changed(&join(9, &[1, 3, 5])).unwrap();
    assert!(copies(&manual, &manual.spread_over_cores()).is_empty());
    let chosen = Configuration { leaders: vec![1; 64], ..first(3, 3, 64) };
    assert_eq!(chosen.with_leaders_by_core(), None);
}
