//! Recovery of one group from its log records.

use std::collections::VecDeque;

use ahash::RandomState;
use coracle_raft::{
    BatchSeq, Entry, EntryKind, GroupId, HardState, Incarnation, LogIndex, LogLocation,
    LogPosition, Membership, NodeId, Term,
};

use crate::group::backlog::entry_locations::EntryLocations;
use crate::snapshot::consistency_state::ConsistencyState;
use crate::snapshot::pieces::{Apart, Piece, PieceValue, SnapshotBuilder};
use crate::snapshot::state_queue::{BucketSnapshot, BucketSnapshots};
use crate::sorted::{SortedMap, SortedSet};
use crate::store::{Bucket, DropQueue};
use crate::{BucketId, ClusterMap};

/// The state of one group, as far as it is replayed.
pub(super) struct GroupRecovery {
    pub(super) hard_state: HardState,
    pub(super) incarnation: Incarnation,
    /// The last entry that it had when it was allowed to vote, if the log shows that moment.
    pub(super) filled_to: Option<LogIndex>,
    /// The checkpoints show that there was a log, even if the newest has nothing of this group.
    pub(super) had_log: bool,
    /// The log has pieces of its state.
    pub(super) has_state: bool,
    pub(super) base: LogPosition,
    pub(super) base_membership: Membership,
    /// First entry of each run of equal terms. The first run may start after `base` while
    /// records are read: what was forgotten is forgotten by segments, not at once.
    pub(super) runs: Vec<LogPosition>,
    pub(super) last: LogIndex,
    pub(super) tail: VecDeque<Entry>,
    pub(super) tail_bytes: usize,
    pub(super) memberships: Vec<Entry>,
    /// Membership read for a base whose purge has not come yet.
    pub(super) next_base: Option<(LogPosition, Membership)>,
    pub(super) builder: SortedMap<BucketId, SnapshotBuilder>,
    /// Values of snapshots that were read since the last of their pieces.
    pub(super) apart: Apart,
    pub(super) buckets: SortedMap<BucketId, Found>,
    pub(super) entry_locations: EntryLocations,
    pub(super) consistency: ConsistencyState,
    pub(super) skipped: SortedSet<LogIndex>,
    /// The entry at which it has founded other groups.
    pub(super) split_at: Option<LogPosition>,
}

/// The recovered state of one bucket.
pub(super) struct Found {
    pub(super) bucket: Bucket,
    pub(super) snapshots: BucketSnapshots,
    /// The checkpoints that the newer and the older snapshot are from.
    pub(super) newer_file: Option<u64>,
    pub(super) older_file: Option<u64>,
}

impl GroupRecovery {
    pub(super) fn new(id: GroupId, map: &ClusterMap) -> Self {
        Self::with_members(map.first_membership(id))
    }

    fn with_members(base_membership: Membership) -> Self {
        Self {
            hard_state: HardState::default(),
            incarnation: Incarnation::ZERO,
            filled_to: None,
            had_log: false,
            has_state: false,
            base: LogPosition::default(),
            base_membership,
            runs: Vec::new(),
            last: LogIndex::ZERO,
            tail: VecDeque::new(),
            tail_bytes: 0,
            memberships: Vec::new(),
            next_base: None,
            builder: SortedMap::new(),
            apart: Apart::default(),
            buckets: SortedMap::new(),
            entry_locations: EntryLocations::default(),
            consistency: ConsistencyState::default(),
            skipped: SortedSet::new(),
            split_at: None,
        }
    }

    /// A copy of what it knows about its entries up to `last`.
    pub(super) fn up_to(&self, last: LogIndex) -> Self {
        let mut copy = Self {
            base: self.base,
            runs: self.runs.clone(),
            memberships: self.memberships.clone(),
            entry_locations: self.entry_locations.clone(),
            hard_state: self.hard_state,
            last: self.last,
            split_at: self.split_at,
            ..Self::with_members(self.base_membership.clone())
        };
        copy.truncate(last.min(self.last).next());
        copy
    }

