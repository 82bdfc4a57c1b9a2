//! The leaves of a collection's tree: a few rows, packed into one allocation.

use std::ops::Range;
use std::sync::Arc;

/// Bytes that a leaf needs to find a row.
pub(super) const OFFSET_BYTES: usize = 2;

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
        Packed { count, starts: starts.as_chunks().0, bytes }
    }

    #[inline]
    pub(super) fn len(&self) -> usize {
        u16::from_le_bytes(*self.0.first_chunk().expect("a leaf begins with its count")).into()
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

        let kept = ranks.start.saturating_sub(1);
        offsets[1..=kept].copy_from_slice(&old.starts[..kept]);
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
            for (start, old) in later.iter_mut().zip(&old.starts[ranks.end..]) {
                *start = u16::from_le_bytes(*old).wrapping_add(shift).to_le_bytes();
            }
        }
        bytes[end..].copy_from_slice(after);
        // The first row begins at 0, which leaves its place for the count.
        offsets[0] = offset(count);
        Self(leaf)
    }
}

/// The rows of a leaf.
#[derive(Clone, Copy)]
pub(super) struct Packed<'a> {
    count: usize,
    starts: &'a [[u8; OFFSET_BYTES]],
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
        let mut later = self.starts.iter().enumerate();
        later.find_map(|(at, start)| {
            is_match(at + 1, u16::from_le_bytes(*start).into()).then_some(at + 1)
        })
    }

    #[inline]
    fn start(self, rank: usize) -> usize {
        let Some(before) = rank.checked_sub(1) else { return 0 };
        self.starts.get(before).map_or(self.bytes.len(), |at| u16::from_le_bytes(*at).into())
    }
}
