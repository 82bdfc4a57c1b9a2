//! The rows of a collection in their order, for reading.

use std::fmt;
use std::ops::Range;

use crate::store::collection::encoding::take_row;
use crate::store::collection::field_times::is_time_row;
use crate::store::collection::kind::Kind;
use crate::store::collection::leaf::Packed;
use crate::store::collection::root::{Head, Root};
use crate::store::collection::tree::{Change, Summary};

/// What a collection counts beside its rows: the headers of its first nodes.
const COLLECTION_BYTES: usize = 80;
/// Rows that are put into a tree at once when it is built.
const BATCH_ROWS: usize = 4096;
/// What a string of a stream's entry adds to a reply. In its row it may take a single byte.
pub(crate) const STRING_WEIGHT: usize = 16;

/// A sequence of rows. A clone takes constant time. No key holds an empty one.
#[derive(Clone)]
pub(crate) struct Collection {
    pub(super) root: Root,
}

impl fmt::Debug for Collection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}({:?})", self.kind(), self.summary())
    }
}

/// By type and checksum.
impl PartialEq for Collection {
    fn eq(&self, other: &Self) -> bool {
        (self.kind(), self.summary()) == (other.kind(), other.summary())
    }
}

impl Eq for Collection {}

impl Collection {
    pub(crate) const fn new(kind: Kind) -> Self {
        Self { root: Root::empty(Head { kind, has_field_times: false, row_weight_max: 0 }) }
    }

    /// Moves the leaf with this rank to a new allocation. Returns where the next leaf begins.
    pub(crate) fn reallocate(&mut self, rank: usize) -> Option<usize> {
        self.root.reallocate(rank)
    }

    /// What a missing key stands for.
    pub(crate) fn empty(kind: Kind) -> &'static Self {
        static EMPTY: [Collection; 6] = [
            Collection::new(Kind::Hash),
            Collection::new(Kind::List),
            Collection::new(Kind::Set),
            Collection::new(Kind::SortedSet),
            Collection::new(Kind::Stream),
            Collection::new(Kind::String),
        ];
        &EMPTY[kind as usize - 1]
    }

    /// The rows must come in their final order.
    pub(crate) fn from_rows(kind: Kind, rows: impl IntoIterator<Item = impl AsRef<[u8]>>) -> Self {
        let (mut collection, mut rows) = (Self::new(kind), rows.into_iter().peekable());
        while rows.peek().is_some() {
            let batch: Vec<_> = rows.by_ref().take(BATCH_ROWS).collect();
            let (batch, end) = (Vec::from_iter(batch.iter().map(AsRef::as_ref)), collection.len());
            collection.splice(end..end, &batch, &mut Change::new());
        }
        collection
    }

    pub(crate) const fn kind(&self) -> Kind {
        self.root.head().kind
    }

    /// Whether it is a hash with [times](super::field_times).
    #[inline]
    pub(crate) const fn has_field_times(&self) -> bool {
        self.root.head().has_field_times
    }

    /// The number of rows.
    #[inline]
    pub(crate) fn len(&self) -> usize {
        self.summary().rows
    }

    pub(crate) const fn is_empty(&self) -> bool {
        matches!(self.root, Root::Branch { tree: None, .. })
    }

    /// Bytes of all rows.
    #[inline]
    pub(crate) fn bytes(&self) -> usize {
        self.summary().bytes
    }

    /// Bytes of all rows with their lengths, as they are stored or sent, about.
    #[inline]
    pub(crate) fn packed_bytes(&self) -> usize {
        self.summary().packed_bytes()
    }

    /// No row takes more bytes in a reply, apart from a fixed overhead. Rows that were removed may
    /// still count, so it differs between replicas, and no result may depend on it.
    pub(crate) const fn row_weight_max(&self) -> usize {
        self.root.head().row_weight_max as usize
    }

    /// An estimate of its memory, the same on every replica.
    #[inline]
    pub(crate) fn memory_bytes(&self) -> usize {
        COLLECTION_BYTES + self.summary().memory_bytes()
    }

    /// The sum of its rows' checksums.
    #[inline]
    pub(crate) fn checksum(&self) -> u64 {
        self.summary().checksum
    }

    /// Whether freeing it takes more than one step.
    pub(crate) const fn is_large(&self) -> bool {
        self.root.branch().is_some()
    }

    /// Whether a clone copies its rows, which are few.
    #[cfg(test)]
    pub(super) const fn is_short(&self) -> bool {
        matches!(self.root, Root::Short { .. })
    }

    /// Whether a clone shares its rows.
    pub(crate) fn is_shared(&self) -> bool {
        self.root.is_shared()
    }

    /// Collections that have the same address at the same time have the same rows. A short one has
    /// none.
    pub(crate) fn address(&self) -> Option<usize> {
        self.root.address()
    }

    /// Panics if there is no row of this rank.
    pub(crate) fn row(&self, rank: usize) -> &[u8] {
        let (leaf, at) = self.locate(rank);
        leaf.row(at)
    }

    /// The number of rows that are bytewise less than `bound`. The rows must be sorted.
    pub(crate) fn rank_of(&self, bound: &[u8]) -> usize {
        self.root.search(bound).0
    }

    /// The first row that begins with `prefix` and its rank, or else the rank that such a row would
    /// have. The rows must be sorted.
    pub(crate) fn find(&self, prefix: &[u8]) -> Result<(usize, &[u8]), usize> {
        let (rank, row) = self.root.search(prefix);
        row.filter(|row| row.starts_with(prefix)).map(|row| (rank, row)).ok_or(rank)
    }

    /// As [`Collection::find`], for rows in any order. `prefix` must have four bytes or more.
    pub(crate) fn find_linearly(&self, prefix: &[u8]) -> Option<(usize, &[u8])> {
        let head = *prefix.first_chunk().expect("the prefix has four bytes");
        self.root.search_linearly(head, prefix)
    }

    /// The rows with these ranks. Panics if they end behind the last row.
    pub(crate) fn range(&self, ranks: Range<usize>) -> Rows<'_> {
        assert!(ranks.end <= self.len(), "ranks {ranks:?} of {} rows", self.len());
        Rows { collection: self, ranks, front: (Packed::EMPTY, 0), back: (Packed::EMPTY, 0) }
    }

    /// Puts `rows` in place of those at `ranks`.
    pub(super) fn splice(&mut self, ranks: Range<usize>, rows: &[&[u8]], change: &mut Change) {
        assert!(ranks.start <= ranks.end, "ranks {ranks:?} are reversed");
        assert!(ranks.end <= self.len(), "ranks {ranks:?} of {} rows", self.len());
        let head = self.root.head_mut();
        for row in rows {
            let weight = if head.kind == Kind::Stream { entry_weight(row) } else { row.len() };
            head.row_weight_max = head.row_weight_max.max(weight as u32);
        }
        let may_have_times = head.kind == Kind::Hash
            && (head.has_field_times || rows.last().is_some_and(|row| is_time_row(row)));
        self.root.splice(ranks, rows, change);
        if may_have_times {
            let has_times =
                self.len().checked_sub(1).is_some_and(|last| is_time_row(self.row(last)));
            self.root.head_mut().has_field_times = has_times;
        }
    }

    fn locate(&self, rank: usize) -> (Packed<'_>, usize) {
        self.root.locate(rank)
    }

    #[inline]
    fn summary(&self) -> Summary {
        self.root.summary()
    }
}

