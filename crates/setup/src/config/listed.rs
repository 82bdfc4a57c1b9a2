//! The cluster as the settings list it, and the layout that results with a configuration.

use std::sync::Arc;

use coracle_control::{Configuration, FeatureLevel, Role};
use coracle_engine::{ClusterMap, NodeInfo};
use coracle_raft::NodeId;

use crate::fatal::Fatal;

/// The cluster as the settings describe it, before any stored configuration.
#[derive(Clone, Debug)]
pub(crate) struct Listed {
    pub(super) nodes: Vec<NodeInfo>,
    /// Roles and zones of the founders.
    pub(super) roles: Vec<(NodeId, Role, Option<String>)>,
    pub(super) leaders: Vec<NodeId>,
    /// The cluster may have other nodes than these.
    pub(super) is_partial: bool,
    /// The settings have a table of nodes. Otherwise `nodes` is this node alone.
    pub(super) has_table: bool,
    /// Derived ports also depend on the hundreds of the plain port.
    pub(super) has_spread_ports: bool,
    /// As the identity of the data directory has it, or will have it.
    pub(super) first_level: Option<FeatureLevel>,
    /// The first start has, or had, a group for each core, if the nodes are few enough for that.
    pub(crate) is_whole: bool,
    pub(super) cores: u16,
    /// The number of buckets, if it is set.
    pub(crate) buckets: Option<u16>,
    /// The number of shards, if it is set.
    pub(crate) shards: Option<u32>,
}

/// Whether no node has been added or removed since the first start.
pub fn has_first_nodes(configuration: &Configuration) -> bool {
    let founders = &configuration.founders;
    let is_founder = |id| founders.data.contains(id) || founders.controllers.contains(id);
    configuration.removed.is_empty() && configuration.nodes.keys().all(is_founder)
}

impl Listed {
    /// The layout of a first start of these nodes.
    pub(crate) fn first_map(&self, buckets: u16, shards: u32) -> Result<ClusterMap, Fatal> {
        let map = ClusterMap::new(self.nodes.clone(), self.cores, buckets, shards);
        let map = map.and_then(|map| {
            if self.is_partial {
                // Some of the nodes need not have every role among them.
                Ok(self.with_leaders(map.clone().with_roles(&self.roles).unwrap_or(map)))
            } else {
                map.with_roles(&self.roles)?.with_leaders(self.leaders.clone())
            }
        });
        map.map(|map| if self.is_whole { map.founded_whole() } else { map }).map_err(|error| {
            Fatal::usage(
                "this cluster layout is impossible",
                error.to_string(),
                "correct cores, shard_count (groups), bucket_count (shards), leaders or nodes; \
                 they must be the same on every node",
            )
        })
    }

    /// The layout of node `me` under a configuration. Its own address is always the listed one.
    pub(super) fn map_of(&self, configuration: Arc<Configuration>, me: NodeId) -> ClusterMap {
        let mut listed = self.nodes.clone();
        if !has_first_nodes(&configuration) {
            listed.retain(|node| node.id == me);
        }
        self.with_leaders(ClusterMap::of(configuration).with_addresses(&listed))
    }

    fn with_leaders(&self, map: ClusterMap) -> ClusterMap {
        let known = self.leaders.iter().copied().filter(|&id| map.node(id).is_some()).collect();
        map.with_leaders(known).expect("all of them are in the map")
    }
}
