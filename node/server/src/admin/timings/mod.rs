//! How long the commands of a node take: `INFO commandstats`, `SLOWLOG` and `LATENCY`.
//!
//! Not here: the measuring itself (`clients/meter.rs`).

mod counters;
mod latency;
mod slowlog;

use coracle_setup::config::Config;

pub(crate) use self::counters::{CommandCounters, Verdict};
pub(crate) use self::latency::{Event, Spikes};
pub(crate) use self::slowlog::{SlowCommand, SlowLog};

/// What the cores of a node have measured.
pub(crate) struct Timings {
    /// Of all commands.
    pub(crate) counters: CommandCounters,
    /// The newest slow commands.
    pub(crate) slowlog: SlowLog,
    /// The slowest events of each second.
    pub(crate) spikes: Spikes,
}

impl Timings {
    /// Nothing is measured yet.
    pub(crate) fn new(config: &Config) -> Self {
        Self {
            counters: CommandCounters::new(config.map.core_count()),
            slowlog: SlowLog::new(config.slowlog_slower_than_us, config.slowlog_max_len),
            spikes: Spikes::default(),
        }
    }
}
