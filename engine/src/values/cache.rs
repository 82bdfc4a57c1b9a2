//! The value cache: keeps log records that were read from the disk in memory, so that hot values
//! need no disk read, also when they are written in between. Recent writes need none either: Raft
//! has their entries in memory.
//!
//! S3-FIFO (Yang et al., SOSP 2023): newcomers enter a small queue; those read again before they
//! reach its end go on to the main queue, the others leave, and are remembered for a while so
//! that they go to the main queue at once when they come back. Scans and writes that nobody reads
//! pass through the small queue and leave what is hot alone.

use std::collections::VecDeque;

use ahash::RandomState;
use coracle_raft::{LogLocation, Payload};
use hashbrown::hash_map::Entry;
use hashbrown::{HashMap, HashSet};

/// What a record costs beside its bytes.
const RECORD_OVERHEAD_BYTES: usize = 128;
/// The small queue's part of all bytes is one in this many.
const SMALL_PART: usize = 10;
/// Bytes that a lower limit evicts at once: a few milliseconds of work if records are short.
const SHRINK_BYTES_MAX: usize = 8 << 20;
/// Reads that count.
const READS_MAX: u8 = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Queue {
    Small,
    Main,
}

#[derive(Debug)]
struct Held {
    payload: Payload,
    queue: Queue,
    reads: u8,
    /// Which of the queue's mentions of this location counts: a record may leave and come back.
    txn_id: u32,
}

/// Records by location, within a limit of bytes.
#[derive(Debug)]
pub(crate) struct Cache {
    held: HashMap<LogLocation, Held, RandomState>,
    small: VecDeque<(LogLocation, u32)>,
    main: VecDeque<(LogLocation, u32)>,
    bytes: usize,
    small_bytes: usize,
    bytes_max: usize,
    /// Locations that left the small queue unread, newest last.
    ghosts: VecDeque<LogLocation>,
    ghost_set: HashSet<LogLocation, RandomState>,
    txn_id: u32,
}

impl Cache {
    pub(crate) fn new(bytes_max: usize, hasher: RandomState) -> Self {
        Self {
            held: HashMap::with_hasher(hasher.clone()),
            small: VecDeque::new(),
            main: VecDeque::new(),
            bytes: 0,
            small_bytes: 0,
            bytes_max,
            ghosts: VecDeque::new(),
            ghost_set: HashSet::with_hasher(hasher),
            txn_id: 0,
        }
    }

    /// Moves the limit towards `bytes_max`, and evicts what is above it.
    pub(crate) fn resize(&mut self, bytes_max: usize) {
        self.bytes_max = bytes_max.max(self.bytes.saturating_sub(SHRINK_BYTES_MAX));
        while self.bytes > self.bytes_max {
            self.evict();
        }
    }

    /// Whether the cache is enabled.
    pub(crate) const fn is_on(&self) -> bool {
        self.bytes_max > 0
    }

    /// Bytes held, bookkeeping included.
    pub(crate) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Looks up a record, and counts a hit for eviction.
    pub(crate) fn get(&mut self, location: LogLocation) -> Option<&Payload> {
        let held = self.held.get_mut(&location)?;
        held.reads = (held.reads + 1).min(READS_MAX);
        Some(&held.payload)
    }

    /// Looks up a record without counting a hit.
    pub(crate) fn peek(&self, location: LogLocation) -> Option<&Payload> {
        self.held.get(&location).map(|held| &held.payload)
    }

    /// Takes a record that was read from the disk.
    pub(crate) fn insert(&mut self, location: LogLocation, payload: Payload) {
        let known = self.ghost_set.remove(&location);
        self.hold(location, payload, if known { Queue::Main } else { Queue::Small }, 0);
    }

    /// Caches a written value if the one that it replaces is cached: a reader of the one will ask
    /// for the other. Writes that nobody reads do not enter this way.
    pub(crate) fn replace(&mut self, old: LogLocation, new: LogLocation, payload: &Payload) {
        if let Some(held) = self.take(old) {
            self.hold(new, payload.clone(), held.queue, held.reads);
        }
    }

    fn hold(&mut self, location: LogLocation, payload: Payload, queue: Queue, reads: u8) {
        let size = size_of_record(&payload);
        if size > self.bytes_max / 2 {
            return;
        }
        self.txn_id = self.txn_id.wrapping_add(1);
        let held = Held { payload, queue, reads, txn_id: self.txn_id };
        match self.held.entry(location) {
            Entry::Occupied(_) => return,
            Entry::Vacant(free) => free.insert(held),
        };
        self.bytes += size;
        match queue {
            Queue::Small => {
                self.small_bytes += size;
                self.small.push_back((location, self.txn_id));
            }
            Queue::Main => self.main.push_back((location, self.txn_id)),
        }
        while self.bytes > self.bytes_max {
            self.evict();
        }
    }

    /// Evicts a record whose value is gone.
    pub(crate) fn remove(&mut self, location: LogLocation) {
        drop(self.take(location));
    }

    fn take(&mut self, location: LogLocation) -> Option<Held> {
        let held = self.held.remove(&location)?;
        self.let_go(&held);
        self.tidy();
        Some(held)
    }

    fn let_go(&mut self, held: &Held) {
        let size = size_of_record(&held.payload);
        self.bytes -= size;
        if held.queue == Queue::Small {
            self.small_bytes -= size;
        }
    }

    /// Lets one record go, or moves one on.
    fn evict(&mut self) {
        if self.small_bytes > self.bytes_max / SMALL_PART || self.main.is_empty() {
            self.evict_small();
        } else {
            self.evict_main();
        }
    }

