//! The recovery report: the size of the log, torn writes and damage.

use std::collections::BTreeMap;
use std::fmt;

use coracle_raft::{GroupId, LogPosition};

use crate::Lsn;

/// What recovery found in a log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RecoveryReport {
    /// Number of segment files with content.
    pub segments: usize,
    /// Number of the newest of them, 0 if there is none.
    pub newest_segment: u64,
    /// Number of segments that are kept for their values only: the oldest ones. Recovery reads only
    /// their headers, and counts batches, records and bytes in the others.
    pub value_segments: usize,
    /// Number of batches, including damaged ones.
    pub batches: u64,
    /// Number of undamaged records.
    pub records: u64,
    /// Total length of all batches.
    pub bytes: u64,
    /// Everything before this position was durable, so it may have been acknowledged. A bad batch
    /// before it is damage, not a torn write.
    pub watermark: Lsn,
    /// The end of the log.
    pub end: Lsn,
    /// A torn write: it was in flight when the process or the power failed, and recovery has cut it
    /// off. Nothing in it was acknowledged.
    pub torn: Option<Torn>,
    /// Groups that lost unknown records, or may have lost some: they must not vote or lead on the
    /// basis of this log. A [`Record::Reset`](coracle_raft::Record) clears the damage.
    pub damaged: BTreeMap<GroupId, Vec<Damage>>,
    /// Groups that lost only the contents of these entries, which they must fetch from other
    /// replicas.
    pub lost_entries: BTreeMap<GroupId, Vec<LostEntry>>,
    /// Number of damaged batches whose record headers were restored from a later batch.
    pub restored: u64,
    /// Number of segments whose damaged header was derived from a batch.
    pub headers_restored: u64,
    /// Damage to records of unknown groups. Groups with records after it either have lost nothing
    /// there or are listed in `damaged`. A group without any record in the log may have lost all of
    /// them here.
    pub unattributed: Vec<Damage>,
    /// Segments that are kept for their values and have no readable header, so that their values
    /// cannot be read either. This damages no group.
    pub values_damaged: Vec<Damage>,
    /// Number of damaged regions that held only records that were overwritten or purged later.
    pub healed: u64,
    /// Bytes read from the log proper and the preallocated segments. Bytes read twice count twice.
    pub bytes_read: u64,
    /// Number of blocks of 4 KiB that could not be read.
    pub unreadable_blocks: u64,
    /// Unfinished and unused files that were removed or set aside for reuse.
    pub cleared_files: Vec<String>,
    /// Groups with records, ascending.
    pub groups: Vec<GroupId>,
}

impl RecoveryReport {
    /// Whether this group, which must have had records in the log, is damaged: it lost records, or
    /// it has none left and the log lost records of unknown groups.
    ///
    /// The log cannot know which groups it should hold: if there is unattributed damage, the answer
    /// for a group that was never in it is `true`.
    pub fn is_damaged(&self, group: GroupId) -> bool {
        self.damaged.contains_key(&group)
            || (!self.unattributed.is_empty() && self.groups.binary_search(&group).is_err())
    }

    /// Whether no group is damaged or has lost an entry.
    pub fn is_clean(&self) -> bool {
        self.damaged.is_empty() && self.unattributed.is_empty() && self.lost_entries.is_empty()
    }
}

/// An entry whose content is lost.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LostEntry {
    /// The entry's term and index.
    pub position: LogPosition,
    /// The damage.
    pub damage: Damage,
}

/// A torn write that recovery has cut off.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Torn {
    /// The segment.
    pub file: String,
    /// Offset at which the log was truncated.
    pub offset: u64,
    /// Number of undamaged batches after it that were dropped too.
    pub batches_dropped: u64,
}

impl fmt::Display for Torn {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "unfinished write at {} of {} cut off, with {} whole batches behind it",
            self.offset, self.file, self.batches_dropped
        )
    }
}

/// One corrupt or unreadable region of a segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Damage {
    /// The segment.
    pub file: String,
    /// Offset in the segment.
    pub offset: u64,
    /// The part that is damaged.
    pub kind: DamageKind,
}

impl fmt::Display for Damage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} at {} of {}", self.kind, self.offset, self.file)
    }
}

/// The part that is damaged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DamageKind {
    /// The payload of a record; its header is valid.
    Payload,
    /// Record headers.
    Records,
    /// The header of a batch, or a whole batch.
    Batch,
    /// The header of a segment, and with it the whole segment.
    Segment,
    /// Records are missing, but there is no damaged region where they could have been.
    Missing,
}

impl fmt::Display for DamageKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Payload => "damaged record content",
            Self::Records => "damaged record headers",
            Self::Batch => "damaged batch",
            Self::Segment => "damaged segment header",
            Self::Missing => "missing records",
        })
    }
}
