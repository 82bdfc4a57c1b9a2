//! This crate exists only for the `coracle` binary, and is not meant for other programs.
//!
//! It prepares a node for serving: settings, data directory, cluster membership, logging, preflight
//! checks of the machine, and fatal errors.
//!
//! Nothing here runs for each command, so the release profile spends little time on it.

pub mod config;
pub mod data_dir;
pub mod error_kind;
pub mod fatal;
pub mod logging;
pub mod membership;
pub mod output;
pub mod password;
pub mod preflight;
mod spelling;
