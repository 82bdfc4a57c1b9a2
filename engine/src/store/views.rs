//! Copy-on-write views: a bucket as of one log index, read in parts while it goes on changing.
//!
//! Nothing is copied ahead. Every item names the entry that last changed it, so what is older than
//! a view and still in the tables is as it was then, and what is newer is passed over. Only an item
//! that is changed or removed before the view has come to it is saved first. When one database
//! is flushed, the view keeps that database's tables.

use std::sync::Arc;

use coracle_raft::LogIndex;

use crate::Database;
use crate::planted::{Bug, planted};
use crate::store::chunked_vec::Chunks;
use crate::store::databases::Databases;
use crate::store::item::Item;
use crate::store::table::{Place, SlotTable, Walk};
use crate::store::totals::Totals;

/// Items that are looked at for a part, at most, but for the rest of the last of its tables.
pub(crate) const VIEW_PART_KEYS: usize = 256;

/// The handle of a view. Its owner must read the view to its end, or end it.
#[derive(Debug)]
pub(crate) struct ViewId(Arc<()>);

/// The result of reading a part of a view.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Part {
    /// There may be more.
    More,
    /// That was all, and the view is gone.
    Last,
    /// The bucket was emptied or replaced, and nothing is left of what it held.
    Lost,
}

/// One view of a bucket.
#[derive(Debug)]
pub(super) struct View {
    id: Arc<()>,
    /// The last entry whose effect is in it.
    at: LogIndex,
    walk: Walk,
    /// The old versions of items that changed before they were read.
    saved: Chunks<Item>,
    /// Bytes of `saved`.
    saved_bytes: usize,
    /// The tables of the databases that were flushed before they were read. They count in the
    /// [`DropQueue`](crate::store::DropQueue), which frees them when no view has them any more.
    flushed: Vec<(Database, Arc<Vec<SlotTable>>)>,
}

impl View {
    /// Begins a view of a bucket whose last applied entry is `at`.
    pub(super) fn new(at: LogIndex) -> (Self, ViewId) {
        let id = Arc::new(());
        let view = Self {
            id: Arc::clone(&id),
            at,
            walk: Walk::default(),
            saved: Chunks::default(),
            saved_bytes: 0,
            flushed: Vec::new(),
        };
        (view, ViewId(id))
    }

    pub(super) fn is(&self, id: &ViewId) -> bool {
        Arc::ptr_eq(&self.id, &id.0)
    }

    /// Whether the view includes the effect of an entry.
    pub(super) fn has(&self, index: LogIndex) -> bool {
        index <= self.at
    }

    /// Whether an item is as it was then. One whose bytes have been lost since keeps its version,
    /// and was saved.
    fn shows(&self, item: &Item) -> bool {
        self.has(item.version) && !item.value().is_missing()
    }

    /// Whether an item is to be saved before it changes: it is a part of the view, and
    /// has not been read.
    pub(super) fn lacks(&self, item: &Item, place: Place) -> bool {
        self.walk.is_before(place, item.key())
            && self.shows(item)
            && !planted(Bug::ViewMissesChanges)
    }

    /// Saves the old version of an item. Returns its bytes.
    pub(super) fn save(&mut self, item: Item) -> usize {
        let cost = Totals::saved_bytes(&item);
        self.saved.push(item);
        self.saved_bytes += cost;
        cost
    }

    /// Goes on with the tables that a flush takes from a database. Those of a later flush hold
    /// nothing that is as old as the view.
    pub(super) fn keep_flushed(&mut self, database: Database, slots: &Arc<Vec<SlotTable>>) {
        if !self.walk.is_past(database) && self.flushed.iter().all(|it| it.0 != database) {
            self.flushed.push((database, Arc::clone(slots)));
        }
    }

    /// Bytes of the saved items.
    pub(super) const fn saved_bytes(&self) -> usize {
        self.saved_bytes
    }

    /// Looks at about `keys_max` items, at least one table, and gives those of the view to `take`,
    /// in any order. Returns whether that was all, and the cost of what is saved no more.
    pub(super) fn read(
        &mut self,
        databases: &Databases,
        keys_max: usize,
        take: &mut dyn FnMut(&Item),
    ) -> (Part, usize) {
        let (keys_max, saved_before) = (keys_max.clamp(1, VIEW_PART_KEYS), self.saved_bytes);
        let mut count = 0;
        while count < keys_max
            && let Some(item) = self.saved.pop()
        {
            self.saved_bytes -= Totals::saved_bytes(&item);
            take(&item);
            count += 1;
        }
        let flushed = &self.flushed;
        let slots = &|database| match flushed.iter().find(|it| it.0 == database) {
            Some((_, slots)) => slots.as_slice(),
            None => databases.slots(database),
        };
        // Items lie anywhere in memory. A look at many that does little else asks for them at once;
        // whoever takes them finds them in the caches.
        let mut items = Vec::with_capacity(keys_max - count);
        while count < keys_max
            && let Some(part) = self.walk.next_part(slots)
        {
            items.extend(part.inspect(|_| count += 1).filter(|item| self.shows(item)));
        }
        items.into_iter().for_each(take);
        let is_last = self.walk.is_over(slots) && self.saved.is_empty();
        let part = if is_last { Part::Last } else { Part::More };
        (part, saved_before - self.saved_bytes)
    }

