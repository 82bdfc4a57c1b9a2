//! The ring against the real kernel: loopback sockets, files, pipes.

mod common;
mod files;
mod lifetimes;
#[path = "../../../tests/e2e/common/skip.rs"]
mod skip;
mod sockets;
mod stress;
mod wakeups;

/// An example of a release, which must compile as it is.
#[cfg(not(clippy))]
#[rustfmt::skip]
#[allow(dead_code, deprecated)]
#[path = "../released/876ff7b/echo.rs"]
mod released_echo;
