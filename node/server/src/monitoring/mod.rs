//! The admin port: `GET /metrics` for Prometheus, `/health`, `/ready` and `/live` (docs/metrics.md).
//!
//! In: HTTP requests, and what the cores publish at each tick. Out: text. It runs on a thread of
//! its own and asks no core for anything, so it answers while a core starts or hangs.
//!
//! Not here: anything that shows a key or changes the node. The port has no password.

mod catalog;
mod http;
mod metrics;

pub(crate) use self::http::AdminPort;
