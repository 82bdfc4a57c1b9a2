//! Read access to the node, for the commands that it answers by itself.

use std::net::IpAddr;

use coracle_control::{Configuration, CoreLoad, CoreReport, VoterReport};
use coracle_engine::command::Command;
use coracle_engine::{ClusterMap, CoreAddr, Reply, SlotId, WallClocks, WallMillis};
use coracle_raft::{GroupId, NodeId};
use coracle_setup::config::Config;

use super::login_delays::LoginDelays;
use super::settings::Settings;
use super::stats::NodeStats;
use super::timings::Timings;
use crate::denials::Denials;
use crate::memory::NodeMemory;
use crate::users::CurrentUsers;

/// The Redis version that the node reports, and whose commands and replies it follows.
pub(crate) const REDIS_VERSION: &str = "7.4.0";

/// The state of the node that commands of node scope are answered from.
pub(crate) struct NodeView<'a> {
    /// The node's configuration.
    pub(crate) config: &'a Config,
    /// That setting, or less for lack of open files.
    pub(crate) maxclients: usize,
    /// The cluster layout: the nodes, and which core holds which group.
    pub(crate) map: &'a ClusterMap,
    /// The core that took the command.
    pub(crate) me: CoreAddr,
    /// The node's copy of the users.
    pub(crate) users: &'a CurrentUsers,
    /// Whether a password admits the user `node`.
    pub(crate) is_peer_secret: &'a dyn Fn(&[u8]) -> bool,
    /// The delays for addresses that guess passwords.
    pub(crate) login_delays: &'a LoginDelays,
    /// The commands and logins that were denied.
    pub(crate) denials: &'a Denials,
    /// Command statistics, slow log and latency spikes.
    pub(crate) timings: &'a Timings,
    /// The settings that `CONFIG SET` stores.
    pub(crate) settings: &'a Settings,
    /// The memory budget.
    pub(crate) memory: &'a NodeMemory,
    /// Wall time.
    pub(crate) now: WallMillis,
    /// When the process started.
    pub(crate) started: WallMillis,
    /// The last known leader of a group.
    pub(crate) leader_of: &'a dyn Fn(GroupId) -> Option<NodeId>,
    /// The voters of a group, which can serve its reads now.
    pub(crate) voters: &'a dyn Fn(GroupId) -> Vec<NodeId>,
    /// The replicas that this core holds and leads, for `KV.STATUS`.
    pub(crate) report: &'a dyn Fn() -> CoreReport,
    /// See [`coracle_engine::Core::voter_reports`].
    pub(crate) voter_reports: &'a dyn Fn() -> std::collections::BTreeMap<u32, VoterReport>,
    /// Their work.
    pub(crate) load: &'a dyn Fn() -> CoreLoad,
    /// Builds the command that stores the next configuration; the error is the reply.
    pub(crate) store_configuration: &'a dyn Fn(Configuration) -> Result<Command, Reply>,
    /// Answers `KV.CONFIG ADMITS` for the frames of a handshake.
    pub(crate) dry_run: &'a dyn Fn(&[u8]) -> Reply,
    /// Whether a core can be reached, as far as this one knows.
    pub(crate) is_reachable: &'a dyn Fn(CoreAddr) -> bool,
    /// The master of this node, if a Sentinel has given it to this host as a replica, or if the
    /// connection was told so before.
    pub(crate) master_for: &'a dyn Fn(IpAddr, bool) -> Option<NodeId>,
    /// The clock skew between the nodes.
    pub(crate) wall_clocks: &'a dyn Fn() -> WallClocks,
    /// How the node does its I/O.
    pub(crate) backend: coracle_ring::Backend,
    /// Number of keys in a slot if this core holds a replica of it, else 0.
    pub(crate) keys_in_slot: &'a dyn Fn(SlotId) -> u64,
    /// Up to this many keys of a slot if this core holds a replica of it, else none.
    pub(crate) keys_of_slot: &'a dyn Fn(SlotId, usize) -> Vec<Vec<u8>>,
    /// Statistics of the whole node; called only by the commands that show them.
    pub(crate) stats: &'a dyn Fn() -> NodeStats,
}
