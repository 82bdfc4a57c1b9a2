//! Warnings about clock skew: expiries that are given as Unix times depend on the wall clocks.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use coracle_engine::WallClocks;
use coracle_raft::NodeId;

/// Difference, in milliseconds, from which on a clock counts as wrong.
const WRONG_MS: u64 = 500;
/// Ticks for which clocks must differ: after a stall, new readings replace the late ones by then.
const EVIDENCE_TICKS: u32 = 100;
/// Interval at which a warning is repeated.
const AGAIN: Duration = Duration::from_secs(60);

/// The last warnings, and when they were logged.
#[derive(Debug, Default)]
pub(super) struct ClockWarnings {
    wrong: HashMap<NodeId, Instant>,
    disagreed: Option<Instant>,
    /// Ticks in a row with a difference that no delay explains.
    evident_ticks: u32,
}

impl ClockWarnings {
    /// Takes the comparison of this tick. A reading that has come up to `delay_ms` late makes its
    /// clock look as far behind. Returns the number of warnings.
    pub(super) fn tick(&mut self, clocks: &WallClocks, delay_ms: u64, now: Instant) -> usize {
        let worst_ms = match clocks {
            WallClocks::Unknown => 0,
            // The differences are not known then, so this leaves room for a short delay.
            WallClocks::Disagree => 2 * WRONG_MS,
            WallClocks::Agree(errors) => {
                errors.iter().map(|it| it.1.unsigned_abs()).fold(0, u64::max)
            }
        };
        let is_evident = worst_ms.saturating_sub(delay_ms) >= WRONG_MS;
        self.evident_ticks = if is_evident { self.evident_ticks.saturating_add(1) } else { 0 };
        let is_certain = worst_ms < WRONG_MS || self.evident_ticks >= EVIDENCE_TICKS;
        if is_certain { self.update(clocks, now) } else { 0 }
    }

    /// Logs clocks that are newly wrong, and repeats that at intervals. Returns the number of
    /// warnings.
    fn update(&mut self, clocks: &WallClocks, now: Instant) -> usize {
        let is_due = |last: Option<&Instant>| last.is_none_or(|&last| now - last >= AGAIN);
        let errors = match clocks {
            WallClocks::Unknown => return 0,
            WallClocks::Disagree if !is_due(self.disagreed.as_ref()) => return 0,
            WallClocks::Disagree => {
                self.disagreed = Some(now);
                tracing::warn!(
                    target: "node",
                    "the clocks of the nodes differ, and no majority agrees on the time: keys with \
                     a Unix time as expiry may die early or late; have all nodes use a time \
                     service (chrony, systemd-timesyncd)"
                );
                return 1;
            }
            WallClocks::Agree(errors) => errors,
        };
        self.disagreed = None;
        let mut warnings = 0;
        for &(node, error_ms) in errors {
            if error_ms.unsigned_abs() < WRONG_MS {
                if self.wrong.remove(&node).is_some() {
                    tracing::info!(target: "node", %node, "the clock of the node is right again");
                }
            } else if is_due(self.wrong.get(&node)) {
                self.wrong.insert(node, now);
                warnings += 1;
                tracing::warn!(
                    target: "node", %node, error_ms,
                    "the clock of the node is wrong: most others show another time; start a time \
                     service there (chrony, systemd-timesyncd)"
                );
            }
        }
        warnings
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_late_reading_is_no_evidence() {
        let (mut warnings, now) = (ClockWarnings::default(), Instant::now());
        let mut count = |ticks, error_ms, delay_ms| -> usize {
            let clocks = WallClocks::Agree(vec![(NodeId::new(2), error_ms)]);
            (0..ticks).map(|_| warnings.tick(&clocks, delay_ms, now)).sum()
        };
        assert_eq!(count(80, -3600, 0) + count(1, 0, 0) + count(80, 3600, 0), 0, "two stalls");
        assert_eq!(count(1000, -3600, 3500), 0, "a slow link");
        assert_eq!(count(100, -3600, 20), 1);
    }

    #[test]
    fn a_wrong_clock_is_logged_at_intervals() {
        let (mut warnings, start) = (ClockWarnings::default(), Instant::now());
        let off = |ms| WallClocks::Agree(vec![(NodeId::new(1), 3), (NodeId::new(2), ms)]);
        let at = |seconds| start + Duration::from_secs(seconds);
        assert_eq!(warnings.update(&off(-499), at(0)), 0);
        assert_eq!(warnings.update(&off(-500), at(1)), 1);
        assert_eq!(warnings.update(&off(i64::MIN), at(60)), 0);
        assert_eq!(warnings.update(&off(3_600_000), at(61)), 1);
        assert_eq!(warnings.update(&off(0), at(62)), 0);
        assert_eq!(warnings.update(&off(900), at(63)), 1, "it is wrong again");
        assert_eq!(warnings.update(&WallClocks::Unknown, at(64)), 0);
        assert_eq!(warnings.update(&WallClocks::Disagree, at(64)), 1);
        assert_eq!(warnings.update(&WallClocks::Disagree, at(65)), 0);
    }
}
