//! What the types of collections share: rows that are found by a field, scans, random picks, and
//! ranges of ranks.

use std::collections::BTreeMap;
use std::ops::Range;

use smallvec::SmallVec;

use crate::Reply;
use crate::command::error::CommandError;
use crate::command::flags::random::HAS_COUNT;
use crate::command::glob;
use crate::execute::work_budget::WorkBudget;
use crate::store::collection::{put_number, take_row};
use crate::store::{Collection, stable_hash};

const CURSOR_BYTES: usize = 4;
const CURSOR_SEED: u64 = 0xBB67_AE85_84CA_A73B;
/// A scan returns a collection of so many fields at once. Applications count on that in Redis.
const SCAN_WHOLE_MAX: usize = 128;
/// Fields that one call of a scan looks at, whatever its `COUNT`.
const SCAN_FIELDS_MAX: usize = 10_000;
/// Bytes of rows, and steps of the pattern, after which a call of a scan ends.
const SCAN_WORK_MAX: usize = 1 << 20;
/// Steps of a pattern on one field.
const PATTERN_FUEL: u32 = 1_000_000;

/// A row that is being put together. A short one needs no allocation.
pub(super) type RowBuffer = SmallVec<[u8; 128]>;

/// Rows that are found by a field or member. They come first in their collection.
///
/// A row is the tag, the field's *cursor*, its length, the field, and a payload. The cursor is an
/// unseeded hash, so the order is the same on every replica, and a scan can continue on any.
#[derive(Clone, Copy, Debug)]
pub(super) struct FieldRows {
    /// The first byte of these rows, if the collection has other rows too.
    pub(super) tag: Option<u8>,
}

/// The arguments of `HSCAN`, `SSCAN` and `ZSCAN` after the key.
#[derive(Clone, Copy, Debug)]
pub(super) struct Scan<'a> {
    pub(super) cursor: i64,
    pub(super) count: i64,
    pub(super) pattern: &'a [u8],
}

impl FieldRows {
    /// The rows of a hash or a set.
    pub(super) const UNTAGGED: Self = Self { tag: None };

    /// The cursor of a field, by which rows are sorted first.
    #[inline]
    pub(super) fn cursor_of(field: &[u8]) -> u32 {
        (stable_hash(field, CURSOR_SEED) >> 32) as u32
    }

    #[inline]
    pub(super) fn row(self, field: &[u8], payload: &[u8]) -> RowBuffer {
        let mut row = RowBuffer::new();
        self.put_prefix(field, &mut row);
        if !payload.is_empty() {
            row.extend_from_slice(payload);
        }
        row
    }

    /// Appends a row without its payload.
    #[inline(always)]
    pub(super) fn put_prefix<A: smallvec::Array<Item = u8>>(
        self,
        field: &[u8],
        out: &mut SmallVec<A>,
    ) {
        if let Some(tag) = self.tag {
            out.push(tag);
        }
        let [a, b, c, d] = Self::cursor_of(field).to_be_bytes();
        if let Ok(len @ ..0x80) = u8::try_from(field.len()) {
            out.extend_from_slice(&[a, b, c, d, len]);
        } else {
            out.extend_from_slice(&[a, b, c, d]);
            put_number(field.len(), out);
        }
        out.extend_from_slice(field);
    }

    /// The field and the payload of a row.
    #[inline]
    pub(super) fn split(self, row: &[u8]) -> (&[u8], &[u8]) {
        let mut rest = &row[self.start_bytes()..];
        (take_row(&mut rest).expect("a row has its field"), rest)
    }

