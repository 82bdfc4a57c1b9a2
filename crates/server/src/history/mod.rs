//! The node's load over time: five minutes in steps of two seconds, and a day in steps of a minute.
//!
//! In: [`HistoryPoint`]s. Out: their lines of JSON, for `KV.STATUS HISTORY` and for the file.
//!
//! Not here: taking the points (`monitoring::recorder`), and adding up nodes (the console).

mod file;
mod point;

use std::collections::VecDeque;
use std::sync::Mutex;

use crate::mutex::lock;

pub(crate) use self::file::HistoryFile;
pub use self::point::{HistoryPoint, Resolution};

/// The points of both resolutions. They are kept encoded, so a core only copies them.
#[derive(Default)]
pub(crate) struct History([Mutex<Lines>; 2]);

/// The time of each point and its line, the oldest first.
type Lines = VecDeque<(u64, String)>;

impl History {
    /// Adds a point, in place of those from its time on: the current minute comes again and again,
    /// and the clock may have been set back.
    pub(crate) fn put(&self, resolution: Resolution, point: &HistoryPoint) {
        let (line, mut lines) = (point.line(), lock(&self.0[resolution as usize]));
        while lines.pop_back_if(|(time_ms, _)| *time_ms >= point.time_ms).is_some() {}
        // By number and not by age, so that a clock that jumps ahead erases nothing.
        if lines.len() as u64 > resolution.span_ms() / resolution.step_ms() {
            lines.pop_front();
        }
        lines.push_back((point.time_ms, line));
    }

    /// The lines of the points from a time on.
    pub(crate) fn since(&self, resolution: Resolution, from_ms: u64) -> String {
        let lines = lock(&self.0[resolution as usize]);
        let first = lines.partition_point(|&(time_ms, _)| time_ms < from_ms);
        lines.range(first..).map(|(_, line)| line.as_str()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_day_is_kept_in_the_order_of_time() {
        let history = History::default();
        let put = |minute: u64| {
            let point = HistoryPoint { time_ms: minute * 60_000, ..HistoryPoint::default() };
            history.put(Resolution::Day, &point);
        };
        let minutes = |from: u64| {
            let lines = history.since(Resolution::Day, from * 60_000);
            Vec::from_iter(HistoryPoint::parse_all(lines.as_bytes()).map(|it| it.time_ms / 60_000))
        };
        (0..3000).flat_map(|minute| [minute; 2]).for_each(put);
        assert_eq!(minutes(0), Vec::from_iter(1559..3000));
        [9_000_000, 2998].into_iter().for_each(put);
        assert_eq!((minutes(0).len(), minutes(2997)), (1439, vec![2997, 2998]));
    }
}
