//! A coordinator's copies of keys, and the changes that make the keys equal to them.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::hash::BuildHasherDefault;

use ahash::AHasher;
use coracle_raft::LogIndex;
use indexmap::IndexMap;

use crate::command::VALUE_BYTES_MAX;
use crate::command::encoding::{CommandView, Header, Op};
use crate::command::flags::{TIMED, set, splice};
use crate::command::step::StepLimits;
use crate::command::tiny_limits::effective;
use crate::execute::carried_expiry::{CarriedExpiries, ShardTime};
use crate::execute::change::{Change, Rows};
use crate::execute::fetch::{Found, Need, Probed};
use crate::store::{Collection, Editor, Garbage, Item, Kind, LOG_TIME, Pair, Value, ValueRef};
use crate::{SlotId, WallMillis};

/// The version of a copy that a command has changed. No log entry has this index.
pub(super) const WRITTEN: LogIndex = LogIndex::new(i64::MAX as u64);
/// Bytes of a rename in its entry, beside its two keys.
const RENAME_BYTES: usize = 4 + CommandView::AROUND_PAIR;

/// Keys in the order of their insertion, which is the same in every run. A tree would spend most of
/// the time of a large script on comparing prefixes. No result depends on the hash, so the
/// node gives it random seeds, by the feature `runtime-rng` of `ahash`.
pub(crate) type KeyMap<V> = IndexMap<Box<[u8]>, V, BuildHasherDefault<AHasher>>;

/// What becomes of a string that is worth [splitting](super::long_string) when it is edited.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum StringEdits {
    /// It stays one value.
    Whole,
    Split,
    /// Nothing: only the reply is wanted.
    Discarded,
}

/// The copies of the keys that a pass has touched. Their values are in memory.
pub(super) struct Copies {
    keys: KeyMap<Copied>,
    /// The index of the key that was found last. A command asks for its key many times.
    last: Cell<usize>,
    pub(super) string_edits: StringEdits,
    /// A hash with hidden fields was fetched.
    pub(super) has_hidden_fields: bool,
    /// Bytes of all strings and edits.
    bytes: usize,
    key_bytes: usize,
    /// Memory of the collections that commands have built, and of what clones and edits copy.
    tree_bytes: usize,
    carried: CarriedExpiries,
    /// The fetched collections that have changed. They are dropped after `keys`, so that a store
    /// which waits for them is left to free their nodes.
    garbage: Garbage,
}

/// The copy of one key.
struct Copied {
    /// Its expiry when it was fetched; `None` if it was missing.
    old_expiry: Option<u64>,
    item: Option<Item>,
    has_new_value: bool,
    /// A command has given it an item. `WATCH` must learn of that, even if the item is gone again.
    was_created: bool,
    /// The edits of its collection.
    edits: Vec<u8>,
    /// The address of the collection that was fetched, if that is worth renaming in place.
    old_address: Option<usize>,
    /// Bytes of that collection.
    old_bytes: usize,
    /// See [`Copies::count_rows`].
    row_bytes: u32,
    /// Its edits have made that collection larger.
    has_grown: bool,
    time: ShardTime,
    /// How much of the key was fetched.
    need: Need,
}

impl Copies {
    /// All keys were read within `fetch_ms`.
    pub(super) fn new(fetch_ms: u64) -> Self {
        let carried = CarriedExpiries::new(fetch_ms);
        Self {
            keys: KeyMap::default(),
            last: Cell::new(0),
            string_edits: StringEdits::Whole,
            has_hidden_fields: false,
            bytes: 0,
            key_bytes: 0,
            tree_bytes: 0,
            carried,
            garbage: Garbage::default(),
        }
    }

    /// More keys were read, and all within so many milliseconds.
    pub(super) const fn set_fetch_ms(&mut self, fetch_ms: u64) {
        self.carried.fetch_ms = fetch_ms;
    }

    /// Makes room for the copies of so many keys.
    pub(super) fn reserve(&mut self, count: usize) {
        self.keys.reserve(count);
    }

