//! Nodes with different numbers of cores. A step is 5 ms.

use std::collections::BTreeSet;

use coracle_control::{Change, Configuration};
use coracle_driver::testing::{Cluster, ClusterOptions};
use coracle_engine::testing::{addr, show};
use coracle_engine::{CoreConfig, Reply, SlotId};
use coracle_raft::{GroupId, NodeId};

/// A founder and two more nodes with so many cores, and six shards. Node 1 leads all.
fn mixed([cores, spares @ ..]: [u16; 3], configure: fn(&mut CoreConfig)) -> Cluster {
    let options = ClusterOptions { nodes: 1, cores, groups: 6, ..Default::default() };
    let mut cluster = Cluster::with_config(options, configure);
    spares.into_iter().for_each(|cores| cluster.add_spare_with(1, cores));
    // As a client that knows nothing of the counts would store it.
    let next = cluster.configuration().changed(&Change::Add(vec![2, 3])).unwrap();
    assert_eq!(cluster.store(1, Configuration { leaders: vec![1; 6], ..next }), Reply::OK);
    assert!(cluster.run_until(1000, |it| it.map().number() == 4));
    cluster.wait_for_moves();
    assert_eq!([2, 3].map(|id| cluster.map().core_count_of(NodeId::new(id))), spares);
    cluster
}

fn key_in(cluster: &Cluster, shard: u32) -> String {
    let shard_of = |key: &String| cluster.map().group_of_slot(SlotId::of_key(key.as_bytes()));
    (0..1000).map(|number| format!("k{number}")).find(|key| shard_of(key).get() == shard).unwrap()
}

#[test]
pub(crate) fn only_the_core_with_the_replica_confirms_a_read() {
    let mut cluster = mixed([1, 2, 3], |_| {});
    let keys = [1, 0].map(|shard| key_in(&cluster, shard));
    let read_both = |cluster: &mut Cluster| {
        let tokens =
            keys.each_ref().map(|key| cluster.submit(addr(1, 0), &[b"GET", key.as_bytes()]));
        cluster.run(40);
        tokens.map(|token| cluster.answer(token).is_some())
    };
    assert_eq!(read_both(&mut cluster), [true; 2]);
    [2, 3].into_iter().for_each(|node| cluster.pause_core(addr(node, 1), true));
    assert_eq!(read_both(&mut cluster), [false, true], "a read without a quorum");
}

#[test]
pub(crate) fn the_shards_of_a_stalled_core_elect_while_its_sibling_renews_leases() {
    let mut cluster = mixed([2, 1, 3], |config| config.has_leases = true);
    let reads = [0, 2, 4].map(|shard| format!("GET {}", key_in(&cluster, shard)));
    reads.iter().for_each(|read| _ = cluster.call(addr(1, 0), read));
    cluster.run(100);
    cluster.pause_core(addr(1, 1), true);
    let leader = |it: &Cluster, shard| it.core(addr(2, 0)).current_leader(GroupId::new(shard));
    let has_elected = |it: &Cluster| {
        assert!(it.core(addr(1, 0)).has_lease(GroupId::new(0), it.boot_ms(1)), "the lease ends");
        [1, 3, 5].into_iter().all(|shard| leader(it, shard).is_some_and(|node| node.get() > 1))
    };
    assert!(cluster.run_until(1000, has_elected), "no election");
}

#[test]
pub(crate) fn times_to_live_run_on_across_a_failover() {
    let mut cluster = mixed([1, 2, 3], |_| {});
    let keys: Vec<_> = (0..6).map(|shard| key_in(&cluster, shard)).collect();
    for key in &keys {
        assert_eq!(cluster.call(addr(1, 0), &format!("SET {key} v EX 100")), Reply::OK);
    }
    let began = cluster.boot_ms(2);
    // Without a majority of wall clocks, only log time tells how much has passed.
    cluster.set_clock(2, -3_600_000);
    cluster.set_clock(3, 3_600_000);
    cluster.run(1000);
    cluster.kill(1);
    cluster.run(400);
    for key in &keys {
        let reply = cluster.call(addr(2, 0), &format!("PTTL {key}"));
        let want = 100_000 - (cluster.boot_ms(2) - began);
        let is_right =
            matches!(reply, Reply::Integer(ms) if ms.unsigned_abs().abs_diff(want) < 900);
        assert!(is_right, "{key} has a wrong time to live: {}, not {want}", show(&reply));
    }
}

#[test]
fn an_idle_cluster_sends_no_message_to_a_wrong_core() {
    let mut cluster = mixed([2, 4, 3], |_| {});
    let counts = |it: &Cluster| {
        let stats = it.map().cores().map(|at| it.core(at).stats());
        Vec::from_iter(stats.map(|stats| (stats.ignored_messages, stats.elections_won)))
    };
    cluster.run(200);
    let before = counts(&cluster);
    cluster.run(1000);
    assert_eq!(counts(&cluster), before);
}

/// A client of an earlier version gives each node two shards, which are both on one core.
#[test]
pub(crate) fn the_controller_spreads_leaders_over_the_cores_of_each_node_once() {
    let mut cluster = mixed([1, 3, 3], |_| {});
    let (number, leaders) = (5, vec![1, 2, 3, 1, 2, 3]);
    let by_node =
        Configuration { number, leaders, ..Configuration::clone(&cluster.configuration()) };
    assert_eq!(cluster.store(1, by_node), Reply::OK);
    cluster.run(6000);
    assert!(cluster.map().number() <= number + 1, "it does not settle");
    let leaders = BTreeSet::from_iter((0..6).map(|shard| cluster.leader(shard)));
    assert_eq!(leaders.len(), 6, "a core leads two shards");
}
