//! `LATENCY`: latency spikes of commands and of log writes, the longest of each second.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Mutex;

use coracle_engine::Reply;
use coracle_engine::command::CommandId;

use super::counters::CommandCounters;
use crate::admin::replies::{bulk, help, misuse, number};
use crate::call::Call;
use crate::mutex::lock;

/// Seconds that are kept of each event, as in Redis.
const SAMPLES_MAX: usize = 160;

const HELP: &[&str] = &[
    "LATENCY <subcommand> [<arg> ...]. Subcommands are:",
    "LATEST",
    "    Return the time and milliseconds of the newest spike of each event, and the longest one.",
    "    A spike takes at least slowlog-log-slower-than; events are 'command' and 'log-write'.",
    "HISTORY <event>",
    "    Return the time and milliseconds of its newest spikes, one for each second.",
    "RESET [<event> ...]",
    "    Forget the spikes of these events, or of all.",
    "HISTOGRAM [<command> ...]",
    "    Return how many calls of these commands, or all, took at most 1, 2, 4 ... microseconds.",
    "DOCTOR",
    "    Describe the spikes.",
    "HELP",
    "    Print this help.",
];

/// A source of latency spikes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Event {
    /// A command, until its reply.
    Command,
    /// A write of the log, until it is durable.
    LogWrite,
}

impl Event {
    const fn name(self) -> &'static str {
        match self {
            Self::Command => "command",
            Self::LogWrite => "log-write",
        }
    }

    fn is_named(self, name: &[u8]) -> bool {
        name.eq_ignore_ascii_case(self.name().as_bytes())
    }

    const fn advice(self) -> &'static str {
        match self {
            Self::Command => "SLOWLOG GET names them; INFO latencystats shows where writes wait",
            Self::LogWrite => "the disk of this node was slow or busy",
        }
    }
}

/// The spikes of one event.
#[derive(Default)]
struct Series {
    /// Unix seconds and milliseconds, the oldest first; never empty.
    samples: VecDeque<[u64; 2]>,
    longest_ms: u64,
}

/// The latency spikes of a node, by event.
#[derive(Default)]
pub(crate) struct Spikes(Mutex<BTreeMap<Event, Series>>);

impl Spikes {
    pub(crate) fn add(&self, event: Event, unix_seconds: u64, ms: u64) {
        let mut events = lock(&self.0);
        let Series { samples, longest_ms } = events.entry(event).or_default();
        *longest_ms = ms.max(*longest_ms);
        match samples.back_mut() {
            Some([second, longest]) if *second == unix_seconds => *longest = ms.max(*longest),
            _ => samples.push_back([unix_seconds, ms]),
        }
        samples.drain(..samples.len().saturating_sub(SAMPLES_MAX));
    }

    /// Answers `LATENCY`.
    pub(crate) fn answer(&self, call: &Call<'_>, counters: &CommandCounters) -> Reply {
        match (call.id, call.rest()) {
            (CommandId::LatencyLatest, []) => self.latest(),
            (CommandId::LatencyHistory, [name]) => {
                let events = lock(&self.0);
                let meant = events.iter().filter(|(event, _)| event.is_named(name));
                let samples = meant.flat_map(|(_, series)| &series.samples);
                Reply::Array(samples.map(|it| Reply::Array(it.map(number).into())).collect())
            }
            (CommandId::LatencyReset, names) => {
                let is_meant = |event: &Event, _: &mut Series| {
                    names.is_empty() || names.iter().any(|name| event.is_named(name))
                };
                number(lock(&self.0).extract_if(.., is_meant).count() as u64)
            }
            (CommandId::LatencyHistogram, names) => histograms(names, counters),
            (CommandId::LatencyDoctor, []) => self.doctor(),
            (CommandId::LatencyHelp, []) => help(HELP),
            _ => misuse(call),
        }
    }

    fn latest(&self) -> Reply {
        let row = |(event, series): (&Event, &Series)| {
            let [time, ms] = series.samples.back()?.map(number);
            Some(Reply::Array(vec![bulk(event.name()), time, ms, number(series.longest_ms)]))
        };
        Reply::Array(lock(&self.0).iter().filter_map(row).collect())
    }

    fn doctor(&self) -> Reply {
        let line = |(event, Series { samples, longest_ms }): (&Event, &Series)| {
            let mean_ms = samples.iter().map(|[_, ms]| ms).sum::<u64>() / samples.len() as u64;
            let (name, count, advice) = (event.name(), samples.len(), event.advice());
            format!(
                "{name}: {count} spikes, mean {mean_ms} ms, longest {longest_ms} ms; {advice}.\n"
            )
        };
        let text: String = lock(&self.0).iter().map(line).collect();
        let none = "No spikes: no command and no write of the log took slowlog-log-slower-than.\n";
        Reply::Verbatim(if text.is_empty() { none.to_owned() } else { text })
    }
}

fn histograms(names: &[&[u8]], counters: &CommandCounters) -> Reply {
    let mut rows = Vec::new();
    for (spec, totals) in counters.used() {
        let is_named = names.iter().any(|name| name.eq_ignore_ascii_case(spec.name.as_bytes()));
        if totals.calls() > 0 && (is_named || names.is_empty()) {
            let counts = totals.histogram().map(|(usec, calls)| (number(usec), number(calls)));
            let calls = (bulk("calls"), number(totals.calls()));
            let histogram = (bulk("histogram_usec"), Reply::Map(counts.collect()));
            rows.push((bulk(spec.name), Reply::Map(vec![calls, histogram])));
        }
    }
    Reply::Map(rows)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_spike_of_each_recent_second_is_kept() {
        let (spikes, counters) = (Spikes::default(), CommandCounters::new(1));
        spikes.add(Event::Command, 0, 900);
        for second in 1..=200 {
            [20, 30, 10].into_iter().for_each(|ms| spikes.add(Event::Command, second, ms));
        }
        let Reply::Array(history) =
            spikes.answer(&Call::find(&[b"latency", b"history", b"command"]).unwrap(), &counters)
        else {
            panic!("a list")
        };
        assert_eq!(history.len(), SAMPLES_MAX);
        assert_eq!(history[0], Reply::Array(vec![number(41), number(30)]));
        let latest = Reply::Array(vec![bulk("command"), number(200), number(30), number(900)]);
        assert_eq!(spikes.latest(), Reply::Array(vec![latest]));
        assert_eq!(
            spikes.answer(&Call::find(&[b"latency", b"reset", b"log-write"]).unwrap(), &counters),
            number(0)
        );
        assert_eq!(
            spikes.answer(&Call::find(&[b"latency", b"reset"]).unwrap(), &counters),
            number(1)
        );
        assert_eq!(spikes.latest(), Reply::Array(Vec::new()));
    }
}
