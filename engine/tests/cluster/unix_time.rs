//! The Unix time of a shard follows equal wall clocks closely, and with few entries.

use coracle_driver::testing::{Cluster, ClusterOptions};
use coracle_engine::testing::addr;

use crate::cross_shard::call;
use crate::passes::script;

/// A message takes up to two ticks.
fn cluster(tick_ms: u64) -> Cluster {
    let options = ClusterOptions { groups: 1, tick_ms, tick_steps: 2, ..Default::default() };
    let mut cluster = Cluster::with_config(options, |it| it.check_interval_ticks = 1 << 30);
    cluster.configuration();
    cluster.run(600);
    cluster
}

fn leader(cluster: &Cluster) -> u32 {
    cluster.leader(0).unwrap().node.get()
}

fn entries(cluster: &Cluster) -> usize {
    cluster.entries(addr(leader(cluster), 0)).keys().filter(|it| it.0.get() == 0).count()
}

fn time_of(id: &str) -> u64 {
    id.trim_start_matches(['[', '$']).split('-').next().unwrap().parse().expect(id)
}

/// Asserts that a new id lies between the times of `clock` before and after, within a millisecond.
#[track_caller]
fn assert_punctual(cluster: &mut Cluster, clock: u32) {
    let (before, node) = (cluster.wall_of(clock).0, leader(cluster));
    let id = time_of(&call(cluster, node, &format!("XADD s{before} * f v")));
    let after = cluster.wall_of(clock).0;
    assert!((before - 1..=after + 1).contains(&id), "{id} is not in {before}..={after}");
}

#[test]
fn ids_are_punctual_after_changes_of_leaders() {
    let mut cluster = cluster(7);
    for _ in 0..6 {
        let old = leader(&cluster);
        cluster.kill(old);
        // Followers let log time run slow, so this loses 20 ms.
        cluster.advance_wall(10_000);
        assert!(cluster.run_until(5000, |it| it.leader(0).is_some()));
        (0..3).for_each(|_| assert_punctual(&mut cluster, 1));
        cluster.start(old);
        cluster.run(400);
    }
    cluster.assert_replicas_agree();
}

#[test]
fn jitter_and_delay_cause_no_entries() {
    for tick_ms in [7, 25, 60] {
        let mut cluster = cluster(tick_ms);
        assert_punctual(&mut cluster, 1);
        let before = entries(&cluster);
        (0..100).for_each(|_| assert_punctual(&mut cluster, 1));
        assert_eq!(entries(&cluster), before + 100, "ticks of {tick_ms} ms");
    }
}

#[test]
fn drift_waits_for_a_write() {
    let mut cluster = cluster(7);
    let before = entries(&cluster);
    (1..=3).for_each(|node| cluster.set_clock(node, 20));
    cluster.run(600);
    assert_eq!(entries(&cluster), before);
    assert_punctual(&mut cluster, 1);
    assert_eq!(entries(&cluster), before + 2);
}

#[test]
fn a_shard_that_is_ahead_stands_still() {
    let mut cluster = cluster(1);
    cluster.advance_wall(1000);
    let (node, mut last) = (leader(&cluster), 0);
    for turn in 0..40 {
        if turn == 5 {
            (1..=3).for_each(|node| cluster.set_clock(node, -20));
        }
        let key = format!("s{turn}");
        let id = time_of(&script(&mut cluster, node, &format!("XADD {key} * f v"), &[&key]));
        assert!(id >= last, "{id} after {last}");
        last = id;
    }
    assert_punctual(&mut cluster, 1);
}

#[test]
fn a_leader_does_not_follow_its_wrong_clock() {
    for ahead_ms in [-3_600_000, -100, 100, 3_600_000] {
        let mut cluster = cluster(7);
        let wrong = leader(&cluster);
        cluster.set_clock(wrong, ahead_ms);
        (0..60).for_each(|_| assert_punctual(&mut cluster, wrong % 3 + 1));
    }
}
