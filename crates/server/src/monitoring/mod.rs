//! The admin port: `/metrics` for Prometheus, `/health`, `/ready` and `/live` (docs/metrics.md).
//!
//! In: HTTP requests, and what the cores publish at each tick. Out: text. It runs on a thread of
//! its own and asks no core for anything, so it answers while a core starts or hangs.
//!
//! Not here: anything that changes the node, and the web console, which gets the other requests.

mod catalog;
mod console;
pub(crate) mod health_socket;
mod http;
mod metrics;
mod recorder;

pub use self::console::{Console, LocalNode, Observation, Visit};
pub(crate) use self::http::{AdminPort, serve as serve_request};
pub(crate) use self::recorder::record_history;
