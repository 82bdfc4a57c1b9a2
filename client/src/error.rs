//! The client's error type.

use redis::Value;

/// Error of a call. Each variant says whether the command was executed and what the caller can do.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// Nothing was sent: an address, an option or the command cannot be used. Correct it.
    #[error("{0}")]
    Invalid(String),
    /// Not executed: the user or the password is missing or wrong.
    #[error("access denied ({0}); give the right password, as in redis://USER:PASSWORD@host:port")]
    Denied(String),
    /// Not executed: TLS has failed with each of the given nodes, or they require it. The text
    /// names the cause and the fix.
    #[error("no secure connection to {0}")]
    Tls(String),
    /// Nothing was changed: the cluster answered with this error, such as "not an integer".
    /// Correct the command or the data, or after `NOPERM` the rights of the user.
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
            | Self::Tls(_)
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

/// The fix for a failure of TLS that a new attempt would meet again. `redis` passes on only the
/// texts of `rustls`.
pub(crate) fn tls_fix(error: &str) -> Option<&'static str> {
    const FIXES: [(&str, &str); 8] = [
        ("requires TLS", "write rediss://, with the feature `tls`"),
        ("not valid for name", "use a host that the node's certificate names, or add this one"),
        ("certificate expired", "renew the node's certificate"),
        ("certificate not valid yet", "check the clocks of both machines"),
        ("invalid peer certificate", "pass the CA of the node's certificate to `Tls::with_ca`"),
        ("alert: CertificateRequired", "pass a client certificate to `Tls::with_identity`"),
        ("received fatal alert", "check that the node has TLS, and trusts the client certificate"),
        ("received corrupt message", "turn on `tls.clients` at the node, or write redis://"),
    ];
    FIXES.iter().find(|(text, _)| error.contains(text)).map(|(_, fix)| *fix)
}

/// The line of an error reply, beginning with its code.
pub(crate) fn error_line(reply: &Value) -> Option<String> {
    let Value::ServerError(error) = reply else { return None };
    Some(format!("{} {}", error.code(), error.details().unwrap_or_default()))
}