    fn evict_small(&mut self) {
        let Some((location, txn_id)) = self.small.pop_front() else { return };
        let Some(held) = self.held.get_mut(&location).filter(|held| held.txn_id == txn_id) else {
            return;
        };
        if held.reads > 0 {
            (held.queue, held.reads) = (Queue::Main, 0);
            self.small_bytes -= size_of_record(&held.payload);
            self.main.push_back((location, txn_id));
            return;
        }
        if let Some(held) = self.held.remove(&location) {
            self.let_go(&held);
            self.remember(location);
        }
    }

    fn evict_main(&mut self) {
        let Some((location, txn_id)) = self.main.pop_front() else { return };
        let Some(held) = self.held.get_mut(&location).filter(|held| held.txn_id == txn_id) else {
            return;
        };
        if held.reads > 0 {
            held.reads -= 1;
            self.main.push_back((location, txn_id));
        } else if let Some(held) = self.held.remove(&location) {
            self.let_go(&held);
        }
    }

    fn remember(&mut self, location: LogLocation) {
        if self.ghost_set.insert(location) {
            self.ghosts.push_back(location);
        }
        while self.ghosts.len() > self.held.len().max(64) {
            if let Some(oldest) = self.ghosts.pop_front() {
                self.ghost_set.remove(&oldest);
            }
        }
    }

    /// Records that are removed leave their mention behind: keeps those from piling up.
    fn tidy(&mut self) {
        if self.small.len() + self.main.len() > 2 * self.held.len() + 256 {
            let held = &self.held;
            let here = |(location, txn_id): &(LogLocation, u32)| {
                held.get(location).is_some_and(|h| h.txn_id == *txn_id)
            };
            self.small.retain(here);
            self.main.retain(here);
        }
    }
}

fn size_of_record(payload: &Payload) -> usize {
    payload.len() + RECORD_OVERHEAD_BYTES
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn payload(len: usize) -> Payload {
        Payload::new(vec![7; len], 0)
    }

    fn location(n: u64) -> LogLocation {
        LogLocation::new(n >> 16, (n & 0xFFFF) * 8)
    }

    fn cache(bytes_max: usize) -> Cache {
        Cache::new(bytes_max, RandomState::with_seeds(1, 2, 3, 4))
    }

    /// What is read again and again survives any number of records that nobody reads.
    #[test]
    fn what_is_hot_survives_a_scan() {
        let mut cache = cache(100 * (1000 + RECORD_OVERHEAD_BYTES));
        for n in 0..50 {
            cache.insert(location(n), payload(1000));
            assert!(cache.get(location(n)).is_some());
        }
        for n in 100..100_000 {
            cache.insert(location(n), payload(1000));
            if n % 10 == 0 {
                cache.get(location(n / 10 % 50));
            }
        }
        let hot = (0..50).filter(|&n| cache.peek(location(n)).is_some()).count();
        assert_eq!(hot, 50, "of 50");
    }

    /// A zipfian load over ten times what fits is served well above the part that fits.
    #[test]
    fn a_zipfian_load_hits() {
        let (fits, keys) = (500u64, 5000u64);
        let mut cache = cache(fits as usize * (100 + RECORD_OVERHEAD_BYTES));
        let weight: Vec<f64> = (1..=keys).map(|rank| 1.0 / rank as f64).collect();
        let total: f64 = weight.iter().sum();
        let (mut hits, mut random) = (0, fastrand::Rng::with_seed(1));
        for _ in 0..50_000 {
            let mut point = random.f64() * total;
            let rank = weight.iter().position(|w| {
                point -= w;
                point <= 0.0
            });
            let at = location(rank.unwrap_or(0) as u64);
            match cache.get(at) {
                Some(_) => hits += 1,
                None => cache.insert(at, payload(100)),
            }
        }
        // The 500 most wanted of 5,000 are asked for in 75 % of all cases.
        assert!(hits > 30_000, "{hits} of 50000");
    }

    /// A value that is read and written in turns stays; one that is only written never comes in.
    #[test]
    fn what_replaces_a_held_record_is_held() {
        let mut cache = cache(10_000);
        cache.insert(location(1), payload(1000));
        cache.replace(location(1), location(2), &payload(1100));
        cache.replace(location(3), location(4), &payload(1000));
        let held: Vec<_> = (1..5).filter(|&n| cache.peek(location(n)).is_some()).collect();
        assert_eq!(held, [2]);
        assert_eq!(cache.bytes(), 1100 + RECORD_OVERHEAD_BYTES);
    }

    proptest! {
        /// Bytes are those of what is held, never above the limit, and queues stay short.
        #[test]
        fn accounting_holds(steps: Vec<(u8, u8, u16)>) {
            let mut cache = cache(20_000);
            for (what, n, len) in steps {
                let at = location(u64::from(n));
                match what % 5 {
                    0 | 1 => cache.insert(at, payload(usize::from(len) % 3000)),
                    2 => drop(cache.get(at).cloned()),
                    3 => {
                        let new = location(u64::from(len) % 256);
                        cache.replace(at, new, &payload(usize::from(len) % 3000));
                    }
                    _ => cache.remove(at),
                }
                let held: usize =
                    cache.held.values().map(|held| size_of_record(&held.payload)).sum();
                let small = cache.held.values().filter(|held| held.queue == Queue::Small);
                let small: usize = small.map(|held| size_of_record(&held.payload)).sum();
                prop_assert_eq!((cache.bytes, cache.small_bytes), (held, small));
                prop_assert!(cache.bytes <= 20_000);
                let mentions = cache.small.len() + cache.main.len();
                prop_assert!(mentions <= 2 * cache.held.len() + 256 + 64);
            }
        }
    }
}
