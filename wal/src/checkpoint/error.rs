//! Errors of checkpoint files. Corruption inside a file goes into a report and is not an error.

use std::io;

use crate::disk::is_full;
use crate::{Disk, Identity};

/// Why a checkpoint cannot be written, or the checkpoints cannot be opened.
///
/// A failed checkpoint is void, at whichever step it failed, and its number is never used again.
/// The older ones and the log are not affected: continue with them, and take another checkpoint
/// later.
#[derive(Debug, thiserror::Error)]
pub enum CheckpointError {
    /// The checkpoint belongs to another cluster, node or core: the directory is in the wrong
    /// place.
    #[error("{file} belongs to {found}, this is {wanted}")]
    Identity {
        /// The file.
        file: String,
        /// The identity in the file's header.
        found: Identity,
        /// The identity of the core that opens the file.
        wanted: Identity,
    },
    /// The file has a format version that this program cannot read.
    #[error("{file} has checkpoint format version {found}, this program reads version {known}")]
    Version {
        /// The file.
        file: String,
        /// The file's format version.
        found: u32,
        /// The version this code reads.
        known: u32,
    },
    /// The directory has a checkpoint with this number or a higher one, damaged or not.
    #[error("checkpoint {number} cannot be made: there is a checkpoint {newest}")]
    NumberTaken {
        /// The requested number.
        number: u64,
        /// The newest one in the directory.
        newest: u64,
    },
    /// The file system is full. Try again when there is space.
    #[error("no space for {file}: {source}")]
    NoSpace {
        /// The file.
        file: String,
        /// The operating system's error.
        source: io::Error,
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
    /// The checkpoint has failed before: abandon it.
    #[error("checkpoint {number} has failed before")]
    Failed {
        /// The checkpoint's number.
        number: u64,
    },
}

/// Wraps an I/O error with the file name and the operation.
pub(super) fn io<D: Disk>(
    disk: &D,
    name: &str,
    action: &'static str,
) -> impl FnOnce(io::Error) -> CheckpointError {
    let file = disk.display(name);
    move |source| {
        if is_full(&source) {
            CheckpointError::NoSpace { file, source }
        } else {
            CheckpointError::Io { file, action, source }
        }
    }
}
