//! How a replica finds out that it has caught up with its group.
//!
//! Heartbeats do not tell: their commit index is capped at what the follower has. So the replica
//! asks for a read index. It has caught up if it gets there within an election timeout, as in the
//! rounds for new members (thesis §4.2.1); otherwise the group may be far ahead again.

use crate::LogIndex;

/// The progress of [`crate::Raft::poll_caught_up`].
#[derive(Clone, Copy, Debug)]
pub(crate) enum CatchUp {
    /// No round is under way.
    Unknown,
    /// A read index was asked for at tick `since`; `goal` is the answer.
    Round {
        context: u64,
        since: u64,
        goal: Option<LogIndex>,
    },
    Done,
}

impl CatchUp {
    /// The answer to a read of the replica itself; `None` if it was refused.
    pub(crate) fn answered(&mut self, answered: u64, index: Option<LogIndex>) {
        if let Self::Round { context, since, .. } = *self
            && context == answered
        {
            *self = index.map_or(Self::Unknown, |_| Self::Round { context, since, goal: index });
        }
    }
}
