//! How far a group has read: `entries-read` and `lag` of `XINFO`.
//!
//! Both count entries that were ever added, so ranks do not give them once entries are deleted.
//! They are known and unknown in the same cases as in Redis 7.2.11. Earlier versions miscount
//! after entries that a group has not read were trimmed or deleted. Unlike there, no
//! lag is negative.

use std::cmp::Ordering;

use super::rows::{Group, Head};
use super::view::{Stream, after};
use crate::command::stream_id::StreamId;

/// What a stream knows about the entries that it has had.
pub(super) struct History {
    head: Head,
    first_id: StreamId,
    len: i64,
}

/// A group as clients, dumps and backups see it. One that counts more entries than its stream has
/// had, as after `XSETID` has lowered that number, has read all but those that are behind it.
pub(super) fn corrected(stream: Stream<'_>, group: Group) -> Group {
    let added = stream.head().entries_added;
    let waiting = || stream.entries(after(group.last_delivered_id)).len() as i64;
    let entries_read =
        group.entries_read.map(|read| if read > added { added - waiting() } else { read });
    Group { entries_read, ..group }
}

impl History {
    pub(super) fn of(stream: Stream<'_>) -> Self {
        let len = i64::try_from(stream.len()).unwrap_or(i64::MAX);
        Self { head: stream.head(), first_id: stream.first_id(), len }
    }

    /// Moves a group on to the next entry, which has this id.
    pub(super) fn advance(&self, group: &mut Group, id: StreamId) {
        let before = std::mem::replace(&mut group.last_delivered_id, id);
        let has_missed_none = before >= self.first_id && !self.has_gap_from(before);
        group.entries_read = match group.entries_read {
            Some(read) if has_missed_none => Some(read.saturating_add(1)),
            _ => self.added_up_to(id),
        };
    }

    /// The number of entries that a [corrected] group has yet to read, if it is known.
    pub(super) fn lag(&self, group: &Group) -> Option<i64> {
        let (added, id) = (self.head.entries_added, group.last_delivered_id);
        if self.len == 0 || id.max(self.head.max_deleted_id) < self.first_id {
            return Some(self.len);
        }
        let counted = group.entries_read.filter(|_| !self.has_gap_from(id));
        counted.or_else(|| self.added_up_to(id)).map(|read| added.saturating_sub(read))
    }

    /// Whether an entry was deleted that is neither before `id` nor before the first entry.
    fn has_gap_from(&self, id: StreamId) -> bool {
        self.len > 0 && self.head.max_deleted_id >= id.max(self.first_id)
    }

    /// The number of entries ever added with at most this id. It is known only at the ends.
    fn added_up_to(&self, id: StreamId) -> Option<i64> {
        let Head { last_id, entries_added, .. } = self.head;
        if entries_added == 0 || id == last_id || (self.len == 0 && id < last_id) {
            return Some(entries_added);
        }
        if id > last_id || self.has_gap_from(StreamId::ZERO) {
            return None;
        }
        let removed = entries_added - self.len;
        match id.cmp(&self.first_id) {
            Ordering::Less => Some(removed),
            Ordering::Equal => Some(removed + 1),
            Ordering::Greater => None,
        }
    }
}