    /// Makes the copy of a key that has none yet.
    pub(super) fn add(&mut self, key: &[u8], found: &Found) {
        let Found { version, expires_at, time, .. } = *found;
        self.carried.insert(expires_at, time);
        self.bytes += found.value.len();
        self.key_bytes += key.len();
        let old_bytes = found.collection.as_ref().map_or(0, |it| it.bytes());
        let item = (version > 0).then(|| Item {
            pair: match &found.collection {
                Some(collection) => Pair::new(key, Value::Collection(collection.clone())),
                None => Pair::of_string(key, &found.value),
            },
            version: LogIndex::new(version.cast_unsigned()),
            expires_at,
            checksum: 0,
        });
        self.tree_bytes += item.as_ref().map_or(0, own_tree_bytes);
        self.has_hidden_fields |=
            found.collection.as_ref().is_some_and(|it| it.hidden_until() != 0);
        let old_expiry = item.is_some().then_some(expires_at);
        let (has_new_value, edits, has_grown) = (false, Vec::new(), false);
        let old_address = found
            .collection
            .as_ref()
            .filter(|it| is_worth_renaming(it))
            .and_then(Collection::address);
        let copied = Copied {
            old_expiry,
            item,
            has_new_value,
            was_created: false,
            edits,
            old_address,
            old_bytes,
            row_bytes: 0,
            has_grown,
            time,
            need: found.need,
        };
        self.last.set(self.keys.insert_full(key.into(), copied).0);
    }

    #[inline]
    fn index_of(&self, key: &[u8]) -> Option<usize> {
        if self.keys.get_index(self.last.get()).is_none_or(|(last, _)| **last != *key) {
            self.last.set(self.keys.get_index_of(key)?);
        }
        Some(self.last.get())
    }

    fn copy(&self, key: &[u8]) -> Option<&Copied> {
        self.index_of(key).map(|index| &self.keys[index])
    }

    /// Whether the copy of a key was made with at least so much of it.
    pub(super) fn has_at_least(&self, key: &[u8], need: Need) -> bool {
        self.copy(key).is_some_and(|copied| copied.need >= need)
    }

    /// The keys that have copies.
    pub(super) fn into_keys(self) -> Vec<Box<[u8]>> {
        self.keys.into_keys().collect()
    }

    /// The key and the item of a copy, in the order in which they were made.
    pub(super) fn nth(&self, index: usize) -> (&[u8], Option<&Item>) {
        let (key, copied) = self.keys.get_index(index).expect("there are so many copies");
        (key, copied.item.as_ref())
    }

    /// The item of a key, if it still has the value that was fetched, or edits of that.
    pub(super) fn original(&self, key: &[u8]) -> Option<&Item> {
        self.copy(key).filter(|copied| !copied.has_new_value)?.item.as_ref()
    }

    /// Takes the edits that were made since the last call, and tells whether the collection is
    /// larger than the fetched one.
    pub(super) fn take_edits(&mut self, key: &[u8]) -> (Vec<u8>, bool) {
        let copied = self.keys.get_mut(key).expect("it has a copy");
        self.bytes -= copied.edits.len();
        (std::mem::take(&mut copied.edits), copied.has_grown)
    }

    /// Records what a command has done to a remote collection at its leader.
    pub(super) fn replay(&mut self, key: &[u8], probed: &Probed) {
        let copied = self.keys.get_mut(key).expect("it has a copy");
        if let Some(item) = copied.item.as_mut().filter(|_| !probed.edits.is_empty()) {
            item.version = WRITTEN;
        }
        copied.edits.extend_from_slice(&probed.edits);
        self.bytes += probed.edits.len();
        copied.has_grown = probed.has_grown;
        copied.item.take_if(|_| !probed.exists);
    }

    pub(super) fn key_count(&self) -> usize {
        self.keys.len()
    }

