//! Why a tool has no connection.

use std::{fmt, io};

use crate::advice::tls_advice;

/// Error for a password file, a certificate or a key that cannot be used.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileError {
    /// What the file is for.
    pub what: String,
    /// What is wrong with it.
    pub cause: String,
    /// What to do about it.
    pub fix: String,
}

impl fmt::Display for FileError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}; {}", self.what, self.cause, self.fix)
    }
}

impl std::error::Error for FileError {}

impl From<coracle_tls::FileError> for FileError {
    fn from(coracle_tls::FileError { path, cause, fix }: coracle_tls::FileError) -> Self {
        Self { what: format!("cannot use {}", path.display()), cause, fix }
    }
}

/// Why there is no connection. No command has been sent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DialError {
    /// No server answers. Another attempt may succeed.
    Unreachable(String),
    /// A server is there, but one side does not accept the other.
    Refused {
        /// The server's error reply, or what is wrong with a certificate.
        cause: String,
        /// What to do about it; empty if nothing is known.
        fix: String,
    },
}

impl DialError {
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

impl fmt::Display for DialError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Refused { cause, fix } if !fix.is_empty() => write!(f, "{cause}; {fix}"),
            Self::Refused { cause, .. } | Self::Unreachable(cause) => f.write_str(cause),
        }
    }
}

impl std::error::Error for DialError {}

/// Explains the error of a socket to the user.
pub fn explain(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::ConnectionRefused => "nobody listens there".to_owned(),
        io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut => "timed out".to_owned(),
        io::ErrorKind::UnexpectedEof => "the connection was closed".to_owned(),
        _ => error.to_string(),
    }
}
