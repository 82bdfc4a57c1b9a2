//! How many shards a node has when no setting says it.

use crate::common::{Cluster, Node, Options, alone, stored};

/// Nodes without settings for the counts, which are expected to have `groups` shards.
pub(super) fn without_counts(nodes: u32, groups: u32) -> Cluster {
    let mut cluster = Cluster::prepare(&Options { nodes, groups, ..Options::default() });
    for node in &mut cluster.nodes {
        node.unset("--groups");
        node.unset("--shards");
    }
    cluster
}

#[test]
fn a_new_cluster_has_64_shards_or_as_many_as_set() {
    let _alone = alone();
    for (nodes, shards) in [(3, 64), (1, 1000)] {
        let mut cluster = without_counts(nodes, shards);
        if shards != 64 {
            cluster.nodes[0].set("--shard-count", &shards.to_string());
        }
        cluster.nodes.iter_mut().for_each(Node::start);
        cluster.join(1);
        cluster.wait_until_ready();
        assert_eq!(cluster.configuration().shards.len(), shards as usize);
        let keys = Cluster::keys("key", 200);
        stored::write(&mut cluster.nodes[nodes as usize].client(), &keys, 0, 100);
        stored::check(&cluster.nodes[0], &keys, 0, 100);
    }
}
