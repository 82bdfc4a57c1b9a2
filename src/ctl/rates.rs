//! Transfer rates of shard moves, from samples of the bytes that remain.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use serde::Serialize;

/// Rates are means over about this time.
const WINDOW: Duration = Duration::from_secs(5);

/// The remaining bytes of each shard at recent moments, oldest first.
#[derive(Default)]
pub(crate) struct Rates(VecDeque<(Instant, Vec<u64>)>);

/// Both are unknown until something has been copied between two moments.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub(super) struct Speed {
    pub(super) bytes_per_second: Option<u64>,
    pub(super) remaining_seconds: Option<u64>,
}

impl Rates {
    pub(super) fn record(&mut self, now: Instant, remaining_bytes: Vec<u64>) {
        while self.0.get(1).is_some_and(|&(at, _)| now - at >= WINDOW) {
            self.0.pop_front();
        }
        self.0.push_back((now, remaining_bytes));
    }

    /// The speed of one shard, or of all together.
    pub(super) fn speed(&self, shard: Option<u32>) -> Speed {
        let bytes = |all: &[u64]| match shard {
            Some(shard) => all.get(shard as usize).copied().unwrap_or(0),
            None => all.iter().sum(),
        };
        let samples = self.0.iter().map(|(at, all)| (bytes(all), *at));
        // From the last peak on, so that the time in the queue does not count.
        match samples.clone().max().zip(samples.clone().next_back()) {
            Some(((peak, then), (left, now))) if peak > left && left > 0 => {
                let rate = (peak - left) as f64 / (now - then).as_secs_f64();
                let seconds = (left as f64 / rate).ceil() as u64;
                Speed { bytes_per_second: Some(rate as u64), remaining_seconds: Some(seconds) }
            }
            _ => Speed::default(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn speed_counts_from_the_start_of_a_copy_and_forgets_old_progress() {
        let (mut rates, start) = (Rates::default(), Instant::now());
        let at = |seconds| start + Duration::from_secs(seconds);
        for (second, left) in (0..).zip([900, 900, 800, 700]) {
            rates.record(at(second), vec![left, 250]);
        }
        let speed = |left| Speed { bytes_per_second: Some(100), remaining_seconds: Some(left) };
        assert_eq!((rates.speed(Some(0)), rates.speed(None)), (speed(7), speed(10)));
        assert_eq!(rates.speed(Some(1)), Speed::default());
        rates.record(at(9), vec![700, 250]);
        assert_eq!((rates.speed(None), rates.0.len()), (Speed::default(), 2));
    }
}
