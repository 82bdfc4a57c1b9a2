//! Elections after a lost connection, and leaders on slow nodes and disks.

use coracle_driver::testing::{Cluster, ClusterOptions};
use coracle_engine::testing::addr;
use coracle_raft::{GroupId, NodeId};

use crate::cross_shard::{A, B, C, call, cluster_of, total};

const TICK: u64 = 10;
const SECOND: u64 = 200;

fn elections(cluster: &Cluster) -> u64 {
    total(cluster, |stats| stats.elections_won)
}

fn led(cluster: &Cluster, node: u32) -> u64 {
    cluster.core(addr(node, 0)).stats().leaders
}

/// Lets `stall` hold up the nodes for `steps`, again and again, while a client writes.
fn stutter(cluster: &mut Cluster, nodes: &[u32], steps: u64, stall: fn(&mut Cluster, u32, bool)) {
    for _ in 0..10 * SECOND / steps {
        nodes.iter().for_each(|&node| stall(cluster, node, true));
        [A, B, C].iter().for_each(|key| _ = cluster.submit(addr(1, 0), &[b"INCR", key.as_bytes()]));
        cluster.run(steps);
        nodes.iter().for_each(|&node| stall(cluster, node, false));
        cluster.run(TICK + 1);
    }
}

#[test]
fn the_shards_of_a_killed_node_elect_once_and_long_before_a_timeout() {
    for (seed, has_leases) in crate::seeds(10, 200).map(|seed| (seed, seed % 2 == 0)) {
        let options = ClusterOptions { groups: 16, seed, ..Default::default() };
        let mut cluster = match has_leases {
            true => Cluster::with_config(options, |config| config.has_leases = true),
            false => Cluster::new(options),
        };
        cluster.configuration();
        cluster.run(3 * SECOND);
        // Logs differ, and promises run.
        for key in (0..40).map(|number| number.to_string()) {
            cluster.submit(addr(3, 0), &[b"GET", key.as_bytes()]);
            cluster.submit(addr(3, 0), &[b"INCR", key.as_bytes()]);
            cluster.step();
        }
        let terms = |it: &Cluster| -> u64 {
            (0..16).map(|id| it.core(addr(1, 0)).raft(GroupId::new(id)).unwrap().term().get()).sum()
        };
        let want = terms(&cluster) + led(&cluster, 3);
        cluster.kill(3);
        let ticks = if has_leases { 14 } else { 9 };
        assert!(cluster.run_until(ticks * TICK, |it| led(it, 1) + led(it, 2) == 16), "seed {seed}");
        assert_eq!(terms(&cluster), want, "a vote was split with seed {seed}");
    }
}

#[test]
fn one_broken_link_deposes_nobody() {
    let mut cluster = cluster_of(3, 1);
    let before = elections(&cluster);
    for steps in [0, 3 * TICK, 3 * SECOND] {
        cluster.cut(1, 2);
        cluster.run(steps);
        cluster.heal();
        cluster.run(2 * SECOND);
    }
    assert_eq!(elections(&cluster), before);
}

#[test]
pub(super) fn a_slow_node_leads_nothing_until_it_has_recovered() {
    for stall in [Cluster::pause, Cluster::freeze_disk] {
        let mut cluster = cluster_of(3, 1);
        let usual = led(&cluster, 3);
        (0..2).for_each(|_| stutter(&mut cluster, &[3], 77, stall));
        assert_eq!(led(&cluster, 3), 0, "the slow node leads");
        let is_slow = |id| cluster.core(addr(1, 0)).is_slow(NodeId::new(id));
        assert_eq!([1, 2, 3].map(is_slow), [false, false, true]);
        let before = elections(&cluster);
        (0..2).for_each(|_| stutter(&mut cluster, &[3], 77, stall));
        assert_eq!(elections(&cluster), before, "leaderships go back and forth");
        assert!(cluster.run_until(30 * SECOND, |it| led(it, 3) == usual));
    }
}

#[test]
fn leaders_stay_on_a_busy_node_and_if_most_nodes_are_slow() {
    for (nodes, is_busy) in [(&[3][..], true), (&[2, 3], false)] {
        let mut cluster = cluster_of(3, 1);
        cluster.core_mut(addr(3, 0)).set_busy(is_busy);
        let before = elections(&cluster);
        stutter(&mut cluster, nodes, 30, Cluster::pause);
        assert_eq!(elections(&cluster), before, "{nodes:?}");
    }
}

/// Each write takes longer than an election timeout.
#[test]
pub(super) fn slow_disks_everywhere_keep_and_elect_leaders() {
    let mut cluster = cluster_of(3, 1);
    let before = elections(&cluster);
    stutter(&mut cluster, &[1, 2, 3], 25 * TICK, Cluster::freeze_disk);
    let leaders = total(&cluster, |stats| stats.leaders);
    assert_eq!((elections(&cluster), leaders), (before, 4), "leaders are lost");
    assert!(cluster.core(addr(1, 0)).has_slow_disk());
    assert_eq!(call(&mut cluster, 1, &format!("GET {A}")), "$8");
    cluster.kill(3);
    stutter(&mut cluster, &[1, 2], 25 * TICK, Cluster::freeze_disk);
    assert_eq!(led(&cluster, 1) + led(&cluster, 2), 4);
}

#[test]
fn a_leader_whose_disk_alone_is_stuck_is_still_replaced_in_time() {
    let mut cluster = cluster_of(3, 1);
    let leader = crate::two_phase::leader_of(&cluster, A);
    cluster.freeze_disk(leader, true);
    for count in 1..=20 {
        assert_eq!(call(&mut cluster, leader % 3 + 1, &format!("INCR {A}")), format!(":{count}"));
    }
}
