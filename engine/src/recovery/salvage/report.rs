//! What a salvage has found. Directories are named by the numbers that its caller gave them.

use coracle_raft::{GroupId, LogIndex, LogPosition, NodeId};

/// Keys that a report names for one transaction, or as lost in one shard.
pub(super) const KEYS_MAX: usize = 32;
/// Transactions that a report lists.
pub(super) const TRANSACTIONS_MAX: usize = 1000;

/// The result of a salvage.
#[derive(Clone, Debug, Default)]
pub struct Report {
    /// All shards, in their order.
    pub shards: Vec<Shard>,
    /// Up to a thousand transactions that were open or may be torn, the latter first.
    pub transactions: Vec<Transaction>,
    /// Number of transactions that were open at the end of a log.
    pub open_count: u64,
    /// Number of transactions that may be torn, as far as the logs show them.
    pub doubted_count: u64,
    /// Shards with one replica that may lack entries. They commit in one phase, which leaves no
    /// evidence, so transactions that are not listed may be torn in them.
    pub doubted_shards: Vec<GroupId>,
}

/// What was found of one shard.
#[derive(Clone, Debug, Default)]
pub struct Shard {
    /// The directories that were used. The first one has the end of the log.
    pub directories: Vec<usize>,
    /// The directories whose replicas a consistency check had found to differ from another one.
    pub diverged: Vec<usize>,
    /// The last entry.
    pub end: LogPosition,
    /// Its Unix time; 0 if no entry has one.
    pub time_ms: u64,
    /// Entries that were applied although they are not known to be committed.
    pub unconfirmed_entries: u64,
    /// Number of keys.
    pub keys: u64,
    /// Why it may lack acknowledged writes; without a doubt it has all.
    pub doubts: Vec<Doubt>,
}

/// Why a shard may lack acknowledged writes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Doubt {
    /// No directory has it.
    Missing,
    /// These voters are a majority, and have no intact replica in the directories.
    Unheard(Vec<NodeId>),
    /// No replica is intact, and the one in this directory is damaged in this way.
    Damaged(usize, String),
    /// No replica is intact: they were removed, or were being filled.
    Remains,
    /// These buckets come from a replica that differed from another one.
    Diverged {
        /// Number of buckets.
        buckets: usize,
    },
    /// Entries are in no directory. Later ones were applied without them.
    LostEntries {
        /// Number of entries.
        count: u64,
        /// The first of them.
        first: LogIndex,
        /// Number of buckets whose snapshots do not hold their effect.
        buckets: usize,
    },
    /// Keys are left out, because no directory has a readable copy of their values.
    LostValues {
        /// Number of keys.
        count: usize,
        /// Some of the stored keys.
        keys: Vec<Vec<u8>>,
    },
    /// The log was applied only up to this entry, which this version does not understand.
    UnknownEntry(LogIndex),
}

impl Doubt {
    /// Whether something is known to be lost, and not only possibly.
    pub const fn is_loss(&self) -> bool {
        !matches!(self, Self::Unheard(_) | Self::Remains | Self::Diverged { .. })
    }
}

/// A transaction over several buckets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Transaction {
    /// Its coordinator and its number.
    pub id: String,
    /// A shard had prepared it without an outcome, so the salvage had to decide.
    pub was_open: bool,
    /// Its outcome, and the evidence for that.
    pub reason: Reason,
    /// The shards in which it may have another outcome; without any it is whole or absent.
    pub doubted: Vec<GroupId>,
    /// Stored keys that it changes, as far as logs show them.
    pub keys: Vec<Vec<u8>>,
    /// The logs show more keys than are named.
    pub has_more_keys: bool,
}

/// The outcome of a transaction, and the evidence for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    /// This shard has committed it.
    Committed(GroupId),
    /// All its shards have final prepares, and none an outcome. So it is committed.
    Prepared,
    /// This shard has aborted it, and none has committed it.
    Aborted(GroupId),
    /// No shard shows an outcome, so it is aborted.
    Undecided,
}
