//! Call counts and latency histograms per command. Every core writes its own counters without a
//! lock; they are summed on demand.

use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use coracle_engine::command::{CommandId, SPECS, Spec};
use coracle_engine::{CoreId, Reply};
use coracle_setup::error_kind::ErrorKind;

use super::kind::Kind;
use crate::histogram::{Histogram, power_of};
use crate::mutex::lock;

/// Positions in a row. From `TIMES` on, one count for each power of two of microseconds.
const USEC: usize = 0;
const REJECTED: usize = 1;
const FAILED: usize = 2;
/// All calls, also the rejected ones.
const COUNTED: usize = 3;
const UNTIMED: usize = 4;
const TIMES: usize = 5;
const ROW: usize = 33;

/// The outcome of a command, for `INFO commandstats`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// Without an error.
    #[default]
    Done,
    /// Without an error, and with no time of its own: it was queued in a transaction, or it could
    /// block.
    Untimed,
    /// It was executed, and answered with an error.
    Failed,
    /// It was refused before execution, and does not count as a call.
    Rejected,
}

impl Verdict {
    /// Classifies a reply as the client sees it. It may come from another node.
    pub(crate) fn of(reply: &Reply) -> Self {
        let Reply::Error(text) = reply else { return Self::Done };
        Self::of_error(text)
    }

    /// Out of line, so that [`Self::of`] stays short for replies that are no errors.
    #[cold]
    #[inline(never)]
    fn of_error(text: &str) -> Self {
        match ErrorKind::of(text) {
            ErrorKind::WrongArity { .. }
            | ErrorKind::NoAuth
            | ErrorKind::NoPermission
            | ErrorKind::Moved { .. }
            | ErrorKind::CrossSlot
            | ErrorKind::ClusterDown
            | ErrorKind::NoCluster
            | ErrorKind::Loading
            | ErrorKind::TryAgain
            | ErrorKind::OutOfMemory => Self::Rejected,
            _ => Self::Failed,
        }
    }
}

/// The counters of one command on one core, aligned to avoid false sharing.
#[repr(align(128))]
struct Row([AtomicU64; ROW]);

/// The counters of one command, summed over all cores.
#[derive(Clone, Copy, PartialEq)]
pub(crate) struct Totals([u64; ROW]);

impl Default for Totals {
    fn default() -> Self {
        Self([0; ROW])
    }
}

impl Totals {
    pub(crate) fn calls(&self) -> u64 {
        self.0[UNTIMED..].iter().sum()
    }

    /// Formats the totals for `INFO commandstats`.
    pub(crate) fn line(&self) -> String {
        let (calls, usec) = (self.calls(), self.0[USEC]);
        format!(
            "calls={calls},usec={usec},usec_per_call={:.2},rejected_calls={},failed_calls={}",
            usec as f64 / calls.max(1) as f64,
            self.0[REJECTED],
            self.0[FAILED],
        )
    }

    /// The cumulative histogram: a bound in microseconds and the calls within it, wherever that
    /// count grows.
    pub(crate) fn histogram(&self) -> impl Iterator<Item = (u64, u64)> {
        let mut row = self.0;
        row[TIMES] += row[UNTIMED];
        let counts = row.into_iter().skip(TIMES).enumerate().filter(|(_, count)| *count > 0);
        counts.scan(0, |calls, (power, count)| {
            *calls += count;
            Some((1 << power, *calls))
        })
    }
}

/// The command counters of all cores of a node.
pub(crate) struct CommandCounters {
    /// By core, then by command.
    rows: Box<[Row]>,
    /// The totals at the last reset: only its core may change a counter.
    forgotten: Mutex<Vec<Totals>>,
}

impl CommandCounters {
    pub(super) fn new(cores: u16) -> Self {
        let rows = (0..usize::from(cores) * SPECS.len())
            .map(|_| Row([const { AtomicU64::new(0) }; ROW]))
            .collect();
        Self { rows, forgotten: Mutex::new(vec![Totals::default(); SPECS.len()]) }
    }

    /// Counts a command. Only the thread of `core` may call it.
    pub(crate) fn count(&self, core: CoreId, spec: &Spec, verdict: Verdict, usec: u64) {
        let Row(row) = &self.rows[usize::from(core.0) * SPECS.len() + spec.index()];
        let add =
            |at: usize, n| row[at].store(row[at].load(Ordering::Relaxed) + n, Ordering::Relaxed);
        add(COUNTED, 1);
        match verdict {
            Verdict::Rejected => return add(REJECTED, 1),
            Verdict::Untimed => return add(UNTIMED, 1),
            Verdict::Failed => add(FAILED, 1),
            Verdict::Done => {}
        }
        add(USEC, usec);
        add((TIMES + power_of(usec)).min(ROW - 1), 1);
    }

