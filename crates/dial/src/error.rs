//! Why a tool has no connection, or no reply.

use std::io;

use crate::advice::{advice, tls_advice};

/// Error for a password file, a certificate or a key that cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{what}: {cause}; {fix}")]
pub struct FileError {
    /// What the file is for.
    pub what: String,
    /// What is wrong with it.
    pub cause: String,
    /// What to do about it.
    pub fix: String,
}

impl From<coracle_tls::FileError> for FileError {
    fn from(coracle_tls::FileError { path, cause, fix }: coracle_tls::FileError) -> Self {
        Self { what: format!("cannot use {}", path.display()), cause, fix }
    }
}

/// Why there is no connection. No command has been sent.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DialError {
    /// No server answers. Another attempt may succeed.
    #[error("{0}")]
    Unreachable(String),
    /// A server is there, but one side does not accept the other.
    #[error("{}", with_fix(.cause, .fix))]
    Refused {
        /// The server's error reply, or what is wrong with a certificate.
        cause: String,
        /// What to do about it; empty if nothing is known.
        fix: String,
    },
}

impl DialError {
    /// For a server that answers a greeting with this error reply.
    pub fn of_reply(error: &str) -> Self {
        // The error for an unknown command quotes its arguments, which may be the password.
        let cause = error.split(", with args").next().unwrap_or_default().to_owned();
        Self::Refused { cause, fix: advice(error).unwrap_or_default().to_owned() }
    }

    /// What has happened, without advice for the flags of tools.
    pub fn into_cause(self) -> String {
        let (Self::Unreachable(cause) | Self::Refused { cause, .. }) = self;
        cause
    }

    /// A server without TLS may wait for the end of a line, or close the connection.
    pub(crate) fn of_handshake(error: io::Error) -> Self {
        let why = explain(&error);
        match error.kind() {
            // So does a node that has just died.
            io::ErrorKind::InvalidData if why.contains("was closed") => Self::Unreachable(why),
            io::ErrorKind::InvalidData => error.into(),
            _ => Self::Unreachable(format!("TLS handshake: {why}; check that the server has TLS")),
        }
    }

    /// A port of Redis that is for TLS closes the connection without a word.
    pub(crate) fn of_plain_text(error: &io::Error) -> Self {
        let hint = match error.kind() {
            io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut => "",
            _ => "; if it requires TLS, write rediss://",
        };
        Self::Unreachable(explain(error) + hint)
    }
}

impl From<io::Error> for DialError {
    fn from(error: io::Error) -> Self {
        let text = explain(&error);
        if error.kind() != io::ErrorKind::InvalidData {
            return Self::Unreachable(text);
        }
        let (cause, fix) = text.split_once("; ").unwrap_or((&text, "check both certificates"));
        Self::Refused { cause: cause.to_owned(), fix: tls_advice(cause).unwrap_or(fix).to_owned() }
    }
}

/// A node, and the cluster that it belongs to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// Where it has answered.
    pub endpoint: String,
    /// As in its configurations.
    pub cluster_id: u32,
}

/// Why a command has no reply. The texts name the endpoints.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ClientError {
    /// No endpoint could be connected to: the command was not sent.
    #[error("cannot connect: {0}")]
    Unreachable(String),
    /// A node is there, but one side does not accept the other: the command was not sent.
    #[error("cannot connect: {}", with_fix(.text, .fix))]
    Refused {
        /// The endpoints, and what has happened there.
        text: String,
        /// What to do about it; empty if nothing is known.
        fix: String,
    },
    /// The connection ended or stayed silent after the command was sent: its outcome is unknown.
    #[error("no reply from {0}; whether the command was applied is not known")]
    Lost(String),
    /// The second node is not of the cluster of the first. It was sent no command of the caller.
    #[error("nodes of two clusters answer: {}", two_clusters(.0, .1))]
    OtherCluster(Member, Member),
}

impl ClientError {
    /// The endpoint and what has happened there.
    pub fn into_cause(self) -> String {
        match self {
            Self::Unreachable(text) | Self::Refused { text, .. } | Self::Lost(text) => text,
            Self::OtherCluster(ours, other) => two_clusters(&ours, &other),
        }
    }

    pub(crate) fn of_dial(endpoint: &str, error: DialError) -> Self {
        match error {
            DialError::Unreachable(why) => Self::Unreachable(format!("{endpoint}: {why}")),
            DialError::Refused { cause, fix } => {
                Self::Refused { text: format!("{endpoint}: {cause}"), fix }
            }
        }
    }

    pub(crate) fn of_io(endpoint: &str, error: &io::Error) -> Self {
        Self::Lost(format!("{endpoint} ({})", explain(error)))
    }
}

/// Explains the error of a socket to the user.
pub fn explain(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::ConnectionRefused => "nobody listens there".to_owned(),
        io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut => "timed out".to_owned(),
        io::ErrorKind::UnexpectedEof => "the connection was closed".to_owned(),
        _ => error.to_string(),
    }
}

fn with_fix(cause: &str, fix: &str) -> String {
    if fix.is_empty() { cause.to_owned() } else { format!("{cause}; {fix}") }
}

fn two_clusters(ours: &Member, other: &Member) -> String {
    format!(
        "{} is in cluster {}, and {} in cluster {}",
        ours.endpoint, ours.cluster_id, other.endpoint, other.cluster_id
    )
}
