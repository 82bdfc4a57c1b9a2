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

/// An example of a release, which must compile as it is.
#[cfg(not(clippy))]
#[rustfmt::skip]
#[allow(dead_code, deprecated)]
#[path = "../released/876ff7b/lock_service.rs"]
mod released_lock_service;

/// An example of a release, which must compile as it is.
#[cfg(not(clippy))]
#[rustfmt::skip]
#[allow(dead_code, deprecated)]
#[path = "../released/876ff7b/replicated_counter.rs"]
mod released_replicated_counter;
