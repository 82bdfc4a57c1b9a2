//! The cores of a node share one memory budget, and a full follower stops growth.

use coracle_driver::testing::{Cluster, ClusterOptions};
use coracle_engine::testing::addr;
use coracle_engine::{Defragmentation, MemoryBudget, SlotId};
use coracle_raft::GroupId;

use crate::cross_shard::call;
use crate::moves::{checkpoint, place, restart};

/// Steps after which the report of a silent node has lapsed.
const REPORT_STEPS: u64 = 700;
const ELEMENT_BYTES: usize = 20_000;

/// One shard for each core.
fn cluster_of(nodes: u32, cores: u16) -> Cluster {
    let groups = cores.into();
    let mut cluster = Cluster::new(ClusterOptions { nodes, cores, groups, ..Default::default() });
    cluster.configuration();
    cluster.run(300);
    cluster
}

/// The name of a queue on that core.
fn queue(cluster: &Cluster, core: u32) -> String {
    let is_there =
        |key: &String| cluster.map().group_of_slot(SlotId::of_key(key.as_bytes())).get() == core;
    (0..100).map(|n| format!("q{n}")).find(is_there).unwrap()
}

/// Pushes to that queue; returns whether there was room.
fn push(cluster: &mut Cluster, core: u32) -> bool {
    let key = queue(cluster, core);
    !call(cluster, 1, &format!("RPUSH {key} {}", "x".repeat(ELEMENT_BYTES))).starts_with("-OOM ")
}

fn share(cluster: &mut Cluster, node: u32, budget: &MemoryBudget) {
    [0, 1, 0].into_iter().for_each(|core| cluster.core_mut(addr(node, core)).share_memory(budget));
}

#[test]
pub(super) fn one_core_or_two_can_spend_the_budget_once() {
    for writing_cores in [1, 2] {
        let (mut cluster, budget) = (cluster_of(1, 2), MemoryBudget::new(990_000));
        let pushed = (0..100).filter(|n| {
            share(&mut cluster, 1, &budget);
            push(&mut cluster, n % writing_cores)
        });
        assert_eq!(pushed.count(), 35, "elements of 25,000 bytes that fit below the reserve");
    }
}

/// The log of core 0 may end in a deletion that makes room for what core 1 has missed.
#[test]
fn a_node_with_little_room_replays_its_log_before_it_catches_up() {
    let cases = [
        ("little room", 1_900_000, 180, false),
        ("much room", 9_000_000, 180, true),
        ("the replay is stuck", 1_900_000, 1000, true),
    ];
    for (name, capacity, slow_steps, catches_up) in cases {
        let mut cluster = cluster_of(3, 2);
        assert!((0..40).all(|_| push(&mut cluster, 0)));
        cluster.checkpoint_on(addr(3, 0), 1 << 30);
        assert!((0..40).all(|_| push(&mut cluster, 0)));
        cluster.assert_replicas_agree();
        cluster.kill(3);
        assert!(push(&mut cluster, 1));
        cluster.run(300);
        cluster.start(3);
        let budget = MemoryBudget::new(capacity);
        for (is_slow, steps, want) in [(true, slow_steps, catches_up), (false, 1000, true)] {
            cluster.delay_reads(addr(3, 0), is_slow);
            for _ in 0..steps {
                share(&mut cluster, 3, &budget);
                cluster.step();
            }
            assert_eq!(cluster.core(addr(3, 1)).keys_hosted() == 1, want, "{name}, {is_slow}");
        }
        cluster.assert_replicas_agree();
    }
}

/// Each shard needs more than half of the new node's memory.
#[test]
fn moves_are_admitted_against_the_free_memory_of_the_node() {
    let (mut cluster, budget) = (cluster_of(3, 2), MemoryBudget::new(800_000));
    assert!((0..40).all(|n| push(&mut cluster, n % 2)));
    cluster.add_spare(1);
    (0..2).for_each(|core| cluster.core_mut(addr(4, core)).set_memory_budget(0));
    place(&mut cluster, 1, &[1, 2, 4]);
    for (capacity, shards) in [(800_000, 1), (1_200_000, 2)] {
        budget.set_capacity_bytes(capacity);
        for _ in 0..3000 {
            share(&mut cluster, 4, &budget);
            cluster.step();
        }
        assert_eq!(budget.used_bytes() / 450_000, shards);
    }
}

