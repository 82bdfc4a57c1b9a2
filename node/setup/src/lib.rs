//! What a node needs before it serves: settings, its data directory, its place in the cluster,
//! logging, checks of the machine, and the errors that end it.
//!
//! An internal part of the `coracle` command, not meant for other programs.
//!
//! Nothing here runs for each command, so the release profile spends little time on it.

pub mod config;
pub mod data_dir;
pub mod fatal;
pub mod logging;
pub mod membership;
pub mod output;
pub mod password;
pub mod preflight;
mod spelling;
