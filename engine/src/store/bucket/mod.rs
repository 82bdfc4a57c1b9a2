//! The keys of one bucket: a table for each database and slot, so that a slot's keys are found
//! without looking at the others and no table grows large at once.

mod allocation;
mod viewing;

use std::collections::BTreeSet;
use std::hint::black_box;
use std::ops::Bound;
use std::sync::Arc;
use std::{mem, ptr};

use ahash::RandomState;
use coracle_raft::{LogIndex, LogPosition};
use smallvec::SmallVec;

use crate::command::encoding::CommandView;
use crate::command::hash_holds::is_holds_key;
use crate::events::EventList;
use crate::planted::{Bug, planted};
use crate::store::absences::Absences;
use crate::store::bucket_slots::slots_of;
use crate::store::clock::LogClock;
use crate::store::collection::{Collection, Garbage, Kind};
use crate::store::databases::{DatabaseKeys, Databases, Share};
use crate::store::deferred_drop::DropQueue;
use crate::store::digest::KeyDigest;
use crate::store::finished::FinishedEdits;
use crate::store::item::Item;
use crate::store::key_changes::{KeyChange, KeyChanges};
use crate::store::live_bytes::LiveBytes;
use crate::store::pair::ValueRef;
use crate::store::prefetch_line;
use crate::store::sessions::Sessions;
use crate::store::table::{Place, SlotTable, Walk};
use crate::store::tables::Tables;
use crate::store::totals::Totals;
use crate::store::transactions::Transactions;
use crate::store::views::View;
use crate::{BucketId, ClusterMap, Database, EventName, SlotId};

/// Due keys removed by each entry from the bucket it touches.
const SWEEP_KEYS_PER_ENTRY: usize = 4;

