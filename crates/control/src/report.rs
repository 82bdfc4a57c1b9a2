//! Status reports: the actual state of a cluster, as each core reports its part.

use serde::{Deserialize, Serialize};

use crate::{Configuration, Safety};

/// The replicas that one core holds and leads. The controller counts as the shard after the last
/// one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CoreReport {
    /// The id of the core's node.
    pub node: u32,
    /// The core's number on that node.
    pub core: u16,
    /// The number of the configuration that the core follows.
    pub configuration: u64,
    /// The cluster id in that configuration; `None` without one.
    pub cluster_id: Option<u32>,
    /// Shards with a replica here, including replicas that are no longer members.
    pub replicas: Vec<u32>,
    /// Those of `replicas` that are still catching up and do not vote.
    pub filling: Vec<u32>,
    /// Those of `replicas` that have stopped at a log entry that this version does not understand.
    pub stopped: Vec<u32>,
    /// The shards that this core leads.
    pub led: Vec<ShardReport>,
    /// The free memory of this core, and the free disk space of its whole node.
    pub resources: Resources,
    /// With its current settings, the node would not found a cluster alone on an empty directory.
    pub forbids_founding: bool,
    /// The version of the node's program.
    pub version: String,
    /// Number of keys in this core's replicas of shards.
    pub keys: u64,
    /// Bytes of keys and values in them.
    pub data_bytes: u64,
}

/// A shard as its leader sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShardReport {
    /// The shard's number.
    pub shard: u32,
    /// The leader's term. Of two reports, the one with the higher term wins.
    pub term: u64,
    /// Members that vote, the old and the new ones during joint consensus.
    pub voters: Vec<u32>,
    /// Members that only receive the log.
    pub learners: Vec<u32>,
    /// The membership does not match the configuration yet, or is not committed.
    pub is_moving: bool,
    /// Members whose data is known to differ from the majority's.
    pub diverged: Vec<u32>,
    /// The members' data differs, and no majority agrees. No move starts in this state.
    pub is_undecided: bool,
    /// Bytes of memory that a replica needs.
    pub memory_bytes: u64,
    /// Bytes of keys and values: about what a copy sends, and needs on disk.
    pub data_bytes: u64,
    /// Bytes that each learner has been sent, at most `data_bytes`.
    pub copied_bytes: Vec<(u32, u64)>,
    /// The nodes that a move waits for, and why.
    pub obstacles: Vec<(u32, Obstacle)>,
}

/// What a leader knows of its voters beside its [`ShardReport`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VoterReport {
    /// Voters that lack entries which were committed a second or two ago.
    pub lagging: Vec<u32>,
    /// During joint consensus, the old and the new voters. Each needs its own majority.
    pub joint: Option<[Vec<u32>; 2]>,
}

impl VoterReport {
    /// [`Configuration::safety_on_the_way`] for a group with this report.
    pub fn safety(
        &self,
        configuration: &Configuration,
        shard: u32,
        voters: &[u32],
        is_healthy: impl Fn(u32) -> bool,
    ) -> Safety {
        let of = |voters| configuration.safety_on_the_way(shard, voters, &is_healthy);
        self.joint.as_ref().map_or_else(|| of(voters), |[old, new]| of(old).and(of(new)))
    }
}

/// Why a node cannot accept a replica now.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Obstacle {
    /// The node does not answer.
    Unreachable,
    /// The node is at its limit of incoming shards, or has not learned of the move yet.
    Busy,
    /// The node has too little memory.
    Memory,
    /// The node has too little disk space.
    Disk,
}

/// Free memory and disk space.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Resources {
    /// Bytes of memory available for more data; `None` if unknown.
    pub memory_free_bytes: Option<u64>,
    /// Bytes of disk space available for more data; `None` if unknown.
    pub disk_free_bytes: Option<u64>,
}
