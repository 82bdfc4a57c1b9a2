//! The client's error type.

use redis::Value;

/// Error of a call. Each variant says whether the command was executed and what the caller can do.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// Nothing was sent: an address, an option or the command cannot be used. Correct it.
    #[error("{0}")]
    Invalid(String),
    /// Not executed: the password is missing or wrong.
    #[error("access denied ({0}); give the right password, as in redis://:PASSWORD@host:port")]
    Denied(String),
    /// Nothing was changed: the cluster answered with this error, such as "not an integer".
    /// Correct the command or the data.
    #[error("the command failed and changed nothing: {0}")]
    Rejected(String),
    /// Not executed: memory or disk is full. Delete keys or add room, then call again.
    #[error("the cluster is full ({0}); delete keys or add room, then try again")]
    Full(String),
    /// The timeout has passed, and nothing was changed. Calling again is safe.
    #[error("no result in time ({0}); nothing was changed, so it is safe to try again")]
    Unavailable(String),
    /// The timeout has passed. The write may have been executed, or may still be, at most once.
    /// Calling again would be a second write.
    #[error(
        "no result in time ({0}); the write may have been executed or may still be, so repeat it \
         only if twice does no harm"
    )]
    Uncertain(String),
    /// The write may have been executed, but the session that deduplicates it is lost. Read the
    /// data to find out. Later calls use a new session.
    #[error("the session was lost ({0}); read the data to see whether the write was executed")]
    SessionLost(String),
    /// Not executed: in each round of [`Client::update`](crate::Client::update) a watched key
    /// changed or the watch was lost. Calling again is safe.
    #[error("the watched keys kept changing; nothing was written, so it is safe to try again")]
    Conflict,
    /// The transaction was executed, but some of its commands failed. There is no rollback.
    ///
    /// A command whose reply is `UNCERTAIN` did take effect: a disk has lost the old value that it
    /// should return.
    #[error("the transaction was executed, but a command failed ({first}); do not repeat the rest")]
    Partial {
        /// The first failure.
        first: String,
        /// A reply for each command; failures are [`Value::ServerError`].
        replies: Vec<Value>,
    },
    /// The command was executed, but its reply does not fit the type that was asked for.
    #[error("the command was executed, but its reply has another type ({why}); ask for that type")]
    Conversion {
        /// Description of the type mismatch.
        why: String,
        /// The reply, which may be the only copy of a deleted value.
        reply: Value,
    },
}

impl Error {
    /// Whether the call certainly changed nothing, and never will.
    pub const fn changed_nothing(&self) -> bool {
        match self {
            Self::Invalid(_)
            | Self::Denied(_)
            | Self::Rejected(_)
            | Self::Full(_)
            | Self::Unavailable(_)
            | Self::Conflict => true,
            Self::Uncertain(_)
            | Self::SessionLost(_)
            | Self::Partial { .. }
            | Self::Conversion { .. } => false,
        }
    }
}

/// The line of an error reply, beginning with its code.
pub(crate) fn error_line(reply: &Value) -> Option<String> {
    let Value::ServerError(error) = reply else { return None };
    Some(format!("{} {}", error.code(), error.details().unwrap_or_default()))
}
