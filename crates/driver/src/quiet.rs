//! Extra checkpoints while the log is quiet and at shutdown, to shorten the next recovery. That
//! reads the log from the older of two checkpoints on, and applies what follows the newer one.
//!
//! At most two are made per checkpoint period, and none for a log that is short anyway, so that the
//! extra writes stay in proportion.

use std::time::Duration;

use crate::config::Config;

/// The log counts as quiet after this long with few writes.
const QUIET: Duration = Duration::from_secs(1);
/// Recovery may read the checkpoint interval divided by this. The log is quiet while it would take
/// more than a checkpoint period to grow by that much.
const PARTS: u64 = 4;
/// Recovery may also read this fraction of a checkpoint's length in log.
const LOG_PER_FILE: f64 = 0.5;
/// Maximum number of extra checkpoints per period.
const CHECKPOINTS: u8 = 2;
/// Write rate of checkpoint sections while the log is quiet.
const BYTES_PER_SECOND: f64 = 64e6;
/// Write rate of checkpoint sections at shutdown: effectively unlimited.
const LAST_BYTES_PER_SECOND: f64 = 1e12;

/// Detects that a log is quiet, and limits the number of extra checkpoints.
#[derive(Debug)]
pub(crate) struct Quiet {
    /// Bytes appended since `counted_from`.
    bytes: u64,
    counted_from: Duration,
    is_quiet: bool,
    /// The node is shutting down.
    is_last: bool,
    /// Extra checkpoints that are still allowed before `until`.
    left: u8,
    until: Duration,
}

impl Quiet {
    /// Starts with a log that counts as busy.
    pub(crate) const fn new(now: Duration) -> Self {
        Self { bytes: 0, counted_from: now, is_quiet: false, is_last: false, left: 0, until: now }
    }

    /// Enters shutdown: the log counts as quiet from now on.
    pub(crate) const fn end(&mut self) {
        if !self.is_last {
            (self.is_quiet, self.is_last, self.left) = (true, true, CHECKPOINTS);
        }
    }

    /// Records that the log has grown by `bytes`.
    pub(crate) const fn appended(&mut self, bytes: u64) {
        self.bytes += bytes;
    }

    /// Updates the state on each tick. Returns whether the log is quiet.
    pub(crate) fn tick(&mut self, config: &Config, now: Duration) -> bool {
        if self.is_last {
            return true;
        }
        if now >= self.until {
            (self.left, self.until) = (CHECKPOINTS, now + config.checkpoint_period);
        }
        let time = now.saturating_sub(self.counted_from);
        if time >= QUIET {
            let periods = time.as_secs_f64() / config.checkpoint_period.as_secs_f64();
            let little = (config.checkpoint_bytes / PARTS) as f64 * periods;
            self.is_quiet = (std::mem::take(&mut self.bytes) as f64) < little;
            self.counted_from = now;
        }
        self.is_quiet
    }

    /// Whether the log is quiet.
    pub(crate) const fn is_quiet(&self) -> bool {
        self.is_quiet
    }

    /// Bytes of sections to be written per second.
    pub(crate) const fn bytes_per_second(&self) -> f64 {
        match (self.is_last, self.is_quiet) {
            (true, _) => LAST_BYTES_PER_SECOND,
            (false, true) => BYTES_PER_SECOND,
            (false, false) => 0.0,
        }
    }

    /// Whether an extra checkpoint is due, given that recovery would read `log_bytes`.
    pub(crate) fn wants(&self, config: &Config, log_bytes: u64, newest_bytes: u64) -> bool {
        let few =
            (newest_bytes as f64 * LOG_PER_FILE).max((config.checkpoint_bytes / PARTS) as f64);
        self.is_quiet && self.left > 0 && log_bytes as f64 > few
    }

    /// Counts an extra checkpoint against the limit.
    pub(crate) const fn takes(&mut self) {
        self.left -= 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    fn config() -> Config {
        let checkpoint_period = Duration::from_secs(300);
        Config { checkpoint_bytes: 120 * MIB, checkpoint_period, ..Config::default() }
    }

    /// By the rate at which the log grows, over some seconds.
    #[test]
    fn a_log_is_quiet_when_little_is_new() {
        let start = Duration::from_secs(1000);
        let config = config();
        // Bytes appended each half second; 30 MiB in 300 s is the bound.
        for (bytes, is_quiet) in [(0, true), (52_000, true), (53_000, false), (MIB, false)] {
            let mut quiet = Quiet::new(start);
            for halves in 1..20 {
                quiet.appended(bytes);
                let now = start + halves * Duration::from_millis(500);
                assert_eq!(quiet.tick(&config, now), is_quiet && halves >= 2, "{bytes} {halves}");
            }
        }
    }

    /// Only for a long log, and not again and again for loads with pauses.
    #[test]
    fn a_long_log_gets_two_checkpoints_in_a_period() {
        let start = Duration::from_secs(1000);
        let config = config();
        let mut quiet = Quiet::new(start);
        assert!(!quiet.wants(&config, 1 << 40, 0), "it is busy");
        quiet.tick(&config, start + QUIET);
        assert!(!quiet.wants(&config, 30 * MIB, 0), "a quarter interval is short");
        assert!(!quiet.wants(&config, 50 * MIB, 100 * MIB), "half a checkpoint is short");
        for _ in 0..2 {
            assert!(quiet.wants(&config, 51 * MIB, 100 * MIB));
            quiet.takes();
        }
        assert!(!quiet.wants(&config, 1 << 40, 0), "a third one");
        quiet.tick(&config, start + QUIET + config.checkpoint_period);
        assert!(quiet.wants(&config, 31 * MIB, 0), "the next period");
        quiet.takes();
        quiet.takes();
        quiet.end();
        assert!(quiet.wants(&config, 31 * MIB, 0), "the last chance");
    }
}
