//! The state of a core's backpressure for memory; `space::memory` has the rules.

use std::sync::Arc;

use crate::CoreAddr;
use crate::core::removed_jobs::RemovedJobs;
use crate::store::Totals;
use crate::store::backlog::Backlog;

/// How much of a node's memory for data is left, from the most to the least.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum MemoryLevel {
    #[default]
    Ample,
    /// The reserve may soon apply, so all cores look out for moved jobs.
    Near,
    /// Only the reserve for workers: producers may not make long lists grow.
    Low,
    Full,
}

/// What a core has told others about its memory, and has heard about theirs.
#[derive(Debug, Default)]
pub(super) struct MemoryReports {
    /// This core's terms in the sums of the [`crate::MemoryBudget`].
    pub(super) used_bytes: u64,
    pub(super) reserved_bytes: u64,
    pub(super) backlog: Backlog,
    /// The backlog of the other cores of this node, and the tick in which it was read.
    pub(super) backlog_elsewhere: (Backlog, u64),
    pub(super) removed: Arc<RemovedJobs>,
    /// The boot clock at the last tick in which a node was short of memory, until `removed` is
    /// cleared.
    pub(super) short_at_ms: Option<u64>,
    /// What the other cores of this node have set aside for replicas that move there.
    pub(super) reserved_elsewhere_bytes: u64,
    /// What the last call of [`crate::Core::share_memory`] has gone by.
    pub(super) shared: Option<[u64; 7]>,
    /// The last report to other nodes.
    pub(super) level: MemoryLevel,
    /// The peer cores whose memory is not ample, each with the tick of its last report.
    pub(super) short_cores: Vec<(CoreAddr, MemoryLevel, u64)>,
    /// The memory for data of the whole node, if its cores share it.
    pub(super) capacity_bytes: Option<u64>,
    /// Batches split the strings that they edit. It is decided in each tick.
    pub(super) splits_strings: bool,
    /// This core's data when a write first overdrew a full node. `None` once all nodes have room.
    pub(super) overdraft_base: Option<Totals>,
}
