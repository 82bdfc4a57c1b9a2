//! A member's storage: directory, log, snapshot and state. Nothing here knows the network.

pub(crate) mod directory;
pub(crate) mod file;
pub(crate) mod log;
pub(crate) mod recovery;
pub(crate) mod snapshot;
pub(crate) mod state;
