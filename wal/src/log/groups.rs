//! Per-group state of the log: the term, vote and base to restate, the segments in use, and the
//! index from entries to their locations.

use std::collections::{HashMap, VecDeque};
use std::hash::{BuildHasherDefault, Hasher};

use coracle_raft::{
    BatchSeq, EntryKind, GroupId, HardState, Incarnation, LogIndex, LogLocation, LogPosition, Term,
    queue_ends,
};

use crate::format::{Lsn, SegmentId};

/// Groups by number. The iteration order is arbitrary: sort before it can affect anything.
pub(crate) type GroupMap<T> = HashMap<GroupId, T, BuildHasherDefault<IdHasher>>;

/// A fast hash for small integers. Group numbers do not come from attackers.
#[derive(Default)]
pub(crate) struct IdHasher(u64);

impl Hasher for IdHasher {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, bytes: &[u8]) {
        for &byte in bytes {
            self.write_u32(u32::from(byte));
        }
    }

    fn write_u32(&mut self, value: u32) {
        let mixed = (self.0 ^ u64::from(value)).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        self.0 = mixed ^ (mixed >> 32);
    }
}

/// A run ends when it spans this many bytes, so that a read of a few entries in its middle fetches
/// little else.
const RUN_BYTES_MAX: u32 = 128 << 10;

/// Consecutive entries of one group and term in one batch. Records of other groups may lie between
/// them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Run {
    pub(crate) first: LogIndex,
    pub(crate) term: Term,
    pub(crate) segment: SegmentId,
    /// Offset of the batch in the segment.
    pub(crate) batch: u32,
    /// First byte of the first record, relative to the batch.
    pub(crate) start: u32,
    /// End of the last record, relative to the batch; `start` if the records are lost.
    pub(crate) end: u32,
    /// The records are lost, but the entries had no payload, so term and index restore them fully.
    pub(crate) is_empty: bool,
}

impl Run {
    /// Whether the contents of the entries are lost.
    pub(crate) const fn is_lost(&self) -> bool {
        self.start == self.end && !self.is_empty
    }
}

/// The location and length of one record.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Extent {
    pub(crate) segment: SegmentId,
    /// Offset of the batch in the segment.
    pub(crate) batch: u32,
    /// Offset of the record in the batch.
    pub(crate) offset: u32,
    /// Length of the record; 0 if it is lost.
    pub(crate) len: u32,
    pub(crate) lsn: Lsn,
}

impl Extent {
    /// The extent's public form.
    #[inline]
    pub(crate) const fn location(&self) -> LogLocation {
        LogLocation::new(self.segment.number(), self.batch as u64 + self.offset as u64)
    }
}

/// A group's entries and state records in one segment, which keep that segment in use.
#[derive(Clone, Copy, Debug)]
struct SegmentUse {
    segment: SegmentId,
    max_index: LogIndex,
    /// Position and batch number of the newest state record. Batches of earlier processes count
    /// as 0.
    max_state: Option<BatchSeq>,
}

/// The log's state for one group.
#[derive(Debug, Default)]
pub(crate) struct Group {
    /// Sequence number of the group's newest record.
    pub(crate) seq: u64,
    pub(crate) hard_state: Option<HardState>,
    /// That of its newest reset. Every hard state repeats it.
    pub(crate) incarnation: Incarnation,
    pub(crate) base: Option<LogPosition>,
    /// Index of the group's newest entry.
    last: LogIndex,
    /// Offset of the batch with that entry.
    last_batch: u32,
    /// The oldest segment with damage of this group. It and all later ones stay until the group is
    /// reset, because they prove the damage.
    pub(crate) pin: Option<SegmentId>,
    durable_base: LogIndex,
    released_batch: BatchSeq,
    uses: VecDeque<SegmentUse>,
    runs: VecDeque<Run>,
}

impl Group {
    /// A group whose first record gets the sequence number after `seq`.
    pub(super) fn starting_at(seq: u64) -> Self {
        Self { seq, ..Self::default() }
    }

