//! The keys of one bucket: a table for each slot, so that a slot's keys are found without looking
//! at the others and no table grows large at once.

use std::collections::BTreeSet;
use std::hint::black_box;
use std::mem;
use std::ops::Bound;

use ahash::RandomState;
use coracle_raft::{LogIndex, LogPosition};

use crate::planted::{Bug, planted};
use crate::store::clock::LogClock;
use crate::store::collection::{Collection, Editor, Garbage, Kind};
use crate::store::deferred_drop::DropQueue;
use crate::store::digest::item_digest;
use crate::store::expiry::ExpiryIndex;
use crate::store::item::Item;
use crate::store::live_bytes::LiveBytes;
use crate::store::sessions::Sessions;
use crate::store::table::{Probe, SlotTable, Walk};
use crate::store::tables::Tables;
use crate::store::totals::Totals;
use crate::store::transactions::Transactions;
use crate::store::views::{Part, View, ViewId};
use crate::{BucketId, ClusterMap, SLOT_COUNT, SlotId};

/// Due keys removed by each entry from the bucket it touches.
const SWEEP_KEYS_PER_ENTRY: usize = 4;

/// The slots of a bucket.
fn slots_of(bucket: BucketId, bucket_count: u16) -> std::ops::Range<u16> {
    if bucket == SlotId::CONTROLLER.bucket(bucket_count) {
        let slot = SlotId::CONTROLLER.of_keys().get();
        return slot..slot + 1;
    }
    let start = |bucket: u32| {
        let slot = (bucket * u32::from(SLOT_COUNT)).div_ceil(u32::from(bucket_count));
        u16::try_from(slot).expect("at most 16384")
    };
    start(u32::from(bucket.0))..start(u32::from(bucket.0) + 1)
}

/// The keys of one bucket.
#[derive(Debug)]
pub(crate) struct Bucket {
    pub(crate) id: BucketId,
    slots: Vec<SlotTable>,
    first_slot: u16,
    hasher: RandomState,
    expiry: ExpiryIndex,
    live: LiveBytes,
    /// Keys whose values are to be written out, but for those that are on their way to the log.
    dirty: BTreeSet<Box<[u8]>>,
    /// The last of them that was written out.
    written: Box<[u8]>,
    totals: Totals,
    /// Sum of [`item_digest`] over all items.
    digest: u64,
    /// Bytes of the longest value that has ever been here.
    longest_value: usize,
    /// Views of what was here, few at any time and none most of the time.
    views: Vec<View>,
    tables: Tables,
    /// The collections that it has let go of, until the store takes them.
    pub(super) garbage: Garbage,
    /// The newest version that a key had when it was removed, see [`Bucket::removal`].
    removed: LogIndex,
    /// Entries up to here are already in: the bucket came from a snapshot.
    pub(crate) base: LogPosition,
    /// What the group's log clock showed there.
    pub(crate) base_clock: LogClock,
}

impl Bucket {
    pub(crate) fn new(id: BucketId, map: &ClusterMap, hasher: RandomState) -> Self {
        let slots = slots_of(id, map.bucket_count());
        Self {
            id,
            first_slot: slots.start,
            slots: slots.map(|_| SlotTable::default()).collect(),
            hasher,
            expiry: ExpiryIndex::default(),
            live: LiveBytes::default(),
            dirty: BTreeSet::new(),
            written: Box::default(),
            totals: Totals::default(),
            digest: 0,
            longest_value: 0,
            views: Vec::new(),
            tables: Tables::default(),
            garbage: Garbage::default(),
            removed: LogIndex::ZERO,
            base: LogPosition::default(),
            base_clock: LogClock::default(),
        }
    }

    /// Makes room for `count` more keys, if they are spread over the slots as keys are.
    pub(crate) fn reserve(&mut self, count: usize) {
        // Tables of a few keys grow soon enough; room for them in every slot would be thrown away.
        let each = count / self.slots.len().max(1);
        if each == 0 {
            return;
        }
        // So much above the average is rare.
        let each = each + each.isqrt() * 2;
        let hasher = &self.hasher;
        for table in &mut self.slots {
            table.reserve(each, hasher);
        }
    }

