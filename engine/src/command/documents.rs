//! The users, settings and libraries of a cluster as the engine knows them: bytes with a version.

use std::fmt;
use std::sync::Arc;

/// A value that the controller stores, and of which every node keeps a copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Document {
    /// All users with their rules.
    Users,
    /// The values that `CONFIG SET` has stored.
    Settings,
    /// The libraries that `FUNCTION LOAD` has stored.
    Libraries,
}

impl Document {
    /// All of them, in the order of their numbers.
    pub const ALL: [Self; 3] = [Self::Users, Self::Settings, Self::Libraries];
}

impl fmt::Display for Document {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Users => "users",
            Self::Settings => "settings",
            Self::Libraries => "libraries",
        })
    }
}

/// One version of a [`Document`]. `Debug` leaves out the bytes, which may hold hashes of passwords.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct StoredDocument {
    /// Counts the changes; 0 means that none was ever stored.
    pub version: u64,
    /// The content, in a format that only the driver knows.
    pub bytes: Arc<[u8]>,
}

impl fmt::Debug for StoredDocument {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StoredDocument").field("version", &self.version).finish_non_exhaustive()
    }
}
