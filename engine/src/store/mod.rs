//! The keys of one group: buckets, versions, expiry, the log clock, accounting, digests.
//!
//! Everything here but the locations of values is a function of the log: two replicas that have
//! applied the same entries hold the same. Time is what the [`LogClock`] shows: a key whose expiry
//! is not after it is dead from that entry on, on every replica; it leaves memory a little later,
//! by a rule that depends on the log alone.

mod absences;
pub(crate) mod backlog;
mod bucket;
mod bucket_set;
mod bucket_slots;
pub(crate) mod chunked_vec;
mod clock;
pub(crate) mod collection;
mod databases;
mod deferred_drop;
mod digest;
mod expiry;
mod finished;
mod hash;
mod holds;
mod item;
mod key_changes;
mod live_bytes;
mod pair;
mod prefetch;
mod reallocation;
mod removals;
mod sessions;
mod staged;
mod table;
mod tables;
mod told_times;
mod totals;
mod transactions;
mod views;

use ahash::RandomState;
use coracle_raft::{GroupId, LogIndex};

pub(crate) use self::bucket::Bucket;
use self::bucket_set::BucketSet;
pub(crate) use self::clock::{LOG_TIME, LogClock};
pub(crate) use self::collection::{Collection, Editor, Garbage, Kind};
pub(crate) use self::deferred_drop::DropQueue;
pub(crate) use self::digest::item_digest;
pub(crate) use self::finished::Finished;
pub(crate) use self::hash::{mix, stable_hash};
pub(crate) use self::holds::{Hold, HoldId, Holds};
pub(crate) use self::item::{Item, SMALL_VALUE_BYTES};
pub(crate) use self::key_changes::KeyChange;
pub(crate) use self::live_bytes::LiveBytes;
pub(crate) use self::pair::{Pair, Value, ValueRef};
pub(crate) use self::prefetch::{
    PREFETCHED_KEYS, Prefetch, prefetch_keys, prefetch_line, prefetch_value,
};
pub(crate) use self::reallocation::Reallocation;
pub(crate) use self::sessions::receipts::{RECEIPT_BYTES, RECEIPT_LIFE_MS};
pub(crate) use self::sessions::{
    Attempt, REPLY_BYTES, append_reply, decode_reply, encode_reply, take_reply,
};
pub(crate) use self::staged::Staged;
use self::table::SlotTable;
pub(crate) use self::table::{Walk, position};
pub(crate) use self::tables::Tables;
pub(crate) use self::totals::{SHORT_BYTES, Totals};
pub(crate) use self::transactions::{Lock, LockedKey, Prepared};
pub(crate) use self::views::{Part, VIEW_PART_KEYS, ViewId};
use crate::command::transaction_id::TransactionId;
use crate::events::EventList;
use crate::planted::{Bug, planted};
use crate::sorted::SortedMap;
use crate::{BucketId, ClusterMap, Database, SlotId};

/// The keys of one group.
#[derive(Debug)]
pub(crate) struct Store {
    buckets: Vec<Bucket>,
    bucket_count: u16,
    first_bucket: u16,
    /// The index of each bucket from the first on, if there are gaps between them.
    indexes: Option<Box<[u16]>>,
    clock: LogClock,
    /// Sums over the buckets.
    totals: Totals,
    /// The indexes of the buckets with prepared or staged transactions.
    locked: BucketSet,
    /// What the buckets have let go of since [`Store::hand_over_garbage`].
    garbage: Garbage,
    /// See [`Store::keep_finished`].
    has_finished: bool,
    pub(crate) told_times: told_times::ToldTimes,
}

impl Store {
    /// An empty store of the buckets that `map` gives to `group`.
    pub(crate) fn new(group: GroupId, map: &ClusterMap, hasher: &RandomState) -> Self {
        let buckets =
            map.buckets_of(group).map(|id| Bucket::new(BucketId(id), map, hasher.clone()));
        Self::of(buckets.collect(), map.bucket_count(), LogClock::default())
    }

