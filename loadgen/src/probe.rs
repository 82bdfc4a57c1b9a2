//! Finds a rate that a cluster can sustain, with a few short loads.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::bail;

use crate::options::Options;
use crate::report::LoadReport;
use crate::run::run;

const PROBE_SECONDS: f64 = 1.0;
const PROBE_WARMUP_SECONDS: f64 = 0.3;

/// The first open loop runs at this part of the closed loop's rate. A closed loop is served in
/// full batches, so its rate is more than a schedule can be kept at.
const FIRST_SHARE: f64 = 0.6;

/// The result is this part of the rate that was kept. A probe is too short to meet a checkpoint.
const MARGIN_SHARE: f64 = 2.0 / 3.0;

/// A closed loop below this rate has probably met a pause of the machine, and is repeated.
const STALLED_RATE: f64 = 100.0;
const CLOSED_PROBES_MAX: u32 = 3;

/// Most open loops; each has half the rate of the one before.
const OPEN_PROBES_MAX: u32 = 7;

/// Part of its rate that a probe must reach. Answers are counted for a second only, so a pause of
/// 50 ms at its end already costs 5 %.
const ANSWERED_SHARE_MIN: f64 = 0.95;

/// How much waiting to be sent may add to the 99th percentile.
const WAIT_MS_MAX: f64 = 50.0;

/// Result of one short load of [`sustainable_rate`]. Its `Display` is a line of progress.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Probe {
    /// Requested rate per second; `None` for the closed loop.
    pub rate: Option<f64>,
    /// Answers per second.
    pub answers_per_second: f64,
    /// 99th percentile of the latency.
    pub p99_ms: f64,
    /// Whether it was an open loop that kept its schedule, without a failed request.
    pub kept: bool,
}

impl Probe {
    fn of(rate: Option<f64>, load: &LoadReport) -> Self {
        let kept = rate.is_some_and(|rate| {
            load.failures == 0
                && load.answers_per_second >= (rate * ANSWERED_SHARE_MIN).floor()
                && load.latency.p99_ms - load.service.p99_ms <= WAIT_MS_MAX
        });
        let (answers_per_second, p99_ms) = (load.answers_per_second, load.latency.p99_ms);
        Self { rate, answers_per_second, p99_ms, kept }
    }
}

impl fmt::Display for Probe {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (answers, p99_ms) = (self.answers_per_second, self.p99_ms);
        let Some(rate) = self.rate else {
            return write!(f, "at full speed: {answers:.0} answers/s");
        };
        let verdict = if self.kept { "kept" } else { "not kept" };
        write!(f, "at {rate:.0}/s: {verdict}, {answers:.0} answers/s, 99 % within {p99_ms:.1} ms")
    }
}

/// Finds a rate, in requests per second, at which the load of `options` keeps its schedule.
///
/// A closed loop measures the most that the cluster answers. Open loops follow, from 60 % of that
/// down, until one keeps its schedule. The result is two thirds of that rate, rounded down to two
/// digits. Each probe takes 1.3 s and really writes; usually there are two, and at most ten.
/// `tried` is called after each. The rate, times, preload and files of `options` are ignored.
///
/// Returns `None` if `stop` was set.
///
/// # Errors
/// Those of [`run`], or no probe kept its schedule.
pub fn sustainable_rate(
    options: &Options,
    stop: &Arc<AtomicBool>,
    mut tried: impl FnMut(&Probe),
) -> anyhow::Result<Option<f64>> {
    let mut failure = None;
    let found = search(|rate| {
        let report = run(short(options, rate), Arc::clone(stop))?;
        let load = report.load.expect("a probe is no check");
        if stop.load(Ordering::Relaxed) {
            return Ok(None);
        }
        let commonest = load.errors.iter().max_by_key(|(_, error)| error.count);
        failure = commonest.map(|(kind, error)| format!("{kind}: {}", error.example));
        let probe = Probe::of(rate, &load);
        tried(&probe);
        Ok(Some(probe))
    })?;
    match (found, failure) {
        (Found::Rate(rate), _) => Ok(Some(rate)),
        (Found::Stopped, _) => Ok(None),
        (Found::Nothing, Some(failure)) => {
            bail!("found no rate to sustain, because requests fail ({failure}); check the nodes")
        }
        (Found::Nothing, None) => bail!(
            "found no rate to sustain, because even the slowest probe fell behind; stop other \
             work on the machine, or name a rate"
        ),
    }
}

#[derive(Debug, PartialEq)]
enum Found {
    Rate(f64),
    Nothing,
    Stopped,
}

fn search(
    mut probe: impl FnMut(Option<f64>) -> anyhow::Result<Option<Probe>>,
) -> anyhow::Result<Found> {
    let mut peak = 0f64;
    for _ in 0..CLOSED_PROBES_MAX {
        let Some(closed) = probe(None)? else { return Ok(Found::Stopped) };
        peak = peak.max(closed.answers_per_second);
        if peak >= STALLED_RATE {
            break;
        }
    }
    let mut rate = peak * FIRST_SHARE;
    for _ in 0..OPEN_PROBES_MAX {
        let asked = round_down(rate);
        match probe(Some(asked))? {
            None => return Ok(Found::Stopped),
            Some(open) if open.kept => return Ok(Found::Rate(round_down(asked * MARGIN_SHARE))),
            Some(_) if asked <= 1.0 => break,
            Some(_) => rate /= 2.0,
        }
    }
    Ok(Found::Nothing)
}

fn short(options: &Options, rate: Option<f64>) -> Options {
    Options {
        rate,
        seconds: PROBE_SECONDS,
        warmup: PROBE_WARMUP_SECONDS,
        preload: false,
        progress: false,
        quiet: true,
        ..options.without_files()
    }
}

/// A whole number with two significant digits, at least 1.
fn round_down(rate: f64) -> f64 {
    let rate = rate.max(1.0);
    let unit = 10f64.powf((rate.log10().floor() - 1.0).max(0.0));
    (rate / unit).floor() * unit
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The rates that are tried on a cluster that keeps schedules up to `limit`, and the result.
    fn searched(peak: f64, limit: f64) -> (Vec<f64>, Found) {
        let mut rates = Vec::new();
        let found = search(|rate| {
            rates.extend(rate);
            let kept = rate.is_some_and(|rate| rate <= limit);
            Ok(Some(Probe { rate, answers_per_second: peak, p99_ms: 1.0, kept }))
        });
        (rates, found.expect("no probe fails"))
    }

    #[test]
    fn the_rate_is_halved_until_it_is_kept_and_then_gets_a_margin() {
        assert_eq!(searched(51_234.0, 1e6), (vec![30_000.0], Found::Rate(20_000.0)));
        let tried = vec![30_000.0, 15_000.0, 7_600.0];
        assert_eq!(searched(51_234.0, 9_000.0), (tried, Found::Rate(5_000.0)));
    }

    #[test]
    fn a_pause_in_the_closed_loop_does_not_decide() {
        let mut peaks = [0.0, 10_000.0].into_iter();
        let found = search(|rate| {
            let answers_per_second = rate.or_else(|| peaks.next()).expect("two are enough");
            Ok(Some(Probe { rate, answers_per_second, p99_ms: 1.0, kept: rate.is_some() }))
        });
        assert_eq!(found.expect("no probe fails"), Found::Rate(4_000.0));
    }

    #[test]
    fn the_search_is_bounded() {
        let (rates, found) = searched(1e6, 0.0);
        assert_eq!((rates.len(), found), (OPEN_PROBES_MAX as usize, Found::Nothing));
        assert_eq!(searched(0.0, 0.0), (vec![1.0], Found::Nothing));
    }
}
