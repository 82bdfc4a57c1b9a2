//! Clusters with a group for each core: their lanes, and where they are led. A step is 5 ms.

use coracle_driver::testing::{Cluster, ClusterOptions};
use coracle_engine::testing::{addr, show};
use coracle_engine::{CoreConfig, Reply};
use coracle_raft::GroupId;

use crate::connection_order::Connection;

/// Steps for which clients have to be at a node before the leader goes there.
const WAIT_STEPS: u64 = 400;

pub(crate) fn whole_cluster(nodes: u32, cores: u16) -> Cluster {
    let options = ClusterOptions { nodes, cores, is_whole: true, ..ClusterOptions::default() };
    let configure = |config: &mut CoreConfig| config.balance_after_ticks = WAIT_STEPS as u32 / 10;
    let mut cluster = Cluster::with_config(options, configure);
    assert!(cluster.run_until(5000, |it| it.map().number() > 0));
    cluster.wait_for_moves();
    cluster.run(200);
    assert_eq!(cluster.map().group_count(), u32::from(cores));
    cluster
}

fn leader(cluster: &Cluster, group: u32) -> u32 {
    cluster.leader(group).expect("it has a leader").node.get()
}

/// For so many steps, one of these nodes after the other gets a write in every fifth.
fn write_at(cluster: &mut Cluster, nodes: &[u32], steps: u64) {
    for &node in nodes.iter().cycle().take(steps as usize / 5) {
        cluster.submit(addr(node, 0), &[b"SET", b"k", b"v"]);
        cluster.run(5);
    }
}

#[test]
fn the_writes_of_a_pipeline_are_entries_and_go_to_the_leader_together() {
    let mut cluster = whole_cluster(3, 1);
    let lines = Vec::from_iter((0..16).map(|number| format!("SET k{number} v")));
    for (node, forwards) in [(1, 0), (2, 1)] {
        let connection = Connection::open(&mut cluster, node);
        let counts = |it: &Cluster| {
            let proposals = it.core(addr(1, 0)).stats().proposals;
            [proposals, it.core(addr(node, 0)).stats().forwarded, it.syncs(addr(1, 0))]
        };
        let before = counts(&cluster);
        for token in connection.send(&mut cluster, &lines) {
            assert_eq!(cluster.wait(token), Reply::OK);
        }
        let grown: Vec<_> =
            counts(&cluster).iter().zip(before).map(|(new, old)| new - old).collect();
        assert_eq!(grown, [16, forwards, 1], "entries, forwards and syncs from node {node}");
    }
}

#[test]
fn transactions_of_a_turn_share_an_entry_and_do_not_wait_for_the_one_before() {
    let mut cluster = whole_cluster(3, 1);
    let connections = Vec::from_iter((0..8).map(|_| Connection::open(&mut cluster, 1)));
    let proposals = |it: &Cluster| it.core(addr(1, 0)).stats().proposals;
    let (before, mut tokens) = (proposals(&cluster), Vec::new());
    (1..=3).for_each(|node| cluster.freeze_disk(node, true));
    for (number, connection) in connections.into_iter().enumerate() {
        cluster.pause(1, number % 4 < 3);
        tokens.extend(connection.send(&mut cluster, &[format!("MSET a{number} 1 b{number} 2")]));
    }
    assert_eq!(proposals(&cluster) - before, 2);
    (1..=3).for_each(|node| cluster.freeze_disk(node, false));
    tokens.into_iter().for_each(|token| assert_eq!(cluster.wait(token), Reply::OK));
    assert_eq!(cluster.call(addr(2, 0), "DBSIZE"), Reply::Integer(16));
}

#[test]
pub(crate) fn a_pipeline_over_many_buckets_is_executed_once_when_its_leader_dies() {
    for delay in 0..14 {
        let mut cluster = whole_cluster(3, 1);
        let connection = Connection::open(&mut cluster, 2);
        let lines = Vec::from_iter((0..16).map(|number| format!("APPEND k{number} x")));
        let tokens = connection.send(&mut cluster, &lines);
        cluster.run(delay);
        cluster.kill(1);
        for (number, token) in tokens.into_iter().enumerate() {
            let reply = cluster.wait(token);
            let length = cluster.call(addr(3, 0), &format!("STRLEN k{number}"));
            assert_eq!(
                [reply, length].map(|it| show(&it)),
                [":1"; 2],
                "untrue after {delay} steps"
            );
        }
    }
}

#[test]
fn the_leader_goes_to_the_clients_and_stays_for_a_while() {
    let mut cluster = whole_cluster(3, 1);
    write_at(&mut cluster, &[2, 3, 2, 1], 4 * WAIT_STEPS);
    assert_eq!(leader(&cluster, 0), 1, "half of the writes are too few");
    write_at(&mut cluster, &[2, 2, 2, 1], 4 * WAIT_STEPS);
    assert_eq!(leader(&cluster, 0), 2);
    write_at(&mut cluster, &[3], 6 * WAIT_STEPS);
    assert_eq!(leader(&cluster, 0), 2, "it has only just come");
    write_at(&mut cluster, &[3], 8 * WAIT_STEPS);
    assert_eq!(leader(&cluster, 0), 3);
    cluster.run(20 * WAIT_STEPS);
    assert_eq!(leader(&cluster, 0), 3, "it does not return by itself");
}

#[test]
fn leaders_spread_out_again_with_their_clients_and_obey_pins() {
    let mut cluster = whole_cluster(3, 2);
    let leaders = |it: &Cluster| [0, 1].map(|group| leader(it, group));
    write_at(&mut cluster, &[3], 4 * WAIT_STEPS);
    assert_eq!(leaders(&cluster), [3, 3]);
    write_at(&mut cluster, &[1, 2, 3], 16 * WAIT_STEPS);
    let preferred = [0, 1].map(|it| cluster.map().preferred_leader(GroupId::new(it)).get());
    assert_eq!((leaders(&cluster), preferred[0] == preferred[1]), (preferred, false));

    let pinned = cluster.configuration().with_leader(2, 3).unwrap();
    assert_eq!(cluster.store(1, pinned), Reply::OK);
    write_at(&mut cluster, &[1], 20 * WAIT_STEPS);
    assert_eq!(leaders(&cluster), [3, 1], "shard 2 is in group 0");
}