    /// A store of these buckets, which are in ascending order.
    pub(crate) fn of(buckets: Vec<Bucket>, bucket_count: u16, clock: LogClock) -> Self {
        let [first, last] = [buckets.first(), buckets.last()].map(|it| it.map_or(0, |it| it.id.0));
        let index_of = |id| buckets.binary_search_by_key(&id, |it| it.id.0).map(|it| it as u16);
        let indexes = (usize::from(last - first) >= buckets.len())
            .then(|| (first..=last).map(|id| index_of(id).unwrap_or(u16::MAX)).collect());
        let mut totals = Totals::default();
        buckets.iter().for_each(|it| totals.exchange(&Totals::default(), it.totals()));
        let (garbage, has_finished, told_times) = Default::default();
        let mut locked = BucketSet::new(buckets.len());
        (0..buckets.len())
            .filter(|&at| buckets[at].totals().prepared > 0)
            .for_each(|at| locked.toggle(at));
        Self {
            buckets,
            bucket_count,
            first_bucket: first,
            indexes,
            clock,
            totals,
            locked,
            garbage,
            has_finished,
            told_times,
        }
    }

    /// Takes the buckets of another store in place of its own, which it returns.
    pub(crate) fn exchange_buckets(&mut self, other: Self) -> Vec<Bucket> {
        std::mem::replace(self, Self { clock: self.clock, ..other }).buckets
    }

    /// Takes out the buckets that `leaves` selects.
    pub(crate) fn split_off(
        &mut self,
        leaves: impl Fn(BucketId) -> bool,
        drops: &mut DropQueue,
    ) -> Vec<Bucket> {
        self.forget_finished();
        self.hand_over_garbage(drops);
        let (gone, kept) =
            std::mem::take(&mut self.buckets).into_iter().partition(|it| leaves(it.id));
        let told_times = std::mem::take(&mut self.told_times);
        *self = Self { told_times, ..Self::of(kept, self.bucket_count, self.clock) };
        gone
    }

    /// The log clock after the last applied entry.
    pub(crate) const fn clock(&self) -> LogClock {
        self.clock
    }

    pub(crate) const fn set_clock(&mut self, clock: LogClock) {
        self.clock = clock;
    }

    #[inline]
    pub(crate) fn bucket(&self, slot: SlotId) -> Option<&Bucket> {
        self.buckets.get(self.index_of_slot(slot)?)
    }

    /// The prepared transaction that has locked a key.
    pub(crate) fn lock(&self, key: &[u8]) -> Option<Lock> {
        self.bucket(SlotId::of_key(key))?.transactions().lock(key)
    }

    /// The index of a slot's bucket in [`Store::buckets`].
    pub(crate) fn index_of_slot(&self, slot: SlotId) -> Option<usize> {
        if self.first_bucket == self.bucket_count {
            // The controller has one bucket, wherever its keys hash to.
            return Some(0);
        }
        self.index_of(slot.bucket(self.bucket_count))
    }

    /// The index of a bucket in [`Store::buckets`].
    #[inline]
    pub(crate) fn index_of(&self, bucket: BucketId) -> Option<usize> {
        let mut bucket_index = usize::from(bucket.0.checked_sub(self.first_bucket)?);
        if let Some(indexes) = &self.indexes {
            bucket_index = usize::from(*indexes.get(bucket_index)?);
        }
        (bucket_index < self.buckets.len()).then_some(bucket_index)
    }

