//! The execution context of client commands.

use coracle_engine::{Core, CoreAddr, WallMillis};

use super::changes::Changes;
use super::key_events::feeds::Feeds;
use super::key_stats::KeyStats;
use super::monitor::Monitors;
use super::pubsub::PubSub;
use super::tracking::table::Tracking;
use crate::copies::Freshness;
use crate::peers::Peers;
use crate::scripts::TaskQueue;
use crate::shared::Shared;
use crate::write_trace::WriteTrace;

/// The parts of a core that a command may use.
pub(crate) struct Context<'a> {
    /// The engine of this core.
    pub(crate) core: &'a mut Core,
    /// The address of this core.
    pub(crate) me: CoreAddr,
    /// Its links to other nodes.
    pub(crate) peers: &'a Peers,
    /// Its subscriptions, and the messages under way.
    pub(crate) pubsub: &'a mut PubSub,
    /// Its feeds of key events.
    pub(crate) feeds: &'a mut Feeds,
    /// What its clients have cached.
    pub(crate) tracking: &'a mut Tracking,
    /// The state that all cores of the node share.
    pub(crate) shared: &'a Shared,
    /// Samples the latency of writes.
    pub(crate) trace: &'a mut WriteTrace,
    /// The queue to the script workers.
    pub(crate) script_tasks: &'a mut TaskQueue,
    /// The changes of users, settings and libraries that are under way.
    pub(crate) changes: &'a mut Changes,
    /// Whether it may serve by the node's copies in this turn.
    pub(crate) freshness: Freshness,
    /// Its monitors, and the lines for those of all cores.
    pub(crate) monitors: &'a mut Monitors,
    /// Its hot keys and queues.
    pub(crate) key_stats: &'a mut KeyStats,
    /// Wall time of this turn.
    pub(crate) now: WallMillis,
}
