//! The keys that workers take from. The waiting clients alone would miss the queues that matter
//! most: nobody waits on one with a backlog.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use coracle_engine::WallMillis;

use super::row::{push_row, rows};

/// The most keys that a core remembers, and the most with waiting clients that it names.
const KEYS_MAX: usize = 256;
/// Longer keys are left out.
const KEY_BYTES_MAX: usize = 512;
/// A key is forgotten after this time without a blocking command.
const IDLE_MS_MAX: u64 = 60 * 60 * 1000;

/// The time of the last blocking command on each key.
#[derive(Default)]
pub(super) struct Queues(BTreeMap<Box<[u8]>, u64>);

impl Queues {
    pub(super) fn note(&mut self, key: &[u8], now: WallMillis) {
        if let Some(used_ms) = self.0.get_mut(key) {
            *used_ms = now.0;
        } else if key.len() <= KEY_BYTES_MAX {
            if self.0.len() == KEYS_MAX {
                // Half at once, so that clients with a new key for each reply cost little.
                let mut times: Vec<_> = self.0.values().copied().collect();
                let median = *times.select_nth_unstable(KEYS_MAX / 2).1;
                self.0.retain(|_, used_ms| *used_ms > median);
            }
            self.0.insert(key.into(), now.0);
        }
    }

    /// `awaited` are the keys on which clients wait now, with the number of those.
    pub(super) fn answer<'a>(
        &mut self,
        awaited: impl Iterator<Item = (&'a [u8], usize)>,
        now: WallMillis,
    ) -> Vec<u8> {
        self.0.retain(|_, used_ms| now.0.abs_diff(*used_ms) < IDLE_MS_MAX);
        let mut answer = Vec::new();
        for (key, count) in awaited.take(KEYS_MAX).filter(|it| it.0.len() <= KEY_BYTES_MAX) {
            push_row([count as u64, 0], key, &mut answer);
        }
        for (key, &used_ms) in &self.0 {
            push_row([0, now.0.saturating_sub(used_ms) / 1000], key, &mut answer);
        }
        answer
    }
}

/// The keys in the answers of all cores with their figures, the most recently used first.
pub(super) fn merge(answers: &[Vec<u8>]) -> impl Iterator<Item = (&[u8], [(&str, u64); 2])> {
    let mut sums = BTreeMap::new();
    for ([waiting, idle], key) in answers.iter().flat_map(|answer| rows(answer)) {
        let sum = sums.entry(key).or_insert((0_u64, idle));
        *sum = (sum.0.saturating_add(waiting), sum.1.min(idle));
    }
    let mut all = Vec::from_iter(sums);
    all.sort_by_key(|&(_, (waiting, idle))| (idle, Reverse(waiting)));
    all.into_iter().map(|(key, (waiting, idle))| (key, [("waiting", waiting), ("idle", idle)]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_queue_outlives_many_keys_that_are_used_once() {
        let mut queues = Queues::default();
        for ms in 0..10_000_u64 {
            let once = ms.to_le_bytes();
            queues.note(if ms % 100 == 0 { b"jobs" } else { &once }, WallMillis(ms));
        }
        assert!(queues.0.len() <= KEYS_MAX && queues.0.contains_key(&b"jobs"[..]));
        let awaited = [(&b"mail"[..], 2), (b"mail", 1)].into_iter();
        let answers = [queues.answer(awaited, WallMillis(2 * IDLE_MS_MAX))];
        assert_eq!(
            Vec::from_iter(merge(&answers)),
            [(&b"mail"[..], [("waiting", 3), ("idle", 0)])]
        );
    }
}