    /// Adds an entry. Returns whether the group did not use the segment before.
    ///
    /// The extent of a lost entry has no length: only its batch is known.
    #[inline(always)]
    pub(crate) fn add_entry(
        &mut self,
        kind: EntryKind,
        position: LogPosition,
        extent: Extent,
    ) -> bool {
        let LogPosition { term, index } = position;
        let is_empty = extent.len == 0 && kind == EntryKind::Empty;
        let follows = index == self.last.next() && !self.runs.is_empty();
        if index > self.last && !follows {
            // The log begins here, or jumped forward after a snapshot.
            self.runs.clear();
        }
        while !follows && self.runs.back().is_some_and(|run| run.first >= index) {
            self.runs.pop_back();
        }
        self.last = index;
        // With many groups most entries begin a run, and the one before has left the cache.
        let may_extend = std::mem::replace(&mut self.last_batch, extent.batch) == extent.batch;
        match self.runs.back_mut().filter(|_| may_extend) {
            Some(run)
                if follows
                    && run.segment == extent.segment
                    && run.term == term
                    && (run.start == run.end) == (extent.len == 0)
                    && run.is_empty == is_empty
                    && run.end - run.start < RUN_BYTES_MAX =>
            {
                run.end = if extent.len == 0 { run.start } else { extent.offset + extent.len };
            }
            _ => self.runs.push_back(Run {
                first: index,
                term,
                segment: extent.segment,
                batch: extent.batch,
                start: extent.offset,
                end: extent.offset + extent.len,
                is_empty,
            }),
        }
        self.used(extent.segment, |used| used.max_index = used.max_index.max(index))
    }

    /// Prefetches the memory that [`Group::add_entry`] touches.
    pub(super) fn prefetch(&self) {
        let ([_, next_run], [_, next_use]) = (queue_ends(&self.runs), queue_ends(&self.uses));
        let own = [std::ptr::from_ref(&self.seq).cast(), std::ptr::from_ref(&self.last).cast()];
        let queues = [next_run.wrapping_add(size_of::<Run>() - 1), next_use.wrapping_sub(1)];
        own.into_iter().chain(queues).for_each(branches::prefetch_read_data::<u8, 0>);
    }

    /// Adds a state record. Returns whether the group did not use the segment before.
    pub(crate) fn add_state(&mut self, extent: Extent, batch: BatchSeq) -> bool {
        self.used(extent.segment, |used| used.max_state = Some(batch))
    }

    fn used(&mut self, segment: SegmentId, update: impl FnOnce(&mut SegmentUse)) -> bool {
        match self.uses.back_mut() {
            Some(used) if used.segment == segment => {
                update(used);
                false
            }
            _ => {
                let mut used = SegmentUse { segment, max_index: LogIndex::ZERO, max_state: None };
                update(&mut used);
                self.uses.push_back(used);
                true
            }
        }
    }

    /// Whether the log holds another term at `base`, or ends before it: then a snapshot replaces
    /// the whole log.
    pub(super) fn restarts_at(&self, base: LogPosition) -> bool {
        if self.base.is_some_and(|old| old.index >= base.index) {
            return false;
        }
        let after = self.runs.partition_point(|run| run.first <= base.index);
        let home = after.checked_sub(1).map(|at| self.runs[at]);
        base.index > self.last || home.is_some_and(|run| run.term != base.term)
    }

    /// Removes the entries up to `base` from the index. Their segments are needed until
    /// [`Group::purge_durable`].
    pub(crate) fn purge(&mut self, base: LogPosition) {
        let restart = self.restarts_at(base);
        if self.base.is_some_and(|old| old.index >= base.index) {
            return;
        }
        self.base = Some(base);
        if restart || self.last <= base.index {
            self.runs.clear();
            self.last = base.index;
            return;
        }
        while self.runs.get(1).is_some_and(|run| run.first <= base.index.next()) {
            self.runs.pop_front();
        }
    }

