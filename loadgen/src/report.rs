//! The result of a run. Its fields are the keys of the JSON; `show` makes text of it.

use std::collections::BTreeMap;

use hdrhistogram::Histogram;
use serde::{Deserialize, Serialize};

use crate::check::CheckReport;
use crate::host::Host;
use crate::ledger::Totals;
use crate::meter::{ErrorCount, Second, millis};
use crate::options::Options;

/// Above this share of time the generator cannot be trusted to keep its schedule.
const BUSY_SHARE_MAX: f64 = 0.9;

/// A schedule kept worse than this says more about the generator than about the server.
const LAG_P99_MS_MAX: f64 = 1.0;

/// An open loop with less than this part of its rate has not reached it.
pub(crate) const RATE_SHARE_MIN: f64 = 0.98;

/// Points of the distribution per halving of the distance to 100 %.
const POINTS_PER_HALF_DISTANCE: u32 = 4;

/// The result of a run: of a load, or of a check for lost writes.
#[derive(Debug, Serialize)]
pub struct Report {
    /// Version of the generator.
    pub version: &'static str,
    /// When the run started, milliseconds since the Unix epoch.
    pub started_unix_ms: u64,
    /// Where the generator ran.
    pub host: Host,
    /// The options of the run, with only those endpoints that answered.
    pub options: Options,
    /// The load, unless this was a check.
    pub load: Option<LoadReport>,
    /// What `--verify-acked` recorded.
    pub recorded: Option<Totals>,
    /// What `--check-acked` found.
    pub check: Option<CheckReport>,
}

/// The measurements of a load. Counts are of requests scheduled inside the measured window.
#[derive(Debug, Serialize)]
pub struct LoadReport {
    /// Length of the measured window.
    pub seconds: f64,
    /// Answered reads.
    pub reads: u64,
    /// Answered reads that found no value.
    pub reads_missing: u64,
    /// Stale reads, which found an older value than was acknowledged before they were sent: each
    /// violates linearizability. Counted only with `--verify-acked`, over the whole run.
    pub reads_stale: u64,
    /// Answered writes.
    pub writes: u64,
    /// Answers per second of the window.
    pub answers_per_second: f64,
    /// Bytes sent per second, including protocol overhead.
    pub sent_bytes_per_second: f64,
    /// Bytes received per second, including protocol overhead.
    pub received_bytes_per_second: f64,
    /// Latency from the intended send time to the answer, which avoids coordinated omission.
    pub latency: Latency,
    /// Service time, from the actual send to the answer.
    pub service: Latency,
    /// Failed requests by kind.
    pub errors: BTreeMap<String, ErrorCount>,
    /// Total of the failed requests in `errors`.
    pub error_count: u64,
    /// Failed and dropped requests of the whole run, with those of preload and warm-up.
    pub failures: u64,
    /// Redirections followed.
    pub moved: u64,
    /// Transient refusals by error code; the requests were sent again.
    pub retried: BTreeMap<&'static str, u64>,
    /// Scheduled requests dropped because `--backlog` were waiting.
    pub dropped: u64,
    /// Connections that broke, also outside the window.
    pub connections_lost: u64,
    /// Attempts to connect that failed, also outside the window.
    pub connects_failed: u64,
    /// CPU use and lag of the generator itself.
    pub generator: Generator,
    /// Warnings about the validity of the results, as sentences.
    pub warnings: Vec<String>,
    /// Every second from the start of the load.
    pub series: Vec<Second>,
    /// `latency` in finer steps, for plots.
    pub distribution: Vec<Percentile>,
    /// All latencies in nanoseconds.
    #[serde(skip)]
    pub histogram: Histogram<u64>,
}

/// A latency distribution in milliseconds.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct Latency {
    /// Number of values.
    pub count: u64,
    /// Mean.
    pub mean_ms: f64,
    /// Standard deviation.
    pub stdev_ms: f64,
    /// Median.
    pub p50_ms: f64,
    /// 75th percentile.
    pub p75_ms: f64,
    /// 90th percentile.
    pub p90_ms: f64,
    /// 95th percentile.
    pub p95_ms: f64,
    /// 99th percentile.
    pub p99_ms: f64,
    /// 99.9th percentile.
    pub p99_9_ms: f64,
    /// 99.99th percentile.
    pub p99_99_ms: f64,
    /// Maximum.
    pub max_ms: f64,
}

/// One point of a latency distribution.
#[derive(Clone, Copy, Debug, PartialEq, Deserialize, Serialize)]
pub struct Percentile {
    /// Percentage of the answers, from 0 to 100.
    pub percent: f64,
    /// Latency at that percentile, ms.
    pub ms: f64,
}

