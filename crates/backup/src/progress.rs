//! How a long operation tells its user what it does.

use std::time::Duration;

/// Receives the progress of an operation, from any of its threads.
pub trait Progress: Sync {
    /// Begins a stage, such as `copying`, that goes through about `total_bytes`.
    fn begin(&self, stage: &str, total_bytes: u64);

    /// The stage has gone through so many more bytes.
    fn advance(&self, bytes: u64);

    /// Something that the user should know, such as a retry. It may quote keys.
    fn warn(&self, text: &str);

    /// A key that a pattern selects is not copied.
    fn leave_out(&self, _database: u32, _key: &[u8], _why: LeftOut) {}

    /// How far an import that follows a server is. It is called many times a second.
    fn follow(&self, _lag: &Lag) {}
}

/// How far a cluster is behind the server that it follows.
#[derive(Clone, Copy, Debug)]
pub struct Lag {
    /// The writes that were replayed, also by earlier attempts.
    pub writes: u64,
    /// The size of the writes that are known, and not yet replayed.
    pub bytes: u64,
    /// How long the oldest of those has waited in the spool.
    pub age: Duration,
    /// The keys that were written, and not yet compared.
    pub keys_to_compare: u64,
    /// Whether writes arrive. Otherwise the server may be further ahead.
    pub is_receiving: bool,
    /// Whether it has replayed the newest writes, and compared all but the last few.
    pub has_caught_up: bool,
}

/// Why a key is not copied into a serving cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeftOut {
    /// Its time to live has passed.
    Expired,
    /// The cluster has a key of this name.
    Exists,
    /// It was merged, and the cluster has other values for some of its fields or members.
    Conflict,
    /// A client has created it while it was being copied. This and the next fail the load.
    Appeared,
    /// The cluster has a part of it, from an interrupted copy by an earlier version.
    HalfCopy,
}

impl std::fmt::Display for LeftOut {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Expired => "its time to live has passed",
            Self::Exists => "it exists in the cluster",
            Self::Conflict => "it was merged, but some of its values differ in the cluster",
            Self::Appeared => "a client has created it meanwhile",
            Self::HalfCopy => "an earlier version has left a part of it in the cluster",
        })
    }
}

/// Shows nothing.
impl Progress for () {
    fn begin(&self, _: &str, _: u64) {}

    fn advance(&self, _: u64) {}

    fn warn(&self, _: &str) {}
}
