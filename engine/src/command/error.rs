//! The errors of parsing and executing a command, with the texts that Redis has for them.

use std::borrow::Cow;
use std::fmt;

use crate::Reply;
use crate::command::limits::{
    COMMAND_BYTES_MAX, KEY_BYTES_MAX, REQUEST_BYTES_MAX, STRING_BYTES_MAX, VALUE_BYTES_MAX,
};
use crate::command::tiny_limits::effective;

/// The end of the text of every [`CommandError::Missing`]. The sandbox of scripts uses it too.
pub(crate) const MISSING: &str = "is not supported by Coracle)";

/// Why a command fails. It has changed nothing, and sending it again unchanged does not help.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum CommandError {
    #[error("ERR syntax error")]
    Syntax,
    /// With the name of the command.
    #[error("ERR wrong number of arguments for '{0}' command")]
    WrongArity(&'static str),
    /// With the name of the command.
    #[error("ERR invalid expire time in '{0}' command")]
    InvalidExpiry(&'static str),
    #[error("ERR value is not an integer or out of range")]
    NotAnInteger,
    #[error("ERR value is not a valid float")]
    NotAFloat,
    #[error("ERR increment would produce NaN or Infinity")]
    NotFinite,
    #[error("ERR increment or decrement would overflow")]
    Overflow,
    #[error("ERR offset is out of range")]
    OffsetOutOfRange,
    #[error("ERR key is longer than {KEY_BYTES_MAX} bytes")]
    KeyTooLong,
    /// An entry would make or change a long string. The text is a part of the log format.
    #[error("ERR string exceeds maximum allowed size (proto-max-bulk-len)")]
    ValueTooLong,
    #[error("{}: a string may have {STRING_BYTES_MAX} bytes", Self::ValueTooLong)]
    StringTooLong,
    #[error(
        "ERR argument exceeds maximum allowed size: an element, a field with its value, or a \
         stream entry may have {VALUE_BYTES_MAX} bytes"
    )]
    ElementTooLong,
    #[error("ERR string exceeds maximum allowed size (proto-max-bulk-len)")]
    ValueTooLongForRedis,
    /// With the bytes of the encoded command.
    #[error("ERR command of {0} bytes is larger than {REQUEST_BYTES_MAX} bytes")]
    CommandTooLong(usize),
    #[error("ERR no such key")]
    NoSuchKey,
    #[error("BUSYKEY Target key name already exists.")]
    BusyKey,
    /// The payload of `RESTORE` has the right checksum, but holds no possible value.
    #[error("ERR Bad data format")]
    BadPayload,
    #[error("WRONGTYPE Operation against a key holding the wrong kind of value")]
    WrongType,
    /// An error with a code of its own, such as `NOGROUP`: its whole text.
    #[error("{0}")]
    Coded(Cow<'static, str>),
    /// An error that only one command has, with its text after `ERR`.
    #[error("ERR {0}")]
    Other(Cow<'static, str>),
    /// A limit that only one command has, or a feature that Coracle lacks: its whole text.
    #[error("{0}")]
    Limit(String),
    /// A command or option that is newer than Redis 7.2: its whole text. It is a limit, but a
    /// script may catch it, because libraries find out that way what their server has.
    #[error("{0}")]
    Missing(String),
    /// A `HELP` subcommand. It names no key, so its parser ends with these lines as the reply.
    #[error("{}", .0.join(" "))]
    Help(&'static [&'static str]),
}

impl CommandError {
    /// Makes a [`CommandError::Other`].
    pub(crate) fn other(text: impl Into<Cow<'static, str>>) -> Self {
        Self::Other(text.into())
    }

    /// Makes a [`CommandError::Limit`] of the text after `ERR`.
    pub(crate) fn limit(text: impl fmt::Display) -> Self {
        Self::Limit(format!("ERR {text}"))
    }

    /// The same text, as a limit if `is_limit`.
    pub(crate) fn limit_if(self, is_limit: bool) -> Self {
        if is_limit { Self::Limit(self.to_string()) } else { self }
    }

    /// Makes a [`CommandError::Missing`] of the error that Redis 7.2 gives for `feature`.
    #[cold]
    pub(crate) fn missing(self, feature: &[u8]) -> Self {
        Self::Missing(format!("{self} ('{}' {MISSING}", excerpt(feature)))
    }

    /// Whether Redis would have executed the command. No application expects such an error, so it
    /// refuses the whole transaction or script.
    pub(crate) const fn is_limit(&self) -> bool {
        matches!(
            self,
            Self::KeyTooLong
                | Self::ValueTooLong
                | Self::StringTooLong
                | Self::ElementTooLong
                | Self::CommandTooLong(_)
                | Self::Limit(_)
                | Self::Missing(_)
        )
    }

    /// The command `name` has no such subcommand.
    pub(super) fn unknown_subcommand(name: &str, subcommand: &[u8]) -> Self {
        let (name, shown) = (name.to_ascii_uppercase(), excerpt(subcommand));
        Self::other(format!("unknown subcommand '{shown}'. Try {name} HELP."))
    }

    /// A subcommand of the command `name`, which is in upper case, has wrong options.
    pub(crate) fn subcommand_syntax(name: &str, subcommand: &[u8]) -> Self {
        let shown = excerpt(subcommand);
        Self::other(format!(
            "unknown subcommand or wrong number of arguments for '{shown}'. Try {name} HELP."
        ))
    }
}

/// For the payload of `RESTORE` or `KV.APPEND`.
impl From<coracle_rdb::Error> for CommandError {
    fn from(error: coracle_rdb::Error) -> Self {
        use coracle_rdb::Error;
        match error {
            Error::Checksum | Error::Version(_) => {
                Self::other("DUMP payload version or checksum are wrong")
            }
            Error::TooLarge => Self::limit(format!(
                "the value exceeds maximum allowed size: a payload may hold {COMMAND_BYTES_MAX} \
                 bytes, counting 4 more for each string; use 'coracle import'"
            )),
            Error::Unsupported(_) => Self::limit(format!("Bad data format: {error}")),
            _ => Self::BadPayload,
        }
    }
}

impl From<CommandError> for Reply {
    fn from(error: CommandError) -> Self {
        match error {
            CommandError::Help(lines) => {
                Self::Array(lines.iter().map(|line| Self::Status(line)).collect())
            }
            error => Self::Error(error.to_string()),
        }
    }
}

/// The start of a client's argument on one line, to be quoted in an error.
pub(crate) fn excerpt(arg: &[u8]) -> String {
    String::from_utf8_lossy(&arg[..arg.len().min(128)]).replace(['\r', '\n'], " ")
}

/// Refuses an encoded command of so many bytes, if that is too long.
#[inline]
pub(super) fn check_total(bytes: usize) -> Result<(), CommandError> {
    if bytes > effective(REQUEST_BYTES_MAX) {
        Err(CommandError::CommandTooLong(bytes))
    } else {
        Ok(())
    }
}
