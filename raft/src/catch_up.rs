//! Catch-up detection: how a replica learns that it no longer lags behind its group.
//!
//! Heartbeats cannot tell, because their commit index is capped at the follower's match index. So
//! the replica requests a read index. It has caught up if it reaches that index within an election
//! timeout, as in the catch-up rounds for new members (thesis §4.2.1); otherwise the group may be
//! far ahead again.

use crate::LogIndex;

/// The progress of [`crate::Raft::poll_caught_up`].
#[derive(Clone, Copy, Debug)]
pub(crate) enum CatchUp {
    /// No round is under way.
    Unknown,
    /// A read index was requested at tick `since`; `goal` is the answer.
    Round {
        context: u64,
        since: u64,
        goal: Option<LogIndex>,
    },
    Done,
}

impl CatchUp {
    /// Records the answer to the replica's own ReadIndex request; `None` if it was refused.
    pub(crate) fn answered(&mut self, answered: u64, index: Option<LogIndex>) {
        if let Self::Round { context, since, .. } = *self
            && context == answered
        {
            *self = index.map_or(Self::Unknown, |_| Self::Round { context, since, goal: index });
        }
    }
}