    /// Handles a reset record in `segment`: all older records are void. Returns whether the group
    /// has stopped using that segment; [`Group::reset_durable`] releases the older ones.
    pub(super) fn reset(&mut self, segment: SegmentId, hard_state: HardState) -> bool {
        self.hard_state = Some(hard_state);
        self.base = None;
        // Indexes start again.
        self.durable_base = LogIndex::ZERO;
        self.last = LogIndex::ZERO;
        self.runs.clear();
        let used = self.uses.back().is_some_and(|used| used.segment == segment);
        if used {
            self.uses.pop_back();
        }
        used
    }

    /// Records that a purge is durable. Returns the segments that this group no longer needs.
    pub(crate) fn purge_durable(&mut self, base: LogIndex) -> Vec<SegmentId> {
        // A purge from before a reset does not apply to the entries after the reset.
        let known = self.base.map_or(LogIndex::ZERO, |base| base.index);
        self.durable_base = self.durable_base.max(base.min(known));
        self.unused()
    }

    /// Records that older state records are durably superseded. Returns the same as
    /// [`Group::purge_durable`].
    pub(super) fn state_released(&mut self, before: BatchSeq) -> Vec<SegmentId> {
        self.released_batch = self.released_batch.max(before);
        self.unused()
    }

    /// Records that the reset in `segment` is durable. Returns the same as
    /// [`Group::purge_durable`].
    pub(super) fn reset_durable(&mut self, segment: SegmentId) -> Vec<SegmentId> {
        self.pin = None;
        self.durable_base = LogIndex::ZERO;
        let mut freed = Vec::new();
        while self.uses.front().is_some_and(|used| used.segment < segment) {
            freed.extend(self.uses.pop_front().map(|used| used.segment));
        }
        freed.extend(self.unused());
        freed
    }

    /// Releases segments strictly oldest first: a later one may hold entries that replaced those in
    /// an older one.
    fn unused(&mut self) -> Vec<SegmentId> {
        let mut freed = Vec::new();
        while let Some(used) = self.uses.front() {
            let entries_dead = used.max_index <= self.durable_base;
            let state_dead = used.max_state.is_none_or(|batch| batch < self.released_batch);
            if !entries_dead || !state_dead {
                break;
            }
            freed.push(used.segment);
            self.uses.pop_front();
        }
        freed
    }

    /// The oldest segment that this group needs, if any.
    pub(super) fn oldest_segment(&self) -> Option<SegmentId> {
        let used = self.uses.front().map(|used| used.segment);
        match (used, self.pin) {
            (Some(used), Some(pin)) => Some(used.min(pin)),
            (used, pin) => used.or(pin),
        }
    }