    /// Changes a bucket through `f`. Panics if `bucket_index` is not below the number of buckets.
    #[inline(always)]
    pub(crate) fn change<R>(&mut self, bucket_index: usize, f: impl FnOnce(&mut Bucket) -> R) -> R {
        let bucket = &mut self.buckets[bucket_index];
        let Totals { expired, prepared, .. } = *bucket.totals();
        self.totals.combine(bucket.totals(), usize::wrapping_sub);
        let result = f(bucket);
        self.totals.combine(bucket.totals(), usize::wrapping_add);
        self.totals.expired += bucket.totals().expired.saturating_sub(expired);
        if bucket.totals().prepared != prepared && bucket.totals().prepared.min(prepared) == 0 {
            self.locked.toggle(bucket_index);
        }
        if !bucket.garbage.is_empty() {
            self.garbage.append(&mut bucket.garbage);
        }
        result
    }

    /// Takes what a bucket has recorded, if it has, and sets whether it `records` from now on.
    pub(crate) fn take_key_changes(
        &mut self,
        bucket_index: usize,
        records: bool,
    ) -> Option<Vec<KeyChange>> {
        std::mem::replace(&mut self.buckets[bucket_index].changes.0, records.then(Vec::new))
    }

    /// Leaves the freeing of removed collections to `drops`.
    #[inline]
    pub(crate) fn hand_over_garbage(&mut self, drops: &mut DropQueue) {
        if !self.garbage.is_empty() {
            drops.defer_garbage(&mut self.garbage);
        }
    }

    /// The indexes of the buckets with locks, in ascending order.
    pub(crate) fn locked_buckets(&self) -> impl Iterator<Item = usize> {
        self.locked.iter()
    }

    /// The shares of a prepared transaction.
    pub(crate) fn prepares(&self, txn_id: TransactionId) -> impl Iterator<Item = &Prepared> {
        self.locked
            .iter()
            .filter_map(move |at| self.buckets[at].transactions().prepared().get(&txn_id))
    }

    pub(crate) fn buckets(&self) -> &[Bucket] {
        &self.buckets
    }

    /// Whether a bucket that came from a snapshot holds more than the entries up to `index`.
    pub(crate) fn is_ahead_of(&self, index: LogIndex) -> bool {
        self.buckets.iter().any(|bucket| bucket.base.index > index)
    }

    /// Buckets with values that are to be written out.
    pub(crate) fn dirty_buckets(&mut self) -> impl Iterator<Item = &mut Bucket> {
        self.buckets.iter_mut().filter(|bucket| bucket.totals().dirty > 0)
    }

    /// Applies a clock entry at `index` to one bucket: removes up to `max` expired keys, unless the
    /// bucket has the effect of this entry already.
    pub(crate) fn sweep(
        &mut self,
        bucket_index: usize,
        index: LogIndex,
        clock: LogClock,
        max: usize,
        events: &mut EventList,
    ) {
        self.change(bucket_index, |bucket| {
            if index > bucket.base.index {
                bucket.sweep(clock, max, events);
                bucket.change_tables(|tables| tables.expire(clock.log));
            }
        });
    }

    /// See [`Bucket::date_removals`].
    #[inline]
    pub(crate) fn date_removals(&mut self, bucket_index: usize, applied: LogIndex) {
        self.buckets[bucket_index].date_removals(applied);
    }

    /// See [`Bucket::hold_hashes`].
    pub(crate) fn forget_removed_hold_hashes(&mut self) {
        if self.totals.collections > 0 {
            self.buckets.iter_mut().for_each(Bucket::forget_removed_hold_hashes);
        }
    }

    /// Keeps a result until its splice is applied, or until [`Store::forget_finished`].
    pub(crate) fn keep_finished(&mut self, finished: Finished) {
        if let Some(index) = self.index_of_slot(finished.slot()) {
            self.buckets[index].finished.keep(finished);
            self.has_finished = true;
        }
    }

    /// Drops the results that no entry has taken. Their memory is not counted.
    #[inline]
    pub(crate) fn forget_finished(&mut self) {
        if std::mem::take(&mut self.has_finished) {
            self.buckets.iter_mut().for_each(|it| it.finished.clear(&mut self.garbage));
        }
    }

