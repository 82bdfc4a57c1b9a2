//! Strings in rows. Each is a collection whose rows are its bytes in order, and all rows but the
//! last are full. So a coordinator gets one in constant time, and logs only what it changes.
//!
//! A *long string* exceeds one value. Only a coordinator makes or changes one, on its copies.
//!
//! A *split string* would fit one value, but a coordinator has put it into rows to edit it. Log
//! entries use it like any other string, and meet no further limit.

use std::collections::BTreeMap;
use std::ops::Range;

use crate::Reply;
use crate::command::error::CommandError;
use crate::command::tiny_limits::effective;
use crate::command::{STRING_BYTES_MAX, VALUE_BYTES_MAX};
use crate::execute::copies::StringEdits;
use crate::execute::keys::Keys;
use crate::execute::stop::{CommandResult, Stop};
use crate::execute::value::{Entry, StringValue};
use crate::store::{Collection, Editor, Garbage, Kind};

/// Bytes of a full row. This is a part of the formats of the log and of checkpoints.
const ROW_BYTES: usize = 4096;
/// Bytes of a string that is logged whole after an edit. A dense HyperLogLog has fewer.
const WHOLE_BYTES_MAX: usize = 16 << 10;

/// For each row that changes, the offsets in it and the bytes to write there.
type Patches<'a> = BTreeMap<usize, Vec<(usize, &'a [u8])>>;

/// Whether a string of so many bytes is a long one.
#[inline]
pub(super) fn is_long(len: usize) -> bool {
    len > effective(VALUE_BYTES_MAX)
}

/// Whether a string of so many bytes is split by an edit.
#[inline]
pub(super) fn is_worth_splitting(len: usize) -> bool {
    len > effective(WHOLE_BYTES_MAX).max(row_bytes())
}

/// Whether an edit that leaves `len` bytes in a key goes through [`write()`].
#[inline]
pub(super) fn edits_rows(keys: &Keys<'_>, old: Option<StringValue<'_>>, len: usize) -> bool {
    old.is_some_and(|it| it.rows().is_some())
        || (is_worth_splitting(len) && (is_long(len) || keys.string_edits() != StringEdits::Whole))
}

/// All bytes in one part.
pub(super) fn joined(rows: &Collection) -> Vec<u8> {
    Vec::from_iter(rows.range(0..rows.len())).concat()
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

/// A whole string in rows as the reply.
pub(super) fn reply(keys: &Keys<'_>, value: StringValue<'_>) -> CommandResult {
    match value.rows().filter(|rows| !is_long(rows.bytes())) {
        Some(split) if keys.needs_reply() => Ok(Reply::Bulk(joined(split))),
        Some(_) => Ok(Reply::Null),
        None => Ok(keys.bytes(Some(value))?.reply(0..value.len(), keys.budget())?),
    }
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

/// Pads the string of a key with zeros to `len` bytes, writes each part at its offset, and leaves
/// it in rows. The key may be missing, and keeps its expiry.
pub(super) fn write<'a>(
    keys: &mut Keys<'_>,
    key: &[u8],
    len: usize,
    parts: impl Iterator<Item = (usize, &'a [u8])>,
) -> Result<(), Stop> {
    if is_long(len) {
        check_len(keys, len)?;
    }
    let (old, budget, way) = (keys.string(key)?, keys.budget(), keys.string_edits());
    if way == StringEdits::Discarded {
        return Ok(());
    }
    let (old_len, has_rows) = old.map_or((0, false), |it| (it.len(), it.rows().is_some()));
    // Before the rows are listed, which takes too long for a core if they are many.
    budget.check_reply(len - old_len)?;
    let mut patches = patches(old_len..len, parts);
    if patches.is_empty() {
        // The key gets a new version and an event all the same.
        patches.insert(0, Vec::new());
    }
    let patched_bytes = patches.len() * row_bytes();
    if !keys.is_applied() {
        budget.allocate(patched_bytes)?;
    }
    if has_rows {
        // The edits may hold the rows once more.
        budget.hold(patched_bytes)?;
        // Only an edit that cannot split strings logs whole rows, and only of a long string.
        let logs_patches = way == StringEdits::Split || !is_long(old_len);
        keys.edit(key, Kind::String, |rows| {
            apply(rows, len, patches, logs_patches);
            Ok(())
        })?;
        keys.count_rows(key, if logs_patches { patched_bytes } else { 0 });
    } else {
        let expires_at = keys.entry(key)?.map_or(0, Entry::expires_at);
        let mut rows = rows_of(keys.bytes(old)?.contiguous().expect("it has no rows"));
        apply(&mut Editor::new(&mut rows, &mut Garbage::default(), None), len, patches, false);
        keys.store(key, rows);
        keys.silently(|keys| keys.set_expiry(key, Some(expires_at)));
        keys.count_rows(key, if is_long(len) { 0 } else { len });
    }
    Ok(())
}

/// Refuses a long string of `len` bytes where there can be none.
pub(super) fn check_len(keys: &Keys<'_>, len: usize) -> Result<(), CommandError> {
    if keys.is_applied() {
        Err(CommandError::ValueTooLong)
    } else if len > effective(STRING_BYTES_MAX) {
        Err(CommandError::StringTooLong)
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

fn apply(rows: &mut Editor<'_>, len: usize, patches: Patches<'_>, logs_patches: bool) {
    let mut row = Vec::new();
    for (rank, parts) in patches {
        let exists = rank < rows.len();
        row.clear();
        row.extend_from_slice(if exists { rows.row(rank) } else { &[] });
        let (mut first, row_len) = (row.len(), within(rank, &(0..len)).end);
        let mut end = if row_len > row.len() { row_len } else { 0 };
        row.resize(row_len, 0);
        for (start, bytes) in parts {
            row[start..][..bytes.len()].copy_from_slice(bytes);
            (first, end) = (first.min(start), end.max(start + bytes.len()));
        }
        match exists {
            true if logs_patches => rows.patch(rank, &row, first.min(end)..end),
            true => rows.replace(rank, &row),
            false => rows.insert(rank, &row),
        }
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
