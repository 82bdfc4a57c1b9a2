//! Memory accounting and key counts.

use crate::planted::{Bug, planted};
use crate::store::backlog::Backlog;
use crate::store::collection::SHORT_LEAF_BYTES;
use crate::store::item::{Item, SMALL_VALUE_BYTES};

/// What an item costs beside a key and a value that do not fit into it: its allocation and its
/// entry in the table.
const ITEM_BYTES: usize = 96;
/// What an expiry costs beside a second copy of the key.
const EXPIRY_BYTES: usize = 48;
/// What a value that is to be written out costs beside a second copy of the key.
const DIRTY_BYTES: usize = 32;
/// Strings up to this length are not looked up to estimate the size of a reply.
pub(crate) const SHORT_BYTES: usize = 8 << 10;
const _: () = assert!(SMALL_VALUE_BYTES <= SHORT_BYTES, "no small string counts as long");

/// The sizes and counts of a bucket, or their sums. They are aligned for vector instructions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[repr(C, align(16))]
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
    /// Hashes with fields that expire.
    pub(crate) timed_hashes: usize,
    /// Strings above [`SHORT_BYTES`]. Without any, no key is looked at to estimate a reply.
    pub(crate) long: usize,
    /// Bytes of [`Tables`](super::Tables); they are a part of `memory`.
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
    #[inline]
    pub(super) fn add(&mut self, item: &Item) {
        self.count(item, |sum, cost| *sum += cost);
    }

    #[inline]
    pub(super) fn subtract(&mut self, item: &Item) {
        self.count(item, |sum, cost| *sum -= cost);
    }

    /// Updates a sum for a bucket whose totals changed from `before` to `after`.
    #[inline(always)]
    pub(crate) fn exchange(&mut self, before: &Self, after: &Self) {
        self.combine(before, usize::wrapping_sub);
        self.combine(after, usize::wrapping_add);
        // A bucket that comes in place of another starts counting at zero.
        self.expired += after.expired.saturating_sub(before.expired);
    }

    /// Adds the sizes of a bucket to a sum, or takes them out. That leaves `expired`.
    ///
    /// They were checked for overflow item by item. Without checks, vector instructions do this.
    #[inline(always)]
    pub(super) fn combine(&mut self, other: &Self, with: impl Fn(usize, usize) -> usize) {
        macro_rules! combine {
            ($($field:ident),*) => {$(self.$field = with(self.$field, other.$field);)*};
        }
        combine!(memory, dirty, data, collections, keys, expiring, timed_hashes, long);
        combine!(tables, staged, prepared, finishing, databases);
        self.backlog.0 = std::array::from_fn(|at| with(self.backlog.0[at], other.backlog.0[at]));
    }

    /// Whether any key or field expires.
    pub(crate) const fn has_expiries(&self) -> bool {
        self.expiring > 0 || self.timed_hashes > 0
    }

    pub(crate) fn of(item: &Item) -> Self {
        let mut totals = Self::default();
        totals.add(item);
        totals
    }

    /// Has `change` add or subtract each cost of an item.
    #[inline(always)]
    fn count(&mut self, item: &Item, change: impl Fn(&mut usize, usize)) {
        change(&mut self.keys, 1);
        match item.pair.string_sizes() {
            Some((key, len @ ..=SMALL_VALUE_BYTES, heap)) if item.expires_at == 0 => {
                change(&mut self.data, key + len);
                change(&mut self.memory, ITEM_BYTES + heap);
            }
            _ => self.count_other(item, change),
        }
    }

    /// The rest of that for any item but a small string without an expiry.
    #[inline(never)]
    fn count_other(&mut self, item: &Item, change: impl Fn(&mut usize, usize)) {
        let (mut memory, value) = (Self::index_bytes(item), item.value());
        change(&mut self.expiring, usize::from(item.expires_at != 0));
        change(&mut self.data, item.key().len() + value.len());
        if let Some(collection) = value.collection() {
            memory += collection.memory_bytes();
            if collection.has_field_times() {
                memory += EXPIRY_BYTES + item.key().len();
                change(&mut self.timed_hashes, 1);
            }
            change(&mut self.data, collection.packed_bytes());
            change(&mut self.collections, collection.packed_bytes());
            let backlog = Backlog::of(collection, memory);
            self.backlog.0.iter_mut().zip(backlog.0).for_each(|(sum, cost)| change(sum, cost));
        } else if value.is_dirty() {
            memory += value.len() + DIRTY_BYTES + item.key().len();
            change(&mut self.dirty, value.len());
        } else {
            memory += item.pair.string_heap_bytes();
        }
        change(&mut self.memory, memory);
        change(&mut self.long, usize::from(value.string_len() > SHORT_BYTES));
    }

    /// About how many bytes a checkpoint copies of a bucket: all but the rows of collections that
    /// cannot be short, with shorter items.
    pub(crate) const fn checkpoint_copy_bytes(&self) -> usize {
        let rows = self.collections.saturating_sub(self.keys * SHORT_LEAF_BYTES);
        let shared = rows / 4 * 5 + self.staged;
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
    #[inline]
    pub(crate) fn index_bytes(item: &Item) -> usize {
        let key = item.key().len();
        let expiry = if item.expires_at == 0 { 0 } else { EXPIRY_BYTES + key };
        ITEM_BYTES + item.pair.key_heap_bytes() + expiry
    }
}
