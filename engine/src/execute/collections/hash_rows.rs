//! Finds and stores the fields of a hash.
//!
//! A *small* hash may have its rows in any order, and is searched linearly. That keeps the order of
//! insertion without a byte of memory. Invariant: any other hash is sorted. The rows of
//! [times](field_times) come behind those of all fields, and count towards the size.

use smallvec::SmallVec;

use crate::command::flags::ORDERED;
use crate::command::flags::hash::NX;
use crate::execute::collections::shared::FieldRows;
use crate::planted::{Bug, planted};
use crate::store::collection::{decode_rows, encode_rows, field_times};
use crate::store::{Collection, Editor};

const ROWS: FieldRows = FieldRows::UNTAGGED;

/// Fields of a small hash. With more, a linear search is slower than a binary one. This is a part
/// of the log format.
const SMALL_FIELDS_MAX: usize = 128;
/// So are the bytes of its rows. They hold so many fields and values of 64 bytes, Redis's limit.
const SMALL_BYTES_MAX: usize = 17 << 10;

/// Whether a hash with so many rows and bytes is small.
pub(super) const fn is_small(len: usize, bytes: usize) -> bool {
    len <= SMALL_FIELDS_MAX && bytes <= SMALL_BYTES_MAX
}

/// Whether its rows are in the order of their cursors.
pub(super) fn is_sorted(rows: &Collection) -> bool {
    !is_small(rows.len(), rows.bytes()) || rows.range(0..rows.len()).is_sorted()
}

/// The value of a field.
#[inline]
pub(super) fn get<'a>(rows: &'a Collection, field: &[u8]) -> Option<&'a [u8]> {
    let prefix = ROWS.row(field, &[]);
    find(rows, &prefix).ok().map(|(_, row)| &row[prefix.len()..])
}

/// All fields with their values, also those that are due.
pub(super) fn pairs(rows: &Collection) -> impl Iterator<Item = (&[u8], &[u8])> {
    rows.range(0..rows.field_count()).map(|row| ROWS.split(row))
}

/// Removes a field with its time, if it exists.
pub(super) fn remove(rows: &mut Editor<'_>, field: &[u8]) {
    clear_time(rows, field);
    remove_value(rows, field);
}

/// Removes up to `max` fields whose time is not after `now_ms`, or all rows at once if no other
/// field would be left. Returns the number of removals.
pub(super) fn remove_due(rows: &mut Editor<'_>, now_ms: u64, max: usize) -> usize {
    let due = rows.due_fields(now_ms);
    if due.len() == rows.field_count() {
        rows.remove(0..rows.len());
        return 1;
    }
    let due = due.start..due.start + due.len().min(max);
    let fields = rows.range(due.clone()).filter_map(field_times::split_by_time);
    let fields = Vec::from_iter(fields.map(|(_, field)| field.to_vec()));
    rows.remove(due);
    for field in &fields {
        if let Some((_, rank)) = rows.field_time(field) {
            rows.remove(rank..rank + 1);
        }
        remove_value(rows, field);
    }
    fields.len()
}

/// Gives an existing field a time, which is not 0.
pub(super) fn set_time(rows: &mut Editor<'_>, field: &[u8], at_ms: u64) {
    let (mut by_field, by_time) =
        (field_times::by_field(field), field_times::by_time(at_ms, field));
    by_field.extend_from_slice(&at_ms.to_be_bytes());
    if let Some((old_ms, rank)) = rows.field_time(field) {
        rows.replace(rank, &by_field);
        remove_by_time(rows, old_ms, field);
    } else {
        let (len, bytes) = (rows.len(), rows.bytes());
        if is_small(len, bytes) && !is_small(len + 2, bytes + by_field.len() + by_time.len()) {
            sort(rows);
        }
        rows.insert(rows.rank_of(&by_field), &by_field);
    }
    rows.insert(rows.rank_of(&by_time), &by_time);
}

/// Takes the time from a field. Returns whether it had one.
#[inline]
pub(super) fn clear_time(rows: &mut Editor<'_>, field: &[u8]) -> bool {
    let time = rows.has_field_times().then(|| rows.field_time(field)).flatten();
    let Some((at_ms, rank)) = time else { return false };
    remove_by_time(rows, at_ms, field);
    rows.remove(rank..rank + 1);
    true
}

/// The same for fields that are about to get new values.
#[inline(always)]
pub(super) fn clear_times<'a>(rows: &mut Editor<'_>, fields: impl Iterator<Item = &'a [u8]>) {
    if rows.has_field_times() {
        fields.for_each(|field| _ = clear_time(rows, field));
    }
}

fn remove_by_time(rows: &mut Editor<'_>, at_ms: u64, field: &[u8]) {
    let rank = rows.rank_of(&field_times::by_time(at_ms, field));
    rows.remove(rank..rank + 1);
}

#[inline]
fn remove_value(rows: &mut Editor<'_>, field: &[u8]) {
    if let Ok((rank, _)) = find(rows, &ROWS.row(field, &[])) {
        rows.remove(rank..rank + 1);
    }
}

