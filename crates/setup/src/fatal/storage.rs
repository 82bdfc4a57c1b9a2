//! Converts errors of the write-ahead log and of checkpoints into fatal errors with exit codes.

use coracle_wal::{CheckpointError, OpenError, RecoverError, WalError};

use super::{Exit, Fatal};

impl From<WalError> for Fatal {
    fn from(error: WalError) -> Self {
        let (what, fix) = match &error {
            WalError::NoSpace { .. } => (
                "the disk is full: there is no room for the log",
                "make room on the file system of the data directory, then start the node again",
            ),
            _ => (
                "the log failed; nothing more is acknowledged",
                "look at the disk and the kernel log, then start the node again",
            ),
        };
        Self::new(Exit::DiskError, what, error.to_string(), fix)
    }
}

impl From<CheckpointError> for Fatal {
    fn from(error: CheckpointError) -> Self {
        let exit = match &error {
            CheckpointError::Identity { .. } => Exit::WrongIdentity,
            CheckpointError::Version { .. } => Exit::UnknownFormat,
            _ => Exit::DiskError,
        };
        Self::new(exit, "cannot open the checkpoints", error.to_string(), "")
    }
}

impl From<OpenError> for Fatal {
    fn from(error: OpenError) -> Self {
        Self::new(Exit::DiskError, "cannot open the log", error.to_string(), "")
    }
}

impl From<RecoverError> for Fatal {
    fn from(error: RecoverError) -> Self {
        let exit = match &error {
            RecoverError::Identity { .. } => Exit::WrongIdentity,
            RecoverError::Version { .. } => Exit::UnknownFormat,
            RecoverError::Gap { .. } | RecoverError::Misplaced { .. } => Exit::DataDamaged,
            RecoverError::Options(_) | RecoverError::TooManyGroups { .. } => Exit::Usage,
            _ => Exit::DiskError,
        };
        Self::new(exit, "cannot recover the log", error.to_string(), "")
    }
}