    /// Applies a flush at `index`: removes every key of every bucket that does not have its effect
    /// already. Takes time in proportion to the slots, not to the keys.
    pub(crate) fn flush(&mut self, index: LogIndex, drops: &mut DropQueue) {
        let now = self.clock.log;
        let spared = usize::from(planted(Bug::FlushSparesBucket));
        for bucket_index in 0..self.buckets.len() - spared {
            self.change(bucket_index, |bucket| {
                if index > bucket.base.index || planted(Bug::FlushAppliedTwice) {
                    bucket.flush(drops);
                    bucket.note_removal(index);
                    // A bucket that waited for a value has skipped the clock entries in its line.
                    bucket.change_tables(|tables| {
                        tables.expire(now);
                        tables.holds.flush(|_| true);
                    });
                }
            });
        }
    }

    /// Applies the flush of one database at `index` to one bucket, unless the bucket has its effect
    /// already. With no other database in use, the result must be that of [`Store::flush`], which
    /// log entries of earlier releases have in its place.
    pub(crate) fn flush_database(
        &mut self,
        bucket_index: usize,
        database: Database,
        (index, clock): (LogIndex, LogClock),
        drops: &mut DropQueue,
    ) {
        self.change(bucket_index, |bucket| {
            if index > bucket.base.index {
                bucket.flush_database(database, drops);
                bucket.note_removal(index);
                bucket.change_tables(|tables| {
                    tables.expire(clock.log);
                    tables.holds.flush(|queue| Database::of_key(queue) == database);
                });
            }
        });
    }

    /// The number of buckets with expired keys, sessions or receipts.
    pub(crate) fn buckets_due(&self, now: LogClock) -> usize {
        // Leaders ask every few ticks, and each bucket that is looked at is a cache miss.
        if self.totals.expiring == 0 && self.totals.tables == 0 {
            return 0;
        }
        let due =
            |bucket: &&Bucket| bucket.first_due(now).is_some() || bucket.tables().are_due(now.log);
        self.buckets.iter().filter(due).count()
    }

    /// The item of this number in a database, in any order that lasts until something changes.
    pub(crate) fn nth(&self, database: Database, mut number: usize) -> Option<&Item> {
        for bucket in &self.buckets {
            let count = bucket.databases().key_count(database, bucket.totals().keys);
            if number < count {
                return bucket.databases().nth(database, number);
            }
            number -= count;
        }
        None
    }

    /// Up to `max` live keys that database 0 has in a slot, in any order.
    pub(crate) fn keys_of_slot(&self, slot: SlotId, max: usize) -> Vec<Vec<u8>> {
        let Some(table) = self.first_table(slot) else { return Vec::new() };
        let live = table.iter().filter(|item| !item.is_expired(self.clock));
        live.take(max).map(|item| item.key().to_vec()).collect()
    }

    /// The buckets of the whole cluster.
    pub(crate) const fn bucket_count(&self) -> u16 {
        self.bucket_count
    }

    pub(crate) const fn totals(&self) -> &Totals {
        &self.totals
    }

    pub(crate) const fn keys(&self) -> u64 {
        self.totals.keys as u64
    }

    /// The totals of database 0, and of the others in use. What is no item counts for database 0.
    pub(crate) fn totals_by_database(&self) -> SortedMap<Database, Totals> {
        let (mut all, mut first) = (SortedMap::<_, Totals>::new(), self.totals);
        // Each bucket that is looked at is a cache miss.
        let buckets = self.buckets.iter().take_while(|_| self.totals.databases > 0);
        for (database, share) in buckets.flat_map(|bucket| bucket.databases().shares()) {
            all.get_or_default(database).exchange(&Totals::default(), &share.totals);
            first.exchange(&share.totals, &Totals::default());
        }
        all.insert(Database::FIRST, first);
        all
    }

    pub(crate) fn keys_in(&self, database: Database) -> u64 {
        self.totals_by_database().get(&database).map_or(0, |totals| totals.keys as u64)
    }

