//! The histories of all nodes, added up for the charts.

use std::collections::{BTreeMap, BTreeSet};

use coracle_server::{HistoryPoint, Resolution};
use serde::Serialize;

/// Points further ahead are of a node with a wrong clock.
const AHEAD_MS_MAX: u64 = 10_000;

/// The points of one resolution. Those of a node stay when it fails or leaves.
pub(super) struct Series {
    resolution: Resolution,
    steps: BTreeMap<u64, Step>,
}

#[derive(Default)]
struct Step {
    /// The line of each node, which takes far less memory than its point.
    lines: BTreeMap<u32, Box<[u8]>>,
    /// Their [`Point`], until one of them changes.
    json: Option<String>,
}

/// The cluster within one step.
#[derive(Serialize)]
struct Point {
    time_ms: u64,
    kinds: BTreeMap<String, Figures>,
    nodes: BTreeMap<u32, Usage>,
    /// Error replies per second.
    errors: u64,
    elections: u64,
    lost: BTreeSet<u32>,
    started: Vec<u32>,
    /// The nodes whose clients have flushed keys.
    flushed: Vec<u32>,
}

/// The commands of one kind.
#[derive(Serialize)]
struct Figures {
    rate: u64,
    p50_usec: u64,
    p99_usec: u64,
}

/// CPU in percent of one, memory and disk in bytes.
#[derive(Serialize)]
struct Usage {
    cpu: u64,
    busiest_core: u64,
    memory: u64,
    disk: u64,
    keys: Option<u64>,
}

impl Series {
    pub(super) const fn new(resolution: Resolution) -> Self {
        Self { resolution, steps: BTreeMap::new() }
    }

    /// The command for what is new on a node. Its last point may have grown, too.
    pub(super) fn question(&self, node: u32) -> String {
        let from_ms = self.newest(node).map_or(0, |(time_ms, _)| time_ms);
        format!("KV.STATUS HISTORY {} {from_ms}", self.resolution.name())
    }

    /// Takes a node's answer, and forgets what is too old.
    pub(super) fn add(&mut self, node: u32, lines: &[u8], now_ms: u64) {
        for line in lines.split(|&byte| byte == b'\n') {
            let Some(HistoryPoint { time_ms, .. }) = parse(line) else { continue };
            let step = self.steps.entry(time_ms - time_ms % self.resolution.step_ms()).or_default();
            step.lines.insert(node, line.into());
            step.json = None;
        }
        let shown = now_ms.saturating_sub(self.resolution.span_ms())..=now_ms + AHEAD_MS_MAX;
        self.steps.retain(|time_ms, _| shown.contains(time_ms));
    }

    /// How busy the cores of a node were in its last step, in percent.
    pub(super) fn core_loads(&self, node: u32) -> Vec<u64> {
        let point = self.newest(node).and_then(|(_, line)| parse(line)).unwrap_or_default();
        point.core_cpu_ms.iter().map(|&ms| percent(ms, &point)).collect()
    }

    /// The points from a time on.
    pub(super) fn json(&mut self, from_ms: u64) -> String {
        // Nodes are asked in turn, and a step that only some have told would show as a dip.
        let mut last = self.steps.values().rev().map(|step| step.lines.len());
        let is_partial = last.next() < last.next();
        let steps = self.steps.range_mut(from_ms..).rev().skip(is_partial.into());
        let encoded = steps.map(|(&time_ms, Step { lines, json })| {
            let encode = || serde_json::to_string(&Point::of(time_ms, lines)).expect("numbers");
            json.get_or_insert_with(encode).as_str()
        });
        let mut points = Vec::from_iter(encoded);
        points.reverse();
        format!("[{}]", points.join(","))
    }

    fn newest(&self, node: u32) -> Option<(u64, &[u8])> {
        self.steps.iter().rev().find_map(|(&at, step)| Some((at, &**step.lines.get(&node)?)))
    }
}

