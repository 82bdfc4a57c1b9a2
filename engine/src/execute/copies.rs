//! A coordinator's copies of keys, and the changes that make the keys equal to them.

use std::collections::BTreeMap;
use std::sync::Arc;

use coracle_raft::LogIndex;

use crate::command::encoding::{Header, Op};
use crate::command::flags::{TIMED, set, splice};
use crate::command::tiny_limits::effective;
use crate::command::{COMMAND_BYTES_MAX, Command};
use crate::execute::carried_expiry::{CarriedExpiries, ShardTime};
use crate::execute::fetch::{Found, Probed};
use crate::store::collection::edit_from_nothing;
use crate::store::{Collection, Editor, Garbage, Item, Kind, LOG_TIME, Pair, Value, ValueRef};
use crate::{Reply, SlotId, WallMillis};

/// The version of a copy that a command has changed. No log entry has this index.
pub(super) const WRITTEN: LogIndex = LogIndex::new(i64::MAX as u64);

/// Most bytes of strings and edits in a workspace, and of the collections that it writes whole.
pub(super) const BYTES_MAX: usize = 32 << 20;

/// The copies of the keys that a pass has touched. Their values are in memory.
pub(super) struct Copies {
    keys: BTreeMap<Box<[u8]>, Copied>,
    /// Bytes of all strings and edits.
    bytes: usize,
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
    /// The edits of its collection.
    edits: Vec<u8>,
    /// Bytes of the collection that was fetched.
    old_bytes: usize,
    /// Its edits have made that collection larger.
    has_grown: bool,
    time: ShardTime,
}

impl Copies {
    /// All keys were read within `fetch_ms`.
    pub(super) fn new(fetch_ms: u64) -> Self {
        let carried = CarriedExpiries::new(fetch_ms);
        Self { keys: BTreeMap::new(), bytes: 0, carried, garbage: Garbage::default() }
    }

    /// Makes the copy of a key that has none yet.
    pub(super) fn add(&mut self, key: &[u8], found: &Found) {
        let Found { version, expires_at, time, .. } = *found;
        self.carried.insert(expires_at, time);
        self.bytes += found.value.len();
        let old_bytes = found.collection.as_ref().map_or(0, |it| it.bytes());
        let item = (version > 0).then(|| Item {
            pair: match &found.collection {
                Some(collection) => Pair::new(key, Value::Collection(Arc::clone(collection))),
                None => Pair::of_string(key, &found.value),
            },
            version: LogIndex::new(version.cast_unsigned()),
            expires_at,
            checksum: 0,
        });
        let old_expiry = item.is_some().then_some(expires_at);
        let (has_new_value, edits, has_grown) = (false, Vec::new(), false);
        let copied = Copied { old_expiry, item, has_new_value, edits, old_bytes, has_grown, time };
        self.keys.insert(key.into(), copied);
    }

    /// The keys that have copies.
    pub(super) fn into_keys(self) -> Vec<Box<[u8]>> {
        self.keys.into_keys().collect()
    }

    /// The keys that commands have changed, and whether each exists.
    pub(super) fn written(&self) -> impl Iterator<Item = (&[u8], bool)> {
        self.keys.iter().filter_map(|(key, copied)| match &copied.item {
            Some(item) => (item.version == WRITTEN).then_some((&**key, true)),
            None => copied.old_expiry.map(|_| (&**key, false)),
        })
    }