/// The generator's own CPU use, and how well it kept its schedule.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Generator {
    /// CPU seconds of the load thread in the measured window.
    pub cpu_seconds: f64,
    /// CPU microseconds per answer.
    pub cpu_micros_per_answer: f64,
    /// Share of the window in which the thread ran on a CPU.
    pub running_share: f64,
    /// Share of the window in which the thread was runnable but waited for a CPU.
    pub waiting_share: f64,
    /// Median send delay caused by the generator alone (open loop).
    pub lag_p50_ms: f64,
    /// 99th percentile of that delay.
    pub lag_p99_ms: f64,
    /// Maximum of that delay.
    pub lag_max_ms: f64,
}

impl Percentile {
    /// From the fastest answer to the slowest, in steps that shrink towards 100 %.
    pub(crate) fn all_of(histogram: &Histogram<u64>) -> Vec<Self> {
        if histogram.is_empty() {
            return Vec::new();
        }
        let steps = histogram.iter_quantiles(POINTS_PER_HALF_DISTANCE);
        steps
            .map(|step| Self {
                percent: step.quantile_iterated_to() * 100.0,
                ms: millis(step.value_iterated_to()),
            })
            .collect()
    }
}

impl Latency {
    pub(crate) fn of(histogram: &Histogram<u64>) -> Self {
        let quantile = |q| millis(histogram.value_at_quantile(q));
        Self {
            count: histogram.len(),
            mean_ms: histogram.mean() / 1e6,
            stdev_ms: histogram.stdev() / 1e6,
            p50_ms: quantile(0.5),
            p75_ms: quantile(0.75),
            p90_ms: quantile(0.9),
            p95_ms: quantile(0.95),
            p99_ms: quantile(0.99),
            p99_9_ms: quantile(0.999),
            p99_99_ms: quantile(0.9999),
            max_ms: millis(histogram.max()),
        }
    }

    /// The few points of the distribution that are fields.
    pub(crate) fn percentiles(&self) -> [Percentile; 7] {
        let percents = [50.0, 75.0, 90.0, 95.0, 99.0, 99.9, 99.99];
        let rows = self.rows();
        std::array::from_fn(|at| Percentile { percent: percents[at], ms: rows[at].1 })
    }

    /// Names and milliseconds: the percentiles in rising order, the longest, the mean.
    pub(crate) const fn rows(&self) -> [(&'static str, f64); 9] {
        [
            ("50 %", self.p50_ms),
            ("75 %", self.p75_ms),
            ("90 %", self.p90_ms),
            ("95 %", self.p95_ms),
            ("99 %", self.p99_ms),
            ("99.9 %", self.p99_9_ms),
            ("99.99 %", self.p99_99_ms),
            ("max", self.max_ms),
            ("mean", self.mean_ms),
        ]
    }
}

impl LoadReport {
    /// Adds the warnings about the validity of the results.
    pub(crate) fn judge(&mut self, options: &Options) {
        let generator = &self.generator;
        let busy = generator.running_share + generator.waiting_share;
        if busy > BUSY_SHARE_MAX {
            self.warnings.push(format!(
                "The generator was the bottleneck: its thread was running for {:.0} % of the time \
                 and waiting for a free processor for {:.0} %. The server may be faster than this.",
                generator.running_share * 100.0,
                generator.waiting_share * 100.0
            ));
        }
        if self.reads_stale > 0 {
            self.warnings.push(format!(
                "{} reads found an older value than was acknowledged before they were sent: the \
                 server is not linearizable.",
                self.reads_stale
            ));
        }
        if generator.lag_p99_ms > LAG_P99_MS_MAX {
            self.warnings.push(format!(
                "The generator did not keep its own schedule: 1 % of the requests left more than \
                 {:.1} ms late though no window was full. Latencies include that delay.",
                generator.lag_p99_ms
            ));
        }
        if self.dropped > 0 {
            self.warnings.push(format!(
                "The rate cannot be kept with {} requests in flight: {} were dropped because {} \
                 were already waiting to be sent. If the server has time left, more \
                 --connections or --pipeline help. Latencies are those of the others, so they \
                 are too good.",
                options.connections * options.pipeline,
                self.dropped,
                options.backlog
            ));
        } else if let Some(rate) = options.rate
            && self.answers_per_second < rate * RATE_SHARE_MIN
            && self.seconds >= 0.5
        {
            self.warnings.push(format!(
                "The rate was not reached: {:.0} answers/s of {rate:.0} asked for.",
                self.answers_per_second
            ));
        }
    }
}

impl Report {
    /// The exit code: 1 if acknowledged writes are lost or damaged, a read was stale, or requests
    /// failed with `--fail-on-error`; otherwise 0.
    pub fn exit_code(&self) -> u8 {
        let lost = self.check.as_ref().is_some_and(|check| !check.is_clean());
        let failed = self.load.as_ref().is_some_and(|load| load.failures > 0);
        let stale = self.load.as_ref().is_some_and(|load| load.reads_stale > 0);
        u8::from(lost || stale || (self.options.fail_on_error && failed))
    }
}
