//! The rows in which a hash has the expiry times of its fields (`docs/internals/collections.md`).
//!
//! An expiring field has two of them, behind the rows of all fields: one is found by the field, the
//! other by the time. Times are Unix milliseconds. A field is stored until a log entry removes it,
//! whatever its time is.

use std::ops::Range;

use smallvec::SmallVec;

use crate::store::collection::encoding::put_number;
use crate::store::collection::rows::Collection;

/// The row of a field that began like this would be longer than any command.
const PREFIX: [u8; 8] = [0xFF; 8];
const BY_FIELD: u8 = 0;
const BY_TIME: u8 = 1;
/// Its value, and the two of its time.
const ROWS_PER_TIMED_FIELD: usize = 3;

/// A row that is being put together.
pub(crate) type TimeRow = SmallVec<[u8; 128]>;

#[inline]
pub(crate) fn is_time_row(row: &[u8]) -> bool {
    row.first_chunk() == Some(&PREFIX)
}

/// The row that is found by a field, without the time at its end.
pub(crate) fn by_field(field: &[u8]) -> TimeRow {
    let mut row = TimeRow::from_slice(&PREFIX);
    row.push(BY_FIELD);
    put_number(field.len(), &mut row);
    row.extend_from_slice(field);
    row
}

/// The row that is found by a time.
pub(crate) fn by_time(at_ms: u64, field: &[u8]) -> TimeRow {
    let mut row = TimeRow::from_slice(&PREFIX);
    row.push(BY_TIME);
    row.extend_from_slice(&at_ms.to_be_bytes());
    row.extend_from_slice(field);
    row
}

/// The time and the field of a row [`by_time`]; `None` for any other row of a hash.
pub(crate) fn split_by_time(row: &[u8]) -> Option<(u64, &[u8])> {
    let (at_ms, field) =
        row.strip_prefix(&PREFIX)?.strip_prefix(&[BY_TIME])?.split_first_chunk()?;
    Some((u64::from_be_bytes(*at_ms), field))
}

/// The fields of a small hash are not sorted, but all come before these rows, so searches work.
impl Collection {
    /// The number of fields of a hash. Their rows are the first.
    #[inline(always)]
    pub(crate) fn field_count(&self) -> usize {
        if self.has_field_times() { self.rank_of_times() } else { self.len() }
    }

    #[inline(never)]
    fn rank_of_times(&self) -> usize {
        self.rank_of(&PREFIX)
    }

    /// The time of a field, and the rank of its row [`by_field`].
    pub(crate) fn field_time(&self, field: &[u8]) -> Option<(u64, usize)> {
        let (rank, row) = self.has_field_times().then(|| self.find(&by_field(field)).ok())??;
        Some((u64::from_be_bytes(*row.last_chunk()?), rank))
    }

    /// The earliest time of a field; 0 if none has any.
    #[inline]
    pub(crate) fn first_field_time(&self) -> u64 {
        if self.has_field_times() { self.first_time_from(0) } else { 0 }
    }

    /// The earliest time of a field that is not hidden; 0 if none has any.
    #[inline]
    pub(crate) fn first_visible_time(&self) -> u64 {
        if self.has_field_times() { self.first_time_from(self.hidden_until() + 1) } else { 0 }
    }

    /// The fields with a time up to this one are *hidden*: they have expired, but were too many to
    /// remove at once. It is 0 if there are none. It is no part of the replicated state
    /// (`docs/internals/field-expiry.md`).
    #[inline]
    pub(crate) const fn hidden_until(&self) -> u64 {
        self.root.hidden_until()
    }

    /// Hides the fields whose time is not after `at_ms`, and no others.
    pub(crate) fn hide_until(&mut self, at_ms: u64) {
        let hides_any = (1..=at_ms).contains(&self.first_field_time());
        self.root.set_hidden_until(if hides_any { at_ms } else { 0 });
    }

    /// The rows of the times of the fields that are not hidden, in their order.
    pub(crate) fn visible_time_rows(&self) -> impl Iterator<Item = &[u8]> {
        let hidden = self.due_fields(self.hidden_until());
        let is_visible = |row: &&[u8]| {
            row.last_chunk().is_some_and(|at_ms| u64::from_be_bytes(*at_ms) > self.hidden_until())
        };
        // Most often all fields with a time have expired together.
        let end = if hidden.end == self.len() { self.field_count() } else { hidden.start };
        let by_field = self.range(self.field_count()..end).filter(is_visible);
        by_field.chain(self.range(hidden.end..self.len()))
    }

    /// The ranks of the rows [`by_time`] of the fields whose time is not after `now_ms`.
    pub(crate) fn due_fields(&self, now_ms: u64) -> Range<usize> {
        let rank = |at_ms| self.rank_of(&by_time(at_ms, &[]));
        if self.has_field_times() { rank(0)..rank(now_ms.saturating_add(1)) } else { 0..0 }
    }

    /// Whether it is a hash that has no field without a time, nor with one after `now_ms`.
    #[inline]
    pub(crate) fn are_all_fields_due(&self, now_ms: u64) -> bool {
        let last_time = || split_by_time(self.row(self.len() - 1)).map(|(at_ms, _)| at_ms);
        self.has_field_times()
            && last_time().is_some_and(|at_ms| at_ms <= now_ms)
            && self.len() == ROWS_PER_TIMED_FIELD * self.rank_of_times()
    }

    #[inline(never)]
    fn first_time_from(&self, at_ms: u64) -> u64 {
        let first = self.root.search(&by_time(at_ms, &[])).1;
        first.and_then(split_by_time).map_or(0, |(at_ms, _)| at_ms)
    }
}