/// Returns the leader, and a follower that is full.
fn fill_follower(cluster: &mut Cluster) -> (u32, u32) {
    let leader = cluster.leader(0).unwrap().node.get();
    assert_eq!(call(cluster, leader, "RPUSH q 1 2 3"), ":3");
    cluster.core_mut(addr(leader % 3 + 1, 0)).set_memory_budget(0);
    cluster.run(20);
    (leader, leader % 3 + 1)
}

#[test]
pub(super) fn a_full_follower_refuses_what_a_full_leader_refuses() {
    let mut cluster = cluster_of(3, 1);
    let (leader, follower) = fill_follower(&mut cluster);
    for via in 1..=3 {
        for line in ["RPUSH q 4", "SET a 1", "MSET a 1 b 2"] {
            let reply = call(&mut cluster, via, line);
            assert!(
                reply.starts_with("-OOM ") && reply.contains(&format!("node {follower}")),
                "{line}: {reply}"
            );
        }
        assert_eq!(call(&mut cluster, via, "LPOP q"), format!("${via}"));
        cluster.run(REPORT_STEPS);
    }
    cluster.core_mut(addr(follower, 0)).set_memory_budget(u64::MAX);
    cluster.run(20);
    assert_eq!(call(&mut cluster, leader, "SET a 1"), "+OK");
}

#[test]
pub(super) fn a_full_follower_that_dies_or_hangs_stops_nothing() {
    for hangs in [false, true] {
        let mut cluster = cluster_of(3, 1);
        let (leader, follower) = fill_follower(&mut cluster);
        match hangs {
            true => cluster.pause(follower, true),
            false => cluster.kill(follower),
        }
        cluster.run(if hangs { REPORT_STEPS } else { 20 });
        assert_eq!(call(&mut cluster, leader, "SET a 1"), "+OK");
    }
}

#[test]
fn a_full_node_without_a_replica_stops_nothing() {
    let mut cluster = cluster_of(3, 1);
    cluster.add_spare(1);
    cluster.core_mut(addr(4, 0)).set_memory_budget(0);
    cluster.run(REPORT_STEPS);
    assert_eq!(call(&mut cluster, 4, "SET a 1"), "+OK");
}

/// Only node 1 defragments, while keys come and go and checkpoints are written.
#[test]
fn defragmentation_changes_no_content() {
    let (mut cluster, mut pass) = (cluster_of(3, 1), Defragmentation::default());
    let (text, mut passes) = ("x".repeat(3000), 0);
    for n in 0..600 {
        let line = match n % 6 {
            0 => format!(
                "MSET{}",
                (0..9).map(|it| format!(" {{a}}{n}:{it:030} v")).collect::<String>()
            ),
            1 => format!("SET {{a}}{n} v PX {}", 10 * n),
            2 => format!("RPUSH {{a}} {n}{text} {text} {text}"),
            3 => format!("HSET {{a}}{} {n} {text}", n % 60),
            4 => "LPOP {a}".to_owned(),
            _ => format!("DEL {{a}}{}", n % 59),
        };
        assert!(!call(&mut cluster, 1, &line).starts_with('-'), "{line}");
        cluster.checkpoint(1 << 10);
        if !(0..997).all(|_| pass.step(cluster.core_mut(addr(1, 0)))) {
            (pass, passes) = (Defragmentation::default(), passes + 1);
        }
    }
    assert!(passes > 10, "{passes}");
    // A restart computes the digest anew from the content.
    checkpoint(&mut cluster);
    restart(&mut cluster, 1..=3);
    cluster.run(3000);
    let digest = |node| cluster.core(addr(node, 0)).digest(GroupId::new(0)).unwrap();
    assert_eq!(digest(1), digest(2));
}
