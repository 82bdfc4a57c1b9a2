//! The error of decoding, for callers that tell limits from the errors of Redis.

use crate::Reply;
use crate::command::error::CommandError;

/// Why no command is made of a client's arguments.
#[derive(Clone, Debug, PartialEq)]
pub struct DecodeError {
    /// The reply to the client.
    pub reply: Reply,
    /// Redis would have executed the command, so no write behind it may be executed.
    pub is_limit: bool,
}

impl DecodeError {
    pub(super) const fn limit(reply: Reply) -> Self {
        Self { reply, is_limit: true }
    }
}

impl From<CommandError> for DecodeError {
    fn from(error: CommandError) -> Self {
        Self { is_limit: error.is_limit(), reply: error.into() }
    }
}

impl From<Reply> for DecodeError {
    fn from(reply: Reply) -> Self {
        Self { reply, is_limit: false }
    }
}
