//! Accounting for garbage collection: the bytes of live values in each segment of the log.

use std::collections::VecDeque;

use coracle_raft::LogLocation;

use crate::values::located::Located;

/// What a record costs beside key and value.
const RECORD_BYTES: u64 = 96;

/// Live bytes by segment. Values are only ever put into the newest segments, so the oldest one
/// that is in use never goes back.
#[derive(Clone, Debug, Default)]
pub(crate) struct LiveBytes {
    /// The segment of the first count.
    first: u64,
    counts: VecDeque<u64>,
    total: u64,
}

impl LiveBytes {
    pub(crate) fn add(&mut self, key_len: usize, located: &Located) {
        if located.location == LogLocation::NOWHERE {
            return;
        }
        self.add_bytes(located.location.segment(), cost(key_len, located));
    }

    /// The counts of several buckets together.
    pub(crate) fn sum<'a>(parts: impl Iterator<Item = &'a Self>) -> Self {
        let mut sum = Self::default();
        for (segment, bytes) in parts.flat_map(Self::by_segment) {
            sum.add_bytes(segment, bytes);
        }
        sum
    }

    fn add_bytes(&mut self, segment: u64, bytes: u64) {
        if self.counts.is_empty() {
            self.first = segment;
        }
        while segment < self.first {
            self.first -= 1;
            self.counts.push_front(0);
        }
        let at = (segment - self.first) as usize;
        if at >= self.counts.len() {
            self.counts.resize(at + 1, 0);
        }
        self.counts[at] += bytes;
        self.total += bytes;
    }

    pub(crate) fn subtract(&mut self, key_len: usize, located: &Located) {
        if located.location == LogLocation::NOWHERE {
            return;
        }
        let at = (located.location.segment() - self.first) as usize;
        let bytes = cost(key_len, located);
        self.counts[at] -= bytes;
        self.total -= bytes;
        self.trim();
    }

    /// Subtracts values that were added both here and to `part`.
    pub(super) fn subtract_all(&mut self, part: &Self) {
        for (segment, bytes) in part.by_segment() {
            self.counts[(segment - self.first) as usize] -= bytes;
        }
        self.total -= part.total;
        self.trim();
    }

    fn trim(&mut self) {
        while self.counts.front() == Some(&0) {
            self.counts.pop_front();
            self.first += 1;
        }
    }

    /// The oldest segment with a live value.
    pub(crate) fn oldest(&self) -> Option<u64> {
        (self.total > 0).then_some(self.first)
    }

    /// The segments with a live value, and their live bytes.
    pub(crate) fn by_segment(&self) -> impl Iterator<Item = (u64, u64)> {
        (self.first..).zip(self.counts.iter().copied()).filter(|&(_, bytes)| bytes > 0)
    }

    /// Live bytes of one segment.
    pub(crate) fn bytes_in(&self, segment: u64) -> u64 {
        let at = segment.checked_sub(self.first);
        at.and_then(|at| self.counts.get(at as usize)).copied().unwrap_or_default()
    }

    /// The newest segment with a live value.
    pub(crate) fn newest(&self) -> Option<u64> {
        let last = self.counts.iter().rposition(|&count| count > 0)?;
        Some(self.first + last as u64)
    }

    /// Live bytes of all segments.
    pub(crate) const fn total(&self) -> u64 {
        self.total
    }
}

fn cost(key_len: usize, located: &Located) -> u64 {
    RECORD_BYTES + key_len as u64 + u64::from(located.len)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn value(segment: u64, len: u32) -> Located {
        Located { location: LogLocation::new(segment, 4096), len, arg: 1 }
    }

    #[test]
    fn the_oldest_segment_with_a_live_value_is_known() {
        let mut live = LiveBytes::default();
        assert_eq!((live.oldest(), live.total()), (None, 0));
        live.add(3, &value(7, 100));
        live.add(3, &value(9, 50));
        live.add(3, &value(5, 1));
        assert_eq!((live.oldest(), live.total()), (Some(5), 3 * (RECORD_BYTES + 3) + 151));
        assert_eq!(live.newest(), Some(9));
        let twice = LiveBytes::sum([&live, &LiveBytes::default(), &live].into_iter());
        assert_eq!([4, 5, 6, 9, 10].map(|it| twice.bytes_in(it)), [0, 200, 0, 298, 0]);
        live.subtract(3, &value(5, 1));
        assert_eq!(live.oldest(), Some(7));
        live.subtract(3, &value(7, 100));
        assert_eq!(live.oldest(), Some(9));
        live.subtract(3, &value(9, 50));
        assert_eq!((live.oldest(), live.newest(), live.total()), (None, None, 0));
        live.add(1, &value(3, 9));
        assert_eq!(live.oldest(), Some(3));
    }
}