    /// The item of `key`, unless it is expired at `clock`.
    pub(crate) fn get(&self, key: &[u8], clock: LogClock) -> Option<&Item> {
        self.peek(key).filter(|item| !item.is_expired(clock))
    }

    /// The item of `key`, expired or not.
    pub(crate) fn peek(&self, key: &[u8]) -> Option<&Item> {
        let table = self.slots.get(self.slot_index(key)?)?;
        table.find(self.hasher.hash_one(key), key)
    }

    /// Prefetches the state that every write to the bucket changes, for [`super::prefetch()`].
    pub(super) fn touch(&self) {
        black_box((self.totals.memory, self.digest, self.live.newest()));
    }

    /// The table and the hash with which to prefetch a key of a slot.
    pub(super) fn probe(&self, slot: SlotId, key: &[u8]) -> Option<Probe<'_>> {
        let slot_index = slot.get().checked_sub(self.first_slot)?;
        let table = self.slots.get(usize::from(slot_index))?.table(key);
        Some(Probe { table, hash: self.hasher.hash_one(key) })
    }

    /// Removes `key` if it is expired, so that what follows sees only live items.
    pub(crate) fn remove_if_expired(&mut self, key: &[u8], clock: LogClock) {
        if !self.expiry.is_empty() && self.peek(key).is_some_and(|item| item.is_expired(clock)) {
            self.remove(key);
            self.totals.expired += 1;
        }
    }

    /// Whether a key belongs to this bucket.
    pub(crate) fn takes(&self, key: &[u8]) -> bool {
        self.slot_index(key).is_some_and(|slot_index| slot_index < self.slots.len())
    }

    /// Inserts an item, and returns the one that it replaces. Panics if the key is not of this
    /// bucket.
    pub(crate) fn insert(&mut self, item: Item) -> Option<Item> {
        let (key, to) = (item.key.bytes(), item.expires_at);
        let slot_index = self.slot_index(key).filter(|&slot_index| slot_index < self.slots.len());
        let slot_index = slot_index.expect("a key is put into the bucket of its slot");
        let table = &mut self.slots[slot_index];
        self.totals.add(&item);
        self.longest_value = self.longest_value.max(item.value.len());
        self.digest = self.digest.wrapping_add(item_digest(&item, to));
        if let Some(located) = item.value.located() {
            self.live.add(key.len(), &located);
        }
        let expiring = (to != 0).then(|| Box::from(key));
        let is_dirty = item.value.is_dirty();
        if is_dirty {
            self.dirty.insert(key.into());
        }
        let old = table.insert(item, &self.hasher);
        match &old {
            Some(old) => {
                self.save(slot_index, old);
                self.forget(old);
                if old.value.is_dirty() && !is_dirty {
                    self.dirty.remove(old.key.bytes());
                }
                self.expiry.change(old.key.bytes(), old.expires_at, to);
            }
            None => {
                if let Some(key) = expiring {
                    self.expiry.add(key, to);
                }
            }
        }
        old
    }

    /// Removes an item.
    pub(crate) fn remove(&mut self, key: &[u8]) -> Option<Item> {
        let slot_index = self.slot_index(key)?;
        let table = self.slots.get_mut(slot_index)?;
        let item = table.remove(key, &self.hasher)?;
        self.save(slot_index, &item);
        self.forget(&item);
        if item.value.is_dirty() {
            self.dirty.remove(key);
        }
        self.expiry.change(key, item.expires_at, 0);
        self.note_removal(item.version);
        Some(*item)
    }

    /// Records that keys of versions up to `index` may have been removed.
    pub(super) fn note_removal(&mut self, index: LogIndex) {
        self.removed = self.removed.max(index);
    }

    /// The version of a key that is missing. If it is the same later, on any replica, the key has
    /// been missing all the time: one that was written since would have had a newer version.
    pub(crate) fn removal(&self, key: &[u8]) -> LogIndex {
        let dead = self.peek(key).map_or(LogIndex::ZERO, |item| item.version);
        self.removed.max(self.base.index).max(dead)
    }

    /// Keeps an item of a slot that is changed or gone for the views that have not come to it.
    fn save(&mut self, slot: usize, old: &Item) {
        for view in &mut self.views {
            if view.lacks(old, slot) {
                self.totals.memory += view.save(old.clone());
            }
        }
    }

    /// Takes an item out of the numbers.
    fn forget(&mut self, item: &Item) {
        self.totals.subtract(item);
        self.digest = self.digest.wrapping_sub(item_digest(item, item.expires_at));
        if let Some(located) = item.value.located() {
            self.live.subtract(item.key.bytes().len(), &located);
        }
        if let Some(collection) = item.value.collection() {
            self.garbage.removed(collection);
        }
    }

    /// Edits the collection of a key, which holds one of this kind or is missing. The key exists
    /// afterwards if rows are left.
    pub(crate) fn edit<R>(
        &mut self,
        key: &[u8],
        (kind, version): (Kind, LogIndex),
        edit: impl FnOnce(&mut Editor<'_>) -> R,
    ) -> R {
        if self.peek(key).is_none() {
            let mut item = Item::of_collection(key, Collection::new(kind), version);
            let result = item.edit(version, &mut self.garbage, None, edit);
            if !item.is_emptied() {
                self.insert(item);
            }
            return result;
        }
        let mut garbage = mem::take(&mut self.garbage);
        let edit = |it: &mut Item| (it.edit(version, &mut garbage, None, edit), it.is_emptied());
        let (result, is_emptied) = self.update(key, edit).expect("the key exists");
        self.garbage = garbage;
        if is_emptied {
            self.remove(key);
        }
        result
    }

    /// Changes an item in place; `None` if there is none.
    pub(crate) fn update<R>(&mut self, key: &[u8], f: impl FnOnce(&mut Item) -> R) -> Option<R> {
        let slot_index = self.slot_index(key)?;
        let table = self.slots.get_mut(slot_index)?;
        let item = table.find_mut(self.hasher.hash_one(key), key)?;
        let seen = self.views.iter().any(|view| view.lacks(item, slot_index)).then(|| item.clone());
        let (totals, live) = (&mut self.totals, &mut self.live);
        let (from, was_dirty) = (item.expires_at, item.value.is_dirty());
        totals.subtract(item);
        let before = item_digest(item, from);
        if let Some(located) = item.value.located() {
            live.subtract(key.len(), &located);
        }
        let result = f(item);
        totals.add(item);
        self.longest_value = self.longest_value.max(item.value.len());
        if let Some(located) = item.value.located() {
            live.add(key.len(), &located);
        }
        match (was_dirty, item.value.is_dirty()) {
            (false, true) => drop(self.dirty.insert(key.into())),
            (true, false) => drop(self.dirty.remove(key)),
            _ => {}
        }
        let to = item.expires_at;
        self.digest = self.digest.wrapping_sub(before).wrapping_add(item_digest(item, to));
        self.expiry.change(key, from, to);
        if let Some(old) = seen {
            // Where its value is may change without a new version, and any location will do.
            let is_other = item.version != old.version || item.value.is_missing();
            if is_other {
                self.save(slot_index, &old);
            }
        }
        Some(result)
    }

    /// An item whose value is to be written out, each in turn. It does not come again unless
    /// [`Bucket::write_out_again`] says so, or it is another value.
    pub(crate) fn next_dirty(&mut self) -> Option<&Item> {
        let behind = (Bound::Excluded(&self.written), Bound::Unbounded);
        let next =
            self.dirty.range::<Box<[u8]>, _>(behind).next().or_else(|| self.dirty.first())?;
        self.written = next.clone();
        self.dirty.remove(&self.written);
        self.peek(&self.written)
    }

    /// Records that the value of a key is being written to the log.
    pub(crate) fn note_on_its_way(&mut self, key: &[u8]) {
        self.dirty.remove(key);
    }

    /// Marks a value as dirty again, because it changed while it was being written to the log.
    pub(crate) fn write_out_again(&mut self, key: &[u8]) {
        if self.peek(key).is_some_and(|item| item.value.is_dirty()) {
            self.dirty.insert(key.into());
        }
    }

    /// Removes a few expired keys; each entry does this first in the bucket that it touches.
    pub(crate) fn sweep_some(&mut self, clock: LogClock) {
        self.sweep(clock, SWEEP_KEYS_PER_ENTRY);
    }

    /// Removes up to `max` expired keys.
    pub(crate) fn sweep(&mut self, clock: LogClock, max: usize) {
        for _ in 0..max {
            let Some(key) = self.first_due(clock) else { return };
            let key: Box<[u8]> = key.into();
            self.remove(&key);
            self.totals.expired += 1;
        }
    }

    /// The next key to remove. Locked keys do not expire.
    pub(crate) fn first_due(&self, clock: LogClock) -> Option<&[u8]> {
        let first = self.expiry.first_due(clock)?;
        let is_free =
            |key: &&[u8]| self.transactions().lock(key).is_none() || planted(Bug::LockedKeyExpires);
        Some(first).filter(is_free).or_else(|| self.expiry.all_due(clock).find(is_free))
    }

    /// Adds what `other` holds beyond this: only a planted bug does that.
    pub(crate) fn keep_keys_of(&mut self, other: &Self) {
        for item in other.items() {
            if self.peek(item.key.bytes()).is_none() {
                self.insert(item.clone());
            }
        }
    }

    pub(crate) const fn totals(&self) -> Totals {
        self.totals
    }

    /// Bytes of the longest value that has ever been here: no look at a key is needed to know
    /// that its value is short.
    pub(crate) const fn longest_value(&self) -> usize {
        self.longest_value
    }

    pub(crate) const fn tables(&self) -> &Tables {
        &self.tables
    }

    pub(crate) const fn sessions(&self) -> &Sessions {
        &self.tables.sessions
    }

    pub(crate) const fn transactions(&self) -> &Transactions {
        &self.tables.transactions
    }

    pub(crate) fn change_tables<R>(&mut self, change: impl FnOnce(&mut Tables) -> R) -> R {
        self.totals.memory -= self.tables.bytes();
        let result = change(&mut self.tables);
        self.totals.tables = self.tables.bytes();
        self.totals.memory += self.totals.tables;
        self.totals.prepared = self.tables.transactions.prepared().len();
        result
    }

    pub(crate) const fn live(&self) -> &LiveBytes {
        &self.live
    }

    pub(crate) const fn expiry(&self) -> &ExpiryIndex {
        &self.expiry
    }

    pub(crate) fn items(&self) -> impl Iterator<Item = &Item> {
        self.slots.iter().filter(|table| !table.is_empty()).flat_map(SlotTable::iter)
    }

    /// The items of the next table of a walk, `None` after the last.
    pub(crate) fn next_part<'a>(
        &'a self,
        walk: &mut Walk,
    ) -> Option<impl Iterator<Item = &'a Item> + use<'a>> {
        walk.next_part(&self.slots)
    }

    /// The items of one of its slots.
    pub(crate) fn items_of(&self, slot: SlotId) -> impl Iterator<Item = &Item> {
        self.slot(slot).into_iter().flat_map(SlotTable::iter)
    }

    /// One of its slots.
    pub(crate) fn slot(&self, slot: SlotId) -> Option<&SlotTable> {
        let slot_index = slot.get().checked_sub(self.first_slot).map(usize::from);
        slot_index.and_then(|slot_index| self.slots.get(slot_index))
    }

    /// The item of this number, in any order that lasts until something changes.
    pub(crate) fn nth(&self, mut number: usize) -> Option<&Item> {
        for table in &self.slots {
            let count = table.len();
            if number < count {
                return table.nth(number);
            }
            number -= count;
        }
        None
    }

    /// Removes every key, and defers freeing them to `drops`. Sessions and transactions stay.
    pub(crate) fn flush(&mut self, drops: &mut DropQueue) {
        let expiry = if planted(Bug::FlushForgetsExpiry) {
            ExpiryIndex::default()
        } else {
            mem::take(&mut self.expiry)
        };
        let Totals { mut memory, tables, prepared, expired, .. } = self.totals;
        memory -= tables;
        for view in self.views.drain(..) {
            let (saved, bytes) = view.end();
            memory -= bytes;
            drops.defer_saved(saved, bytes);
        }
        let filled = self.slots.iter_mut().filter(|table| !table.is_empty());
        drops.defer(filled.map(mem::take), expiry, memory);
        self.live = LiveBytes::default();
        self.dirty = BTreeSet::new();
        self.digest = 0;
        self.totals = Totals { memory: tables, tables, prepared, expired, ..Totals::default() };
    }

    /// Begins a view of what is here now: it has the effect of `at`, and of no entry after it.
    /// None of the values may be lost.
    pub(crate) fn begin_view(&mut self, at: LogIndex) -> ViewId {
        let (view, id) = View::new(at);
        self.views.push(view);
        id
    }

    /// Gives the next part of a view to `take`: what is left of about `keys_max` items, and of some
    /// hundred at most. That may be nothing, though more comes later.
    pub(crate) fn read_view(
        &mut self,
        id: &ViewId,
        keys_max: usize,
        take: &mut dyn FnMut(&Item),
    ) -> Part {
        let Some(number) = self.views.iter().position(|view| view.is(id)) else {
            return Part::Lost;
        };
        let (part, freed) = self.views[number].read(&self.slots, keys_max, take);
        self.totals.memory -= freed;
        if part == Part::Last {
            self.views.swap_remove(number);
        }
        part
    }

    /// Ends a view that is not wanted any more.
    pub(crate) fn end_view(&mut self, id: &ViewId, drops: &mut DropQueue) {
        self.end_views(|view| view.is(id), drops);
    }

    /// Ends all views with the effect of an entry: whoever reads one begins again.
    pub(crate) fn end_views_from(&mut self, index: LogIndex, drops: &mut DropQueue) {
        self.end_views(|view| view.has(index), drops);
    }

    fn end_views(&mut self, ends: impl Fn(&View) -> bool, drops: &mut DropQueue) {
        for view in self.views.extract_if(.., |view| ends(view)) {
            let (saved, bytes) = view.end();
            self.totals.memory -= bytes;
            drops.defer_saved(saved, bytes);
        }
    }

    pub(crate) fn keys_in(&self, slot: SlotId) -> usize {
        self.slot(slot).map_or(0, SlotTable::len)
    }

    /// A hash of everything that replicas must agree on. Takes time in proportion to the tables.
    pub(crate) fn digest(&self) -> u64 {
        self.digest.wrapping_add(self.tables.digest())
    }

    /// [`Bucket::digest`], recomputed from every item.
    #[cfg(any(test, feature = "testing"))]
    pub(crate) fn digest_of_items(&self) -> u64 {
        self.items().fold(self.tables.digest(), |sum, item| {
            sum.wrapping_add(item_digest(item, item.expires_at))
        })
    }

    fn slot_index(&self, key: &[u8]) -> Option<usize> {
        SlotId::of_key(key).get().checked_sub(self.first_slot).map(usize::from)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Slots of all buckets cover 0..16384 once, for even and odd bucket counts.
    #[test]
    fn slots_of_buckets_partition_the_slots() {
        for bucket_count in [1u16, 3, 10, 1000, 1024, 16384] {
            for bucket in 0..bucket_count {
                for slot in slots_of(BucketId(bucket), bucket_count) {
                    let slot = SlotId::new(slot).unwrap();
                    assert_eq!(slot.bucket(bucket_count).0, bucket, "{bucket_count} buckets");
                }
            }
            let total: usize =
                (0..bucket_count).map(|s| slots_of(BucketId(s), bucket_count).len()).sum();
            assert_eq!(total, 16384, "{bucket_count} buckets");
        }
    }
}