    /// Bytes of all strings and edits.
    pub(super) const fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) const fn key_bytes(&self) -> usize {
        self.key_bytes
    }

    /// Memory of the trees of collections that only the copies have, about.
    pub(super) const fn tree_bytes(&self) -> usize {
        self.tree_bytes
    }

    /// Whether the key has a copy, whether it exists or not.
    pub(super) fn covers(&self, key: &[u8]) -> bool {
        self.index_of(key).is_some()
    }

    /// Whether the key has existed at any time of the pass.
    pub(super) fn has_existed(&self, key: &[u8]) -> bool {
        self.copy(key).is_some_and(Copied::has_existed)
    }

    pub(super) fn get(&self, key: &[u8]) -> Option<&Item> {
        self.copy(key)?.item.as_ref()
    }

    pub(super) fn insert(&mut self, item: Item) -> Option<Item> {
        let index = self.index_of(item.key()).expect("all keys were fetched");
        let old = self.remove_at(index);
        let copied = &mut self.keys[index];
        self.bytes += item.value().len();
        self.tree_bytes += own_tree_bytes(&item);
        (copied.item, copied.has_new_value, copied.was_created) = (Some(item), true, true);
        old
    }

    pub(super) fn remove(&mut self, key: &[u8]) -> Option<Item> {
        self.remove_at(self.index_of(key)?)
    }

    fn remove_at(&mut self, index: usize) -> Option<Item> {
        let copied = &mut self.keys[index];
        let old = copied.item.take()?;
        self.bytes -= old.value().len() + std::mem::take(&mut copied.row_bytes) as usize;
        self.tree_bytes = self.tree_bytes.saturating_sub(own_tree_bytes(&old));
        // The workspace's own collections are freed at once, however many it makes.
        if let Some(shared) = old.value().collection().filter(|it| it.is_shared()) {
            self.garbage.removed(shared);
        }
        Some(old)
    }

    /// As [`Bucket::edit_in`](crate::store::Bucket::edit_in).
    pub(super) fn edit<R>(
        &mut self,
        key: &[u8],
        kind: Kind,
        edit: impl FnOnce(&mut Editor<'_>) -> R,
    ) -> R {
        let index = self.index_of(key).expect("all keys were fetched");
        let copied = &mut self.keys[index];
        let item = copied.item.get_or_insert_with(|| {
            copied.has_new_value = true;
            Item::of_collection(key, Collection::new(kind), WRITTEN)
        });
        let before = copied.edits.len();
        let result = item.edit(WRITTEN, &mut self.garbage, Some(&mut copied.edits), edit);
        self.bytes += copied.edits.len() - before;
        self.tree_bytes += copied.edits.len() - before;
        copied.has_grown =
            item.value().collection().is_some_and(|it| it.bytes() > copied.old_bytes);
        copied.item.take_if(|item| item.is_emptied());
        copied.was_created |= copied.has_new_value && copied.item.is_some();
        result
    }

    /// Counts rows of a string that were written and are in no edit, up to the length of the
    /// string. So they fill a batch as one value would.
    pub(super) fn count_rows(&mut self, key: &[u8], bytes: usize) {
        let copied = self.keys.get_mut(key).expect("it has a copy");
        let len = copied.item.as_ref().map_or(0, |item| item.value().string_len());
        let added = bytes.min(len - copied.row_bytes as usize);
        copied.row_bytes += u32::try_from(added).expect("strings are bounded");
        self.bytes += added;
    }

    /// Changes the string of an existing key.
    pub(super) fn update<R>(
        &mut self,
        key: &[u8],
        change: impl FnOnce(&mut Item) -> R,
    ) -> Option<R> {
        let index = self.index_of(key)?;
        let copied = &mut self.keys[index];
        let item = copied.item.as_mut()?;
        self.bytes -= item.value().len();
        let result = change(item);
        self.bytes += item.value().len();
        copied.has_new_value = true;
        Some(result)
    }

    /// Changes an existing key, but not its value, which therefore need not be logged again.
    pub(super) fn update_metadata(&mut self, key: &[u8], change: impl FnOnce(&mut Item)) {
        if let Some(item) = self.index_of(key).and_then(|at| self.keys[at].item.as_mut()) {
            change(item);
        }
    }

    /// The Unix time from which a key's time to live counts, if that is one of those fetched.
    pub(super) fn expiry_source(&self, key: &[u8]) -> Option<u64> {
        self.copy(key)?.expiry_source(&self.carried)
    }

    /// The keys that have copies, and at most one change for each, with the renames first. With
    /// `keeps_rows`, edits come with their result.
    pub(super) fn into_changes(
        mut self,
        bucket_count: u16,
        keeps_rows: bool,
    ) -> (Vec<Box<[u8]>>, Vec<Change>) {
        let mut changes = self.take_renames(bucket_count);
        let mut keys = Vec::with_capacity(self.keys.len());
        changes.reserve(self.keys.len());
        for (key, copied) in std::mem::take(&mut self.keys) {
            changes.extend(copied.into_change(&key, &self.carried, keeps_rows));
            keys.push(key);
        }
        (keys, changes)
    }

    /// Finds the collections that have only got another key in their bucket, and need no copy.
    /// Renames take effect in one entry, so those that it does not hold are left to be copied.
    fn take_renames(&mut self, bucket_count: u16) -> Vec<Change> {
        let has_left = |it: &Copied| it.item.is_none() || it.has_new_value;
        let left = self.keys.iter().filter(|(_, it)| has_left(it));
        let mut sources: BTreeMap<_, _> =
            left.filter_map(|(key, it)| Some((it.old_address?, key.clone()))).collect();
        if sources.is_empty() {
            return Vec::new();
        }
        let (mut renames, mut emptied) = (Vec::new(), Vec::new());
        let mut room_bytes = effective(VALUE_BYTES_MAX);
        let bucket_of = |key: &[u8]| SlotId::of_key(key).bucket(bucket_count);
        for (key, copied) in self.keys.iter_mut().filter(|it| it.1.has_new_value) {
            let Some(item) = &copied.item else { continue };
            let Some(at) = item.value().collection().and_then(Collection::address) else {
                continue;
            };
            if sources.get(&at).is_some_and(|old| old != key && bucket_of(old) == bucket_of(key))
                && let Some(old) = sources.remove(&at)
                && let Some(left) = room_bytes.checked_sub(RENAME_BYTES + old.len() + key.len())
            {
                room_bytes = left;
                let header = copied.expiring(Op::RenameInSlot, &old, &self.carried);
                renames.push(Change::Command(header.encode(&[&old, key])));
                // Nothing else is to be logged for it.
                (copied.item, copied.old_expiry, copied.was_created) = (None, None, false);
                emptied.push(old);
            }
        }
        for old in emptied {
            self.keys.get_mut(&old).expect("it has a copy").old_expiry = None;
        }
        renames
    }
}

