//! Memory accounting and key counts.

use crate::planted::{Bug, planted};
use crate::store::backlog::Backlog;
use crate::store::item::Item;

/// What an item costs beside a key and a value that do not fit into it: its allocation and its
/// entry in the table.
const ITEM_BYTES: usize = 96;
/// What an expiry costs beside a second copy of the key.
const EXPIRY_BYTES: usize = 48;
/// What a value that is to be written out costs beside a second copy of the key.
const DIRTY_BYTES: usize = 32;
/// Strings up to this length are not looked up to estimate the size of a reply.
pub(crate) const SHORT_BYTES: usize = 8 << 10;

/// The sizes and counts of a bucket, or their sums.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Totals {
    /// Bytes of memory.
    pub(crate) memory: usize,
    /// Bytes of values in memory that are to be written out.
    pub(crate) dirty: usize,
    /// Bytes of keys and values, wherever they are: equal on all replicas.
    pub(crate) data: usize,
    /// Bytes of the rows of collections, as a checkpoint has them; they are a part of `data`.
    pub(crate) collections: usize,
    pub(crate) backlog: Backlog,
    pub(crate) keys: usize,
    /// Keys with an expiry.
    pub(crate) expiring: usize,
    /// Strings above [`SHORT_BYTES`]. Without any, no key is looked at to estimate a reply.
    pub(crate) long: usize,
    /// Bytes of sessions and transactions; they are a part of `memory`.
    pub(crate) tables: usize,
    /// Bytes of staged transactions; they are a part of `memory`, and not of `tables`.
    pub(crate) staged: usize,
    /// Prepared and staged transactions; one counts in each bucket that it has locks in.
    pub(crate) prepared: usize,
    /// The staged ones among them that have their outcome.
    pub(crate) finishing: usize,
    /// Databases in use beside database 0; one counts in each bucket that it has tables in.
    pub(crate) databases: usize,
    /// Keys removed because they were due, by every way this replica has applied.
    pub(crate) expired: u64,
}

impl Totals {
    pub(super) fn add(&mut self, item: &Item) {
        let cost = Self::of(item);
        self.memory += cost.memory;
        self.dirty += cost.dirty;
        self.data += cost.data;
        self.collections += cost.collections;
        self.backlog.exchange(Backlog::default(), cost.backlog);
        self.keys += 1;
        self.expiring += cost.expiring;
        self.long += cost.long;
    }

    pub(super) fn subtract(&mut self, item: &Item) {
        let cost = Self::of(item);
        self.memory -= cost.memory;
        self.dirty -= cost.dirty;
        self.data -= cost.data;
        self.collections -= cost.collections;
        self.backlog.exchange(cost.backlog, Backlog::default());
        self.keys -= 1;
        self.expiring -= cost.expiring;
        self.long -= cost.long;
    }

    /// Updates a sum for a bucket whose totals changed from `before` to `after`.
    pub(crate) fn exchange(&mut self, before: Self, after: Self) {
        self.memory = self.memory - before.memory + after.memory;
        self.dirty = self.dirty - before.dirty + after.dirty;
        self.data = self.data - before.data + after.data;
        self.collections = self.collections - before.collections + after.collections;
        self.backlog.exchange(before.backlog, after.backlog);
        self.keys = self.keys - before.keys + after.keys;
        self.expiring = self.expiring - before.expiring + after.expiring;
        self.long = self.long - before.long + after.long;
        self.tables = self.tables - before.tables + after.tables;
        self.prepared = self.prepared - before.prepared + after.prepared;
        self.staged = self.staged - before.staged + after.staged;
        self.finishing = self.finishing - before.finishing + after.finishing;
        self.databases = self.databases - before.databases + after.databases;
        // A bucket that comes in place of another starts counting at zero.
        self.expired += after.expired.saturating_sub(before.expired);
    }

    #[inline]
    pub(crate) fn of(item: &Item) -> Self {
        let (key, value) = (item.key().len(), item.value());
        let (dirty, listed) =
            if value.is_dirty() { (value.len(), DIRTY_BYTES + key) } else { (0, 0) };
        let (held, collections) = match value.collection() {
            Some(collection) => (collection.memory_bytes(), collection.packed_bytes()),
            None => (item.pair.string_heap_bytes(), 0),
        };
        let (memory, data) =
            (Self::index_bytes(item) + held + listed, key + value.len() + collections);
        let expiring = usize::from(item.expires_at != 0);
        let long = usize::from(value.string_len() > SHORT_BYTES);
        let backlog = value.collection().map(|it| Backlog::of(it, memory)).unwrap_or_default();
        Self {
            memory,
            dirty,
            data,
            collections,
            backlog,
            keys: 1,
            expiring,
            long,
            ..Self::default()
        }
    }

    /// About how many bytes a checkpoint copies of a bucket: all but the rows of collections, with
    /// shorter items.
    pub(crate) const fn checkpoint_copy_bytes(&self) -> usize {
        let shared = self.collections / 4 * 5 + self.staged;
        self.memory.saturating_sub(shared + self.keys * (ITEM_BYTES / 3))
    }

    /// Bytes of memory that a view's copy of an item takes. The rows of a large collection are
    /// shared with the bucket, or count as [`Garbage`](crate::store::Garbage).
    pub(super) fn saved_bytes(item: &Item) -> usize {
        match item.value().collection() {
            Some(collection) if collection.is_large() && !planted(Bug::CloneCountedTwice) => {
                Self::index_bytes(item)
            }
            _ => Self::of(item).memory,
        }
    }

    /// Bytes of memory that an item takes without its value.
    pub(crate) fn index_bytes(item: &Item) -> usize {
        let key = item.key().len();
        let expiry = if item.expires_at == 0 { 0 } else { EXPIRY_BYTES + key };
        ITEM_BYTES + item.pair.key_heap_bytes() + expiry
    }
}
