//! The node as the commands that it answers by itself see it.

use coracle_control::{Configuration, CoreReport};
use coracle_engine::command::Command;
use coracle_engine::{ClusterMap, CoreAddr, Reply, SlotId, WallClocks, WallMillis};
use coracle_raft::{GroupId, NodeId};
use coracle_setup::config::Config;

use super::auth_backoff::AuthBackoff;
use super::stats::NodeStats;
use super::timings::Timings;

/// Version of Redis whose commands and replies are followed.
pub(crate) const REDIS_VERSION: &str = "7.2.4";

/// What commands of node scope are answered from.
pub(crate) struct NodeView<'a> {
    /// The node's configuration.
    pub(crate) config: &'a Config,
    /// The nodes, and which core holds which group.
    pub(crate) map: &'a ClusterMap,
    /// The core that took the command.
    pub(crate) me: CoreAddr,
    /// Slows down guessing of the password.
    pub(crate) auth_backoff: &'a AuthBackoff,
    /// How long commands take.
    pub(crate) timings: &'a Timings,
    /// Wall time.
    pub(crate) now: WallMillis,
    /// When the process started.
    pub(crate) started: WallMillis,
    /// The last known leader of a group.
    pub(crate) leader_of: &'a dyn Fn(GroupId) -> Option<NodeId>,
    /// The nodes at which a group can be read now.
    pub(crate) voters: &'a dyn Fn(GroupId) -> Vec<NodeId>,
    /// What this core holds and leads.
    pub(crate) report: &'a dyn Fn() -> CoreReport,
    /// The command that stores the next configuration, or why there is none.
    pub(crate) store_configuration: &'a dyn Fn(Configuration) -> Result<Command, Reply>,
    /// Whether a core can be reached, as far as this one knows.
    pub(crate) is_reachable: &'a dyn Fn(CoreAddr) -> bool,
    /// How the wall clocks of the nodes compare.
    pub(crate) wall_clocks: &'a dyn Fn() -> WallClocks,
    /// Number of keys in a slot if this core holds a replica of it, else 0.
    pub(crate) keys_in_slot: &'a dyn Fn(SlotId) -> u64,
    /// Up to this many keys of a slot if this core holds a replica of it, else none.
    pub(crate) keys_of_slot: &'a dyn Fn(SlotId, usize) -> Vec<Vec<u8>>,
    /// Numbers of the whole node; called only by the commands that show them.
    pub(crate) stats: &'a dyn Fn() -> NodeStats,
}