    /// The saved items that are left to be freed, and their bytes.
    pub(super) fn end(self) -> (Chunks<Item>, usize) {
        (self.saved, self.saved_bytes)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use ahash::RandomState;
    use coracle_raft::LogLocation;
    use proptest::prelude::*;

    use super::*;
    use crate::BucketId;
    use crate::store::live_bytes::LiveBytes;
    use crate::store::{Bucket, DropQueue};
    use crate::store::{Pair, Value, ValueRef};
    use crate::testing::map_of;
    use crate::values::located::Located;

    type Content = BTreeMap<Vec<u8>, (Option<Vec<u8>>, u64, u64)>;

    /// Half of the keys are in one slot, whose tables are cut and joined. Three databases are used.
    fn key(n: u32) -> Vec<u8> {
        let name = if n.is_multiple_of(2) { format!("{{t}}{n}") } else { format!("k{n}") };
        database(n).key(name.as_bytes()).into_owned()
    }

    fn database(n: u32) -> Database {
        Database::new([0, 4, 15][n as usize % 3]).unwrap()
    }

    fn add(content: &mut Content, item: &Item) {
        let bytes = match item.value() {
            ValueRef::Memory(bytes) => Some(bytes.to_vec()),
            ValueRef::Log(_) | ValueRef::Collection(_) => None,
            ValueRef::Missing(_) => panic!("a view shows what is lost"),
        };
        let about = (bytes, item.version.get(), item.expires_at);
        assert!(content.insert(item.key().to_vec(), about).is_none(), "seen twice");
    }

    fn content(bucket: &Bucket) -> Content {
        let mut content = Content::new();
        bucket.items().for_each(|item| add(&mut content, item));
        content
    }

    fn keys_of(bucket: &Bucket) -> BTreeSet<Vec<u8>> {
        bucket.items().map(|item| item.key().to_vec()).collect()
    }

    /// A view on its way, and what it must come to.
    struct Reader {
        id: ViewId,
        wanted: Content,
        seen: Content,
    }

    impl Reader {
        fn new(bucket: &mut Bucket, at: u64) -> Self {
            let id = bucket.begin_view(LogIndex::new(at));
            Self { id, wanted: content(bucket), seen: Content::new() }
        }

        fn read(&mut self, bucket: &mut Bucket, keys_max: usize) -> Part {
            let seen = &mut self.seen;
            bucket.read_view(&self.id, keys_max, &mut |item| add(seen, item))
        }
    }

    #[derive(Clone, Debug)]
    enum Change {
        Put(u32, u32),
        Remove(u32, u32),
        /// In place, and some of them on to another one.
        Update(u32, u32),
        /// Only the location of the value changes.
        Move(u32, u32),
        Lose(u32),
        Sweep(u64),
        Flush(u32),
        Read(usize),
        Begin,
    }

    fn changes() -> impl Strategy<Value = Vec<Change>> {
        let (from, count) = (0..3000u32, 0..700u32);
        let some = (from.clone(), count);
        let change = prop_oneof![
            3 => some.clone().prop_map(|(from, count)| Change::Put(from, count)),
            3 => some.clone().prop_map(|(from, count)| Change::Remove(from, count)),
            2 => some.clone().prop_map(|(from, count)| Change::Update(from, count)),
            1 => some.prop_map(|(from, count)| Change::Move(from, count)),
            1 => from.prop_map(Change::Lose),
            1 => (0..100u64).prop_map(Change::Sweep),
            1 => (0..3u32).prop_map(Change::Flush),
            6 => (0..600usize).prop_map(Change::Read),
            1 => Just(Change::Begin),
        ];
        prop::collection::vec(change, 1..60)
    }

    fn blank() -> Bucket {
        Bucket::new(BucketId(0), &map_of(1, 1, 1, 1), RandomState::with_seeds(1, 2, 3, 4))
    }

    fn item(n: u32, index: u64) -> Item {
        let pair = Pair::of_string(&key(n), &index.to_le_bytes());
        let expires_at = if n.is_multiple_of(5) { u64::from(n % 100) + 1 } else { 0 };
        Item { pair, version: LogIndex::new(index), expires_at, checksum: 0 }
    }

    /// What an entry of the log does, or what happens beside the log.
    fn change(bucket: &mut Bucket, change: &Change, index: u64, drops: &mut DropQueue) {
        match *change {
            Change::Put(from, count) => {
                (from..from + count).for_each(|n| drop(bucket.insert(item(n, index))));
            }
            Change::Remove(from, count) => {
                (from..from + count).for_each(|n| drop(bucket.remove(&key(n))));
            }
            Change::Update(from, count) => (from..from + count).for_each(|n| {
                bucket.update(&key(n), |held| *held = item(n, index));
            }),
            Change::Move(from, count) => (from..from + count).for_each(|n| {
                let location = LogLocation::new(index, u64::from(n) * 8);
                bucket.update(&key(n), |held| {
                    if !held.value().is_missing() {
                        held.pair.set_value(Value::Log(Located { location, len: 8, arg: 1 }));
                    }
                });
            }),
            Change::Lose(n) => {
                bucket.update(&key(n), |held| held.pair.set_value(Value::Missing(8)));
            }
            Change::Sweep(clock) => bucket.sweep(clock.into(), 300, &mut Default::default()),
            Change::Flush(n) => {
                let mut wanted = keys_of(bucket);
                wanted.retain(|key| Database::of_key(key) != database(n));
                bucket.flush_database(database(n), drops);
                assert_eq!(keys_of(bucket), wanted);
            }
            Change::Read(_) | Change::Begin => {}
        }
    }

    proptest! {
        // Each case has thousands of keys. A soak run tries others.
        #![proptest_config(ProptestConfig::with_cases(64))]

        /// Whatever changes between its parts, a view comes to what was there when it began, and
        /// so does another one that began later.
        #[test]
        fn a_view_is_what_was_there(
            first in 0..3000u32,
            changes in changes(),
        ) {
            let mut bucket = blank();
            (0..first).for_each(|n| drop(bucket.insert(item(n, 1))));
            let (mut readers, mut index) = (vec![Reader::new(&mut bucket, 1)], 1);
            let (mut changes, mut drops) = (changes.iter(), DropQueue::default());
            while !readers.is_empty() {
                let step = changes.next().unwrap_or(&Change::Read(100));
                index += 1;
                change(&mut bucket, step, index, &mut drops);
                drops.drop_some(500, |_| {});
                if matches!(step, Change::Begin) && readers.len() < 3 {
                    let lacks_values = bucket.items().any(|item| item.value().is_missing());
                    readers.extend((!lacks_values).then(|| Reader::new(&mut bucket, index)));
                }
                if let Change::Read(keys_max) = step {
                    let at = keys_max % readers.len();
                    let mut reader = readers.swap_remove(at);
                    match reader.read(&mut bucket, *keys_max) {
                        Part::More => readers.push(reader),
                        Part::Last => {
                            // Of a value that moved meanwhile, the location is any of those it had.
                            for (key, (bytes, ..)) in &reader.seen {
                                let wanted = reader.wanted.get_mut(key);
                                wanted.expect("a key that was there").0.clone_from(bytes);
                            }
                            prop_assert_eq!(reader.seen, reader.wanted);
                        }
                        Part::Lost => prop_assert!(false, "nothing has ended it"),
                    }
                }
            }
            let sum = bucket.items().map(|item| Totals::of(item).memory).sum::<usize>();
            prop_assert_eq!(bucket.totals().memory, sum, "something saved still counts");
            prop_assert_eq!(bucket.digest(), bucket.digest_of_items());
            let mut live = LiveBytes::default();
            for item in bucket.items() {
                item.value().located().inspect(|it| live.add(item.key().len(), it));
            }
            prop_assert_eq!(bucket.live().oldest(), live.oldest());
            prop_assert_eq!(bucket.live().total(), live.total());
            drops.drop_some(usize::MAX, |_| {});
            prop_assert_eq!((drops.is_empty(), drops.bytes()), (true, 0));
        }
    }

    /// What a view had saved is dropped later, whatever ended it, and counts until then.
    #[test]
    fn a_flush_ends_views() {
        let (mut bucket, mut drops) = (blank(), DropQueue::default());
        let fill = |bucket: &mut Bucket, index: u64| {
            (0..5000).for_each(|n| drop(bucket.insert(item(n, index))));
        };
        fill(&mut bucket, 1);
        let ended = [Reader::new(&mut bucket, 1), Reader::new(&mut bucket, 1)];
        let once = bucket.totals().memory;
        fill(&mut bucket, 2);
        assert_eq!(bucket.totals().memory, 3 * once, "each has saved everything");
        let [mut first, second] = ended;
        bucket.end_view(&second.id, &mut drops);
        assert_eq!((bucket.totals().memory, drops.bytes()), (2 * once, once));
        assert_eq!(first.read(&mut bucket, 10), Part::More);
        bucket.flush(&mut drops);
        assert_eq!(first.read(&mut bucket, 10), Part::Lost);
        assert_eq!(bucket.totals().memory, 0);
        let (mut steps, mut flushed) = (0, 0);
        while !drops.is_empty() {
            drops.drop_some(300, |_| flushed += 1);
            steps += 1;
        }
        assert_eq!((drops.bytes(), flushed), (0, 5000));
        assert!(steps > 40, "{steps} steps for 16,000 items");
    }
}
