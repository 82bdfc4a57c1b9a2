//! The ids of stream entries, and the ways in which clients write them.
//!
//! Encoded commands keep ids as text, because Redis refuses some bad ids only after it has looked
//! at the key. So both parsers and handlers use this module.

use std::fmt;
use std::ops::RangeInclusive;

use crate::Reply;
use crate::command::error::CommandError;

/// Longest text of an id, with leading zeros.
const TEXT_BYTES_MAX: usize = 127;

/// Milliseconds in the upper 64 bits, and a sequence number in the lower.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct StreamId(u128);

/// The id that `XADD` asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NewId {
    /// `*`.
    Automatic,
    /// `milliseconds-*`.
    Within(u64),
    Exact(StreamId),
}

impl From<coracle_rdb::StreamId> for StreamId {
    fn from(id: coracle_rdb::StreamId) -> Self {
        Self::new(id.ms, id.sequence)
    }
}

impl From<StreamId> for coracle_rdb::StreamId {
    fn from(id: StreamId) -> Self {
        Self { ms: id.ms(), sequence: id.0 as u64 }
    }
}

impl StreamId {
    /// `0-0`, which no entry has.
    pub(crate) const ZERO: Self = Self(0);
    pub(crate) const MAX: Self = Self(u128::MAX);

    pub(crate) const fn new(ms: u64, sequence: u64) -> Self {
        Self((ms as u128) << 64 | sequence as u128)
    }

    /// Big-endian, so that bytes sort as ids do.
    pub(crate) const fn to_bytes(self) -> [u8; 16] {
        self.0.to_be_bytes()
    }

    pub(crate) const fn from_bytes(bytes: [u8; 16]) -> Self {
        Self(u128::from_be_bytes(bytes))
    }

    pub(crate) const fn ms(self) -> u64 {
        (self.0 >> 64) as u64
    }

    pub(crate) fn next(self) -> Option<Self> {
        self.0.checked_add(1).map(Self)
    }

    /// The id before that of an entry.
    pub(crate) const fn previous(self) -> Self {
        Self(self.0.saturating_sub(1))
    }

    /// Parses `milliseconds[-sequence]`.
    pub(crate) fn parse(text: &[u8]) -> Result<Self, CommandError> {
        Self::parse_with(text, 0)
    }

    /// As [`StreamId::parse`], and also `-` and `+` for the least and the greatest id.
    pub(crate) fn parse_bound(text: &[u8], default_sequence: u64) -> Result<Self, CommandError> {
        match text {
            b"-" => Ok(Self::ZERO),
            b"+" => Ok(Self::MAX),
            _ => Self::parse_with(text, default_sequence),
        }
    }

    /// Parses the start of an interval, which `(` excludes, and returns the first id inside.
    pub(crate) fn parse_start(text: &[u8]) -> Result<Self, CommandError> {
        let [b'(', excluded @ ..] = text else { return Self::parse_bound(text, 0) };
        let first = Self::parse(excluded)?.next();
        first.ok_or_else(|| CommandError::other("invalid start ID for the interval"))
    }

    /// Parses both ends of an interval.
    pub(crate) fn parse_interval(
        start: &[u8],
        end: &[u8],
    ) -> Result<RangeInclusive<Self>, CommandError> {
        let first = Self::parse_start(start)?;
        let [b'(', excluded @ ..] = end else {
            return Ok(first..=Self::parse_bound(end, u64::MAX)?);
        };
        let last = Self::parse_with(excluded, u64::MAX)?.0.checked_sub(1);
        let last = last.ok_or_else(|| CommandError::other("invalid end ID for the interval"))?;
        Ok(first..=Self(last))
    }

    fn parse_with(text: &[u8], default_sequence: u64) -> Result<Self, CommandError> {
        let (ms, sequence) = split(text)?;
        Ok(Self::new(ms, sequence.map_or(Ok(default_sequence), number)?))
    }
}

impl NewId {
    pub(crate) fn parse(text: &[u8]) -> Result<Self, CommandError> {
        if text == b"*" {
            return Ok(Self::Automatic);
        }
        match split(text)? {
            (ms, Some(b"*")) => Ok(Self::Within(ms)),
            _ => StreamId::parse(text).map(Self::Exact),
        }
    }
}

impl fmt::Display for StreamId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.ms(), self.0 as u64)
    }
}

impl From<StreamId> for Reply {
    fn from(id: StreamId) -> Self {
        Self::Bulk(id.to_string().into_bytes())
    }
}

/// The milliseconds, and the text after the dash.
fn split(text: &[u8]) -> Result<(u64, Option<&[u8]>), CommandError> {
    if text.len() > TEXT_BYTES_MAX {
        return Err(invalid());
    }
    let mut parts = text.splitn(2, |&byte| byte == b'-');
    Ok((number(parts.next().unwrap_or_default())?, parts.next()))
}

/// Unlike in other numbers, Redis allows leading spaces, a plus sign and leading zeros here.
fn number(text: &[u8]) -> Result<u64, CommandError> {
    let text = str::from_utf8(text.trim_ascii_start()).map_err(|_| invalid())?;
    text.parse().map_err(|_| invalid())
}

fn invalid() -> CommandError {
    CommandError::other("Invalid stream ID specified as stream command argument")
}
