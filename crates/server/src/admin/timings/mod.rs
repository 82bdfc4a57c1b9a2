//! Latency and errors of a node's commands: `INFO commandstats`, `INFO errorstats`,
//! `INFO histograms`, `SLOWLOG` and `LATENCY`.
//!
//! Not here: the measuring itself (`clients/meter.rs`).

mod counters;
mod errors;
mod kind;
mod latency;
mod queued_names;
mod slow_command;
mod slowlog;

use std::sync::atomic::AtomicU64;

use coracle_setup::config::Config;

pub(crate) use self::counters::{CommandCounters, Verdict};
pub(crate) use self::errors::ErrorCounters;
pub(crate) use self::latency::{Event, Spikes};
pub(crate) use self::queued_names::QueuedNames;
pub(crate) use self::slowlog::SlowLog;
use crate::history::History;

/// The latency statistics that the cores of a node share.
pub(crate) struct Timings {
    /// Call counts and histograms of all commands.
    pub(crate) counters: CommandCounters,
    /// Error replies by their code.
    pub(crate) errors: ErrorCounters,
    /// The newest slow commands.
    pub(crate) slowlog: SlowLog,
    /// The slowest events of each second.
    pub(crate) spikes: Spikes,
    /// The load of the last day.
    pub(crate) history: History,
    /// The flushes of keys that clients of this node have sent.
    pub(crate) flushes: AtomicU64,
}

impl Timings {
    /// Creates empty statistics, with the slow log's settings from `config`.
    pub(crate) fn new(config: &Config) -> Self {
        Self {
            counters: CommandCounters::new(config.core_count()),
            errors: ErrorCounters::new(config.core_count()),
            slowlog: SlowLog::new(
                config.values().slowlog_log_slower_than,
                config.values().slowlog_max_len,
            ),
            spikes: Spikes::default(),
            history: History::default(),
            flushes: AtomicU64::new(0),
        }
    }
}