    /// Takes note of an entry. Returns whether it is one that counts.
    pub(super) fn put(&mut self, location: LogLocation, at: LogPosition) -> bool {
        if at.index <= self.base.index {
            return false;
        }
        self.entry_locations.put(at, location);
        if at.index > self.last.next() {
            // What is missing must lie before a base that a later record names.
            self.clear();
        } else if at.index <= self.last {
            self.truncate(at.index);
        }
        if self.runs.last().is_none_or(|run| run.term != at.term) {
            self.runs.push(at);
        }
        self.last = at.index;
        true
    }

    /// Takes note of an entry whose content is left on disk, or lost.
    pub(super) fn passed_over(&mut self, location: LogLocation, at: LogPosition) {
        if self.put(location, at) {
            // The tail has no gaps.
            self.tail.clear();
            self.tail_bytes = 0;
        }
    }

    pub(super) fn entry(&mut self, location: LogLocation, entry: Entry, tail_bytes_max: usize) {
        if !self.put(location, entry.position()) {
            return;
        }
        if entry.kind == EntryKind::Membership {
            self.memberships.push(entry.clone());
        }
        self.tail_bytes += entry.size_bytes();
        self.tail.push_back(entry);
        while self.tail_bytes > tail_bytes_max && self.tail.len() > 1 {
            self.pop_front();
        }
    }

    /// The reason why the records contradict each other, if they do. It needs snapshots of
    /// `buckets`, and the log goes up to the segment `last`.
    pub(super) fn contradiction(
        &self,
        buckets: impl IntoIterator<Item = BucketId>,
        me: NodeId,
        last: u64,
    ) -> Option<String> {
        let base = self.base.index;
        if let Some(why) = self.missing_log_files(me, last) {
            return Some(why);
        }
        if let Some(first) = self.runs.first().filter(|first| first.index > base.next()) {
            return Some(format!("entries between {base} and {} are missing", first.index));
        }
        if base == LogIndex::ZERO {
            return None;
        }
        let is_missing = |it: &_| self.buckets.get(it).is_none_or(|it| it.bucket.base.index < base);
        let BucketId(missing) = buckets.into_iter().find(is_missing)?;
        Some(format!("bucket {missing} has no snapshot at or after {base}"))
    }

    /// What shows that the log once went on beyond its end in the segment `last`, if anything.
    pub(super) fn missing_log_files(&self, me: NodeId, last: u64) -> Option<String> {
        // What a checkpoint shows was in the log, and durable, before it was written.
        for Found { bucket, .. } in self.buckets.values() {
            let (LogPosition { term, index }, known) = (bucket.base, self.hard_state.term);
            if term > known {
                return Some(format!(
                    "a checkpoint is of term {term}, but the log knows no term after {known}: \
                     files of the log are missing"
                ));
            }
            // An interrupted snapshot leaves the same, but nobody sends one to a lone replica.
            let end = self.last.max(self.base.index);
            if index > end && self.is_alone(me) {
                return Some(format!(
                    "a checkpoint holds entry {index}, but the log ends with {end}: files of the \
                     log are missing, or its end"
                ));
            }
            if let Some(segment) = bucket.live().newest().filter(|&segment| segment > last) {
                return Some(format!(
                    "a checkpoint refers to segment {segment}, but the log ends in segment \
                     {last}: files of the log are missing"
                ));
            }
        }
        if self.had_log && self.is_blank() {
            return Some("only its checkpoints are left: files of the log are missing".to_owned());
        }
        None
    }

    /// Whether `me` is a voter and the only member.
    fn is_alone(&self, me: NodeId) -> bool {
        let newest =
            self.memberships.last().and_then(|it| Membership::decode(it.payload.bytes()).ok());
        let is_filled = self.hard_state.vote != HardState::FORGOTTEN.vote;
        is_filled && newest.as_ref().unwrap_or(&self.base_membership).members() == [me]
    }

    /// Whether it has a term, and must not vote before other replicas have filled its log.
    pub(super) fn is_being_filled(&self) -> bool {
        self.hard_state.vote == HardState::FORGOTTEN.vote && self.hard_state.term > Term::default()
    }

