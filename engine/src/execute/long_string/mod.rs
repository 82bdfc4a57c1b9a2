//! *Long strings*, which exceed one value. Each is a collection whose rows are its bytes in order,
//! and all rows but the last are full. So a change logs only the rows that it touches.
//!
//! Only a coordinator makes or changes one, on its copies. A bucket gets the resulting edits.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use crate::command::error::CommandError;
use crate::command::tiny_limits::effective;
use crate::command::{STRING_BYTES_MAX, VALUE_BYTES_MAX};
use crate::execute::keys::Keys;
use crate::execute::stop::Stop;
use crate::execute::value::Entry;
use crate::store::{Collection, Editor, Garbage, Kind};

/// Bytes of a full row. This is a part of the formats of the log and of checkpoints.
const ROW_BYTES: usize = 4096;

/// For each row that changes, the offsets in it and the bytes to write there.
type Patches<'a> = BTreeMap<usize, Vec<(usize, &'a [u8])>>;

/// Whether a string of so many bytes is a long one.
#[inline]
pub(super) fn is_long(len: usize) -> bool {
    len > effective(VALUE_BYTES_MAX)
}

/// Tiny limits leave rows so long that the shortest long string is a step, as it is otherwise.
fn row_bytes() -> usize {
    effective(ROW_BYTES).max(128)
}

/// A range of the bytes, row by row.
pub(super) fn chunks(rows: &Collection, range: Range<usize>) -> impl Iterator<Item = &[u8]> {
    let ranks = ranks_of(&range);
    rows.range(ranks.clone()).zip(ranks).map(move |(row, rank)| &row[within(rank, &range)])
}

/// Makes these bytes the value of a key, whatever it held.
pub(super) fn set(
    keys: &mut Keys<'_>,
    key: &[u8],
    bytes: &[u8],
    expires_at: u64,
) -> Result<(), Stop> {
    check_len(keys, bytes.len())?;
    keys.budget().allocate(bytes.len())?;
    keys.store(key, rows_of(bytes));
    keys.silently(|keys| keys.set_expiry(key, Some(expires_at)));
    Ok(())
}

/// Pads the string of a key with zeros to `len` bytes, which make it a long one, and writes each
/// part at its offset. The key may be missing, and keeps its expiry.
pub(super) fn write<'a>(
    keys: &mut Keys<'_>,
    key: &[u8],
    len: usize,
    parts: impl Iterator<Item = (usize, &'a [u8])>,
) -> Result<(), Stop> {
    check_len(keys, len)?;
    let (old, budget) = (keys.string(key)?, keys.budget());
    let expires_at = keys.entry(key)?.map_or(0, Entry::expires_at);
    let (old_len, was_long) = old.map_or((0, false), |it| (it.len(), it.rows().is_some()));
    // Before the rows are listed, which takes too long for a core if they are many.
    budget.check_reply(len - old_len)?;
    let patches = patches(old_len..len, parts);
    let patched_bytes = patches.len() * row_bytes();
    budget.allocate(patched_bytes)?;
    if was_long {
        // The edits hold the rows once more.
        budget.hold(patched_bytes)?;
        keys.edit(key, Kind::String, |rows| {
            apply(rows, len, patches);
            Ok(())
        })?;
    } else {
        let short = keys.bytes(old)?;
        let mut rows = Arc::new(rows_of(short.contiguous().expect("it is not long")));
        apply(&mut Editor::new(&mut rows, &mut Garbage::default(), None), len, patches);
        keys.store(key, Arc::unwrap_or_clone(rows));
    }
    // This also gives the key a new version if no row has changed.
    keys.silently(|keys| keys.set_expiry(key, Some(expires_at)));
    Ok(())
}

/// Refuses a long string of `len` bytes where there can be none.
pub(super) fn check_len(keys: &Keys<'_>, len: usize) -> Result<(), CommandError> {
    if keys.is_applied() {
        Err(CommandError::ValueTooLong)
    } else if len > effective(STRING_BYTES_MAX) {
        Err(CommandError::StringTooLong)
    } else if !keys.budget().allows_long_strings() {
        Err(CommandError::limit(format!(
            "string exceeds maximum allowed size (proto-max-bulk-len): it may have \
             {VALUE_BYTES_MAX} bytes until all nodes are upgraded"
        )))
    } else {
        Ok(())
    }
}

fn rows_of(bytes: &[u8]) -> Collection {
    Collection::from_rows(Kind::String, bytes.chunks(row_bytes()))
}

fn patches<'a>(added: Range<usize>, parts: impl Iterator<Item = (usize, &'a [u8])>) -> Patches<'a> {
    let mut patches = Patches::from_iter(ranks_of(&added).map(|rank| (rank, Vec::new())));
    for (start, mut part) in parts {
        let range = start..start + part.len();
        for rank in ranks_of(&range) {
            let place = within(rank, &range);
            let bytes = part.split_off(..place.len()).expect("the rows cover the part");
            patches.entry(rank).or_default().push((place.start, bytes));
        }
    }
    patches
}

fn apply(rows: &mut Editor<'_>, len: usize, patches: Patches<'_>) {
    let mut row = Vec::new();
    for (rank, parts) in patches {
        let exists = rank < rows.len();
        row.clear();
        row.extend_from_slice(if exists { rows.row(rank) } else { &[] });
        row.resize(within(rank, &(0..len)).end, 0);
        for (start, bytes) in parts {
            row[start..][..bytes.len()].copy_from_slice(bytes);
        }
        if exists { rows.replace(rank, &row) } else { rows.insert(rank, &row) }
    }
}

/// The rows that hold a range of bytes.
fn ranks_of(range: &Range<usize>) -> Range<usize> {
    let row_bytes = row_bytes();
    if range.is_empty() { 0..0 } else { range.start / row_bytes..range.end.div_ceil(row_bytes) }
}

/// The part of a range of bytes that lies in one of its rows, as offsets in that row.
fn within(rank: usize, range: &Range<usize>) -> Range<usize> {
    let (first, row_bytes) = (rank * row_bytes(), row_bytes());
    range.start.saturating_sub(first)..(range.end - first).min(row_bytes)
}

#[cfg(test)]
mod tests;
