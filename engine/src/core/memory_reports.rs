//! The state of a core's backpressure for memory; `maintenance::memory` has the rules.

use coracle_raft::NodeId;

/// What a core has told others about its memory, and has heard about theirs.
#[derive(Debug, Default)]
pub(super) struct MemoryReports {
    /// This core's terms in the sums of the [`crate::MemoryBudget`].
    pub(super) used_bytes: u64,
    pub(super) reserved_bytes: u64,
    /// What the other cores of this node have set aside for replicas that move there.
    pub(super) reserved_elsewhere_bytes: u64,
    /// The last report to other nodes.
    pub(super) is_full: bool,
    /// The nodes that are full, each with the tick of its last report.
    pub(super) full_nodes: Vec<(NodeId, u64)>,
    /// This core's data when a write first overdrew a full node. `None` once all nodes have room.
    pub(super) overdraft_base_bytes: Option<usize>,
}
