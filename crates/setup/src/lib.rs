//! This crate exists only for the `coracle` binary, and is not meant for other programs.
//!
//! It prepares a node for serving: settings, data directory, cluster membership, logging, preflight
//! checks of the machine, and fatal errors.
//!
//! No successful command passes through this crate, so the release profile does not optimize it.

pub mod config;
pub mod data_dir;
pub mod fatal;
pub mod logging;
pub mod membership;
pub mod open_files;
pub mod output;
pub mod password;
pub mod preflight;
pub mod security;
mod spelling;

pub use coracle_dial::error_kind;
