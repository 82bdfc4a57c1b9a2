//! What a replica thinks of its own content: written down beside its snapshots.

use coracle_raft::LogIndex;

/// What a replica thinks of its own content.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Standing {
    /// No difference is known, or this replica holds what a majority holds.
    #[default]
    Agreed,
    /// Replicas differ, and no majority holds the same: the leader goes on serving, followers
    /// leave everything to it.
    Undecided,
    /// A majority holds something else: this replica serves nothing.
    Diverged,
}

impl Standing {
    /// As the log has it.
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

/// What a replica thinks of its own content since the check at an entry. It stands in the log: a
/// restart changes nothing about what a checkpoint holds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ConsistencyState {
    pub(crate) standing: Standing,
    pub(crate) index: LogIndex,
}
