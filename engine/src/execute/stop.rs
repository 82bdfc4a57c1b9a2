//! The ways in which a handler ends early.

use crate::Reply;
use crate::command::error::CommandError;
use crate::execute::partial_reply::PartialReply;
use crate::store::{Item, LogClock};

/// What a handler returns.
pub(super) type CommandResult = Result<Reply, Stop>;

/// Why a handler has not reached its end.
#[derive(Debug)]
pub(super) enum Stop {
    /// The command has failed, with this reply.
    Reply(Reply),
    /// The same, for a [limit](CommandError::is_limit).
    Limit(Reply),
    /// Only a read is ever blocked.
    Blocked(ReadBlocked),
}

/// Why a read cannot be answered yet.
#[derive(Debug)]
pub(crate) enum ReadBlocked {
    /// A key is past its expiry now, but not by the log clock, which must advance first.
    ClockBehind,
    /// Not all values are in memory.
    Cold(PartialReply),
    /// A value is unreadable on this replica for now, see [`crate::group::blocked`].
    ValueMissing,
    /// It is more than a step, or meets a limit, so its coordinator is to execute it.
    Large,
}

impl From<CommandError> for Stop {
    fn from(error: CommandError) -> Self {
        if error.is_limit() { Self::Limit(error.into()) } else { Self::Reply(error.into()) }
    }
}

impl From<ReadBlocked> for Stop {
    fn from(blocked: ReadBlocked) -> Self {
        Self::Blocked(blocked)
    }
}

/// Passes on an item that exists by the log clock, if a read may show it `now`.
#[inline]
pub(crate) fn readable(item: Option<&Item>, now: LogClock) -> Result<Option<&Item>, ReadBlocked> {
    match item {
        Some(item) if item.is_expired(now) => Err(ReadBlocked::ClockBehind),
        Some(item) if item.value().is_missing() => Err(ReadBlocked::ValueMissing),
        found => Ok(found),
    }
}
