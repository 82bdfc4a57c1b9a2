//! What a leader keeps of its sweeps of due fields, see [`field_expiry`].

pub(crate) mod field_expiry;

use std::collections::BTreeMap;
use std::mem;

use coracle_raft::LogPosition;

/// The sweeps that this leader has appended, and the times that it cannot sweep yet. Where a method
/// takes `settled`, that is the current term and the index up to which all buckets have applied.
///
/// Invariant: an entry of an earlier term counts as gone, like one that is applied.
#[derive(Debug, Default)]
pub(super) struct Sweeps {
    /// The last one of each key, unless it is applied.
    pending: BTreeMap<Box<[u8]>, Sweep>,
    /// `pending` has none up to here.
    pruned_at: LogPosition,
    /// The last one in the background.
    background: LogPosition,
    /// That has left fields that are due.
    is_behind: bool,
    /// By key, the last unapplied entry that sets an expiry, and the earliest Unix time of those.
    unapplied: BTreeMap<Box<[u8]>, (LogPosition, u64)>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Sweep {
    pub(super) position: LogPosition,
    pub(super) time_ms: u64,
    pub(super) rest: Rest,
}

/// What a sweep leaves of the fields of a hash that are due by its time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Rest {
    Nothing,
    Hidden,
}

impl Sweeps {
    pub(super) fn pending(&self, key: &[u8]) -> Option<&Sweep> {
        self.pending.get(key)
    }

    pub(super) fn appended(&mut self, key: Box<[u8]>, sweep: Sweep) {
        self.pending.insert(key, sweep);
    }

    fn prune(&mut self, settled: LogPosition) {
        if mem::replace(&mut self.pruned_at, settled) != settled {
            self.pending.retain(|_, it| is_after(it.position, settled));
        }
    }

    pub(super) const fn is_behind(&self) -> bool {
        self.is_behind
    }

    /// Begins a pass in the background, unless the last one is on its way. Returns whether that has
    /// left fields that are due.
    fn begin_background(&mut self, settled: LogPosition) -> Option<bool> {
        (!is_after(self.background, settled)).then(|| mem::take(&mut self.is_behind))
    }

    /// Ends the pass, which may have appended sweeps up to `last`.
    fn end_background(&mut self, last: Option<LogPosition>, is_behind: bool) {
        (self.background, self.is_behind) = (last.unwrap_or(self.background), is_behind);
    }

    fn has_unapplied_times(&self) -> bool {
        !self.unapplied.is_empty()
    }

    /// The earliest Unix time that an unapplied entry gives a key, or its fields.
    fn unapplied_time(&self, key: &[u8]) -> Option<u64> {
        self.unapplied.get(key).map(|&(_, first_ms)| first_ms)
    }

    fn note_time(&mut self, key: &[u8], position: LogPosition, time_ms: u64) {
        let noted = self.unapplied.entry(key.into()).or_insert((position, time_ms));
        *noted = (position, noted.1.min(time_ms));
    }

    /// Drops the times that the store has now. Returns whether there were any.
    fn drop_applied_times(&mut self, settled: LogPosition) -> bool {
        let count = self.unapplied.len();
        self.unapplied.retain(|_, (last, _)| is_after(*last, settled));
        self.unapplied.len() < count
    }
}

fn is_after(position: LogPosition, other: LogPosition) -> bool {
    position.term == other.term && position.index > other.index
}