    /// The number of keys in the expiry indexes, which must agree with [`Totals::expiring`].
    #[cfg(any(test, feature = "testing"))]
    pub(crate) fn keys_with_expiry(&self) -> u64 {
        let databases = self.buckets.iter().flat_map(|bucket| bucket.databases().iter());
        databases.map(|keys| keys.expiry.len() as u64).sum()
    }

    /// The number of keys that database 0 has in a slot.
    pub(crate) fn keys_in_slot(&self, slot: SlotId) -> u64 {
        self.first_table(slot).map_or(0, |table| table.len() as u64)
    }

    fn first_table(&self, slot: SlotId) -> Option<&SlotTable> {
        self.bucket(slot)?.slot(Database::FIRST, slot)
    }

    /// The oldest segment with a value that the index refers to.
    pub(crate) fn oldest_live(&self) -> Option<u64> {
        self.buckets.iter().filter_map(|bucket| bucket.live().oldest()).min()
    }

    /// Bytes of values in the log that the index refers to.
    pub(crate) fn live_bytes(&self) -> u64 {
        self.buckets.iter().map(|bucket| bucket.live().total()).sum()
    }

    /// Order-independent digest of all items and sessions.
    pub(crate) fn digest(&self) -> u64 {
        self.buckets.iter().fold(0, |sum, bucket| sum.wrapping_add(bucket.digest()))
    }

    /// [`Store::digest`], recomputed from every item.
    #[cfg(any(test, feature = "testing"))]
    pub(crate) fn digest_of_items(&self) -> u64 {
        self.buckets.iter().fold(0, |sum, bucket| sum.wrapping_add(bucket.digest_of_items()))
    }