/// A rename needs an entry of its own or pieces, which is not worth it for a few rows.
fn is_worth_renaming(collection: &Collection) -> bool {
    let limits = StepLimits::current();
    collection.len() > limits.piece_items || collection.packed_bytes() > limits.piece_bytes
}

/// The memory of an item's collection, unless the store has that too.
fn own_tree_bytes(item: &Item) -> usize {
    let own = item.value().collection().filter(|it| !it.is_shared());
    own.map_or(0, |it| it.memory_bytes())
}

impl Copied {
    const fn has_existed(&self) -> bool {
        self.old_expiry.is_some() || self.was_created
    }

    fn expiry_source(&self, carried: &CarriedExpiries) -> Option<u64> {
        let expires_at = self.item.as_ref()?.expires_at;
        let is_own = self.old_expiry == Some(expires_at);
        carried.source(expires_at).map(|latest| if is_own { self.time.wall } else { latest })
    }

    /// The header of a part whose first key is `key`, with the expiry of this copy, which exists.
    fn expiring(&self, op: Op, key: &[u8], carried: &CarriedExpiries) -> Header {
        let header = Header::new(op, SlotId::of_key(key), WallMillis(0));
        match self.item.as_ref().map_or(0, |item| item.expires_at) {
            at @ LOG_TIME.. => {
                let (left, source) = (at - LOG_TIME, self.expiry_source(carried));
                match source.and_then(|source| carried.translate(left, source, self.time)) {
                    Some(end) => header.with_expiry(end.cast_signed()),
                    None => header.with_flags(TIMED).with_expiry(left.max(1).cast_signed()),
                }
            }
            at => header.with_expiry(at.cast_signed()),
        }
    }

    /// What makes the key equal to its copy.
    fn into_change(
        self,
        key: &[u8],
        carried: &CarriedExpiries,
        keeps_rows: bool,
    ) -> Option<Change> {
        let header = |op| Header::new(op, SlotId::of_key(key), WallMillis(0));
        let Some(item) = &self.item else {
            return self.has_existed().then(|| Change::Command(header(Op::Del).encode(&[key])));
        };
        if !self.has_new_value && self.edits.is_empty() {
            let op = if item.expires_at == 0 { Op::Persist } else { Op::Expire };
            let change = || Change::Command(self.expiring(op, key, carried).encode(&[key]));
            return (item.version == WRITTEN).then(change);
        }
        let writing = |op| match self.old_expiry == Some(item.expires_at) {
            true => header(op).with_flags(set::KEEP_TTL),
            false => self.expiring(op, key, carried),
        };
        let collection = match item.value() {
            ValueRef::Memory(value) => {
                return Some(Change::Command(writing(Op::Set).encode(&[key, value])));
            }
            ValueRef::Collection(collection) => collection,
            ValueRef::Log(_) | ValueRef::Missing(_) => unreachable!("copies are in memory"),
        };
        let grows = self.has_grown || collection.bytes() > self.old_bytes;
        let grows = u8::from(grows) * splice::GROWS;
        let header = writing(Op::Splice).with_flags(collection.kind() as u8 | grows);
        // It is new, or shorter than its edits. Of a remote one there are only the edits.
        let is_whole = !collection.is_empty()
            && (self.has_new_value || collection.packed_bytes() < self.edits.len());
        let rows = match is_whole {
            true => Rows::Whole(collection.clone()),
            false => {
                let keeps = keeps_rows && !collection.is_empty();
                Rows::Edits(self.edits, keeps.then(|| collection.clone()))
            }
        };
        Some(Change::Splice(header, key.into(), rows))
    }
}
