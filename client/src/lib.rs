//! An async client for Coracle that executes each write exactly once.
//!
//! ```no_run
//! # async fn visit() -> Result<(), coracle_client::Error> {
//! let client = coracle_client::Client::connect(["alpha:6379", "beta:6379"]).await?;
//! // Counts once, even if the leader dies before it has answered.
//! let visits = client.incr("visits").await?;
//! client.set("greeting", format!("Hello, visitor {visits}")).await?;
//! let greeting: Option<String> = client.get("greeting").await?;
//! # Ok(()) }
//! ```
//!
//! A call is retried across leader failures, shard moves and lost connections until it has a result
//! or its [timeout](Options::timeout) has passed. Writes carry a session id and a sequence number,
//! by which the cluster deduplicates a retry and repeats the reply. Each [`Error`] says whether the
//! command was executed.
//!
//! Contract: the client runs on Tokio. Concurrent calls take effect in any order. A write whose
//! future is dropped is executed once or not at all, possibly after later calls.
//!
//! Not here: the protocol, finding leaders, and TLS (feature `tls`), which come from [`redis`].

#![forbid(unsafe_code)]

mod client;
mod command_lists;
mod commands;
mod connection;
mod error;
mod layout;
mod node;
mod options;
mod request;
mod retry;
mod router;
mod session;
#[cfg(feature = "tls")]
mod tls;
mod watch;

pub use client::Client;
pub use error::Error;
pub use options::Options;
pub use redis::{self, Cmd, cmd};
pub use retry::Stats;
#[cfg(feature = "tls")]
pub use tls::Tls;
pub use watch::Watch;

/// Locks a mutex and ignores poisoning: no holder of this crate's locks can leave the data half
/// changed.
fn lock<T>(mutex: &std::sync::Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
}
