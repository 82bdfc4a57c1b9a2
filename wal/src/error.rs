//! Errors of the write-ahead log, and what the caller can do about them.

use std::io;

use coracle_raft::{GroupId, LogIndex, LogLocation};

use crate::{Identity, OptionsError};

/// Why the log cannot make records durable, or cannot make a new segment for now.
///
/// Unless the error is [transient](WalError::is_passing), the log is latched (fail-stop): no record
/// that is in flight or appended later is ever acknowledged. Exit the process; recovery determines
/// what is on disk.
#[derive(Debug, thiserror::Error)]
pub enum WalError {
    /// A batch could not be written.
    #[error("writing {len} bytes at {offset} of {file} failed: {source}")]
    Write {
        /// The segment.
        file: String,
        /// Offset in the segment.
        offset: u64,
        /// Length of the write.
        len: usize,
        /// The operating system's error.
        source: io::Error,
    },
    /// Only part of a batch was written.
    #[error("only {written} of {len} bytes were written at {offset} of {file}")]
    ShortWrite {
        /// The segment.
        file: String,
        /// Offset in the segment.
        offset: u64,
        /// Length of the write.
        len: usize,
        /// Number of bytes that were written.
        written: usize,
    },
    /// A segment could not be prepared or removed.
    #[error("preparing {file} failed: {source}")]
    Segment {
        /// The segment.
        file: String,
        /// The operating system's error.
        source: io::Error,
    },
    /// The file system is full: no new segment can be created.
    #[error("no space for {file}: {source}")]
    NoSpace {
        /// The segment.
        file: String,
        /// The operating system's error.
        source: io::Error,
    },
    /// The process, or the whole system, has no file descriptor left for a segment.
    #[error("no descriptor for {file}: {source}")]
    NoDescriptor {
        /// The segment.
        file: String,
        /// The operating system's error.
        source: io::Error,
    },
    /// The log has already reported a fatal error.
    #[error("the log has failed before and acknowledges nothing any more")]
    Latched,
}

impl WalError {
    /// Whether the error is transient: only a new segment cannot be created for now. The log is not
    /// latched, and records that fit into the prepared segments still become durable. Request
    /// segment work again later.
    pub const fn is_passing(&self) -> bool {
        matches!(self, Self::NoSpace { .. } | Self::NoDescriptor { .. })
    }
}

/// Why a log cannot be opened. A damaged log can be opened, see
/// [`RecoveryReport`](crate::RecoveryReport).
#[derive(Debug, thiserror::Error)]
pub enum RecoverError {
    /// An option is out of its range.
    #[error(transparent)]
    Options(#[from] OptionsError),
    /// The log belongs to another cluster, node or core: the directory is in the wrong place.
    #[error("{file} belongs to {found}, this is {wanted}")]
    Identity {
        /// The segment.
        file: String,
        /// The identity in the segment's header.
        found: Identity,
        /// The identity of the core that opens the log.
        wanted: Identity,
    },
    /// The segment has a format version that this program cannot read.
    #[error("{file} has format version {found}, this program reads version {known}")]
    Version {
        /// The segment.
        file: String,
        /// The segment's format version.
        found: u32,
        /// The version this code reads.
        known: u32,
    },
    /// Segments are missing from the directory, so acknowledged writes are lost.
    #[error("segments {first_missing}..={last_missing} are missing before {file}")]
    Gap {
        /// The first segment after the gap.
        file: String,
        /// First number missing.
        first_missing: u64,
        /// Last number missing.
        last_missing: u64,
    },
    /// The header does not match the file name or the adjacent segments: files were renamed or
    /// mixed up.
    #[error("{file} is in the wrong place: {what} is {found}, must be {wanted}")]
    Misplaced {
        /// The segment.
        file: String,
        /// The mismatching field.
        what: &'static str,
        /// The value found.
        found: u64,
        /// The expected value.
        wanted: u64,
    },
    /// More groups have records than the options allow.
    #[error("records of {found} groups, at most {limit} are allowed")]
    TooManyGroups {
        /// Number of groups.
        found: usize,
        /// Number of groups that are allowed.
        limit: usize,
    },
    /// An I/O operation on a file or on the directory failed.
    #[error("cannot {action} {file}: {source}")]
    Io {
        /// The file.
        file: String,
        /// The operation.
        action: &'static str,
        /// The operating system's error.
        source: io::Error,
    },
    /// The log cannot be written.
    #[error(transparent)]
    Write(#[from] WalError),
}

/// Why entries or values cannot be read back.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LoadError {
    /// The log does not hold the first entry of the request: it was purged or never appended.
    #[error("entry {first} of group {} is not in the log", group.get())]
    Missing {
        /// The group.
        group: GroupId,
        /// The entry.
        first: LogIndex,
    },
    /// The first entry of the request is not on disk yet. The caller that appended it still has it.
    #[error("entry {first} of group {} is not on disk yet", group.get())]
    NotDurable {
        /// The group.
        group: GroupId,
        /// The entry.
        first: LogIndex,
    },
    /// The record is not on disk yet. The caller that appended it still has it. Try again when more
    /// is durable.
    #[error("the record in {location} is not on disk yet")]
    NotDurableAt {
        /// The record's location.
        location: LogLocation,
    },
    /// The log has never put a record there: the caller has a wrong location.
    #[error("the log has no record in {location}")]
    NoRecord {
        /// The location.
        location: LogLocation,
    },
    /// The segment was recycled, perhaps during the read: its entries are purged and its values
    /// released.
    #[error("{file} was recycled")]
    Recycled {
        /// The segment.
        file: String,
    },
    /// The bytes on disk are corrupt.
    #[error("{file} is damaged at {offset}")]
    Damaged {
        /// The segment.
        file: String,
        /// Offset of the record that fails its check.
        offset: u64,
    },
}
