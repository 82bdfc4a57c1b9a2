//! The keys and prefixes that the trackers of one core want invalidations for.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::hash::RandomState;
use std::ops::Bound::{Included, Unbounded};

use coracle_engine::ClusterMap;
use coracle_raft::GroupId;
use indexmap::IndexMap;

use super::options::Options;

/// The memory of a key or a prefix beside its bytes, with spare capacity.
const EACH_BYTES: usize = 128;
/// The same for a reader.
const READER_BYTES: usize = 2 * size_of::<Reader>();

/// The readers of each key, sorted by slot.
type Keys = IndexMap<Box<[u8]>, VecDeque<Reader>, RandomState>;
/// Names of keys, each with its writer if all its events have the same.
type Changed = BTreeMap<Box<[u8]>, u64>;

/// A tracker that has read a key. As in Redis, it stays in the table when its tracking ends.
#[derive(Clone, Copy, Debug)]
pub(super) struct Reader {
    pub(super) slot: usize,
    pub(super) tracker: u64,
    /// The sequence number behind its last read of the key.
    pub(super) until: u64,
    /// An invalidation waits for the reply to that read.
    pub(super) is_invalidated: bool,
    /// Only scripts have declared the key, and may not read it.
    pub(super) is_tentative: bool,
}

/// The numbers of one core for `INFO`.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct TrackingUse {
    pub(crate) clients: u64,
    pub(crate) keys: u64,
    /// Pairs of a key and a reader.
    pub(crate) items: u64,
    pub(crate) prefixes: u64,
    pub(crate) bytes: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Tracking {
    /// The number of trackers.
    pub(in crate::clients) clients: usize,
    keys: Keys,
    key_bytes: usize,
    readers: usize,
    /// Goes round the keys for evictions.
    hand: usize,
    /// The shards of all keys since the table was last emptied.
    pub(super) shards: BTreeSet<GroupId>,
    /// With the slots of their trackers.
    pub(super) prefixes: BTreeMap<Box<[u8]>, BTreeSet<usize>>,
    prefix_bytes: usize,
    /// What has changed in this turn, by prefix.
    pub(super) changed: BTreeMap<Box<[u8]>, Changed>,
    /// The shards that have reported a flush, and when the first did.
    pub(super) flush: Option<(usize, u64)>,
    /// For keys, and again for prefixes.
    bytes_max: usize,
}

impl Tracking {
    /// The keys of a whole group may be in any of the groups that it has split into.
    pub(crate) fn regroup(&mut self, map: &ClusterMap) {
        let children = Vec::from_iter(self.shards.iter().flat_map(|&it| map.children_of(it)));
        self.shards.extend(children);
    }

    pub(crate) fn new(bytes_max: usize) -> Self {
        Self { bytes_max, ..Self::default() }
    }

    pub(crate) fn usage(&self) -> TrackingUse {
        TrackingUse {
            clients: self.clients as u64,
            keys: self.keys.len() as u64,
            items: self.readers as u64,
            prefixes: self.prefixes.len() as u64,
            bytes: (self.bytes_of_keys() + self.prefix_bytes) as u64,
        }
    }

    pub(super) fn add(&mut self, key: &[u8], mut reader: Reader) {
        let at = self.keys.get_index_of(key).unwrap_or_else(|| {
            self.key_bytes += key.len() + EACH_BYTES;
            self.keys.insert_full(key.into(), VecDeque::with_capacity(1)).0
        });
        let readers = &mut self.keys[at];
        match readers.binary_search_by_key(&reader.slot, |it| it.slot) {
            Ok(at) => {
                reader.is_tentative &=
                    readers[at].is_tentative || readers[at].tracker != reader.tracker;
                readers[at] = reader;
            }
            Err(at) => {
                readers.insert(at, reader);
                self.readers += 1;
            }
        }
    }

    pub(super) fn has(&self, key: &[u8], slot: usize, tracker: u64) -> bool {
        let Some(readers) = self.keys.get(key) else { return false };
        let found = readers.binary_search_by_key(&slot, |it| it.slot);
        found.is_ok_and(|at| readers[at].tracker == tracker)
    }

    /// Keeps the readers of a key that `stays` accepts. Returns how many there were.
    pub(super) fn retain(&mut self, key: &[u8], stays: impl FnMut(&mut Reader) -> bool) -> usize {
        self.remove_readers(key, |readers| readers.retain_mut(stays))
    }

    /// The same for the reader in one slot.
    pub(super) fn retain_one(
        &mut self,
        key: &[u8],
        slot: usize,
        stays: impl FnOnce(&mut Reader) -> bool,
    ) {
        self.remove_readers(key, |readers| {
            if let Ok(at) = readers.binary_search_by_key(&slot, |it| it.slot)
                && !stays(&mut readers[at])
            {
                readers.remove(at);
            }
        });
    }

