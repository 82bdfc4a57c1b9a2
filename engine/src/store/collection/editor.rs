//! Changes of a collection, and their record, by which a coordinator's changes reach the replicas.
//!
//! An *edit* is a rank, the number of rows that are removed there, the number that are inserted,
//! and those rows. It may be a *patch*, which changes a part of one row: it has [`PATCH`] for the
//! number removed, and one row with an offset and the bytes to write there.

use std::ops::{Deref, Range};

use smallvec::SmallVec;

use crate::store::collection::encoding::{
    decode_rows, encode_rows, put_number, put_row, take_number, take_row,
};
use crate::store::collection::garbage::Garbage;
use crate::store::collection::rows::Collection;
use crate::store::collection::tree::Change;

/// Marks a patch. No collection has so many rows.
const PATCH: usize = u32::MAX as usize;
/// Rows that [`Editor::rewrite_without`] replaces by one edit.
const REWRITTEN_ROWS: usize = 512;
/// Writing so many bytes again takes less time than one more edit.
const BYTES_PER_EDIT: usize = 128;

/// A collection that may be changed. Its methods panic at a rank that does not exist.
pub(crate) struct Editor<'a> {
    collection: &'a mut Collection,
    garbage: &'a mut Garbage,
    /// Where the edits are recorded.
    edits: Option<&'a mut Vec<u8>>,
    is_changed: bool,
}

impl Deref for Editor<'_> {
    type Target = Collection;

    fn deref(&self) -> &Collection {
        self.collection
    }
}

impl<'a> Editor<'a> {
    pub(crate) const fn new(
        collection: &'a mut Collection,
        garbage: &'a mut Garbage,
        edits: Option<&'a mut Vec<u8>>,
    ) -> Self {
        Self { collection, garbage, edits, is_changed: false }
    }

    pub(crate) const fn is_changed(&self) -> bool {
        self.is_changed
    }

    /// See [`Collection::hide_until`]. It is not recorded.
    pub(crate) fn hide_until(&mut self, at_ms: u64) {
        self.collection.hide_until(at_ms);
    }

    /// Inserts a row, which then has this rank.
    pub(crate) fn insert(&mut self, rank: usize, row: &[u8]) {
        self.splice(rank..rank, &[row]);
    }

    pub(crate) fn insert_all(&mut self, rank: usize, rows: &[&[u8]]) {
        self.splice(rank..rank, rows);
    }

    pub(crate) fn replace(&mut self, rank: usize, row: &[u8]) {
        self.splice(rank..rank + 1, &[row]);
    }

    /// As [`Editor::replace`], but records only the bytes in `changed`. The old row must have all
    /// the others, and be no longer.
    pub(crate) fn patch(&mut self, rank: usize, row: &[u8], changed: Range<usize>) {
        let mut edits = self.edits.take();
        if let Some(edits) = &mut edits {
            let mut patch = Vec::new();
            put_number(changed.start, &mut patch);
            patch.extend_from_slice(&row[changed]);
            [rank, PATCH, 1].into_iter().for_each(|number| put_number(number, *edits));
            put_row(&patch, edits);
        }
        self.replace(rank, row);
        self.edits = edits;
    }

    /// Removes rows, in logarithmic time.
    pub(crate) fn remove(&mut self, ranks: Range<usize>) {
        self.splice(ranks, &[]);
    }

    /// Removes the rows with these ranks, which ascend.
    pub(crate) fn remove_each(&mut self, ranks: &[usize]) {
        runs(ranks).rev().for_each(|run| self.remove(run[0]..run[0] + run.len()));
    }

    /// The same in fewer but longer edits: where they are dense, the rows between them are written
    /// again.
    pub(crate) fn rewrite_without(&mut self, ranks: &[usize]) {
        for near in ranks.chunk_by(|a, b| a / REWRITTEN_ROWS == b / REWRITTEN_ROWS).rev() {
            let (span, bytes_max) =
                (near[0]..near[near.len() - 1] + 1, BYTES_PER_EDIT * runs(near).count());
            match self.copy_without(span.clone(), near, bytes_max) {
                Some(kept) => self.splice(span, &decode_rows(&kept).unwrap_or_default()),
                None => self.remove_each(near),
            }
        }
    }

    /// Repeats the edits that were recorded on the same rows. Stops with `None` at one that is
    /// malformed or does not fit.
    pub(crate) fn replay(&mut self, mut edits: &[u8]) -> Option<()> {
        let mut rows = SmallVec::<[_; 16]>::new();
        while !edits.is_empty() {
            let (rank, removed) = (take_number(&mut edits)?, take_number(&mut edits)?);
            rows.clear();
            for _ in 0..take_number(&mut edits)? {
                rows.push(take_row(&mut edits)?);
            }
            match (rank.checked_add(removed)?, &rows[..]) {
                (end, _) if end <= self.len() => self.splice(rank..end, &rows),
                (_, [patch]) if removed == PATCH => self.replay_patch(rank, patch)?,
                _ => return None,
            }
        }
        Some(())
    }

    fn replay_patch(&mut self, rank: usize, mut patch: &[u8]) -> Option<()> {
        let old = (rank < self.len()).then(|| self.row(rank))?;
        let (before, rest) = old.split_at_checked(take_number(&mut patch)?)?;
        let row = [before, patch, rest.get(patch.len()..).unwrap_or_default()].concat();
        self.replace(rank, &row);
        Some(())
    }

    /// The encoded rows of a span apart from those with these ranks, unless they are too long.
    fn copy_without(
        &self,
        span: Range<usize>,
        ranks: &[usize],
        bytes_max: usize,
    ) -> Option<Vec<u8>> {
        let (mut removed, mut kept) = (ranks.iter().peekable(), Vec::new());
        for (rank, row) in span.clone().zip(self.range(span)) {
            if removed.next_if_eq(&&rank).is_none() {
                (kept.len() + row.len() <= bytes_max).then(|| put_row(row, &mut kept))?;
            }
        }
        Some(kept)
    }

    fn splice(&mut self, ranks: Range<usize>, rows: &[&[u8]]) {
        if ranks.is_empty() && rows.is_empty() {
            return;
        }
        if let Some(edits) = &mut self.edits {
            [ranks.start, ranks.len(), rows.len()].into_iter().for_each(|n| put_number(n, *edits));
            rows.iter().for_each(|row| put_row(row, edits));
        }
        if self.collection.is_shared() {
            self.garbage.superseded(self.collection);
        }
        let mut change = Change::new();
        self.collection.splice(ranks, rows, &mut change);
        self.garbage.changed(change);
        self.is_changed = true;
    }
}

fn runs(ranks: &[usize]) -> impl DoubleEndedIterator<Item = &[usize]> {
    ranks.chunk_by(|a, b| a + 1 == *b)
}

/// The edit that makes this collection of an empty one.
pub(crate) fn edit_from_nothing(collection: &Collection) -> Vec<u8> {
    let mut edit = Vec::with_capacity(collection.packed_bytes() + 16);
    [0, 0, collection.len()].into_iter().for_each(|number| put_number(number, &mut edit));
    encode_rows(collection, 0, usize::MAX, &mut edit);
    edit
}

/// The rows that recorded edits insert, up to one that is malformed.
pub(crate) fn added_rows(mut edits: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut left = 0;
    std::iter::from_fn(move || {
        while left == 0 {
            let [_rank, _removed, added] = [(); 3].map(|()| take_number(&mut edits));
            left = added?;
        }
        left -= 1;
        take_row(&mut edits)
    })
}
