//! The cluster layout: the settings that must be equal on all nodes. Nodes that partition the keys
//! differently would serve conflicting data, so they compare layouts in the handshake.
//!
//! Not here: handling a mismatch (`node`).

use coracle_control::{Founders, Role};
use coracle_engine::{ClusterMap, NodeInfo};
use coracle_raft::NodeId;

/// Maximum length of a host in a layout. No DNS name is longer (RFC 1035, 2.3.4).
pub const HOST_BYTES_MAX: usize = 255;

/// Separates the data nodes from the controller's nodes in the list. No node has this id.
const SEPARATOR: u32 = 0;

/// The layout of a cluster at its first start. Later configurations do not change it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Layout {
    /// Number of cores of each founder.
    pub cores: u32,
    /// Number of buckets (not of shards).
    pub shards: u32,
    /// Number of shards.
    pub groups: u32,
    /// The shards of each core were one Raft group.
    pub is_whole: bool,
    /// Number of replicas per group.
    pub replicas: u32,
    /// The founders that held shards, in ascending order. If roles were given, node 0 and the
    /// founders of the controller follow. Addresses may differ elsewhere; removed nodes have none.
    pub nodes: Vec<NodeInfo>,
}

/// A setting that two nodes were started with differently.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Difference {
    /// Name of the setting, as in the configuration file.
    pub setting: &'static str,
    /// The value on this node.
    pub here: String,
    /// The value on the other node.
    pub there: String,
}

/// Whether roles made the founders differ from the default, where every node may do everything.
pub fn has_roles(founders: &Founders) -> bool {
    let plain: Vec<_> = founders.data.iter().map(|&id| (id, Role::All)).collect();
    *founders != Founders::of(&plain)
}

impl Layout {
    /// The layout of a node with this map.
    pub fn of(map: &ClusterMap) -> Self {
        let cut = |node: &NodeInfo| {
            let end = node.host.floor_char_boundary(HOST_BYTES_MAX);
            let host = node.host.get(..end).unwrap_or_default().to_owned();
            NodeInfo { host, ..node.clone() }
        };
        let founders = map.founders();
        let mut ids = founders.data.clone();
        if has_roles(founders) {
            ids.push(SEPARATOR);
            ids.extend(&founders.controllers);
        }
        let absent =
            |id| NodeInfo { id, host: String::new(), plain_port: 0, core_port: 0, peer_port: 0 };
        let node = |id| map.node(id).map_or_else(|| absent(id), cut);
        Self {
            cores: map.core_count().into(),
            shards: map.bucket_count().into(),
            groups: map.shard_count(),
            is_whole: map.was_founded_whole(),
            replicas: founders.of_shard(0).len() as u32,
            nodes: ids.into_iter().map(NodeId::new).map(node).collect(),
        }
    }

    /// The settings in which `there` differs, ignoring addresses. If there are any, the two nodes
    /// must not communicate.
    pub fn differences(&self, there: &Self) -> Vec<Difference> {
        let numbers = |nodes: &[NodeInfo]| {
            let numbers: Vec<_> = nodes.iter().map(|node| node.id.get().to_string()).collect();
            numbers.join(", ").replace(&format!(", {SEPARATOR}, "), " with the controller on ")
        };
        let values = |layout: &Self| {
            let unset = if layout.is_whole { " by default, in one group per core" } else { "" };
            [
                ("[[nodes]]", numbers(&layout.nodes)),
                ("cores", layout.cores.to_string()),
                ("bucket_count", layout.shards.to_string()),
                ("shard_count", format!("{}{unset}", layout.groups)),
                // No setting, but a constant that another version may have changed.
                ("replicas", layout.replicas.to_string()),
            ]
        };
        let pairs = values(self).into_iter().zip(values(there));
        pairs
            .filter(|(here, there)| here != there)
            .map(|((setting, here), (_, there))| Difference { setting, here, there })
            .collect()
    }

    /// The nodes with other addresses or ports in `there`, as pairs of the local and the remote
    /// entry. This is no reason to refuse a link, since addresses are changed node by node.
    pub fn moved<'a>(
        &'a self,
        there: &'a Self,
    ) -> impl Iterator<Item = (&'a NodeInfo, &'a NodeInfo)> {
        let find = |id: NodeId| there.nodes.iter().find(move |node| node.id == id);
        let pairs = self.nodes.iter().filter_map(move |node| Some((node, find(node.id)?)));
        pairs.filter(|(here, there)| here != there && !there.host.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn layout(nodes: &[u32], cores: u16, shards: u16, groups: u32) -> Layout {
        let nodes = nodes.iter().map(|&id| NodeInfo {
            id: NodeId::new(id),
            host: format!("host-{id}"),
            plain_port: 1,
            core_port: 2,
            peer_port: 300,
        });
        let map = ClusterMap::new(nodes.collect(), cores, shards, groups);
        Layout::of(&map.expect("a possible layout"))
    }

    /// Each setting is found alone, with both values.
    #[test]
    fn every_setting_that_differs_is_named() {
        let here = layout(&[1, 2, 3], 2, 64, 8);
        assert_eq!(here.differences(&here), []);
        let cases = [
            (layout(&[1, 2, 4], 2, 64, 8), "[[nodes]]", "1, 2, 3", "1, 2, 4"),
            (layout(&[1, 2, 3], 1, 64, 8), "cores", "2", "1"),
            (layout(&[1, 2, 3], 2, 32, 8), "bucket_count", "64", "32"),
            (layout(&[1, 2, 3], 2, 64, 4), "shard_count", "8", "4"),
            (Layout { replicas: 5, ..here.clone() }, "replicas", "3", "5"),
        ];
        for (other, setting, here_is, there_is) in cases {
            let (here_is, there_is) = (here_is.to_owned(), there_is.to_owned());
            let difference = Difference { setting, here: here_is, there: there_is };
            assert_eq!(here.differences(&other), [difference]);
        }
        assert_eq!(here.differences(&layout(&[1, 2], 1, 32, 4)).len(), 5, "all at once");
    }

    /// Addresses may be changed on one node after the other.
    #[test]
    fn other_addresses_are_no_difference() {
        let here = layout(&[1, 2, 3], 1, 64, 8);
        let mut there = here.clone();
        there.nodes[0].host = "elsewhere".to_owned();
        there.nodes[2].peer_port = 301;
        assert_eq!(here.differences(&there), []);
        let moved: Vec<_> = here.moved(&there).map(|(_, there)| there.id.get()).collect();
        assert_eq!(moved, [1, 3]);
    }
}
