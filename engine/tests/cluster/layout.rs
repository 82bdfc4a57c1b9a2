//! The layout of the cluster can be replaced while its cores run.

use std::sync::Arc;

use coracle_driver::testing::{Cluster, ClusterOptions};
use coracle_engine::testing::{addr, show};
use coracle_engine::{ClusterMap, Input, ReadMode, SlotId, Via};
use coracle_raft::{GroupId, NodeId};

fn give(cluster: &mut Cluster, map: &Arc<ClusterMap>) {
    let cores: Vec<_> = cluster.map().cores().collect();
    for at in cores {
        cluster.core_mut(at).handle(Input::Layout(Arc::clone(map)));
    }
}

/// Nodes with other addresses, of which one leads all groups.
fn moved(old: &ClusterMap, leader: NodeId) -> Arc<ClusterMap> {
    let mut nodes = old.nodes().to_vec();
    nodes.iter_mut().for_each(|node| node.host = format!("new{}", node.id.get()));
    Arc::new(old.clone().with_addresses(&nodes).with_leaders(vec![leader]).expect("it is a node"))
}

#[test]
fn clients_are_sent_to_new_addresses_and_new_leaders_take_over() {
    let options = ClusterOptions { groups: 3, buckets: 12, ..ClusterOptions::default() };
    let mut cluster = Cluster::new(options);
    cluster.configuration();
    cluster.run(100);
    assert_eq!(show(&cluster.call(addr(1, 0), "SET k before")), "+OK");
    for leader in [3, 2].map(NodeId::new) {
        let map = moved(cluster.map(), leader);
        give(&mut cluster, &map);
        let here = addr(1, 0);
        let leads_all = |cluster: &Cluster| {
            (0..3).map(GroupId::new).all(|group| {
                let known = cluster.core(here).leader_of(group);
                known == Some(leader) && cluster.leader(group.get()).map(|at| at.node) == known
            })
        };
        assert!(cluster.run_until(20_000, leads_all), "{leader} takes over");
        let slot = SlotId::of_key(b"k");
        let token = cluster.submit_as(here, Via::Core, ReadMode::Leader, None, &[b"GET", b"k"]);
        let answer = show(&cluster.wait(token));
        let wanted = format!("-MOVED {} new{}:", slot.get(), leader.get());
        assert!(answer.starts_with(&wanted), "{answer}");
        assert_eq!(show(&cluster.call(here, "GET k")), "$before");
    }
}
