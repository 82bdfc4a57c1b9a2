//! The actual state of a cluster, as each core reports its part of it.

use serde::{Deserialize, Serialize};

/// What one core holds and leads. The controller counts as the shard after the last one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CoreReport {
    /// The id of its node.
    pub node: u32,
    /// Its number on that node.
    pub core: u16,
    /// The number of the configuration that it follows.
    pub configuration: u64,
    /// The cluster id in that configuration; `None` without one, and from earlier versions.
    #[serde(default)]
    pub cluster_id: Option<u32>,
    /// Shards with a replica here, including replicas that are no members any more.
    pub replicas: Vec<u32>,
    /// Those of them that are still being filled, and do not vote.
    pub filling: Vec<u32>,
    /// Those of them that have stopped before a log entry that this version does not know.
    #[serde(default)]
    pub stopped: Vec<u32>,
    /// Shards led here.
    pub led: Vec<ShardReport>,
    /// Its own part of the memory, and the disk of its whole node.
    pub resources: Resources,
    /// With its present settings, the node would not found a cluster on an empty directory.
    #[serde(default)]
    pub forbids_founding: bool,
}

/// A shard as its leader sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShardReport {
    /// Its number.
    pub shard: u32,
    /// The leader's term. Of two reports, the one with the higher term counts.
    pub term: u64,
    /// Members that vote, the old and the new ones during a joint membership.
    pub voters: Vec<u32>,
    /// Members that only receive the log.
    pub learners: Vec<u32>,
    /// Its members are not yet those of the configuration, or that is not committed.
    pub is_moving: bool,
    /// Members that are known to hold something else than the majority.
    pub diverged: Vec<u32>,
    /// Members hold different things, and no majority says which is right. No move begins then.
    #[serde(default)]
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

/// Why a node does not take a replica now.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Obstacle {
    /// It does not answer.
    Unreachable,
    /// It receives as many shards as it may at once, or has not learned of the move yet.
    Busy,
    /// It has too little memory.
    Memory,
    /// It has too little disk space.
    Disk,
}

/// Room for more data.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Resources {
    /// Bytes of memory that more data may take; `None` if that is not known.
    pub memory_free_bytes: Option<u64>,
    /// Bytes of disk that more data may take; `None` if that is not known.
    pub disk_free_bytes: Option<u64>,
}