    /// Whether the log holds nothing of it but a term in which it must not vote. That is what a
    /// removed replica leaves; checkpoints may still have its buckets.
    pub(super) fn is_tombstone(&self) -> bool {
        self.is_being_filled() && self.last == LogIndex::ZERO && !self.has_state
    }

    /// Whether all that is known of it is a checkpoint of buckets that had applied nothing. Earlier
    /// versions may write that of a new replica before the record that forbids it to vote.
    pub(super) fn is_blank(&self) -> bool {
        let has_records =
            self.hard_state != HardState::default() || self.last > LogIndex::ZERO || self.has_state;
        let are_empty = self.buckets.values().all(|it| it.bucket.base.index == LogIndex::ZERO);
        !has_records && are_empty
    }

    /// A lower bound on the commit index: buckets are only snapshotted at committed entries, and
    /// what comes before an equal entry is equal. Without this a leader whose buckets are ahead of
    /// its base could not bring up a follower that it needs to commit anything (nobody may send a
    /// snapshot of what it has not applied yet).
    pub(super) fn commit(&self) -> LogIndex {
        let taken = self.buckets.values().map(|found| found.bucket.base).chain(self.split_at);
        let ours = taken.filter(|at| self.term_of(at.index) == Some(at.term));
        ours.map(|at| at.index).max().unwrap_or_default()
    }

    /// Up to where all `buckets` buckets hold the effects of this very log: what comes before need
    /// not be read again to be applied.
    pub(super) fn applied(&self, buckets: usize) -> LogIndex {
        let oldest = self.buckets.values().map(|found| found.bucket.base).min_by_key(|at| at.index);
        let ours = oldest.filter(|at| self.term_of(at.index) == Some(at.term));
        ours.filter(|_| self.buckets.len() == buckets).map_or(LogIndex::ZERO, |at| at.index)
    }

    pub(super) fn clear(&mut self) {
        self.runs.clear();
        self.memberships.clear();
        self.tail.clear();
        self.tail_bytes = 0;
    }

    /// Drops the entries from `first` on.
    pub(super) fn truncate(&mut self, first: LogIndex) {
        self.runs.retain(|run| run.index < first);
        self.memberships.retain(|entry| entry.index < first);
        while self.tail.back().is_some_and(|entry| entry.index >= first) {
            let entry = self.tail.pop_back().expect("just seen");
            self.tail_bytes -= entry.size_bytes();
        }
        self.last = first.prev();
    }

    pub(super) fn pop_front(&mut self) {
        if let Some(entry) = self.tail.pop_front() {
            self.tail_bytes -= entry.size_bytes();
        }
    }

    pub(super) fn term_of(&self, index: LogIndex) -> Option<Term> {
        if index > self.last {
            return None;
        }
        // None also before the first run.
        self.runs.iter().rev().find(|run| run.index <= index).map(|run| run.term)
    }

    /// Compacts the log up to `base`.
    pub(super) fn purge(&mut self, base: LogPosition) {
        if base.index <= self.base.index {
            return;
        }
        let membership = self.memberships.iter().rev().find(|entry| entry.index <= base.index);
        if let Some((_, membership)) = self.next_base.take_if(|(at, _)| *at == base) {
            self.base_membership = membership;
        } else if let Some(Ok(membership)) =
            membership.map(|entry| Membership::decode(entry.payload.bytes()))
        {
            self.base_membership = membership;
        }
        // What follows the base there is of its term or a later one.
        let contradicts = |first: &LogPosition| base.index >= first.index || base.term > first.term;
        if self.term_of(base.index) == Some(base.term) {
            let term_after = self.term_of(base.index.next());
            self.runs.retain(|run| run.index > base.index.next());
            if let Some(term) = term_after {
                self.runs.insert(0, LogPosition { term, index: base.index.next() });
            }
            self.memberships.retain(|entry| entry.index > base.index);
            while self.tail.front().is_some_and(|entry| entry.index <= base.index) {
                self.pop_front();
            }
        } else if self.runs.first().is_none_or(contradicts) {
            // The log held something else there, or nothing: a snapshot has replaced it.
            self.clear();
            self.last = base.index;
        }
        self.base = base;
    }