    /// Puts a bucket filled from a snapshot in place of the one with the same number.
    /// Does nothing if this store has no such bucket.
    pub(crate) fn replace_bucket(&mut self, mut bucket: Bucket, drops: &mut DropQueue) {
        let Some(bucket_index) = self.index_of(bucket.id) else { return };
        self.change(bucket_index, |old| {
            if planted(Bug::SnapshotKeepsOldKeys) {
                bucket.keep_keys_of(old);
            }
            std::mem::replace(old, bucket).flush(drops);
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::map_of;
    use crate::values::located::Located;

    fn item(key: &[u8], value: &[u8], expires_at: u64) -> Item {
        let (value, version) = (Value::Memory(value.to_vec()), LogIndex::new(3));
        Item { pair: Pair::new(key, value), version, expires_at, checksum: 5 }
    }

    fn put(store: &mut Store, item: Item) {
        let bucket_index = store.index_of_slot(SlotId::of_key(item.key())).unwrap();
        store.change(bucket_index, |bucket| bucket.insert(item));
    }

    fn store() -> Store {
        let map = map_of(1, 1, 1, 1);
        Store::new(GroupId::new(0), &map, &RandomState::with_seeds(1, 2, 3, 4))
    }

    /// Bytes, slot counts and the expiry index follow every change and return to zero.
    #[test]
    fn accounting_returns_to_zero() {
        let mut store = store();
        let slot = SlotId::of_key(b"k");
        let bucket_index = store.index_of_slot(slot).unwrap();
        store.change(bucket_index, |bucket| {
            bucket.insert(item(b"k", b"one", 0));
            bucket.insert(item(b"k", &[b'x'; 100], 50));
            bucket.update(b"k", |item| item.expires_at = 70);
        });
        let (bucket, totals) = (store.bucket(slot).unwrap(), store.totals());
        assert_eq!((totals.dirty, totals.data, totals.keys), (100, 101, 1));
        assert!(totals.memory > 200, "{totals:?}");
        assert!(bucket.get(b"k", 69.into()).is_some());
        assert!(bucket.get(b"k", 70.into()).is_none(), "dead from its time on");
        assert_eq!((store.keys_in_slot(slot), store.keys_with_expiry()), (1, 1));
        assert_eq!(store.totals().expiring, 1);
        let located = Located { location: coracle_raft::LogLocation::new(4, 64), len: 100, arg: 1 };
        store.change(bucket_index, |bucket| {
            bucket.update(b"k", |item| item.pair.set_value(Value::Log(located)));
        });
        assert_eq!((store.totals().dirty, store.totals().data), (0, 101), "only moved");
        assert_eq!((store.oldest_live(), store.live_bytes() > 100), (Some(4), true));
        store.set_clock(70.into());
        let events = &mut EventList::default();
        store.sweep(bucket_index, LogIndex::new(1), 70.into(), 64, events);
        assert_eq!(*store.totals(), Totals { expired: 1, ..Totals::default() });
        assert_eq!((store.keys_in_slot(slot), store.oldest_live()), (0, None));
        assert_eq!((store.keys_with_expiry(), store.digest()), (0, 0));
        store.change(bucket_index, |bucket| {
            bucket.insert(item(b"k", b"buried", 70));
            bucket.remove_if_expired(SlotId::of_key(b"k"), b"k", 69.into(), events);
            bucket.remove_if_expired(SlotId::of_key(b"k"), b"k", 70.into(), events);
            bucket.insert(item(b"k", b"removed", 99));
            bucket.remove(b"k");
        });
        assert_eq!((store.totals().expired, store.keys()), (2, 0), "only what was due counts");
    }

    /// Keys of one slot among those of its bucket (redis `cluster.c`, "GETKEYSINSLOT").
    #[test]
    fn keys_of_a_slot_are_found_within_its_bucket() {
        let mut store = store();
        for n in 0..300 {
            let key = format!("k{n}").into_bytes();
            put(&mut store, item(&key, b"v", 0));
        }
        let slot = SlotId::of_key(b"t");
        for (key, expires_at) in [(b"{t}a", 0), (b"{t}b", 9), (b"{t}c", 0), (b"{t}d", 0)] {
            put(&mut store, item(key, b"v", expires_at));
        }
        store.set_clock(9.into());
        for (max, want) in [(0, 0), (1, 1), (2, 2), (3, 3), (4, 3), (usize::MAX, 3)] {
            let mut keys = store.keys_of_slot(slot, max);
            keys.sort_unstable();
            keys.dedup();
            assert_eq!(keys.len(), want, "{max}");
            assert!(keys.iter().all(|key| key.starts_with(b"{t}") && key != b"{t}b"), "{keys:?}");
        }
        assert!(store.keys_of_slot(SlotId::of_key(b"empty"), 9).is_empty());
    }

    /// The digest sees key, value, version and expiry, and not the order of insertion.
    #[test]
    fn digest_covers_every_field_and_no_order() {
        let of = |items: &[Item]| {
            let mut store = store();
            items.iter().for_each(|item| put(&mut store, item.clone()));
            store.digest()
        };
        let (a, b) = (item(b"a", b"1", 0), item(b"b", b"2", 9));
        let base = of(&[a.clone(), b.clone()]);
        assert_eq!(base, of(&[b.clone(), a.clone()]));
        let newer = Item { version: LogIndex::new(4), ..a.clone() };
        let made = Item { checksum: 6, ..a };
        let others = [item(b"a", b"2", 0), item(b"a", b"1", 1), item(b"a", b"1\0", 0)];
        for other in others.into_iter().chain([newer, made, item(b"A", b"1", 0)]) {
            assert_ne!(base, of(&[other, b.clone()]));
        }
        let long = |first: u8| item(b"a", &[first; 99], 0);
        let located = Located { location: coracle_raft::LogLocation::new(4, 64), len: 99, arg: 1 };
        let moved = Item { pair: Pair::new(b"a", Value::Log(located)), ..long(1) };
        assert_eq!(of(&[long(1)]), of(&[moved]), "wherever the value is");
    }
}
