//! The ring against the real kernel: loopback sockets, files, pipes. Each test runs on both back
//! ends.
#![expect(clippy::duplicate_mod, reason = "once for each back end")]

#[path = "../../../../tests/e2e/common/skip.rs"]
mod skip;

#[path = "."]
mod on_io_uring {
    const BACKEND: coracle_ring::Backend = coracle_ring::Backend::IoUring;

    mod common;
    mod files;
    mod lifetimes;
    mod sockets;
    mod stress;
    mod wakeups;
}

#[path = "."]
mod on_epoll {
    const BACKEND: coracle_ring::Backend = coracle_ring::Backend::Epoll;

    mod common;
    mod files;
    mod lifetimes;
    mod sockets;
    mod stress;
    mod wakeups;
}
