//! What a leader keeps of its sweeps of due fields, see `field_expiry`.

use std::collections::BTreeMap;

use coracle_raft::LogPosition;

/// The sweeps that this leader has appended, and the times that it cannot sweep yet.
#[derive(Debug, Default)]
pub(super) struct Sweeps {
    /// The last one of each key, unless it is applied.
    pub(super) pending: BTreeMap<Box<[u8]>, Sweep>,
    /// `pending` has none up to here.
    pub(super) pruned_at: LogPosition,
    /// The last one in the background.
    pub(super) background: LogPosition,
    /// That has left fields that are due.
    pub(super) is_behind: bool,
    /// By key, the last unapplied entry that sets an expiry, and the earliest Unix time of those.
    pub(super) unapplied: BTreeMap<Box<[u8]>, (LogPosition, u64)>,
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
