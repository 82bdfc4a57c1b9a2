//! The leaves of a collection's tree: a few rows, packed into one allocation.

use std::ops::Range;
use std::sync::Arc;

use crate::store::collection::limits::TreeLimits;

/// Bytes that a leaf needs to find a row.
pub(super) const OFFSET_BYTES: usize = 2;
/// Bytes of a [`ShortLeaf`]: as many as offsets of one byte reach.
pub(crate) const SHORT_LEAF_BYTES: usize = 256;

/// One or more rows. It is never changed, so that any number of trees can share it.
///
/// Layout: the number of rows, u16; where each row but the first begins, u16; the rows. Only a
/// leaf with a single row can therefore be longer than 64 KiB.
#[derive(Clone)]
pub(super) struct Leaf(Arc<[u8]>);

impl Leaf {
    /// Packs one or more rows.
    pub(super) fn of(rows: &[&[u8]]) -> Self {
        Self::join(Packed::EMPTY, 0..0, rows)
    }

    /// A copy with `rows` in place of those at `ranks`. At least one row must be left.
    pub(super) fn splice(&self, ranks: Range<usize>, rows: &[&[u8]]) -> Self {
        Self::join(self.rows(), ranks, rows)
    }

    #[inline]
    pub(super) fn rows(&self) -> Packed<'_> {
        let (count, rest) = self.0.split_first_chunk().expect("a leaf begins with its count");
        let count = usize::from(u16::from_le_bytes(*count));
        let (starts, bytes) = rest.split_at(OFFSET_BYTES * (count - 1));
        Packed { count, starts, bytes }
    }

    /// The number of its rows, and their bytes.
    #[inline]
    pub(super) fn sizes(&self) -> (usize, usize) {
        let count = self.0.first_chunk().expect("a leaf begins with its count");
        let count = usize::from(u16::from_le_bytes(*count));
        (count, self.0.len() - OFFSET_BYTES * count)
    }

    /// Bytes of its rows and their offsets.
    pub(super) fn size_bytes(&self) -> usize {
        self.0.len()
    }

    pub(super) fn address(&self) -> usize {
        Arc::as_ptr(&self.0).addr()
    }

    pub(super) fn is_shared(&self) -> bool {
        Arc::strong_count(&self.0) > 1
    }

    /// Moves it to a new allocation, if that may free a page of the allocator.
    pub(super) fn reallocate(&mut self) {
        /// Longer allocations have pages of their own.
        const BYTES_MAX: usize = 512 << 10;
        if !self.is_shared() && self.0.len() <= BYTES_MAX {
            self.0 = Arc::from(&*self.0);
        }
    }

    fn join(old: Packed<'_>, ranks: Range<usize>, rows: &[&[u8]]) -> Self {
        let count = old.count - ranks.len() + rows.len();
        assert!(count > 0, "a leaf has rows");
        let (gap_start, gap_end) = (old.start(ranks.start), old.start(ranks.end));
        let (before, after) = (&old.bytes[..gap_start], &old.bytes[gap_end..]);
        let added: usize = rows.iter().map(|row| row.len()).sum();
        let size = OFFSET_BYTES * count + before.len() + added + after.len();
        let mut leaf: Arc<[u8]> = std::iter::repeat_n(0, size).collect();
        let (offsets, bytes) = Arc::make_mut(&mut leaf).split_at_mut(OFFSET_BYTES * count);
        let offsets = offsets.as_chunks_mut::<OFFSET_BYTES>().0;
        let offset = |n: usize| u16::try_from(n).expect("several rows are short").to_le_bytes();

        let (old_starts, kept) = (old.starts.as_chunks().0, ranks.start.saturating_sub(1));
        offsets[1..=kept].copy_from_slice(&old_starts[..kept]);
        bytes[..gap_start].copy_from_slice(before);
        let (inserted, moved) = offsets[ranks.start..].split_at_mut(rows.len());
        let mut end = gap_start;
        for (start, row) in inserted.iter_mut().zip(rows) {
            *start = offset(end);
            bytes[end..end + row.len()].copy_from_slice(row);
            end += row.len();
        }
        if let [first, later @ ..] = moved {
            *first = offset(end);
            // The last one is checked, so that vector instructions can move all.
            offset(old.start(old.count - 1) - gap_end + end);
            let shift = (end as u16).wrapping_sub(gap_end as u16);
            for (start, old) in later.iter_mut().zip(&old_starts[ranks.end..]) {
                *start = u16::from_le_bytes(*old).wrapping_add(shift).to_le_bytes();
            }
        }
        bytes[end..].copy_from_slice(after);
        // The first row begins at 0, which leaves its place for the count.
        offsets[0] = offset(count);
        Self(leaf)
    }
}

/// The only leaf of a short collection. Reference counts and wide offsets would add a tenth to the
/// memory of its key, so a clone copies it.
///
/// Layout: that of a [`Leaf`] with numbers of one byte, where the first row is not counted.
#[derive(Clone)]
pub(super) struct ShortLeaf(Box<[u8]>);