/// Sets a field. `flags` are those of the command.
pub(super) fn put(rows: &mut Editor<'_>, field: &[u8], value: &[u8], flags: u8) {
    update(rows, field, flags, |_| Some(value));
}

/// Sets fields in their order, and leaves their times. New ones that a small hash gets at its end
/// share one edit.
pub(super) fn set_all<'a>(
    rows: &mut Editor<'_>,
    pairs: impl Iterator<Item = (&'a [u8], &'a [u8])>,
    flags: u8,
) {
    let mut new = NewRows::default();
    for (field, value) in pairs {
        let start = new.bytes.len();
        ROWS.put_prefix(field, &mut new.bytes);
        let prefix = &new.bytes[start..];
        let stays_small =
            is_small(rows.len() + new.ends.len() + 1, rows.bytes() + new.bytes.len() + value.len());
        let is_repeated =
            || new.rows().any(|row| row[..4] == prefix[..4] && row.starts_with(prefix));
        let found = (flags & ORDERED != 0 && stays_small).then(|| rows.find_linearly(prefix));
        match found {
            Some(None) if planted(Bug::HsetKeepsDuplicate) || !is_repeated() => {
                new.bytes.extend_from_slice(value);
                new.ends.push(new.bytes.len());
            }
            Some(Some((rank, _))) if flags & NX == 0 => {
                new.bytes.extend_from_slice(value);
                rows.replace(rank, &new.bytes[start..]);
                new.bytes.truncate(start);
            }
            _ => {
                new.append_to(rows);
                update(rows, field, flags, |old| {
                    (old.is_none() || flags & NX == 0).then_some(value)
                });
            }
        }
    }
    new.append_to(rows);
}

/// Rows that are yet to be appended to a hash.
#[derive(Default)]
struct NewRows {
    bytes: SmallVec<[u8; 512]>,
    ends: SmallVec<[usize; 16]>,
}

impl NewRows {
    fn rows(&self) -> impl Iterator<Item = &[u8]> {
        let (bytes, mut start) = (&self.bytes[..], 0);
        self.ends.iter().map(move |&end| &bytes[std::mem::replace(&mut start, end)..end])
    }

    fn append_to(&mut self, rows: &mut Editor<'_>) {
        if !self.ends.is_empty() {
            rows.insert_all(rows.field_count(), &self.rows().collect::<SmallVec<[_; 16]>>());
            self.ends.clear();
        }
        self.bytes.clear();
    }
}

/// Sets a field to what `compute` makes of its old value, unless that is `None`.
#[inline]
pub(super) fn update<V: AsRef<[u8]>>(
    rows: &mut Editor<'_>,
    field: &[u8],
    flags: u8,
    compute: impl FnOnce(Option<&[u8]>) -> Option<V>,
) {
    let mut row = ROWS.row(field, &[]);
    let (prefix_len, mut found) = (row.len(), find(rows, &row));
    let old = found.ok().map(|(_, old)| old);
    let Some(value) = compute(old.map(|old| &old[prefix_len..])) else { return };
    row.extend_from_slice(value.as_ref());
    if is_small(rows.len(), rows.bytes()) {
        let bytes = rows.bytes() + row.len() - old.map_or(0, <[u8]>::len);
        if !is_small(rows.len() + usize::from(old.is_none()), bytes) {
            sort(rows);
            found = rows.find(&row[..prefix_len]);
        } else if old.is_none() && flags & ORDERED == 0 {
            found = Err(sorted_rank(rows, &row));
        }
    }
    match found {
        Ok((rank, _)) => rows.replace(rank, &row),
        Err(rank) => rows.insert(rank, &row),
    }
}

/// The row that begins with `prefix` and its rank, or else the rank for a new one.
#[inline]
fn find<'a>(rows: &'a Collection, prefix: &[u8]) -> Result<(usize, &'a [u8]), usize> {
    match is_small(rows.len(), rows.bytes()) {
        true => rows.find_linearly(prefix).ok_or_else(|| rows.field_count()),
        false => rows.find(prefix),
    }
}

/// Where a row belongs if the rows are sorted. If they are not, the result still does
/// not depend on the shape of the tree, as that of [`Collection::rank_of`] would.
fn sorted_rank(rows: &Collection, row: &[u8]) -> usize {
    let (mut low, mut high) = (0, rows.len());
    while low < high {
        let middle = low.midpoint(high);
        if rows.row(middle) < row { low = middle + 1 } else { high = middle }
    }
    low
}

