//! The state of a core's backpressure for memory; `maintenance::memory` has the rules.

use crate::CoreAddr;

/// How much of a node's memory for data is left.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum MemoryLevel {
    #[default]
    Ample,
    /// Only the reserve for workers: long lists may not grow.
    Low,
    Full,
}

impl MemoryLevel {
    /// By their codes in messages.
    pub(super) const ALL: [Self; 3] = [Self::Ample, Self::Low, Self::Full];
}

/// What a core has told others about its memory, and has heard about theirs.
#[derive(Debug, Default)]
pub(super) struct MemoryReports {
    /// This core's terms in the sums of the [`crate::MemoryBudget`].
    pub(super) used_bytes: u64,
    pub(super) reserved_bytes: u64,
    /// What the other cores of this node have set aside for replicas that move there.
    pub(super) reserved_elsewhere_bytes: u64,
    /// The last report to other nodes.
    pub(super) level: MemoryLevel,
    /// The peer cores whose memory is not ample, each with the tick of its last report.
    pub(super) short_cores: Vec<(CoreAddr, MemoryLevel, u64)>,
    /// The memory for data of the whole node, if its cores share it.
    pub(super) capacity_bytes: Option<u64>,
    /// This core's data when a write first overdrew a full node. `None` once all nodes have room.
    pub(super) overdraft_base_bytes: Option<usize>,
}