impl Point {
    fn of(time_ms: u64, lines: &BTreeMap<u32, Box<[u8]>>) -> Self {
        let points: Vec<_> = lines.iter().filter_map(|(&id, it)| Some((id, parse(it)?))).collect();
        let mut sum = HistoryPoint::default();
        points.iter().for_each(|(_, point)| sum.add(point));
        let figures = |(kind, counts): (String, Vec<u64>)| {
            let rates = points.iter().filter_map(|(_, it)| {
                Some(total(it.commands.get(&kind)?) * 1000.0 / it.elapsed_ms.max(1) as f64)
            });
            let rate = rates.sum::<f64>().ceil() as u64;
            let [p50_usec, p99_usec] = [0.5, 0.99].map(|share| quantile(&counts, share));
            (kind, Figures { rate, p50_usec, p99_usec })
        };
        let usage = |it: &HistoryPoint| Usage {
            cpu: percent(it.cpu_ms, it),
            busiest_core: percent(it.core_cpu_ms.iter().copied().fold(0, u64::max), it),
            memory: it.memory_bytes,
            disk: it.disk_bytes,
            keys: it.keys,
        };
        // A node that is cut off misses all others, so it takes half of the witnesses.
        sum.lost.retain(|id| {
            let witnesses = points.iter().filter(|(_, it)| it.lost.contains(id)).count();
            2 * witnesses >= points.len() || !lines.contains_key(id)
        });
        let errors =
            points.iter().map(|(_, it)| it.errors as f64 * 1000.0 / it.elapsed_ms.max(1) as f64);
        Self {
            time_ms,
            errors: errors.sum::<f64>().ceil() as u64,
            flushed: points.iter().filter(|(_, it)| it.flushes > 0).map(|it| it.0).collect(),
            kinds: sum.commands.into_iter().map(figures).collect(),
            nodes: points.iter().map(|(id, point)| (*id, usage(point))).collect(),
            elections: sum.elections,
            lost: sum.lost,
            started: points.iter().filter(|(_, it)| it.has_started).map(|it| it.0).collect(),
        }
    }
}

fn parse(line: &[u8]) -> Option<HistoryPoint> {
    HistoryPoint::parse_all(line).next()
}

fn percent(ms: u64, of: &HistoryPoint) -> u64 {
    (100.0 * ms as f64 / of.elapsed_ms.max(1) as f64).round() as u64
}

fn total(counts: &[u64]) -> f64 {
    counts.iter().map(|&count| count as f64).sum()
}

/// The latency of this share of the commands, interpolated within its bucket as Prometheus does.
fn quantile(counts: &[u64], share: f64) -> u64 {
    let (mut rank, mut lower) = (share * total(counts), 0);
    for (upper, &count) in HistoryPoint::bounds_usec().zip(counts) {
        if count > 0 && rank <= count as f64 {
            return lower + ((upper - lower) as f64 * rank / count as f64) as u64;
        }
        (rank, lower) = (rank - count as f64, upper);
    }
    lower
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn line(time_ms: u64, writes: &[u64], lost: &[u32]) -> Vec<u8> {
        let mut point = HistoryPoint::default();
        (point.time_ms, point.elapsed_ms, point.core_cpu_ms) = (time_ms, 2000, vec![100, 1500]);
        point.commands.insert("write".to_owned(), writes.to_vec());
        point.lost.extend(lost);
        serde_json::to_vec(&point).expect("JSON")
    }

    fn points(series: &mut Series) -> Vec<Value> {
        serde_json::from_str(&series.json(0)).expect("JSON")
    }

    #[test]
    fn nodes_are_summed_and_only_the_one_that_is_cut_off_is_lost() {
        let mut series = Series::new(Resolution::Recent);
        series.add(1, &line(2000, &[50, 50], &[3]), 4000);
        series.add(2, &line(2000, &[0, 96, 4], &[3]), 4000);
        series.add(3, &line(2000, &[], &[1, 2]), 4000);
        let point = points(&mut series).remove(0);
        assert_eq!(point["kinds"]["write"], json!({ "rate": 100, "p50_usec": 42, "p99_usec": 96 }));
        assert_eq!(
            [&point["lost"], &point["nodes"]["2"]["busiest_core"]],
            [&json!([3]), &json!(75)]
        );
        assert_eq!(series.core_loads(1), [5, 75]);
    }

    #[test]
    fn a_step_waits_for_all_nodes_and_old_steps_go() {
        let mut series = Series::new(Resolution::Recent);
        let count_after = |(node, time_ms)| {
            series.add(node, &line(time_ms, &[1], &[]), time_ms + 2000);
            points(&mut series).len()
        };
        let told =
            [(1, 0), (2, 0), (1, 2000), (2, 2000), (1, 4000), (1, 6000), (1, 304_000), (1, 0)];
        assert_eq!(told.map(count_after), [1, 1, 1, 2, 2, 4, 2, 2]);
    }
}