/// An iterator over a range of rows. It descends from the root once for each leaf.
#[derive(Clone)]
pub(crate) struct Rows<'a> {
    collection: &'a Collection,
    ranks: Range<usize>,
    /// The leaf of the last row from the front, and the rank in it of the next one.
    front: (Packed<'a>, usize),
    /// The leaf of the last row from the back, and that row's rank in it.
    back: (Packed<'a>, usize),
}

impl<'a> Iterator for Rows<'a> {
    type Item = &'a [u8];

    #[inline]
    fn next(&mut self) -> Option<&'a [u8]> {
        let rank = self.ranks.next()?;
        if self.front.1 == self.front.0.len() {
            self.front = self.collection.locate(rank);
        }
        self.front.1 += 1;
        Some(self.front.0.row(self.front.1 - 1))
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        self.ranks.size_hint()
    }
}

impl DoubleEndedIterator for Rows<'_> {
    #[inline]
    fn next_back(&mut self) -> Option<Self::Item> {
        let rank = self.ranks.next_back()?;
        match self.back.1.checked_sub(1) {
            Some(before) => self.back.1 = before,
            None => self.back = self.collection.locate(rank),
        }
        Some(self.back.0.row(self.back.1))
    }
}

impl ExactSizeIterator for Rows<'_> {}

/// A bound on the bytes that a row of a stream takes in a reply.
#[inline]
fn entry_weight(row: &[u8]) -> usize {
    /// The strings of an entry follow its tag and its id.
    const HEAD_BYTES: usize = 17;
    /// Up to this length it is not worth counting them.
    const SHORT_BYTES: usize = 256;
    if row.len() <= SHORT_BYTES {
        return STRING_WEIGHT * row.len();
    }
    let mut strings = &row[HEAD_BYTES..];
    row.len() + STRING_WEIGHT * std::iter::from_fn(|| take_row(&mut strings)).count()
}