    /// The item of a key, if it still has the value that was fetched, or edits of that.
    pub(super) fn original(&self, key: &[u8]) -> Option<&Item> {
        self.keys.get(key).filter(|copied| !copied.has_new_value)?.item.as_ref()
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

    /// Whether the key has a copy, whether it exists or not.
    pub(super) fn covers(&self, key: &[u8]) -> bool {
        self.keys.contains_key(key)
    }

    pub(super) fn get(&self, key: &[u8]) -> Option<&Item> {
        self.keys.get(key)?.item.as_ref()
    }

    pub(super) fn insert(&mut self, item: Item) -> Option<Item> {
        let old = self.remove(item.key());
        let copied = self.keys.get_mut(item.key()).expect("all keys were fetched");
        self.bytes += item.value().len();
        (copied.item, copied.has_new_value) = (Some(item), true);
        old
    }

    pub(super) fn remove(&mut self, key: &[u8]) -> Option<Item> {
        let old = self.keys.get_mut(key)?.item.take()?;
        self.bytes -= old.value().len();
        // The workspace's own collections are freed at once, however many it makes.
        if let Some(shared) = old.value().collection().filter(|it| Arc::strong_count(it) > 1) {
            self.garbage.removed(shared);
        }
        Some(old)
    }

    /// As [`Bucket::edit`](crate::store::Bucket::edit).
    pub(super) fn edit<R>(
        &mut self,
        key: &[u8],
        kind: Kind,
        edit: impl FnOnce(&mut Editor<'_>) -> R,
    ) -> R {
        let copied = self.keys.get_mut(key).expect("all keys were fetched");
        let item = copied.item.get_or_insert_with(|| {
            copied.has_new_value = true;
            Item::of_collection(key, Collection::new(kind), WRITTEN)
        });
        let before = copied.edits.len();
        let result = item.edit(WRITTEN, &mut self.garbage, Some(&mut copied.edits), edit);
        self.bytes += copied.edits.len() - before;
        copied.has_grown =
            item.value().collection().is_some_and(|it| it.bytes() > copied.old_bytes);
        copied.item.take_if(|item| item.is_emptied());
        result
    }

    /// Changes the string of an existing key.
    pub(super) fn update<R>(
        &mut self,
        key: &[u8],
        change: impl FnOnce(&mut Item) -> R,
    ) -> Option<R> {
        let copied = self.keys.get_mut(key)?;
        let item = copied.item.as_mut()?;
        self.bytes -= item.value().len();
        let result = change(item);
        self.bytes += item.value().len();
        copied.has_new_value = true;
        Some(result)
    }

    /// Changes an existing key, but not its value, which therefore need not be logged again.
    pub(super) fn update_metadata(&mut self, key: &[u8], change: impl FnOnce(&mut Item)) {
        if let Some(item) = self.keys.get_mut(key).and_then(|copied| copied.item.as_mut()) {
            change(item);
        }
    }

    /// The Unix time from which a key's time to live counts, if that is one of those fetched.
    pub(super) fn expiry_source(&self, key: &[u8]) -> Option<u64> {
        self.keys.get(key)?.expiry_source(&self.carried)
    }

    /// At most one command for each key, see [`crate::command::two_phase`]. The error is the reply
    /// to the client.
    pub(super) fn changes(&self) -> Result<Vec<Command>, Reply> {
        // Before anything is copied: a renamed collection may have any size.
        let sizes = self.keys.values().filter_map(Copied::whole).map(Collection::packed_bytes);
        if sizes.clone().any(|bytes| bytes > effective(COMMAND_BYTES_MAX))
            || sizes.sum::<usize>() > effective(BYTES_MAX)
        {
            return Err(Reply::Error(format!(
                "ERR not executed: a collection that is renamed, copied or stored as a result may \
                 have {COMMAND_BYTES_MAX} bytes, and all of one transaction {BYTES_MAX}; build it \
                 in parts"
            )));
        }
        Ok(self.keys.iter().filter_map(|(key, copied)| copied.change(key, &self.carried)).collect())
    }
}

impl Copied {
    /// Its collection, if that is logged whole: it is new, or shorter than its edits.
    fn whole(&self) -> Option<&Collection> {
        // Of a remote one there are only the edits.
        let collection = self.item.as_ref()?.value().collection().filter(|it| !it.is_empty())?;
        (self.has_new_value || collection.packed_bytes() < self.edits.len()).then_some(collection)
    }

    fn expiry_source(&self, carried: &CarriedExpiries) -> Option<u64> {
        let expires_at = self.item.as_ref()?.expires_at;
        let is_own = self.old_expiry == Some(expires_at);
        carried.source(expires_at).map(|latest| if is_own { self.time.wall } else { latest })
    }

    /// The command that makes the key equal to its copy.
    fn change(&self, key: &[u8], carried: &CarriedExpiries) -> Option<Command> {
        let header = |op| Header::new(op, SlotId::of_key(key), WallMillis(0));
        let Some(item) = &self.item else {
            return self.old_expiry.map(|_| header(Op::Del).encode(&[key]));
        };
        let expiring = |op| match item.expires_at {
            LOG_TIME.. => {
                let (left, source) = (item.expires_at - LOG_TIME, self.expiry_source(carried));
                match source.and_then(|source| carried.translate(left, source, self.time)) {
                    Some(end) => header(op).with_expiry(end.cast_signed()),
                    None => header(op).with_flags(TIMED).with_expiry(left.max(1).cast_signed()),
                }
            }
            at => header(op).with_expiry(at.cast_signed()),
        };
        if !self.has_new_value && self.edits.is_empty() {
            let op = if item.expires_at == 0 { Op::Persist } else { Op::Expire };
            return (item.version == WRITTEN).then(|| expiring(op).encode(&[key]));
        }
        let writing = |op| match self.old_expiry == Some(item.expires_at) {
            true => header(op).with_flags(set::KEEP_TTL),
            false => expiring(op),
        };
        let collection = match item.value() {
            ValueRef::Memory(value) => return Some(writing(Op::Set).encode(&[key, value])),
            ValueRef::Collection(collection) => collection,
            ValueRef::Log(_) | ValueRef::Missing(_) => unreachable!("copies are in memory"),
        };
        let grows = self.has_grown || collection.bytes() > self.old_bytes;
        let grows = u8::from(grows) * splice::GROWS;
        let header = writing(Op::Splice).with_flags(collection.kind() as u8 | grows);
        Some(match self.whole() {
            Some(all) => {
                header.with_flags(splice::REPLACES).encode(&[key, &edit_from_nothing(all)])
            }
            None => header.encode(&[key, &self.edits]),
        })
    }
}