    fn remove_readers(&mut self, key: &[u8], remove: impl FnOnce(&mut VecDeque<Reader>)) -> usize {
        let Some((at, _, readers)) = self.keys.get_full_mut(key) else { return 0 };
        let before = readers.len();
        remove(readers);
        self.readers -= before - readers.len();
        if readers.is_empty() {
            self.keys.swap_remove_index(at);
            self.key_bytes -= key.len() + EACH_BYTES;
        }
        before
    }

    /// A key to evict, if there are more than `count_max` or they take too much memory.
    pub(super) fn excess(&mut self, count_max: usize) -> Option<Box<[u8]>> {
        (self.keys.len() > count_max || self.bytes_of_keys() > self.bytes_max).then(|| {
            self.hand = (self.hand + 1) % self.keys.len();
            self.keys.get_index(self.hand).expect("it is below the length").0.clone()
        })
    }

    /// Takes out all keys, for another thread to free.
    pub(super) fn take_keys(&mut self) -> Keys {
        (self.key_bytes, self.readers, self.shards) = Default::default();
        std::mem::take(&mut self.keys)
    }

    /// Whether a tracker may replace its options.
    pub(super) fn has_room(&self, old: Option<&Options>, new: &Options) -> bool {
        self.prefix_bytes - old.map_or(0, prefix_bytes) + prefix_bytes(new) <= self.bytes_max
    }

    pub(super) fn join(&mut self, slot: usize, options: &Options) {
        self.clients += 1;
        self.prefix_bytes += prefix_bytes(options);
        for prefix in &options.prefixes {
            self.prefixes.entry(prefix.clone()).or_default().insert(slot);
        }
    }

    pub(super) fn leave(&mut self, slot: usize, options: &Options) {
        self.clients -= 1;
        self.prefix_bytes -= prefix_bytes(options);
        for prefix in &options.prefixes {
            let slots = self.prefixes.get_mut(prefix).expect("it has joined");
            slots.remove(&slot);
            if slots.is_empty() {
                self.prefixes.remove(prefix);
            }
        }
    }

    /// Notes a change under each prefix of a name. Returns the number of their trackers.
    pub(super) fn note_change(&mut self, name: &[u8], writer: u64) -> usize {
        let (mut len, mut trackers) = (Some(name.len()), 0);
        while let Some(head) = len.map(|len| &name[..len])
            && let Some((prefix, slots)) =
                self.prefixes.range::<[u8], _>((Unbounded, Included(head))).next_back()
        {
            let common = prefix.iter().zip(head).take_while(|(a, b)| a == b).count();
            len = Some(common);
            if common == prefix.len() {
                let names = self.changed.entry(prefix.clone()).or_default();
                let known = names.entry(name.into()).or_insert(writer);
                *known = if *known == writer { writer } else { 0 };
                (len, trackers) = (common.checked_sub(1), trackers + slots.len());
            }
        }
        trackers
    }

    const fn bytes_of_keys(&self) -> usize {
        self.key_bytes + self.readers * READER_BYTES
    }
}

/// Both the tracker and the table have a copy.
fn prefix_bytes(options: &Options) -> usize {
    options.prefixes.iter().map(|it| 2 * (it.len() + EACH_BYTES)).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_finds_all_its_prefixes() {
        let (mut table, prefixes) =
            (Tracking::new(1 << 20), ["", "a", "aa", "ab", "abc", "abd", "b"]);
        for (slot, prefix) in prefixes.into_iter().enumerate() {
            let prefixes = [prefix.as_bytes().into()].into();
            table.join(slot, &Options { prefixes, ..Options::default() });
        }
        for name in ["", "a", "abc", "abcd", "abe", "ac", "b", "c"] {
            let want = prefixes.iter().filter(|it| name.starts_with(**it)).count();
            assert_eq!(table.note_change(name.as_bytes(), 0), want, "{name}");
        }
    }

    #[test]
    fn evictions_bring_the_table_within_both_limits() {
        let mut table = Tracking::new(100_000);
        let reader =
            Reader { slot: 1, tracker: 1, until: 0, is_invalidated: false, is_tentative: false };
        (0..1000u64).for_each(|key| table.add(&key.to_le_bytes(), reader));
        for (count_max, want) in [(usize::MAX, 500), (7, 7), (0, 0)] {
            while let Some(key) = table.excess(count_max) {
                table.retain(&key, |_| false);
            }
            assert_eq!((table.usage().items, table.usage().bytes), (want, 200 * want));
        }
    }
}
