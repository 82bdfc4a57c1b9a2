//! The rate and the latency of the cluster's commands, from the histograms of its nodes.

use std::collections::{BTreeMap, VecDeque};

use serde::Serialize;

/// The charts show this much.
const HISTORY_MS: u64 = 5 * 60 * 1000;
/// After a longer pause between two polls, a point would be a mean over too much time.
const GAP_MS: u64 = 15_000;

/// The counts of `INFO histograms` since the start of a node.
#[derive(Debug, Default)]
pub(super) struct Histograms {
    /// The upper bound of each bucket but the last.
    bounds_usec: Vec<u64>,
    by_kind: BTreeMap<String, Vec<u64>>,
}

/// The commands of one kind between two polls.
#[derive(Debug, PartialEq, Serialize)]
struct Figures {
    rate: u64,
    p50_usec: u64,
    p99_usec: u64,
}

#[derive(Default)]
pub(super) struct Load {
    last: Option<(u64, BTreeMap<u32, Histograms>)>,
    /// The time of each point and its JSON, the oldest first.
    points: VecDeque<(u64, String)>,
}

impl Histograms {
    pub(super) fn of(info: &BTreeMap<&str, &str>) -> Self {
        let numbers = |list: &str| list.split(',').filter_map(|it| it.parse().ok()).collect();
        let lines = info.iter().filter_map(|(name, list)| {
            Some((name.strip_prefix("histogram_")?.to_owned(), numbers(list)))
        });
        let mut by_kind: BTreeMap<_, Vec<u64>> = lines.collect();
        let bounds_usec = by_kind.remove("bounds_usec").unwrap_or_default();
        // These include the polls of the console.
        by_kind.remove("other");
        by_kind.retain(|_, counts| counts.len() == bounds_usec.len() + 1);
        Self { bounds_usec, by_kind }
    }
}

impl Load {
    /// Adds a point for the time since the last call.
    pub(super) fn record(&mut self, now_ms: u64, nodes: BTreeMap<u32, Histograms>) {
        if let Some((then_ms, before)) = &self.last
            && (1..GAP_MS).contains(&now_ms.saturating_sub(*then_ms))
        {
            let kinds = figures(before, &nodes, now_ms - then_ms);
            let kinds = serde_json::to_string(&kinds).expect("numbers become JSON");
            self.points.push_back((now_ms, format!(r#"{{"time_ms":{now_ms},"kinds":{kinds}}}"#)));
        }
        // The clock may have been set back.
        self.points.retain(|&(at, _)| (at..at + HISTORY_MS).contains(&now_ms));
        self.last = Some((now_ms, nodes));
    }

    pub(super) fn json(&self) -> String {
        let points: Vec<_> = self.points.iter().map(|(_, json)| json.as_str()).collect();
        format!("[{}]", points.join(","))
    }
}

/// Leaves out kinds without commands, and nodes that are new or have restarted.
fn figures<'a>(
    before: &BTreeMap<u32, Histograms>,
    after: &'a BTreeMap<u32, Histograms>,
    elapsed_ms: u64,
) -> BTreeMap<&'a str, Figures> {
    let bounds = after.values().map(|it| &it.bounds_usec).find(|it| !it.is_empty());
    let Some(bounds) = bounds else { return BTreeMap::new() };
    let mut sums = BTreeMap::<&str, Vec<u64>>::new();
    for (id, node) in after.iter().filter(|(_, node)| node.bounds_usec == *bounds) {
        for (kind, counts) in &node.by_kind {
            let Some(old) = before.get(id).and_then(|it| it.by_kind.get(kind)) else { continue };
            let added = counts.iter().zip(old).map(|(new, old)| new.checked_sub(*old));
            let sum = sums.entry(kind).or_insert_with(|| vec![0; counts.len()]);
            for (sum, added) in sum.iter_mut().zip(added.collect::<Option<_>>().unwrap_or(vec![])) {
                *sum = sum.saturating_add(added);
            }
        }
    }
    let of = |(kind, counts): (&'a str, Vec<u64>)| {
        let total: f64 = counts.iter().map(|&count| count as f64).sum();
        let [p50_usec, p99_usec] = [0.5, 0.99].map(|it| quantile(bounds, &counts, it * total));
        let rate = (total * 1000.0 / elapsed_ms as f64).ceil() as u64;
        (rate > 0).then_some((kind, Figures { rate, p50_usec, p99_usec }))
    };
    sums.into_iter().filter_map(of).collect()
}

/// The latency of the command at this rank, interpolated within its bucket as Prometheus does.
fn quantile(bounds: &[u64], counts: &[u64], mut rank: f64) -> u64 {
    let mut lower = 0;
    for (&upper, &count) in bounds.iter().zip(counts) {
        if count > 0 && rank <= count as f64 {
            return lower + (upper.saturating_sub(lower) as f64 * rank / count as f64) as u64;
        }
        (rank, lower) = (rank - count as f64, upper);
    }
    lower
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nodes(writes: &[&str]) -> BTreeMap<u32, Histograms> {
        let of = |&counts| {
            let lines = [("histogram_bounds_usec", "100,1000"), ("histogram_write", counts)];
            Histograms::of(&lines.into())
        };
        (1..).zip(writes.iter().map(of)).collect()
    }

    #[test]
    fn nodes_are_summed_unless_they_have_restarted() {
        let before = nodes(&["5,5,5", "0,0,0", "900,900,0"]);
        let after = nodes(&["55,55,5", "0,96,4", "1,901,0", "7,7,7"]);
        let want = Figures { rate: 100, p50_usec: 408, p99_usec: 1000 };
        assert_eq!(figures(&before, &after, 2000), [("write", want)].into());
        assert_eq!(figures(&after, &after, 2000), BTreeMap::new());
    }

    #[test]
    fn pauses_make_no_points_and_old_points_go() {
        let mut load = Load::default();
        let mut count_at = |now_ms| {
            load.record(now_ms, nodes(&["0,0,0"]));
            load.points.len()
        };
        assert_eq!(
            [1000, 3000, 5000, 60_000, 304_000, 2000].map(&mut count_at),
            [0, 1, 2, 2, 1, 0]
        );
    }
}