/// The keys of one bucket.
#[derive(Debug)]
pub(crate) struct Bucket {
    pub(crate) id: BucketId,
    databases: Databases,
    first_slot: u16,
    pub(crate) hasher: RandomState,
    live: LiveBytes,
    /// Keys whose values are to be written out, but for those that are on their way to the log.
    dirty: BTreeSet<Box<[u8]>>,
    /// The last of them that was written out.
    written: Box<[u8]>,
    totals: Totals,
    /// Sum of [`item_digest`](super::item_digest) over all items.
    digest: u64,
    /// Views of what was here, few at any time and none most of the time.
    views: Vec<View>,
    tables: Tables,
    /// See [`Bucket::hold_hashes`].
    hold_hashes: BTreeSet<Box<[u8]>>,
    /// The collections that it has let go of, until the store takes them.
    pub(super) garbage: Garbage,
    /// The newest version that a key had when it was removed, see [`Bucket::removal`].
    pub(super) removed: LogIndex,
    /// No later entry has removed a key. `None` until the entry that does so is applied.
    pub(super) removed_by: Option<LogIndex>,
    pub(super) absences: Absences,
    pub(super) changes: KeyChanges,
    pub(super) finished: FinishedEdits,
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
            databases: Databases::new(slots.len()),
            hasher,
            live: LiveBytes::default(),
            dirty: BTreeSet::new(),
            written: Box::default(),
            totals: Totals::default(),
            digest: 0,
            views: Vec::new(),
            tables: Tables::default(),
            hold_hashes: BTreeSet::new(),
            garbage: Garbage::default(),
            removed: LogIndex::ZERO,
            removed_by: Some(LogIndex::ZERO),
            absences: Absences::default(),
            changes: KeyChanges::default(),
            finished: FinishedEdits::default(),
            base: LogPosition::default(),
            base_clock: LogClock::default(),
        }
    }

    /// The item of `key`, unless it is expired at `clock`.
    pub(crate) fn get(&self, key: &[u8], clock: LogClock) -> Option<&Item> {
        self.get_in(SlotId::of_key(key), key, clock)
    }

    /// As [`Bucket::get`], for a caller that has the slot of the key. So are all that end in `_in`.
    #[inline]
    pub(crate) fn get_in(&self, slot: SlotId, key: &[u8], clock: LogClock) -> Option<&Item> {
        self.peek_in(slot, key).filter(|item| !item.is_expired(clock))
    }

    /// The item of `key`, expired or not.
    pub(crate) fn peek(&self, key: &[u8]) -> Option<&Item> {
        self.peek_in(SlotId::of_key(key), key)
    }

    pub(crate) fn peek_in(&self, slot: SlotId, key: &[u8]) -> Option<&Item> {
        self.slot(Database::of_key(key), slot)?.find(self.hasher.hash_one(key), key)
    }

    /// Prefetches the state that every write to the bucket changes, for [`super::Prefetch`].
    pub(super) fn prefetch_sums(&self, has_receipt: bool) {
        prefetch_line(ptr::from_ref(&self.digest).cast());
        prefetch_line(ptr::from_ref(&self.views).cast());
        if has_receipt {
            prefetch_line(self.tables.receipts.address());
        }
        black_box((self.totals.memory, self.totals.expired, self.base.index));
    }

    /// Prefetches the bucket's own fields, most of which a prepare touches.
    pub(crate) fn prefetch_for_transaction(&self) {
        for offset in (0..size_of::<Self>()).step_by(64) {
            prefetch_line(ptr::from_ref(self).cast::<u8>().wrapping_add(offset));
        }
    }

    /// Removes those keys of a command that are expired, so that it sees only live items.
    #[inline(always)]
    pub(crate) fn remove_expired(
        &mut self,
        of: &CommandView<'_>,
        clock: LogClock,
        events: &mut EventList,
    ) {
        if self.totals.expiring > 0 {
            of.keys().for_each(|key| self.remove_if_expired(of.slot_of(key), key, clock, events));
        }
    }

    /// The same for one key.
    pub(crate) fn remove_if_expired(
        &mut self,
        slot: SlotId,
        key: &[u8],
        clock: LogClock,
        events: &mut EventList,
    ) {
        if self.peek_in(slot, key).is_some_and(|item| item.is_expired(clock)) {
            self.remove_in(slot, key);
            self.totals.expired += 1;
            self.changes.mark_expired();
            events.push(EventName::Expired, key);
        }
    }

    /// Records that the last key was removed because its last field has expired.
    pub(crate) fn note_last_field_expired(&mut self) {
        self.changes.mark_expired();
    }

    /// Whether a key belongs to this bucket.
    pub(crate) fn takes(&self, key: &[u8]) -> bool {
        self.place(SlotId::of_key(key), key).is_some()
    }

    /// Inserts an item, and returns the one that it replaces. Panics if the key is not of this
    /// bucket.
    pub(crate) fn insert(&mut self, item: Item) -> Option<Item> {
        self.insert_in(SlotId::of_key(item.key()), item)
    }

    pub(crate) fn insert_in(&mut self, slot: SlotId, item: Item) -> Option<Item> {
        let (key, value, to) = (item.key(), item.value(), item.expires_at);
        let place = self.place(slot, key).expect("a key is put into the bucket of its slot");
        let keys = self.databases.get_or_create(place.0);
        let of_key = KeyDigest::of(key);
        let digest = of_key.with(&item, to);
        if let Some(share) = &mut keys.share {
            share.add(&item, digest);
        }
        self.totals.add(&item);
        self.digest = self.digest.wrapping_add(digest);
        if let Some(located) = value.located() {
            self.live.add(key.len(), &located);
        }
        let expiring = (to != 0).then(|| SmallVec::<[u8; 64]>::from_slice(key));
        let first_time = item.first_field_time();
        let timed_hash = (first_time != 0).then(|| Box::from(key));
        let is_dirty = value.is_dirty();
        if is_dirty {
            self.dirty.insert(key.into());
        } else if value.collection().is_some() && is_holds_key(key) {
            self.hold_hashes.insert(key.into());
        }
        self.absences.end(key, &self.hasher);
        self.changes.inserting(&item, || keys.slots[place.1].find(self.hasher.hash_one(key), key));
        let old = keys.slots[place.1].insert(item, &self.hasher);
        let digest = old.as_ref().map(|old| keys.forget(old, of_key, to));
        if let Some(key) = timed_hash {
            keys.field_expiry.add(key, first_time);
        }
        match old.as_ref().zip(digest) {
            Some((old, digest)) => {
                if !is_dirty && old.value().is_dirty() {
                    self.dirty.remove(old.key());
                }
                self.save(place, old);
                self.forget(old, digest);
            }
            None => {
                if let Some(key) = expiring {
                    keys.expiry.add((*key).into(), to);
                }
                self.totals.databases = self.databases.other_count();
            }
        }
        old
    }

    /// Removes an item.
    pub(crate) fn remove(&mut self, key: &[u8]) -> Option<Item> {
        self.remove_in(SlotId::of_key(key), key)
    }

    pub(crate) fn remove_in(&mut self, slot: SlotId, key: &[u8]) -> Option<Item> {
        let place = self.place(slot, key)?;
        let keys = self.databases.get_mut(place.0)?;
        let item = keys.slots[place.1].remove(key, &self.hasher)?;
        let digest = keys.forget(&item, KeyDigest::of(key), 0);
        self.save(place, &item);
        self.forget(&item, digest);
        if item.value().is_dirty() {
            self.dirty.remove(key);
        }
        self.note_removal(item.version);
        self.changes.record(|| KeyChange::Written(key.into()));
        Some(*item)
    }

    /// Removes an item whose value goes to another key, so that it is no garbage.
    pub(crate) fn take(&mut self, key: &[u8]) -> Option<Item> {
        let garbage = mem::take(&mut self.garbage);
        let item = self.remove(key);
        self.garbage = garbage;
        item
    }

    /// Takes an item out of the numbers.
    #[inline(always)]
    fn forget(&mut self, item: &Item, digest: u64) {
        self.totals.subtract(item);
        self.digest = self.digest.wrapping_sub(digest);
        match item.value() {
            ValueRef::Log(located) => self.live.subtract(item.key().len(), located),
            ValueRef::Collection(collection) => self.garbage.removed(collection),
            ValueRef::Memory(_) | ValueRef::Missing(_) => {}
        }
    }

    /// See [`FinishedEdits::take`].
    #[inline]
    pub(crate) fn take_finished(
        &mut self,
        splice: &CommandView<'_>,
        base: Option<(LogIndex, u64)>,
    ) -> Option<Collection> {
        self.finished.take(splice, base, &mut self.garbage)
    }

    /// Changes the item of a key, which holds a collection of this kind or is missing. The key
    /// exists afterwards if rows are left.
    pub(crate) fn edit_in(
        &mut self,
        (slot, key): (SlotId, &[u8]),
        (kind, version): (Kind, LogIndex),
        edit: &mut dyn FnMut(&mut Item, &mut Garbage),
    ) {
        match self.update_in(slot, key, edit) {
            Some(true) => drop(self.remove_in(slot, key)),
            Some(false) => {}
            None => {
                let mut item = Item::of_collection(key, Collection::new(kind), version);
                edit(&mut item, &mut self.garbage);
                if !item.is_emptied() {
                    self.insert_in(slot, item);
                }
            }
        }
    }

    /// Changes an item in place; `None` if there is none.
    pub(crate) fn update<R>(&mut self, key: &[u8], f: impl FnOnce(&mut Item) -> R) -> Option<R> {
        let (mut f, mut result) = (Some(f), None);
        self.update_in(SlotId::of_key(key), key, &mut |item, _| result = f.take().map(|f| f(item)));
        result
    }

    /// Returns whether the item [is emptied](Item::is_emptied). It is not generic, because it has
    /// dozens of callers, and a copy for each would take seconds to compile.
    fn update_in(
        &mut self,
        slot: SlotId,
        key: &[u8],
        change: &mut dyn FnMut(&mut Item, &mut Garbage),
    ) -> Option<bool> {
        let place = self.place(slot, key)?;
        let DatabaseKeys { slots, expiry, field_expiry, share, .. } =
            self.databases.get_mut(place.0)?;
        let item = slots[place.1].find_mut(self.hasher.hash_one(key), key)?;
        let seen = self.views.iter().any(|view| view.lacks(item, place)).then(|| item.clone());
        let (totals, live) = (&mut self.totals, &mut self.live);
        let (from, was_dirty) = (item.expires_at, item.value().is_dirty());
        let first_time = item.first_field_time();
        totals.subtract(item);
        let of_key = KeyDigest::of(key);
        let before = of_key.with(item, from);
        if let Some(located) = item.value().located() {
            live.subtract(key.len(), &located);
        }
        if let Some(share) = share {
            share.subtract(item, before);
        }
        change(item, &mut self.garbage);
        let is_emptied = item.is_emptied();
        let (to, after) = (item.expires_at, of_key.with(item, item.expires_at));
        if let Some(share) = share {
            share.add(item, after);
        }
        totals.add(item);
        if let Some(located) = item.value().located() {
            live.add(key.len(), &located);
        }
        match (was_dirty, item.value().is_dirty()) {
            (false, true) => drop(self.dirty.insert(key.into())),
            (true, false) => drop(self.dirty.remove(key)),
            _ => {}
        }
        self.digest = self.digest.wrapping_sub(before).wrapping_add(after);
        expiry.change(key, from, to);
        field_expiry.change(key, first_time, item.first_field_time());
        if let Some(old) = seen {
            // Where its value is may change without a new version, and any location will do.
            let is_other = item.version != old.version || item.value().is_missing();
            if is_other {
                self.save(place, &old);
            }
        }
        Some(is_emptied)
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
        if self.peek(key).is_some_and(|item| item.value().is_dirty()) {
            self.dirty.insert(key.into());
        }
    }

    /// Removes a few expired keys; each entry does this first in the bucket that it touches.
    #[inline]
    pub(crate) fn sweep_some(&mut self, clock: LogClock, events: &mut EventList) {
        if self.totals.expiring > 0 {
            self.sweep(clock, SWEEP_KEYS_PER_ENTRY, events);
        }
    }

    /// Removes up to `max` expired keys.
    pub(crate) fn sweep(&mut self, clock: LogClock, max: usize, events: &mut EventList) {
        for _ in 0..max {
            let Some(key) = self.first_due(clock) else { return };
            let key: Box<[u8]> = key.into();
            self.remove(&key);
            self.totals.expired += 1;
            self.changes.mark_expired();
            events.push(EventName::Expired, &key);
        }
    }

    /// The next key to remove. Locked keys do not expire.
    pub(crate) fn first_due(&self, clock: LogClock) -> Option<&[u8]> {
        if self.totals.expiring == 0 {
            return None;
        }
        let is_free =
            |key: &&[u8]| self.transactions().lock(key).is_none() || planted(Bug::LockedKeyExpires);
        self.databases.iter().find_map(|DatabaseKeys { expiry, .. }| {
            let first = Some(expiry.first_due(clock)?);
            first.filter(is_free).or_else(|| expiry.all_due(clock).find(is_free))
        })
    }

    /// The keys of the hashes with fields that are due.
    pub(crate) fn hashes_due(&self, clock: LogClock) -> impl Iterator<Item = &[u8]> {
        self.databases.iter().flat_map(move |keys| keys.field_expiry.all_due(clock))
    }

    /// The keys with [holds in hashes](crate::command::hash_holds), and some that were removed.
    pub(crate) fn hold_hashes(&self) -> impl Iterator<Item = &[u8]> {
        self.hold_hashes.iter().map(|key| &**key)
    }

    pub(super) fn forget_removed_hold_hashes(&mut self) {
        let mut keys = mem::take(&mut self.hold_hashes);
        keys.retain(|key| self.peek(key).is_some());
        self.hold_hashes = keys;
    }

    /// Adds what `other` holds beyond this: only a planted bug does that.
    pub(crate) fn keep_keys_of(&mut self, other: &Self) {
        for item in other.items() {
            if self.peek(item.key()).is_none() {
                self.insert(item.clone());
            }
        }
    }

    pub(crate) const fn totals(&self) -> &Totals {
        &self.totals
    }

    pub(crate) const fn tables(&self) -> &Tables {
        &self.tables
    }

    pub(crate) const fn sessions(&self) -> &Sessions {
        &self.tables.sessions
    }

    /// See [`Receipts::highest_number`](super::sessions::receipts::Receipts::highest_number).
    pub(crate) fn highest_tag(&self) -> u64 {
        self.tables.receipts.highest_number()
    }

    pub(crate) const fn transactions(&self) -> &Transactions {
        &self.tables.transactions
    }

    pub(crate) fn change_tables<R>(&mut self, change: impl FnOnce(&mut Tables) -> R) -> R {
        let result = change(&mut self.tables);
        let (totals, transactions) = (&mut self.totals, &self.tables.transactions);
        totals.memory -= totals.tables + totals.staged;
        (totals.tables, totals.staged) = (self.tables.bytes(), transactions.staged_bytes());
        totals.memory += totals.tables + totals.staged;
        totals.prepared = transactions.prepared().len() + transactions.staged().len();
        totals.finishing = transactions.staged().values().filter(|it| it.outcome.is_some()).count();
        result
    }

    pub(crate) const fn live(&self) -> &LiveBytes {
        &self.live
    }

    pub(super) const fn databases(&self) -> &Databases {
        &self.databases
    }

    /// Whether any key is due at `to` that was not at `from`.
    pub(crate) fn has_due_between(&self, from: LogClock, to: LogClock) -> bool {
        self.databases.iter().any(|keys| keys.expiry.has_due_between(from, to))
    }

    pub(crate) fn items(&self) -> impl Iterator<Item = &Item> {
        let tables = self.databases.iter().flat_map(|keys| &keys.slots);
        tables.filter(|table| !table.is_empty()).flat_map(SlotTable::iter)
    }

    /// The items of the next table of a walk, `None` after the last.
    pub(crate) fn next_part<'a>(
        &'a self,
        walk: &mut Walk,
    ) -> Option<impl Iterator<Item = &'a Item> + use<'a>> {
        walk.next_part(&|database| self.databases.slots(database))
    }

    pub(crate) fn first_slot(&self) -> SlotId {
        SlotId::new(self.first_slot).expect("a bucket has a slot")
    }

    pub(crate) const fn slots(&self) -> std::ops::Range<u16> {
        self.first_slot..self.first_slot + self.databases.slot_count() as u16
    }

    /// Whether a slot belongs to this bucket.
    pub(crate) fn has_slot(&self, slot: SlotId) -> bool {
        self.slot(Database::FIRST, slot).is_some()
    }

    /// The keys that a database has in one of its slots.
    #[inline]
    pub(crate) fn slot(&self, database: Database, slot: SlotId) -> Option<&SlotTable> {
        self.databases.slots(database).get(usize::from(slot.get().checked_sub(self.first_slot)?))
    }

    /// Removes every key, and defers freeing them to `drops`. Sessions and transactions stay.
    pub(crate) fn flush(&mut self, drops: &mut DropQueue) {
        self.end_views(|_| true, drops);
        Database::every().for_each(|database| self.flush_database(database, drops));
    }

    /// As [`Bucket::flush`], for one database. Views go on with its old tables: beginning again
    /// would read the other databases once more, perhaps without end.
    pub(crate) fn flush_database(&mut self, database: Database, drops: &mut DropQueue) {
        if self.totals.keys == 0 && self.totals.databases == 0 {
            return;
        }
        let Some(mut keys) = self.databases.take(database) else { return };
        self.changes.record(|| KeyChange::Flushed(database));
        let share = keys.share.map_or_else(|| self.databases.first_share(self.sums()), |it| *it);
        self.totals.exchange(&share.totals, &Totals::default());
        self.totals.databases = self.databases.other_count();
        self.digest = self.digest.wrapping_sub(share.digest);
        self.live.subtract_all(&share.live);
        if share.totals.dirty > 0 {
            self.dirty.retain(|key| Database::of_key(key) != database);
        }
        if planted(Bug::FlushForgetsExpiry) {
            mem::swap(&mut keys.expiry, &mut self.databases.get_or_create(Database::FIRST).expiry);
        }
        let slots = Arc::new(keys.slots);
        self.views.iter_mut().for_each(|view| view.keep_flushed(database, &slots));
        drops.defer(slots, [keys.expiry, keys.field_expiry], share.totals.memory);
    }

    /// The sums over all items.
    fn sums(&self) -> Share {
        let saved: usize = self.views.iter().map(View::saved_bytes).sum();
        let memory = self.totals.memory - self.totals.tables - self.totals.staged - saved;
        let (tables, staged, prepared, finishing, databases) = Default::default();
        let totals =
            Totals { memory, tables, staged, prepared, finishing, databases, ..self.totals };
        Share { totals, digest: self.digest, live: self.live.clone() }
    }

    /// The sum of [`item_digest`](super::item_digest) over all items.
    pub(crate) const fn items_digest(&self) -> u64 {
        self.digest
    }

    /// A hash of everything that replicas must agree on. Takes time in proportion to the tables.
    pub(crate) fn digest(&self) -> u64 {
        self.digest.wrapping_add(self.tables.digest())
    }

    /// [`Bucket::digest`], recomputed from every item.
    #[cfg(any(test, feature = "testing"))]
    pub(crate) fn digest_of_items(&self) -> u64 {
        self.items().fold(self.tables.digest(), |sum, item| {
            sum.wrapping_add(super::item_digest(item, item.expires_at))
        })
    }

    /// `None` for a key of another bucket.
    #[inline]
    fn place(&self, slot: SlotId, key: &[u8]) -> Option<Place> {
        debug_assert_eq!(slot, SlotId::of_key(key), "the slot of another key was carried");
        let slot_index = usize::from(slot.get().checked_sub(self.first_slot)?);
        (slot_index < self.databases.slot_count()).then(|| (Database::of_key(key), slot_index))
    }
}
