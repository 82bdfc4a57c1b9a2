//! The index entry of a key. It holds the location of the value, or the value itself if that is
//! small.

use coracle_raft::{LogIndex, Payload};

use crate::planted::{Bug, planted};
use crate::store::clock::LogClock;
use crate::store::collection::{Collection, Editor, Garbage};
use crate::store::pair::{Pair, Value, ValueRef};
use crate::values::located::{Located, Wanted};
use crate::values::record::ValueRecord;
use crate::{BucketId, Slice};

/// Values up to this size are kept in the index.
pub(crate) const SMALL_VALUE_BYTES: usize = 64;

/// The index entry of a key.
#[derive(Clone, Debug)]
pub(crate) struct Item {
    pub(crate) pair: Pair,
    /// Index of the entry that last changed it.
    pub(crate) version: LogIndex,
    /// Its expiry by the log clock, see [`LogClock::is_past`].
    pub(crate) expires_at: u64,
    /// The checksums of all commands that made the value, folded: equal on all replicas, wherever
    /// each of them keeps the bytes.
    pub(crate) checksum: u32,
}

// The size class of the allocator that `Totals` counts on.
const _: () = assert!(size_of::<Item>() == 80);

impl Item {
    #[inline]
    pub(crate) fn key(&self) -> &[u8] {
        self.pair.key()
    }

    #[inline]
    pub(crate) fn value(&self) -> ValueRef<'_> {
        self.pair.value()
    }

    /// A key with a collection, and without an expiry.
    pub(crate) fn of_collection(key: &[u8], collection: Collection, version: LogIndex) -> Self {
        let value = Value::Collection(collection);
        Self { pair: Pair::new(key, value), version, expires_at: 0, checksum: 0 }
    }

    /// Edits its collection, and sets the version if a row changes. Panics if it has a string.
    pub(crate) fn edit<R>(
        &mut self,
        version: LogIndex,
        garbage: &mut Garbage,
        edits: Option<&mut Vec<u8>>,
        edit: impl FnOnce(&mut Editor<'_>) -> R,
    ) -> R {
        let collection = self.pair.collection_mut().expect("the type was checked");
        let hidden_until = collection.hidden_until();
        let mut editor = Editor::new(collection, garbage, edits);
        let result = edit(&mut editor);
        if hidden_until != 0 {
            editor.hide_until(hidden_until.max(editor.hidden_until()));
        }
        if editor.is_changed() && !planted(Bug::EditKeepsVersion) {
            self.version = version;
        }
        result
    }

    /// Puts another collection in place of its own, and returns that.
    pub(crate) fn replace_rows(&mut self, rows: Collection) -> Collection {
        std::mem::replace(self.pair.collection_mut().expect("the type was checked"), rows)
    }

    /// Whether it has a collection without rows, so that the key must not exist.
    pub(crate) fn is_emptied(&self) -> bool {
        self.value().collection().is_some_and(|it| it.is_empty())
    }

    /// The request to read its value, which is at `located`.
    pub(crate) fn wanted(&self, located: Located) -> Wanted {
        Wanted { key: self.key().into(), located, checksum: self.checksum }
    }

    /// Its value in a record's payload; `None` if that holds another one.
    #[inline]
    pub(crate) fn slice(&self, payload: &Payload) -> Option<Slice> {
        self.value().located()?.slice(self.key(), self.checksum, payload)
    }

    /// The payload of a record that holds its value on its own.
    pub(crate) fn to_record(&self, bucket: BucketId, value: &[u8]) -> Payload {
        let (key, version, checksum) = (self.key(), self.version, self.checksum);
        ValueRecord { bucket, checksum, version, key, value }.encode()
    }

    pub(crate) const fn is_expired(&self, clock: LogClock) -> bool {
        clock.is_past(self.expires_at)
    }

    /// Whether it is expired, or a hash all of whose fields are due.
    #[inline]
    pub(crate) fn has_ended(&self, clock: LogClock) -> bool {
        self.is_expired(clock)
            || self.value().collection().is_some_and(|it| it.are_all_fields_due(clock.wall()))
    }

    /// See [`Collection::first_field_time`].
    #[inline]
    pub(crate) fn first_field_time(&self) -> u64 {
        self.value().collection().map_or(0, Collection::first_field_time)
    }

    /// See [`Collection::hidden_until`].
    #[inline]
    pub(crate) fn hidden_until(&self) -> u64 {
        self.value().collection().map_or(0, Collection::hidden_until)
    }

    /// Whether it is a hash with a field that is not hidden, and whose time is not after `now_ms`.
    #[inline]
    pub(crate) fn has_due_fields(&self, now_ms: u64) -> bool {
        (1..=now_ms).contains(&self.value().collection().map_or(0, Collection::first_visible_time))
    }
}
