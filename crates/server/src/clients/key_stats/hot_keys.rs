//! The keys that clients have used most in the last 10 to 20 seconds.
//!
//! An answer has rates in commands per 1,000 s. Its first row is the core's *floor*: the most that
//! a key without a row can have had. The other rows say by how much a key's bound exceeds that.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use coracle_engine::{ClusterMap, WallMillis};

use super::row::{push_row, rows};
use super::space_saving::Table;

const WINDOW_MS: u64 = 10_000;
/// A few commands in a shorter time are no rate.
const SPAN_MS_MIN: u64 = 1000;
const MILLI: u64 = 1000;

/// The current window and the one before it, if they have had commands.
#[derive(Default)]
pub(super) struct HotKeys(Vec<Window>);

struct Window {
    began_ms: u64,
    table: Table,
}

impl HotKeys {
    pub(super) fn add(&mut self, key: &[u8], is_write: bool, weight: u32, now: WallMillis) {
        self.expire(now);
        if self.0.last().is_none_or(|window| now.0 >= window.began_ms + WINDOW_MS) {
            self.0.push(Window { began_ms: now.0, table: Table::default() });
        }
        self.0.last_mut().expect("there is one now").table.add(key, is_write, weight.into());
    }

    pub(super) fn answer(&mut self, map: &ClusterMap, now: WallMillis) -> Vec<u8> {
        self.expire(now);
        let span_ms = self.0.first().map_or(0, |it| now.0 - it.began_ms).max(SPAN_MS_MIN);
        let rate = |count: u64| count * 1000 * MILLI / span_ms;
        let mut answer = Vec::new();
        push_row([rate(self.0.iter().map(|it| it.table.floor()).sum())], &[], &mut answer);
        for Window { table, .. } in &self.0 {
            let floor = table.floor();
            for (checksum, bound, it) in table.iter() {
                let (shard, cut) = (map.group_of_slot(it.slot).get().into(), it.cut_bytes as u64);
                let [reads, writes, excess] = [it.reads, it.writes, bound - floor].map(rate);
                push_row(
                    [checksum.into(), shard, cut, reads, writes, excess],
                    &it.key,
                    &mut answer,
                );
            }
        }
        answer
    }

    /// The clock may also have been set back.
    fn expire(&mut self, now: WallMillis) {
        self.0.retain(|it| (it.began_ms..it.began_ms + 2 * WINDOW_MS).contains(&now.0));
    }
}

/// The keys in the answers of all cores with their figures, the hottest first.
pub(super) fn merge(answers: &[Vec<u8>]) -> impl Iterator<Item = (&[u8], [(&str, u64); 5])> {
    let (mut floor, mut sums) = (0_u64, BTreeMap::<_, [u64; 3]>::new());
    for answer in answers {
        floor = floor.saturating_add(rows(answer).next().map_or(0, |([floor], _)| floor));
        for ([checksum, shard, cut, rates @ ..], key) in rows::<6>(answer) {
            let sum = sums.entry((checksum, key, shard, cut)).or_default();
            sum.iter_mut().zip(rates).for_each(|(sum, rate)| *sum = sum.saturating_add(rate));
        }
    }
    let mut all = Vec::from_iter(sums);
    all.sort_by_key(|&((_, key, ..), [reads, writes, _])| {
        (Reverse(reads.saturating_add(writes)), key)
    });
    all.into_iter().map(move |((_, key, shard, cut), [reads, writes, excess])| {
        let error = floor.saturating_add(excess).saturating_sub(reads.saturating_add(writes));
        let (reads, writes) = (reads.div_ceil(MILLI), writes.div_ceil(MILLI));
        let error = error / MILLI;
        (
            key,
            [
                ("shard", shard),
                ("reads", reads),
                ("writes", writes),
                ("error", error),
                ("cut", cut),
            ],
        )
    })
}

#[cfg(test)]
mod tests {
    use coracle_engine::testing::map_of;

    use super::*;

    /// Each key with its reads, writes, error and the bytes that are cut off.
    fn merged(cores: &mut [HotKeys], now_ms: u64) -> Vec<(Vec<u8>, [u64; 4])> {
        let map = map_of(1, 1, 8, 8);
        let answers: Vec<_> =
            cores.iter_mut().map(|core| core.answer(&map, WallMillis(now_ms))).collect();
        merge(&answers).map(|(key, [_, rest @ ..])| (key.to_vec(), rest.map(|it| it.1))).collect()
    }

    #[test]
    fn hot_keys_stand_out_among_many_and_their_rates_are_within_the_error() {
        let mut cores = [HotKeys::default(), HotKeys::default()];
        for ms in 0..15_000 {
            let now = WallMillis(ms);
            cores.iter_mut().for_each(|core| core.add(&ms.to_le_bytes(), false, 10, now));
            if ms % 2 == 0 {
                cores[0].add(b"hot", true, 2, now);
            }
            // Too rare to stay in the table of this core.
            if ms % 500 == 0 {
                cores[1].add(b"hot", false, 10, now);
            }
        }
        let rows = merged(&mut cores, 15_000);
        let (key, [reads, writes, error, _]) = rows[0].clone();
        assert_eq!((&key[..], writes), (&b"hot"[..], 1000));
        assert!((reads..=reads + error).contains(&20) && error < 100, "{reads} + {error}");
        assert!(rows.len() <= 4 * 128 && rows[1].1[0] < 5, "{:?}", rows[1]);
        assert_eq!(merged(&mut cores, 30_000), []);
    }

    #[test]
    fn long_keys_are_cut_and_stay_apart() {
        let mut cores = [HotKeys::default()];
        for (end, weight) in [(b'a', 5), (b'b', 7)] {
            cores[0].add(&[&[b'k'; 299][..], &[end]].concat(), false, weight, WallMillis(500));
        }
        let want = [7, 5].map(|reads| (vec![b'k'; 256], [reads, 0, 0, 44]));
        assert_eq!(merged(&mut cores, 500), want);
        assert_eq!(merged(&mut cores, 499), [], "the clock was set back");
    }
}
