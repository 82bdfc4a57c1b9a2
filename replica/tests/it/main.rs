//! Clusters on real sockets and files.

#![expect(clippy::unwrap_used, reason = "a test's helper fails by panicking")]

mod bad_input;
mod calls;
mod common;
#[path = "../../../tests/e2e/common/confine.rs"]
mod confine;
mod examples;
mod members;
mod old_copies;
mod old_data;
mod options;
mod relay;
mod snapshots;
mod stress;
