//! The index entry of a key. It holds the location of the value, or the value itself if that is
//! small.

use std::sync::Arc;

use coracle_raft::{LogIndex, Payload};

use crate::BucketId;
use crate::planted::{Bug, planted};
use crate::store::clock::LogClock;
use crate::store::collection::{Collection, Editor, Garbage};
use crate::values::located::Located;
use crate::values::record::ValueRecord;

/// Values up to this size are kept in the index.
pub(crate) const SMALL_VALUE_BYTES: usize = 64;
/// Longer keys have an allocation of their own.
const INLINE_KEY_BYTES: usize = 22;

/// A key; short ones are stored inline.
#[derive(Clone, Debug)]
pub(crate) enum Key {
    Inline(u8, [u8; INLINE_KEY_BYTES]),
    Heap(Box<[u8]>),
}

impl Key {
    pub(crate) fn new(bytes: &[u8]) -> Self {
        if bytes.len() > INLINE_KEY_BYTES {
            return Self::Heap(bytes.into());
        }
        let mut inline = [0; INLINE_KEY_BYTES];
        inline[..bytes.len()].copy_from_slice(bytes);
        Self::Inline(bytes.len() as u8, inline)
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        match self {
            Self::Inline(len, bytes) => &bytes[..usize::from(*len)],
            Self::Heap(bytes) => bytes,
        }
    }

    /// Bytes beside the item itself.
    pub(crate) const fn heap_bytes(len: usize) -> usize {
        if len > INLINE_KEY_BYTES { len } else { 0 }
    }
}

/// The bytes of a string or their location, or a collection.
#[derive(Clone, Debug)]
pub(crate) enum Value {
    /// Small, or computed and not written out yet.
    Memory(Vec<u8>),
    /// In the log.
    Log(Located),
    /// Unknown here for now, see [`crate::group::missing_values`]; the length is known, and is that
    /// of a long value.
    Missing(u32),
    /// Always in memory.
    Collection(Arc<Collection>),
}

impl Value {
    /// The length of a string; 0 for a collection.
    pub(crate) const fn len(&self) -> usize {
        match self {
            Self::Memory(bytes) => bytes.len(),
            Self::Log(located) => located.len as usize,
            Self::Missing(len) => *len as usize,
            Self::Collection(_) => 0,
        }
    }

    pub(crate) const fn located(&self) -> Option<Located> {
        match self {
            Self::Memory(_) | Self::Missing(_) | Self::Collection(_) => None,
            Self::Log(located) => Some(*located),
        }
    }

    #[inline]
    pub(crate) const fn collection(&self) -> Option<&Arc<Collection>> {
        match self {
            Self::Collection(collection) => Some(collection),
            Self::Memory(_) | Self::Log(_) | Self::Missing(_) => None,
        }
    }

    /// Bytes of a string that are in memory.
    pub(crate) const fn memory_bytes(&self) -> usize {
        match self {
            Self::Memory(bytes) => bytes.len(),
            Self::Log(_) | Self::Missing(_) | Self::Collection(_) => 0,
        }
    }

    /// Whether its bytes are unknown to this replica.
    pub(crate) const fn is_missing(&self) -> bool {
        matches!(self, Self::Missing(_))
    }

    /// Whether it is dirty: in memory, and to be written to the log.
    pub(crate) const fn is_dirty(&self) -> bool {
        self.memory_bytes() > SMALL_VALUE_BYTES
    }
}

/// The index entry of a key.
#[derive(Clone, Debug)]
pub(crate) struct Item {
    pub(crate) key: Key,
    pub(crate) value: Value,
    /// Index of the entry that last changed it.
    pub(crate) version: LogIndex,
    /// Its expiry by the log clock, see [`LogClock::is_past`].
    pub(crate) expires_at: u64,
    /// The checksums of all commands that made the value, folded: equal on all replicas, wherever
    /// each of them keeps the bytes.
    pub(crate) checksum: u32,
}

impl Item {
    /// A key with a collection, and without an expiry.
    pub(crate) fn of_collection(key: &[u8], collection: Collection, version: LogIndex) -> Self {
        let value = Value::Collection(Arc::new(collection));
        Self { key: Key::new(key), value, version, expires_at: 0, checksum: 0 }
    }

    /// Edits its collection, and sets the version if a row changes. Panics if it has a string.
    pub(crate) fn edit<R>(
        &mut self,
        version: LogIndex,
        garbage: &mut Garbage,
        edits: Option<&mut Vec<u8>>,
        edit: impl FnOnce(&mut Editor<'_>) -> R,
    ) -> R {
        let Value::Collection(collection) = &mut self.value else {
            unreachable!("the type was checked")
        };
        let mut editor = Editor::new(collection, garbage, edits);
        let result = edit(&mut editor);
        if editor.is_changed() && !planted(Bug::EditKeepsVersion) {
            self.version = version;
        }
        result
    }

    /// Whether it has a collection without rows, so that the key must not exist.
    pub(crate) fn is_emptied(&self) -> bool {
        self.value.collection().is_some_and(|it| it.is_empty())
    }

    /// The payload of a record that holds its value on its own.
    pub(crate) fn to_record(&self, bucket: BucketId, value: &[u8]) -> Payload {
        let (key, version, checksum) = (self.key.bytes(), self.version, self.checksum);
        ValueRecord { bucket, checksum, version, key, value }.encode()
    }

    pub(crate) const fn is_expired(&self, clock: LogClock) -> bool {
        clock.is_past(self.expires_at)
    }
}
