//! The result of a replica's last consistency check, which is stored in the log beside its
//! snapshots.

use coracle_raft::LogIndex;

/// A replica's result of the last consistency check.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Standing {
    /// No divergence is known, or this replica agrees with a majority.
    #[default]
    Agreed,
    /// Replicas differ, and no majority holds the same: the leader goes on serving, followers
    /// leave everything to it.
    Undecided,
    /// A majority has other data: this replica serves nothing.
    Diverged,
}

impl Standing {
    /// These codes are stored in the log.
    pub(crate) const fn code(self) -> u8 {
        match self {
            Self::Agreed => 0,
            Self::Undecided => 1,
            Self::Diverged => 2,
        }
    }

    /// Reads a [`Standing::code`].
    pub(crate) const fn from_code(code: u8) -> Option<Self> {
        match code {
            0 => Some(Self::Agreed),
            1 => Some(Self::Undecided),
            2 => Some(Self::Diverged),
            _ => None,
        }
    }
}

/// The result of the last consistency check, and the log index of that check. It is stored in the
/// log, because a restart does not change what a checkpoint holds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ConsistencyState {
    pub(crate) standing: Standing,
    pub(crate) index: LogIndex,
}