    /// The commands that were used since the last reset.
    pub(crate) fn used(&self) -> Vec<(&'static Spec, Totals)> {
        let forgotten = lock(&self.forgotten);
        let since = |(spec, forgotten): (&'static Spec, &Totals)| {
            let Totals(all) = self.total(spec);
            (spec, Totals(std::array::from_fn(|at| all[at] - forgotten.0[at])))
        };
        let all = SPECS.iter().zip(forgotten.iter()).map(since);
        all.filter(|(_, totals)| *totals != Totals::default()).collect()
    }

    /// The name and the latency histogram of each kind of command since the start of the process,
    /// whatever was reset.
    pub(crate) fn histograms(&self) -> impl Iterator<Item = (&'static str, Histogram)> {
        let mut all = [Histogram::default(); Kind::NAMED.len()];
        for spec in SPECS {
            let totals @ Totals(row) = self.total(spec);
            if row[COUNTED] == 0 {
                continue;
            }
            // It waits for as long as its client asks, and its own counters include that time.
            if matches!(spec.id, CommandId::Wait | CommandId::WaitAof) {
                all[Kind::Other as usize].add_counts(0, totals.calls());
                continue;
            }
            // As reads or writes they would pull the percentiles towards 0.
            all[Kind::Other as usize].add_counts(0, row[UNTIMED]);
            let histogram = &mut all[Kind::of(spec) as usize];
            histogram.sum_usec += row[USEC];
            for (power, &count) in row[TIMES..].iter().enumerate() {
                histogram.add_counts(power, count);
            }
        }
        Kind::NAMED.into_iter().map(move |(kind, name)| (name, all[kind as usize]))
    }

    /// Resets all counters (`CONFIG RESETSTAT`).
    pub(crate) fn reset(&self) {
        let mut forgotten = lock(&self.forgotten);
        *forgotten = SPECS.iter().map(|spec| self.total(spec)).collect();
    }

    fn total(&self, spec: &Spec) -> Totals {
        let mut totals = Totals::default();
        for Row(row) in self.rows[spec.index()..].iter().step_by(SPECS.len()) {
            // Most commands are never used.
            if row[COUNTED].load(Ordering::Relaxed) != 0 {
                totals
                    .0
                    .iter_mut()
                    .zip(row)
                    .for_each(|(sum, it)| *sum += it.load(Ordering::Relaxed));
            }
        }
        totals
    }
}

#[cfg(test)]
mod tests {
    use coracle_engine::command::lookup;

    use super::*;

    #[test]
    fn cores_are_added_up_since_the_last_reset() {
        let (counters, get) = (CommandCounters::new(2), lookup(b"get").unwrap());
        counters.count(CoreId(0), lookup(b"set").unwrap(), Verdict::Done, u64::from(u32::MAX));
        counters.reset();
        for (core, usec) in [(0, 0), (1, 4), (0, 3), (1, 5)] {
            counters.count(CoreId(core), get, Verdict::Done, usec);
        }
        counters.count(CoreId(0), get, Verdict::of(&Reply::error("ERR syntax error")), 1);
        counters.count(CoreId(1), get, Verdict::of(&Reply::error("MOVED 1 h:1")), 99);
        let [(spec, totals)] = counters.used()[..] else { panic!("one command was used") };
        assert_eq!(spec.name, "get");
        let line = "calls=5,usec=13,usec_per_call=2.60,rejected_calls=1,failed_calls=1";
        assert_eq!(totals.line(), line);
        assert_eq!(totals.histogram().collect::<Vec<_>>(), [(1, 2), (4, 4), (8, 5)]);
    }

    #[test]
    fn histograms_of_kinds_outlast_a_reset_and_leave_out_what_has_no_time() {
        let (counters, set) = (CommandCounters::new(2), lookup(b"set").unwrap());
        counters.count(CoreId(0), lookup(b"del").unwrap(), Verdict::Done, 100);
        counters.reset();
        counters.count(CoreId(1), set, Verdict::Failed, 60_000_000);
        counters.count(CoreId(1), set, Verdict::Rejected, 7);
        counters.count(CoreId(0), set, Verdict::Untimed, 0);
        let mut want = [Histogram::default(); Kind::NAMED.len()];
        want[Kind::Write as usize].record(100);
        want[Kind::Write as usize].record(60_000_000);
        want[Kind::Other as usize].record(0);
        assert_eq!(counters.histograms().map(|(_, it)| it).collect::<Vec<_>>(), want);
        let [(_, totals)] = counters.used()[..] else { panic!("one command was used") };
        assert_eq!(totals.calls(), 2);
        assert_eq!(totals.histogram().collect::<Vec<_>>(), [(1, 1), (1 << 26, 2)]);
    }
}