    /// The runs with the entries from `first` on, each with the index of its last entry.
    pub(crate) fn runs_from(&self, first: LogIndex) -> impl Iterator<Item = (Run, LogIndex)> {
        let after = self.runs.partition_point(|run| run.first <= first);
        let start = if first > self.last { self.runs.len() } else { after.saturating_sub(1) };
        // The index starts with the first run; there may be older entries on disk.
        let start = if after == 0 { self.runs.len() } else { start };
        (start..self.runs.len()).map(|at| {
            let last = self.runs.get(at + 1).map_or(self.last, |next| next.first.prev());
            (self.runs[at], last)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn extent(segment: u64, batch: u32, offset: u32, len: u32) -> Extent {
        let lsn = Lsn::new(segment * 1_000_000 + u64::from(batch + offset));
        Extent { segment: SegmentId::new(segment), batch, offset, len, lsn }
    }

    fn at(raw: u64) -> LogPosition {
        LogPosition { term: Term::new(1), index: index(raw) }
    }

    fn index(raw: u64) -> LogIndex {
        LogIndex::new(raw)
    }

    fn ranges(group: &Group, first: u64) -> Vec<(u64, u64)> {
        group.runs_from(index(first)).map(|(run, last)| (run.first.get(), last.get())).collect()
    }

    #[test]
    fn overwriting_cuts_the_index_and_batches_split_runs() {
        let mut group = Group::default();
        for (i, batch) in [(1, 0), (2, 0), (3, 4096), (4, 4096), (5, 8192)] {
            group.add_entry(EntryKind::Command, at(i), extent(1, batch, 64 + i as u32 * 56, 56));
        }
        assert_eq!(ranges(&group, 1), [(1, 2), (3, 4), (5, 5)]);
        assert_eq!(ranges(&group, 4), [(3, 4), (5, 5)]);
        assert_eq!(ranges(&group, 6), []);
        group.add_entry(EntryKind::Command, at(4), extent(1, 12288, 64, 56));
        assert_eq!(ranges(&group, 1), [(1, 2), (3, 3), (4, 4)]);
        group.add_entry(EntryKind::Command, at(2), extent(1, 12288, 120, 56));
        assert_eq!(ranges(&group, 1), [(1, 1), (2, 2)]);
    }

    #[test]
    fn a_purge_drops_older_entries_and_a_gap_restarts_the_index() {
        let mut group = Group::default();
        for i in 1..=6 {
            group.add_entry(EntryKind::Command, at(i), extent(1, 4096 * i as u32, 64, 56));
        }
        group.purge(LogPosition { term: Term::new(1), index: index(3) });
        assert_eq!(ranges(&group, 4), [(4, 4), (5, 5), (6, 6)]);
        assert_eq!(ranges(&group, 3), []);
        group.add_entry(EntryKind::Command, at(100), extent(2, 0, 64, 56));
        assert_eq!(ranges(&group, 100), [(100, 100)]);
        assert_eq!(ranges(&group, 6), []);
        group.purge(LogPosition { term: Term::new(1), index: index(200) });
        assert_eq!(ranges(&group, 100), []);
        group.add_entry(EntryKind::Command, at(201), extent(2, 4096, 64, 56));
        assert_eq!(ranges(&group, 201), [(201, 201)]);
    }

    #[test]
    fn segments_are_released_from_the_oldest() {
        let mut group = Group::default();
        assert!(group.add_entry(EntryKind::Command, at(1), extent(1, 0, 64, 56)));
        assert!(!group.add_entry(EntryKind::Command, at(9), extent(1, 0, 120, 56)));
        assert!(group.add_entry(EntryKind::Command, at(2), extent(2, 0, 64, 56)));
        let state = extent(3, 0, 64, 56);
        assert!(group.add_state(state, BatchSeq::new(5)));
        group.purge(at(5));
        assert_eq!(group.purge_durable(index(5)), [], "segment 1 still holds entry 9");
        group.purge(at(9));
        let freed = group.purge_durable(index(9));
        assert_eq!(freed, [SegmentId::new(1), SegmentId::new(2)]);
        assert_eq!(group.oldest_segment(), Some(SegmentId::new(3)));
        assert_eq!(group.state_released(BatchSeq::new(5)), []);
        assert_eq!(group.state_released(BatchSeq::new(6)), [SegmentId::new(3)]);
        assert_eq!(group.oldest_segment(), None);
    }

    /// Indexes start again after a reset: an older purge does not apply to them.
    #[test]
    fn a_purge_from_before_a_reset_releases_nothing_after_it() {
        for purged_late in [false, true] {
            let mut group = Group::default();
            group.add_entry(EntryKind::Command, at(8), extent(1, 0, 64, 56));
            group.purge(at(8));
            if !purged_late {
                group.purge_durable(index(8));
            }
            group.reset(SegmentId::new(2), HardState::default());
            group.add_entry(EntryKind::Command, at(1), extent(2, 4096, 64, 56));
            group.purge_durable(index(if purged_late { 8 } else { 0 }));
            group.reset_durable(SegmentId::new(2));
            assert_eq!(group.oldest_segment(), Some(SegmentId::new(2)));
        }
    }
}
