//! Latency histograms, as `/metrics` and `INFO histograms` show them. Their bounds are powers of
//! two, like those of the counters of each command, so those can simply be added up.

use std::ops::AddAssign;

/// The first bound is 32 µs and the last one 16.8 s.
const POWER_MIN: usize = 5;
const POWER_MAX: usize = 24;
/// One for each bound, and one for longer times.
const BUCKETS: usize = POWER_MAX - POWER_MIN + 2;

/// The exponent of the least power of two that is at least `usec`.
pub(crate) const fn power_of(usec: u64) -> usize {
    (u64::BITS - usec.saturating_sub(1).leading_zeros()) as usize
}

/// How many times fell into each bucket.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Histogram {
    /// Not cumulative: a time counts only under the least bound that it does not exceed.
    pub(crate) counts: [u64; BUCKETS],
    /// The sum of all times.
    pub(crate) sum_usec: u64,
}

impl Histogram {
    /// The upper bounds of all buckets but the last.
    pub(crate) fn bounds_usec() -> impl Iterator<Item = u64> {
        (POWER_MIN..=POWER_MAX).map(|power| 1 << power)
    }

    pub(crate) fn record(&mut self, usec: u64) {
        self.add_counts(power_of(usec), 1);
        self.sum_usec += usec;
    }

    /// Counts times with this [`power_of`]. The caller adds them to the sum.
    pub(crate) fn add_counts(&mut self, power: usize, count: u64) {
        self.counts[power.saturating_sub(POWER_MIN).min(BUCKETS - 1)] += count;
    }
}

impl AddAssign for Histogram {
    fn add_assign(&mut self, other: Self) {
        self.counts.iter_mut().zip(other.counts).for_each(|(count, more)| *count += more);
        self.sum_usec += other.sum_usec;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Prometheus calls a bound `le`: less or equal.
    #[test]
    fn a_bound_belongs_to_its_bucket() {
        let bucket = |usec| {
            let mut histogram = Histogram::default();
            histogram.record(usec);
            histogram.counts.iter().position(|&count| count == 1)
        };
        for (at, bound) in Histogram::bounds_usec().enumerate() {
            assert_eq!((bucket(bound), bucket(bound + 1)), (Some(at), Some(at + 1)), "{bound}");
        }
        assert_eq!((bucket(0), bucket(u64::MAX)), (Some(0), Some(BUCKETS - 1)));
    }
}