impl ShortLeaf {
    /// A copy of `old` with `rows` in place of those at `ranks`, unless that is empty or too long.
    #[inline]
    pub(super) fn join(
        old: Packed<'_>,
        ranks: Range<usize>,
        rows: &[&[u8]],
        limits: TreeLimits,
    ) -> Option<Self> {
        let count = old.count - ranks.len() + rows.len();
        let (gap_start, gap_end) = (old.start(ranks.start), old.start(ranks.end));
        let (before, after) = (&old.bytes[..gap_start], &old.bytes[gap_end..]);
        let added: usize = rows.iter().map(|row| row.len()).sum();
        let size = count + before.len() + added + after.len();
        if count == 0 || size > SHORT_LEAF_BYTES.min(limits.leaf_bytes) {
            return None;
        }
        let (mut leaf, mut end) = (Vec::with_capacity(size), gap_start);
        leaf.extend((0..ranks.start).map(|rank| old.start(rank) as u8));
        for row in rows {
            leaf.push(end as u8);
            end += row.len();
        }
        leaf.extend((ranks.end..old.count).map(|rank| (old.start(rank) - gap_end + end) as u8));
        leaf[0] = (count - 1) as u8;
        leaf.extend_from_slice(before);
        rows.iter().for_each(|row| leaf.extend_from_slice(row));
        leaf.extend_from_slice(after);
        Some(Self(leaf.into_boxed_slice()))
    }

    #[inline]
    pub(super) fn rows(&self) -> Packed<'_> {
        let (starts, bytes) = self.0[1..].split_at(self.0[0].into());
        Packed { count: starts.len() + 1, starts, bytes }
    }

    /// See [`Leaf::sizes`].
    #[inline]
    pub(super) fn sizes(&self) -> (usize, usize) {
        let count = usize::from(self.0[0]) + 1;
        (count, self.0.len() - count)
    }

    pub(super) fn to_leaf(&self) -> Leaf {
        let rows = self.rows();
        Leaf::of(&Vec::from_iter(rows.range(0..rows.count)))
    }
}

/// The rows of either kind of leaf.
#[derive(Clone, Copy)]
pub(super) struct Packed<'a> {
    count: usize,
    /// The offset of each row but the first.
    starts: &'a [u8],
    bytes: &'a [u8],
}

impl<'a> Packed<'a> {
    pub(super) const EMPTY: Self = Self { count: 0, starts: &[], bytes: &[] };

    pub(super) const fn len(self) -> usize {
        self.count
    }

    #[inline]
    pub(super) fn row(self, rank: usize) -> &'a [u8] {
        &self.bytes[self.start(rank)..self.start(rank + 1)]
    }

    pub(super) fn range(self, ranks: Range<usize>) -> impl Iterator<Item = &'a [u8]> {
        ranks.map(move |rank| self.row(rank))
    }

    /// The number of rows that are less than `bound`, if they are sorted, and the first other row.
    pub(super) fn search(self, bound: &[u8]) -> (usize, Option<&'a [u8]>) {
        let (mut low, mut high) = (0, self.count);
        while low < high {
            let middle = low.midpoint(high);
            if self.row(middle) < bound { low = middle + 1 } else { high = middle }
        }
        (low, (low < self.count).then(|| self.row(low)))
    }

    /// The first row that begins with `prefix`, whose first bytes are `head`, and its rank.
    #[inline]
    pub(super) fn search_linearly(self, head: [u8; 4], prefix: &[u8]) -> Option<(usize, &'a [u8])> {
        self.position(head, prefix).map(|rank| (rank, self.row(rank)))
    }

    #[inline]
    fn position(self, head: [u8; 4], prefix: &[u8]) -> Option<usize> {
        // One comparison of words rules out nearly every row, wherever that row ends.
        let is_match = |rank, start: usize| {
            self.bytes.get(start..start + head.len()) == Some(&head[..])
                && self.row(rank).starts_with(prefix)
        };
        if is_match(0, 0) {
            return Some(0);
        }
        if self.is_short() {
            let mut later = (1..self.count).zip(self.starts);
            return later.find(|&(rank, &start)| is_match(rank, start.into())).map(|it| it.0);
        }
        let mut later = (1..self.count).zip(self.starts.as_chunks().0);
        later
            .find(|&(rank, &start)| is_match(rank, u16::from_le_bytes(start).into()))
            .map(|it| it.0)
    }

    #[inline]
    fn start(self, rank: usize) -> usize {
        let Some(before) = rank.checked_sub(1) else { return 0 };
        let start = match self.is_short() {
            true => self.starts.get(before).map(|&at| at.into()),
            false => self.starts.as_chunks().0.get(before).map(|&at| u16::from_le_bytes(at).into()),
        };
        start.unwrap_or(self.bytes.len())
    }

    /// Whether an offset is one byte. A single row has none, so either answer will do.
    const fn is_short(self) -> bool {
        self.starts.len() < self.count
    }
}
