//! The work that a core has done since its start. Rates are the differences between two reports.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The counters of one core.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CoreLoad {
    /// The Unix time at which its process started, in milliseconds.
    pub started_ms: u64,
    /// Its monotonic clock, in microseconds.
    pub clock_us: u64,
    /// The CPU time of its thread, in microseconds.
    pub cpu_us: u64,
    /// The commands on keys that its own clients have sent.
    pub commands: u64,
    /// Its replicas that have done anything, by shard.
    pub shards: BTreeMap<u32, ShardLoad>,
}

/// The counters of one replica.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShardLoad {
    /// Reads that it has served, including those for transactions and scripts.
    pub reads: u64,
    /// Log entries with writes that it has applied. One may hold many commands.
    pub entries: u64,
    /// The bytes of those entries.
    pub bytes: u64,
    /// Elements of collections that reads and writes have gone through.
    pub elements: u64,
    /// The time that its core has spent in scripts on its keys, in microseconds.
    pub script_us: u64,
}
