//! This crate exists only for the `coracle` binary, and is not meant for other programs.
//!
//! It runs a node: startup, one event loop and one background executor per core, shutdown.
//!
//! The data path in the order bytes take: `clients` → (`engine`) → `storage`, `peers`. `event_loop`
//! drives them. `admin` answers commands that concern the node rather than the data. A module
//! imports only those before it in this order:
//!
//! `mutex` → `denials`, `memory`, `notices`, `users` →
//! `access`, `broadcast`, `clock`, `keepalive`, `ring_key`,
//! `storage`, `tls`, `write_trace` → `scripts` → `clients::subscriptions`, `clients::transaction` →
//! `clients::state` → `admin` → `shared` → `peers` → the rest of `clients` → `event_loop` →
//! `monitoring`, `side_connection`, `sentinel` → `start`.

/// A named place where tests can end or stop the process (tests/README.md): nothing without the
/// feature `failpoints`.
macro_rules! failpoint {
    ($name:literal) => {
        #[cfg(feature = "failpoints")]
        fail::fail_point!($name);
    };
}

/// Whether a test has planted the bug of this name: never without the feature `failpoints`.
macro_rules! is_planted {
    ($name:literal) => {
        cfg!(feature = "failpoints")
            && std::env::var_os("PLANTED_BUG").is_some_and(|it| it == $name)
    };
}

mod access;
mod admin;
mod audit;
mod background;
mod broadcast;
mod call;
mod clients;
mod clock;
mod command_text;
mod copies;
mod denials;
mod event_loop;
#[cfg(feature = "failpoints")]
mod failpoints;
mod failure;
mod histogram;
mod history;
mod keepalive;
mod memory;
mod monitoring;
mod mutex;
mod notices;
mod offload;
mod peers;
mod ring_key;
mod scripts;
mod sentinel;
mod shared;
mod side_connection;
mod start;
mod storage;
mod tls;
mod users;
mod worker_thread;
mod write_trace;

pub use history::{HistoryPoint, Resolution};
pub use memory::HugePagePause;
pub use monitoring::health_socket::check_health;
pub use monitoring::{Console, LocalNode, Observation, Visit};
pub use start::{ExitOnSignal, rehearse, run, wait_for_cluster};

/// Values are allocated and freed at the rate of writes, on cold memory: this allocator keeps its
/// free lists out of the freed blocks. It is declared here because the default build does not
/// optimize the crate of the binary.
#[global_allocator]
static ALLOCATOR: memory::allocator::Allocator = memory::allocator::Allocator;
