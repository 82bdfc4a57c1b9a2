//! The identity of the cluster, node and core that own a file.

use std::fmt;

use coracle_raft::NodeId;

/// The core that a log belongs to. Each file stores it, so that a directory in the wrong place is
/// detected.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Identity {
    /// Random id of the cluster, chosen when it was created.
    pub cluster: u128,
    /// The node.
    pub node: NodeId,
    /// The core of that node.
    pub core: u32,
}

impl fmt::Display for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "cluster {:032x} node {} core {}", self.cluster, self.node.get(), self.core)
    }
}
