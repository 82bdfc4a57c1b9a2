//! The users of a cluster as the engine knows them: bytes with a version.

use std::fmt;
use std::sync::Arc;

/// One version of all users. `Debug` leaves out the bytes, which hold hashes of passwords.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct StoredUsers {
    /// Counts the changes; 0 means that no users were ever stored.
    pub version: u64,
    /// The users, in a format that only the driver knows.
    pub bytes: Arc<[u8]>,
}

impl fmt::Debug for StoredUsers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StoredUsers").field("version", &self.version).finish_non_exhaustive()
    }
}
