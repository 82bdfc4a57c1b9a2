//! What a driver tells and learns about the nodes that clients should use
//! (`docs/internals/sentinel.md`).

use coracle_raft::NodeId;

use crate::Database;

/// The most masters of a cluster: one for each colocated database.
pub const MASTERS_MAX: usize = 64;
/// The most entries of [`FailoverInput::replica_clients`] that reach the other nodes.
pub const REPLICA_CLIENTS_MAX: usize = 1024;

/// The state of a node, apart from its links. The best is the greatest.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Readiness {
    /// Its clients should leave.
    #[default]
    Unfit,
    /// It catches up or begins to stop. Its clients may stay, but new ones should go elsewhere.
    Reluctant,
    /// It takes new clients.
    Ready,
}

/// What only the driver knows of its node. See [`crate::Core::set_failover`].
#[derive(Clone, Debug, Default)]
pub struct FailoverInput {
    /// The state of the node.
    pub readiness: Readiness,
    /// The highest [`crate::Core::shards_unavailable`] of its cores. `None`: that of this core.
    pub shards_unavailable: Option<u64>,
    /// How many masters its Sentinel names, at most [`MASTERS_MAX`]. With 0 it becomes no master.
    pub master_count: usize,
    /// The colocated databases that its clients have used lately.
    pub databases: Vec<Database>,
    /// Hashes of the client addresses to which its Sentinel has listed replicas lately.
    pub replica_clients: Vec<u64>,
}

/// The nodes that clients should use, as one node sees them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FailoverView {
    /// This node reaches no leader at the moment, or other nodes serve more than it does.
    pub lacks_leaders: bool,
    /// That has lasted for longer than elections explain, so this node is unfit.
    pub is_partitioned: bool,
    /// The fit nodes that can be masters, by ascending id.
    pub fit: Vec<NodeId>,
    /// The nodes that have closed their links to all that this one hears, as a process does when it
    /// ends. One that hangs is not among them.
    pub ended: Vec<NodeId>,
    /// By the position of their names. Empty until the first ones are appointed.
    pub masters: Vec<Master>,
}

/// The node that Sentinels give for one name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Master {
    /// Its id.
    pub node: NodeId,
    /// Rises with each change, from 1.
    pub epoch: u64,
    /// It may be named now. Otherwise it may just have been replaced, or is about to be.
    pub is_confirmed: bool,
}
