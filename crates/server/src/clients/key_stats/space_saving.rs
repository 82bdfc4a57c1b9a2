//! The most frequent keys of a stream, in constant memory: the Space-Saving algorithm of Metwally,
//! Agrawal and El Abbadi. Every key with more than 1/128 of all counts is in the table.

use coracle_engine::SlotId;

const KEYS_MAX: usize = 128;
/// So much of a key is kept.
const KEY_BYTES_MAX: usize = 256;

/// The counts of a key since it has entered the table.
pub(super) struct Counter {
    /// The beginning of the key.
    pub(super) key: Vec<u8>,
    pub(super) cut_bytes: usize,
    pub(super) slot: SlotId,
    pub(super) reads: u64,
    pub(super) writes: u64,
}

/// Three columns, so that a search goes through little memory.
#[derive(Default)]
pub(super) struct Table {
    /// Of whole keys: they tell apart those with the same beginning.
    checksums: Vec<u32>,
    /// The most that each key can have had, with what it may have had before it entered.
    bounds: Vec<u64>,
    counters: Vec<Counter>,
}

impl Table {
    pub(super) fn add(&mut self, key: &[u8], is_write: bool, weight: u64) {
        let (checksum, kept) = (coracle_crc::crc32c(key), &key[..key.len().min(KEY_BYTES_MAX)]);
        let is_it = |&at: &usize| self.checksums[at] == checksum && self.counters[at].key == kept;
        let at = (0..self.checksums.len()).find(is_it).unwrap_or_else(|| {
            let (slot, cut_bytes) = (SlotId::of_key(key), key.len() - kept.len());
            self.enter(
                checksum,
                Counter { key: kept.to_vec(), cut_bytes, slot, reads: 0, writes: 0 },
            )
        });
        let counter = &mut self.counters[at];
        *(if is_write { &mut counter.writes } else { &mut counter.reads }) += weight;
        self.bounds[at] += weight;
    }

    /// The most that a key can have had which is not in the table.
    pub(super) fn floor(&self) -> u64 {
        self.least().map_or(0, |at| self.bounds[at])
    }

    /// Each key's checksum, upper bound and counts.
    pub(super) fn iter(&self) -> impl Iterator<Item = (u32, u64, &Counter)> {
        self.counters.iter().enumerate().map(|(at, it)| (self.checksums[at], self.bounds[at], it))
    }

    fn enter(&mut self, checksum: u32, counter: Counter) -> usize {
        if let Some(at) = self.least() {
            (self.checksums[at], self.counters[at]) = (checksum, counter);
            return at;
        }
        self.checksums.push(checksum);
        self.bounds.push(0);
        self.counters.push(counter);
        self.counters.len() - 1
    }

    /// The key that has to make room, if the table is full.
    fn least(&self) -> Option<usize> {
        let bounds = self.bounds.get(..KEYS_MAX)?;
        bounds.iter().enumerate().min_by_key(|&(_, &bound)| bound).map(|(at, _)| at)
    }
}
