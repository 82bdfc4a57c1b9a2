//! Error types: of a call, of a membership change, and of a member that cannot start or run.

use std::fmt::Display;
use std::path::{Path, PathBuf};

/// Error of a call. Except after [`Error::Unknown`], the call has had no effect and never will.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The call may have taken effect, or may still. Repeat it only if that does no harm.
    #[error("the outcome is unknown; repeat the call only if it may take effect twice")]
    Unknown,
    /// The call timed out. Try again, perhaps on another member.
    #[error("no leader served the call in time; check that a majority runs, and try again")]
    Unavailable,
    /// Backpressure: calls in progress have reached [`Options::pending_bytes_max`](crate::Options).
    #[error("too many calls are in progress; try again when some have returned")]
    Busy,
    /// The command exceeds [`Options::command_bytes_max`](crate::Options::command_bytes_max).
    #[error("the command has {bytes} bytes, but the limit is {limit_bytes}; split it")]
    TooLarge {
        /// Length of the command.
        bytes: usize,
        /// The limit.
        limit_bytes: usize,
    },
    /// A membership change or leadership transfer was refused.
    #[error(transparent)]
    Change(#[from] ChangeError),
    /// This member has stopped. [`Replica::wait`](crate::Replica::wait) says why.
    #[error("this member has stopped; use another one")]
    Stopped,
}

/// Reason for refusing a membership change or leadership transfer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ChangeError {
    /// The id is 0, or the address is not `host:port`.
    #[error("a member needs an id above 0 and an address of the form host:port")]
    Malformed,
    /// This member has the id with another address, or the address with another id.
    #[error("member {0} already has this id or this address; choose another one")]
    Conflict(u32),
    /// No member has this id.
    #[error("{0} is not a member")]
    NotAMember(u32),
    /// The cluster would have no voter.
    #[error("member {0} is the last voter; add another one first")]
    LastVoter(u32),
    /// The cluster has this many members, which is the limit.
    #[error("a cluster has at most {0} members; remove one first")]
    TooMany(u32),
    /// This member does not answer the leader, or cannot lead yet.
    #[error("member {0} is not ready; check that it runs with this address, cluster and secret")]
    NotReady(u32),
    /// Without this member, no quorum would be running.
    #[error("no majority would run without member {0}; first remove those that are down")]
    NoMajority(u32),
}

/// Fatal error: the reason why a member does not start, or has stopped by itself.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Failure {
    /// An option is invalid.
    #[error("option {name} is invalid: {reason}")]
    Option {
        /// The field of [`Options`](crate::Options).
        name: &'static str,
        /// The invalid value, and the allowed range.
        reason: String,
    },
    /// Another member is running in this directory.
    #[error("{0} is in use; stop the member that runs there, or choose another directory")]
    DirectoryInUse(PathBuf),
    /// The files are those of another member, cluster or program.
    #[error("{path} belongs to {owner}; use this member's own directory or an empty one")]
    Foreign {
        /// The directory, or a file in it.
        path: PathBuf,
        /// Description of the owner.
        owner: String,
    },
    /// A file is corrupt or missing.
    #[error(
        "{path} is damaged: {reason}; if a majority runs without this member, start it on an \
         empty directory"
    )]
    Damaged {
        /// The file, or the directory of the log.
        path: PathBuf,
        /// Description of the damage.
        reason: String,
    },
    /// Another version of this library has written the file.
    #[error("{path} has format {found}, but this library reads {known}; use the one that wrote it")]
    Format {
        /// The file.
        path: PathBuf,
        /// Format version of the file.
        found: u32,
        /// Format version that this library reads.
        known: u32,
    },
    /// A snapshot, on disk or from the leader, is of another version of the state machine.
    #[error(
        "the snapshot has version {found}, but the state machine has {known}; run the matching \
         program, or implement convert_snapshot"
    )]
    SnapshotVersion {
        /// The snapshot's version.
        found: u32,
        /// The state machine's version.
        known: u32,
    },
    /// The state machine returned this error for an undamaged snapshot.
    #[error("the state machine cannot read the snapshot: {0}")]
    SnapshotRejected(String),
    /// The state machine, or this library, panicked with this message.
    #[error("the member has panicked: {0}")]
    Panicked(String),
    /// The member was removed from the cluster.
    #[error("this member was removed; to add it again, start it on an empty directory")]
    Removed,
    /// A leader lacks commands that are committed in this directory, which keeps them.
    #[error(
        "{0} has committed commands that the leader lacks, because another member has run on an \
         old copy of its directory; keep it, or give those commands up by starting this member on \
         an empty one"
    )]
    Forked(PathBuf),
    /// The operating system refused an operation. Remove the cause and start again.
    #[error("cannot {action}: {reason}")]
    System {
        /// The operation that failed.
        action: String,
        /// The error.
        reason: String,
    },
}

impl Failure {
    pub(crate) fn system(action: impl Display, reason: impl Display) -> Self {
        Self::System { action: action.to_string(), reason: reason.to_string() }
    }

    pub(crate) fn file(path: &Path, reason: impl Display) -> Self {
        Self::system(format_args!("use {}", path.display()), reason)
    }

    pub(crate) fn damaged(path: &Path, reason: impl Display) -> Self {
        Self::Damaged { path: path.to_owned(), reason: reason.to_string() }
    }
}