/// Moves only the rows behind the sorted ones, so a hash that shrinks and grows around the limit is
/// not written again each time.
#[cold]
fn sort(rows: &mut Editor<'_>) {
    let len = rows.len();
    let mut neighbours = rows.range(0..len).zip(rows.range(0..len).skip(1));
    let Some(last_sorted) = neighbours.position(|(a, b)| a > b) else { return };
    let mut copy = Vec::with_capacity(rows.packed_bytes());
    encode_rows(rows, last_sorted + 1, usize::MAX, &mut copy);
    let mut moved = decode_rows(&copy).expect("they were just encoded");
    moved.sort_unstable();
    rows.remove(last_sorted + 1..len);
    // Each edit takes all rows that belong into the same gap.
    while let Some(&greatest) = moved.last() {
        let rank = rows.rank_of(greatest);
        let before = rank.checked_sub(1).map(|rank| rows.row(rank));
        let first = moved.partition_point(|&row| Some(row) < before);
        rows.insert_all(rank, &moved[first..]);
        moved.truncate(first);
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::Reply;
    use crate::execute::collections::tests::{Shard, show};
    use crate::store::collection::{TreeLimits, set_tree_limits};
    use crate::store::stable_hash;

    #[test]
    fn a_small_hash_keeps_the_order_of_insertion() {
        let mut shard = Shard::new();
        shard.check(&[
            ("HSET h z 1 a 2 m 3 b 4", "4"),
            ("HDEL h a", "1"),
            ("HINCRBY h y 5", "5"),
            ("HINCRBYFLOAT h c 6", "6"),
            ("HSETNX h a 7", "1"),
            ("HSET h m 8", "0"),
            ("HGETALL h", "{z 1 m 8 b 4 y 5 c 6 a 7}"),
            ("HSCAN h 0 NOVALUES COUNT 1", "[0 [z m b y c a]]"),
            ("HRANDFIELD h 9", "[z m b y c a]"),
        ]);
        let Reply::Bulk(payload) = shard.call(&["DUMP", "h"]) else { panic!() };
        shard.call(&[&b"RESTORE"[..], b"copy", b"0", &payload]);
        shard.check(&[("HVALS copy", "[1 8 4 5 6 7]")]);

        let fields = Vec::from_iter((0..SMALL_FIELDS_MAX).map(|n| format!("{n:064}")));
        fields.iter().for_each(|field| drop(shard.call(&["HSET", "full", field, field])));
        shard.check(&[("HSCAN full 0 NOVALUES", &format!("[0 [{}]]", fields.join(" ")))]);
    }

    /// Old log entries must give the rows that the edits behind them were recorded on.
    #[test]
    fn entries_of_earlier_releases_keep_a_hash_sorted() {
        let mut shard = Shard::new();
        shard.has_old_forms = true;
        shard.check(&[("HSET h z 1 a 2 m 3 b 4 y 5", "5"), ("HINCRBY h c 1", "1")]);
        assert!(is_sorted(shard.collection(b"h").unwrap()));
    }

    #[test]
    fn replicas_agree_and_find_all_fields_around_both_limits() {
        for (names, value_bytes) in [(192, 1), (50, 1040)] {
            let tiny = TreeLimits { leaf_bytes: 40, children: 3, fetch_bytes: 0 };
            let [usual, other] = [None, Some(tiny)].map(|limits| {
                set_tree_limits(limits);
                churn(names, value_bytes)
            });
            assert_eq!(usual, other);
        }
        set_tree_limits(None);
    }

    /// Sets and deletes random fields, with old and new entries. Returns `HKEYS` from time to time.
    fn churn(names: u64, value_bytes: u64) -> Vec<String> {
        let (mut shard, mut fields, mut seen) = (Shard::new(), BTreeSet::new(), Vec::new());
        let (mut was_small, mut crossings) = (true, 0);
        for step in 0..8 * names {
            let dice = |bound| stable_hash(&step.to_le_bytes(), bound) % bound;
            let (field, value) = (dice(names).to_string(), "v".repeat(dice(value_bytes) as usize));
            shard.has_old_forms = dice(5) == 0;
            let (reply, is_counted) = match dice(3) {
                0 => (shard.call(&["HDEL", "h", &field]), fields.remove(&field)),
                _ => (shard.call(&["HSET", "h", &field, &value]), fields.insert(field)),
            };
            assert_eq!(reply, Reply::Integer(is_counted.into()), "step {step}");
            let small = shard.collection(b"h").is_none_or(|it| is_small(it.len(), it.bytes()));
            crossings += u32::from(std::mem::replace(&mut was_small, small) != small);
            seen.extend((step % 50 == 0).then(|| shard.run("HKEYS h")));
        }
        assert!(crossings > 4, "{crossings}");
        seen
    }

    #[test]
    fn a_scan_goes_on_when_its_hash_has_become_small() {
        let mut shard = Shard::new();
        (0..129).for_each(|n| drop(shard.run(&format!("HSET h f{n} v"))));
        let Reply::Array(page) = shard.call(&["HSCAN", "h", "0"]) else { panic!() };
        shard.check(&[("HDEL h f0 f1 f2", "3"), ("HSET h a v b v", "2")]);
        let rest = shard.run(&format!("HSCAN h {}", show(&page[0])));
        assert!(rest.starts_with("[0 "));
        let all = show(&page[1]) + &rest;
        assert!((3..129).all(|n| all.matches(&format!("f{n} ")).count() == 1));
    }
}
