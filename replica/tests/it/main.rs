//! Clusters on real sockets and files.

#![expect(clippy::unwrap_used, reason = "a test's helper fails by panicking")]

mod bad_input;
mod calls;
mod common;
mod examples;
mod members;
mod options;
mod relay;
mod snapshots;
mod stress;