    /// The rank and the payload of a field, or else the rank at which to insert it. The rows must
    /// be sorted, which those of a [hash](super::hash_rows) need not be.
    #[inline]
    pub(super) fn find<'a>(
        self,
        rows: &'a Collection,
        field: &[u8],
    ) -> Result<(usize, &'a [u8]), usize> {
        let prefix = self.row(field, &[]);
        rows.find(&prefix).map(|(rank, row)| (rank, &row[prefix.len()..]))
    }

    /// The payload of a field.
    pub(super) fn get<'a>(self, rows: &'a Collection, field: &[u8]) -> Option<&'a [u8]> {
        self.find(rows, field).ok().map(|(_, payload)| payload)
    }

    /// One step of a scan over the first `len` rows. `show` gives the reply for a payload, if
    /// there is one. Fields with equal cursors are returned together.
    pub(super) fn scan(
        self,
        (rows, len): (&Collection, usize),
        Scan { cursor, count, pattern }: Scan<'_>,
        budget: &WorkBudget,
        show: impl Fn(&[u8]) -> Option<Reply>,
    ) -> Result<Reply, CommandError> {
        let first = u32::try_from(cursor).map_or(len, |cursor| rows.rank_of(&self.start(cursor)));
        let count = if len <= SCAN_WHOLE_MAX { len } else { to_count(count).min(SCAN_FIELDS_MAX) };
        let (mut elements, mut work, mut last, mut next) = (Vec::new(), 0, None, 0);
        for (seen, row) in rows.range(first..len).enumerate() {
            let cursor = self.cursor(row);
            if (seen >= count || work >= SCAN_WORK_MAX) && last != Some(cursor) {
                next = cursor;
                break;
            }
            let steps = self.scan_row(row, pattern, budget, &show, &mut elements)?;
            (work, last) = (work + steps + row.len(), Some(cursor));
        }
        Ok(page(next, elements))
    }

    /// The last step of a scan, over a few rows in any order.
    pub(super) fn scan_whole<'a>(
        self,
        rows: impl Iterator<Item = &'a [u8]>,
        Scan { cursor, pattern, .. }: Scan<'_>,
        budget: &WorkBudget,
        show: impl Fn(&[u8]) -> Option<Reply>,
    ) -> Result<Reply, CommandError> {
        let mut elements = Vec::new();
        for row in rows.filter(|row| u64::from(self.cursor(row)) >= cursor.cast_unsigned()) {
            self.scan_row(row, pattern, budget, &show, &mut elements)?;
        }
        Ok(page(0, elements))
    }

    /// Adds a row to `elements` if its field matches. Returns the steps of the pattern.
    fn scan_row(
        self,
        row: &[u8],
        pattern: &[u8],
        budget: &WorkBudget,
        show: impl Fn(&[u8]) -> Option<Reply>,
        elements: &mut Vec<Reply>,
    ) -> Result<usize, CommandError> {
        let ((field, payload), mut fuel) = (self.split(row), PATTERN_FUEL);
        let is_wanted = pattern == b"*"
            || glob::matches(pattern, field, &mut fuel)
                .ok_or_else(|| CommandError::limit("the pattern takes too long on one field"))?;
        let steps = (PATTERN_FUEL - fuel) as usize;
        budget.search_bytes(steps)?;
        if is_wanted {
            elements.push(budget.bulk(field)?);
            elements.extend(show(payload).map(|it| budget.element(it)).transpose()?);
        }
        Ok(steps)
    }

    /// The start of the rows with this cursor.
    fn start(self, cursor: u32) -> RowBuffer {
        let mut row = RowBuffer::new();
        row.extend(self.tag);
        row.extend_from_slice(&cursor.to_be_bytes());
        row
    }

    const fn start_bytes(self) -> usize {
        self.tag.is_some() as usize + CURSOR_BYTES
    }

    pub(super) fn cursor(self, row: &[u8]) -> u32 {
        u32::from_be_bytes(*row[..self.start_bytes()].last_chunk().expect("a row has its cursor"))
    }
}

fn page(next: u32, elements: Vec<Reply>) -> Reply {
    Reply::Array(vec![Reply::Bulk(next.to_string().into_bytes()), Reply::Array(elements)])
}

/// Random ranks below `len`: `count` different ones at most, or exactly `-count` that may repeat.
pub(super) fn random_ranks(
    len: usize,
    count: i64,
    budget: &WorkBudget,
) -> Result<Vec<usize>, CommandError> {
    let wanted = to_count(count.saturating_abs());
    let wanted = if count >= 0 || len == 0 { wanted.min(len) } else { wanted };
    budget.check_elements(wanted)?;
    budget.hold(wanted * 5 * size_of::<usize>())?;
    if count < 0 {
        return Ok((0..wanted).map(|_| budget.random(len)).collect());
    } else if wanted == len {
        return Ok((0..len).collect());
    }
    // The first steps of a Fisher-Yates shuffle, with only the moved ranks in memory.
    let mut moved = BTreeMap::new();
    let pick = |step: usize| {
        let (other, own) = (step + budget.random(len - step), moved.remove(&step).unwrap_or(step));
        if other == step { own } else { moved.insert(other, own).unwrap_or(other) }
    };
    Ok((0..wanted).map(pick).collect())
}

/// A `list` of the picks if the client has given a count, or else the only one.
pub(super) fn picks_reply(
    mut picks: Vec<Reply>,
    flags: u8,
    list: fn(Vec<Reply>) -> Reply,
) -> Reply {
    if flags & HAS_COUNT != 0 { list(picks) } else { picks.pop().unwrap_or(Reply::Null) }
}

/// The ranks from `start` to `stop` among `len`. Both are inclusive, and count from the end if they
/// are negative.
pub(super) fn ranks(len: usize, start: i64, stop: i64) -> Range<usize> {
    let signed_len = i64::try_from(len).unwrap_or(i64::MAX);
    let from_start = |n: i64| if n < 0 { n + signed_len } else { n };
    let end = to_count(from_start(stop).saturating_add(1)).min(len);
    to_count(from_start(start)).min(end)..end
}

/// The memory that a row of so many bytes takes in a collection, about.
pub(super) const fn tree_bytes(row_bytes: usize) -> usize {
    row_bytes + row_bytes / 4 + 3
}

/// A client's number as a count; 0 if it is negative.
pub(super) fn to_count(number: i64) -> usize {
    usize::try_from(number.max(0)).unwrap_or(usize::MAX)
}

/// Puts the elements of the list at the end of a reply in place of that list.
pub(super) fn flattened(mut reply: Reply) -> Reply {
    if let Reply::Array(outer) = &mut reply
        && let Some(Reply::Array(inner)) = outer.pop_if(|last| matches!(last, Reply::Array(_)))
    {
        outer.extend(inner);
    }
    reply
}
