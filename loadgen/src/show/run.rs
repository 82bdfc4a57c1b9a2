//! The data of a load that is displayed, from a run that just ended or from a file.

use std::collections::BTreeMap;

use clap::ValueEnum;
use serde::Deserialize;
use serde_json::Value;

use crate::collections::Kind;
use crate::host::Host;
use crate::meter::{ErrorCount, Second};
use crate::options::Command;
use crate::report::{Latency, LoadReport, Percentile, Report};
use crate::words;

/// The options that shape a load, by their keys in the JSON.
const SETTINGS: [&str; 17] = [
    "rate",
    "arrival",
    "seconds",
    "warmup",
    "connections",
    "pipeline",
    "command",
    "read_ratio",
    "value_size",
    "keys",
    "elements",
    "dist",
    "preload",
    "sessions",
    "cluster",
    "database",
    "endpoints",
];

/// The part of a [`Report`] that is shown. It has the keys of its JSON.
#[derive(Debug, Deserialize)]
pub(crate) struct Run {
    pub(super) started_unix_ms: u64,
    pub(super) host: Host,
    /// Not typed: other versions have other options.
    pub(super) options: BTreeMap<String, Value>,
    pub(super) load: Load,
}

/// The part of a [`LoadReport`] that is shown.
#[derive(Debug, Deserialize)]
pub(super) struct Load {
    pub(super) seconds: f64,
    pub(super) reads_stale: u64,
    pub(super) answers_per_second: f64,
    pub(super) latency: Latency,
    pub(super) service: Latency,
    pub(super) errors: BTreeMap<String, ErrorCount>,
    pub(super) error_count: u64,
    pub(super) failures: u64,
    pub(super) dropped: u64,
    pub(super) warnings: Vec<String>,
    pub(super) series: Vec<Second>,
    /// Results of the first release lack it.
    #[serde(default)]
    pub(super) distribution: Vec<Percentile>,
}

/// One or more seconds in a plot over time. Of several it has the worst values, so that no stall is
/// averaged away.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Step {
    /// Seconds since the measurement began, at its end.
    pub(super) end: f64,
    pub(super) answers: f64,
    pub(super) failures: f64,
    /// `None` without an answer: such a second has no latency, least of all 0.
    pub(super) p50_ms: Option<f64>,
    pub(super) p99_ms: Option<f64>,
}

impl Run {
    pub(crate) fn of(report: &Report, load: &LoadReport) -> Self {
        // A path that is not UTF-8 has no JSON.
        let options = serde_json::to_value(report.options.without_files());
        Self {
            started_unix_ms: report.started_unix_ms,
            host: report.host.clone(),
            options: options.and_then(serde_json::from_value).expect("options are plain values"),
            load: Load {
                seconds: load.seconds,
                reads_stale: load.reads_stale,
                answers_per_second: load.answers_per_second,
                latency: load.latency.clone(),
                service: load.service.clone(),
                errors: load.errors.clone(),
                error_count: load.error_count,
                failures: load.failures,
                dropped: load.dropped,
                warnings: load.warnings.clone(),
                series: load.series.clone(),
                distribution: load.distribution.clone(),
            },
        }
    }

    /// The rate of an open loop.
    pub(super) fn rate(&self) -> Option<f64> {
        self.options.get("rate")?.as_f64()
    }

    /// Requests of the measurement that failed or were dropped.
    pub(super) const fn failed(&self) -> u64 {
        self.load.error_count.saturating_add(self.load.dropped)
    }

    pub(super) const fn has_answers(&self) -> bool {
        self.load.latency.count > 0
    }

    /// Flags and their values.
    pub(super) fn settings(&self) -> impl Iterator<Item = (String, String)> {
        SETTINGS.iter().map(|&key| {
            let text = match (key, self.options.get(key)) {
                ("rate", Some(Value::Null)) => "closed loop".to_owned(),
                // The first release had no sessions.
                ("sessions", None) => setting(&Value::Bool(false)),
                ("database", None) => "0".to_owned(),
                ("elements", _) if !self.has_collections() => "none".to_owned(),
                (_, None | Some(Value::Null)) => "unknown".to_owned(),
                (_, Some(value)) => setting(value),
            };
            (format!("--{}", key.replace('_', "-")), text)
        })
    }

    fn has_collections(&self) -> bool {
        let name = self.options.get("command").and_then(Value::as_str);
        name.and_then(|name| Command::from_str(name, false).ok()).and_then(Kind::of).is_some()
    }

    /// The machine of the generator.
    pub(super) fn machine(&self) -> String {
        let Host { cpus, cpu_model, kernel } = &self.host;
        let model = if cpu_model.is_empty() { String::new() } else { format!(" ({cpu_model})") };
        format!("{}{model}, Linux {kernel}", words::counted(*cpus as u64, "CPU"))
    }

    /// The seconds of the measurement, in at most `most` steps.
    pub(super) fn steps(&self, most: usize) -> Vec<Step> {
        let warmup = self.options.get("warmup").and_then(Value::as_f64).unwrap_or(0.0);
        // The series goes on while the last answers are awaited, when no load is offered.
        let measured =
            |second: &&Second| !second.warmup && second.t - warmup <= self.load.seconds + 1e-6;
        let seconds: Vec<&Second> = self.load.series.iter().filter(measured).collect();
        let step = |seconds: &[&Second]| {
            let answered = || seconds.iter().filter(|second| second.ops > 0);
            let failures = seconds.iter().map(|s| s.errors.saturating_add(s.dropped));
            Step {
                end: (seconds[seconds.len() - 1].t - warmup).max(0.0),
                answers: seconds.iter().map(|second| second.ops).min().unwrap_or(0) as f64,
                failures: failures.max().unwrap_or(0) as f64,
                p50_ms: answered().map(|second| second.p50_ms).reduce(f64::max),
                p99_ms: answered().map(|second| second.p99_ms).reduce(f64::max),
            }
        };
        seconds.chunks(seconds.len().div_ceil(most).max(1)).map(step).collect()
    }

    /// Latency by the number of nines of its percentile: 1 is 90 %, 2 is 99 %. It ends with the
    /// slowest request.
    pub(super) fn tail(&self) -> Vec<(f64, f64)> {
        let latency = &self.load.latency;
        if latency.count == 0 {
            return Vec::new();
        }
        let few = latency.percentiles();
        let known =
            if self.load.distribution.is_empty() { &few[..] } else { &self.load.distribution };
        let last = (latency.count as f64).log10();
        let points = known.iter().map(|at| (-(1.0 - at.percent / 100.0).log10(), at.ms));
        points.filter(|&(nines, _)| nines < last).chain([(last, latency.max_ms)]).collect()
    }
}

fn setting(value: &Value) -> String {
    match value {
        Value::Bool(on) => if *on { "yes" } else { "no" }.to_owned(),
        Value::String(text) => text.clone(),
        Value::Array(values) => values.iter().map(setting).collect::<Vec<_>>().join(" "),
        // Through `f64`, so that 10 and 10.0 are the same setting.
        other => other.as_f64().map_or_else(|| other.to_string(), |number| number.to_string()),
    }
}
