//! The result of a replica's last consistency check, which is stored in the log beside its
//! snapshots.

use coracle_raft::LogIndex;

/// A replica's result of the last consistency check. Its discriminant is stored in the log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Standing {
    /// No divergence is known, or this replica agrees with a majority.
    #[default]
    Agreed = 0,
    /// Replicas differ, and no majority holds the same: the leader goes on serving, followers
    /// leave everything to it.
    Undecided = 1,
    /// A majority has other data: this replica serves nothing.
    Diverged = 2,
}

impl Standing {
    pub(crate) fn from_code(code: u8) -> Option<Self> {
        [Self::Agreed, Self::Undecided, Self::Diverged].into_iter().find(|&it| it as u8 == code)
    }
}

/// The result of the last consistency check, and the log index of that check. It is stored in the
/// log, because a restart does not change what a checkpoint holds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ConsistencyState {
    pub(crate) standing: Standing,
    pub(crate) index: LogIndex,
}