    /// Whether a snapshot in the log loses against what is known of its bucket.
    fn has_better(&self, bucket: BucketId, at: LogPosition) -> bool {
        // See `super::incarnation`.
        let replaces_sections = self.incarnation == Incarnation::ZERO
            && self.is_being_filled()
            && at.index >= self.base.index;
        let known = self.buckets.get(&bucket).filter(|it| it.bucket.base > at);
        known.is_some_and(|it| it.newer_file.is_none() || !replaces_sections)
    }

    /// Takes a complete snapshot of a bucket from the log.
    pub(super) fn received(&mut self, bucket: Bucket) {
        if !self.has_better(bucket.id, bucket.base) {
            let index = bucket.base.index;
            let snapshot = BucketSnapshot { index, received: Some(BatchSeq::default()) };
            let mut snapshots = BucketSnapshots::default();
            snapshots.received(snapshot);
            let found = Found { bucket, snapshots, newer_file: None, older_file: None };
            self.buckets.insert(found.bucket.id, found);
        }
    }

    pub(super) fn state(
        &mut self,
        bytes: &[u8],
        map: &ClusterMap,
        id: GroupId,
        hasher: &RandomState,
    ) -> bool {
        self.has_state = true;
        match Piece::parse(bytes) {
            Ok(Piece::Begin(begin)) => {
                let ours = map.may_have_had(id, begin.bucket);
                if self.has_better(begin.bucket, begin.at) {
                    // It would take as much memory again as the newer one, only to be dropped.
                    self.builder.remove(&begin.bucket);
                } else if ours {
                    let blank = Bucket::new(begin.bucket, map, hasher.clone());
                    self.builder.insert(begin.bucket, SnapshotBuilder::new(begin, blank));
                }
                ours
            }
            Ok(Piece::Items { bucket, index, items }) => match self.builder.get_mut(&bucket) {
                Some(builder) if builder.begin.at.index == index => {
                    let whole = build(builder, bucket, items, &self.apart).is_some();
                    self.apart.clear();
                    if !whole {
                        self.builder.remove(&bucket);
                    }
                    whole
                }
                // Its beginning was forgotten or skipped: a newer snapshot is whole.
                _ => true,
            },
            Ok(Piece::Tables { bucket, index, bytes }) => match self.builder.get_mut(&bucket) {
                Some(builder) if builder.begin.at.index == index => {
                    builder.add_tables(bytes).is_ok()
                }
                _ => true,
            },
            Ok(Piece::End { bucket, index, digest }) => match self.builder.remove(&bucket) {
                Some(builder) if builder.begin.at.index == index => {
                    let Ok(bucket) = builder.finish(digest, &mut DropQueue::default()) else {
                        return false;
                    };
                    self.received(bucket);
                    true
                }
                _ => true,
            },
            Ok(Piece::Base { base, membership }) => match Membership::decode(membership) {
                Ok(membership) => {
                    if base == self.base {
                        self.base_membership = membership;
                    } else {
                        self.next_base = Some((base, membership));
                    }
                    true
                }
                Err(_) => false,
            },
            Ok(Piece::Skipped(index)) => {
                self.skipped.insert(index);
                true
            }
            Ok(Piece::Split(at)) => {
                self.split_at = Some(at);
                true
            }
            Ok(Piece::Standing(consistency)) => {
                self.consistency = consistency;
                true
            }
            Err(_) => false,
        }
    }
}

/// Puts a piece's items into a bucket, with the locations of its long values.
fn build(
    builder: &mut SnapshotBuilder,
    bucket: BucketId,
    mut items: crate::snapshot::pieces::Items<'_>,
    apart: &Apart,
) -> Option<()> {
    while let Some(item) = items.next().ok()? {
        match item.value {
            PieceValue::Apart(len) => {
                builder.add(item.with(apart.find(bucket, &item, len)?)).ok()?;
            }
            PieceValue::Here(_) | PieceValue::Rows { .. } => builder.add_inline(&item).ok()?,
        }
    }
    Some(())
}
