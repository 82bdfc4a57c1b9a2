//! Internal to the `loadgen` and `coracle` binaries: an open-loop load generator for Redis.
//!
//! ```no_run
//! use coracle_loadgen::{Options, run};
//!
//! let options = Options { endpoints: vec!["alpha:6379".to_owned()], ..Options::default() };
//! let report = run(options, std::sync::Arc::default())?;
//! println!("{report:?}");
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! In: [`Options`], endpoints that speak the Redis protocol. Out: a [`Report`] with latency
//! percentiles, counts by kind of error, a series per second, and how trustworthy they are.
//! [`sustainable_rate`] finds a rate for a cluster, and [`command::main`] is the command line.
//!
//! Latency counts from the moment at which a request *should* have been sent, so a stalled server
//! cannot hide its stall by making the generator wait ("coordinated omission"). The generator
//! also measures itself and says when it, not the server, was the limit.
//!
//! Contract: [`run`] uses one thread for the load (and one for asking the layout), never spins,
//! and returns soon after `stop` is set.
//!
//! Not here: `io_uring` (`ring`), the protocol (`net`), slots (`engine`).

#![forbid(unsafe_code)]

mod address;
mod check;
mod client;
mod collections;
pub mod command;
mod driver;
mod fleet;
mod hgrm;
mod history;
mod host;
mod keys;
mod layout;
mod ledger;
mod meter;
mod options;
mod output;
mod per_key;
mod probe;
mod progress;
mod records;
mod replies;
mod report;
mod request;
mod run;
mod schedule;
mod session;
mod show;
mod source;
mod stamp;
mod words;

pub use check::CheckReport;
pub use client::Unreachable;
pub use host::Host;
pub use keys::Distribution;
pub use ledger::Totals;
pub use meter::{ErrorCount, Second};
pub use options::{Arrival, Command, Options, UsageError};
pub use probe::{Probe, sustainable_rate};
pub use report::{Generator, Latency, LoadReport, Percentile, Report};
pub use run::run;
