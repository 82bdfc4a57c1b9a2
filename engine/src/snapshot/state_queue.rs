//! The queue of state and value records for the next log batch, and the durable snapshots that they
//! make.

use std::collections::VecDeque;

use coracle_raft::{
    BatchSeq, GroupId, HardState, LogIndex, LogLocation, LogPosition, Membership, NodeId, Payload,
    Record,
};

use crate::BucketId;
use crate::planted::{Bug, planted};
use crate::snapshot::consistency_state::{ConsistencyState, Standing};
use crate::snapshot::pieces::{encode_base, encode_standing};
use crate::sorted::SortedMap;
use crate::store::LogClock;
use crate::values::located::Relocation;

/// A durable snapshot of a bucket.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct BucketSnapshot {
    /// The bucket holds everything up to here.
    pub(crate) index: LogIndex,
    /// The batch in which it begins, if it is stored in the log; 0: before the last restart.
    pub(crate) received: Option<BatchSeq>,
}

/// The durable snapshots of a bucket from which it can be recovered.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct BucketSnapshots {
    pub(crate) older: BucketSnapshot,
    pub(crate) newer: BucketSnapshot,
}

impl BucketSnapshots {
    /// Records a snapshot from another replica, which invalidates older ones.
    pub(crate) fn received(&mut self, snapshot: BucketSnapshot) {
        (self.older, self.newer) = (snapshot, snapshot);
    }

    /// Records another checkpoint of the bucket.
    pub(crate) fn checkpointed(&mut self, index: LogIndex) {
        self.older = self.newer;
        self.newer = BucketSnapshot { index, received: None };
    }

    /// The index up to which the bucket can be recovered even if the newer snapshot is damaged.
    pub(crate) fn fallback(&self) -> LogIndex {
        // A replica that was rebuilt may have had more in its earlier life.
        let oldest = self.older.index.min(self.newer.index);
        if planted(Bug::CompactedPastCheckpoint) { self.newer.index } else { oldest }
    }

    /// The batch from which on the log's own snapshots of it are needed.
    pub(crate) fn received_from(&self) -> Option<BatchSeq> {
        self.older.received.into_iter().chain(self.newer.received).min()
    }
}

/// An action to take once the records before it are durable.
#[derive(Debug)]
pub(crate) enum Mark {
    /// A bucket's snapshot begins here; nothing to do.
    Begin { group: GroupId, bucket: u16 },
    /// A bucket's snapshot is whole; its first batch is known once it is on its way.
    Bucket { group: GroupId, bucket: u16, index: LogIndex, first_batch: BatchSeq },
    /// Pieces of a leader's snapshot below `next_piece` are there.
    Pieces { group: GroupId, from: NodeId, base: LogPosition, next_piece: u64, round: u64 },
    /// All pieces are there: the log can be cut at `base`.
    Received(Install),
    /// The log is cut.
    Install(Install),
    /// The consistency state is in this batch, which is known once it is being written.
    Standing { group: GroupId, is_well: bool, batch: BatchSeq },
    /// The membership at the base of the log has been written.
    Base { group: GroupId },
}

impl Mark {
    const fn group(&self) -> GroupId {
        match self {
            Self::Begin { group, .. }
            | Self::Bucket { group, .. }
            | Self::Pieces { group, .. }
            | Self::Received(Install { group, .. })
            | Self::Install(Install { group, .. })
            | Self::Standing { group, .. }
            | Self::Base { group } => *group,
        }
    }
}

/// The record of the membership at the base of a log, where that is not the group's first one. No
/// checkpoint holds it, so it must stay in the log.
#[derive(Debug)]
struct KeptBase {
    index: LogIndex,
    record: Payload,
    /// The batch of the newest durable copy, or an earlier one.
    needed_from: BatchSeq,
    /// The newest segment of the log when it was last renewed.
    renewed_in: u64,
}

/// A snapshot that has arrived in full.
#[derive(Clone, Debug)]
pub(crate) struct Install {
    pub(crate) group: GroupId,
    pub(crate) from: NodeId,
    pub(crate) base: LogPosition,
    pub(crate) membership: Membership,
    pub(crate) round: u64,
    /// The group's log clock at `base`.
    pub(crate) clock: LogClock,
}

/// State and value records that wait for the next batch, or for it to become durable.
#[derive(Debug, Default)]
pub(crate) struct StateQueue {
    /// Value records with what they are for.
    records: Vec<(Record, Option<Relocation>)>,
    bytes: usize,
    /// In the order of the records they belong to.
    marks: Vec<Mark>,
    /// The batch in which the newest snapshot of a bucket begins, while it is not whole.
    first_batches: SortedMap<(GroupId, u16), BatchSeq>,
    writing: VecDeque<(BatchSeq, Mark)>,
    bases: SortedMap<GroupId, KeptBase>,
}

impl StateQueue {
    pub(crate) fn push(&mut self, group: GroupId, payload: Payload) {
        self.bytes += payload.len();
        self.records.push((Record::State { group, payload }, None));
    }

    pub(crate) fn push_value(&mut self, relocation: Relocation, payload: Payload) {
        self.bytes += payload.len();
        let record = Record::Value { group: relocation.group, payload };
        self.records.push((record, Some(relocation)));
    }

    /// Bytes that wait for the next batch.
    pub(crate) const fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn begin_bucket(&mut self, group: GroupId, bucket: u16) {
        self.marks.push(Mark::Begin { group, bucket });
    }

    pub(crate) fn end_bucket(&mut self, group: GroupId, bucket: u16, index: LogIndex) {
        let first_batch = BatchSeq::default();
        self.marks.push(Mark::Bucket { group, bucket, index, first_batch });
    }

    pub(crate) fn mark(&mut self, mark: Mark) {
        self.marks.push(mark);
    }

    /// Writes that the log of `group` starts after `base`.
    pub(crate) fn push_base(&mut self, group: GroupId, base: LogPosition, members: &Membership) {
        self.push(group, encode_base(base, &members.encode()));
        self.records.push((Record::Purge { group, base }, None));
        if self.keep_base(group, base, members) {
            self.marks.push(Mark::Base { group });
        }
    }

    /// Writes the first records of a group whose log begins after `base`.
    pub(crate) fn push_birth(
        &mut self,
        group: GroupId,
        (base, members): (LogPosition, &Membership),
        hard_state: HardState,
    ) {
        self.push_base(group, base, members);
        self.records.push((Record::HardState { group, hard_state }, None));
    }

    /// Notes a base that the log has or gets. Returns whether its record must be kept.
    pub(crate) fn keep_base(
        &mut self,
        group: GroupId,
        base: LogPosition,
        members: &Membership,
    ) -> bool {
        let old = self.bases.get(&group);
        let is_outdated = old.is_some_and(|old| old.index > base.index);
        if members.configuration == 0 || is_outdated || planted(Bug::MembershipForgotten) {
            return false;
        }
        let needed_from = old.map_or_else(BatchSeq::default, |old| old.needed_from);
        let record = encode_base(base, &members.encode());
        self.bases
            .insert(group, KeptBase { index: base.index, record, needed_from, renewed_in: 0 });
        true
    }

    /// Writes the kept base of a group once more, unless that would free no segment.
    pub(crate) fn renew_base(&mut self, group: GroupId, newest_segment: u64) {
        if let Some(kept) = self.bases.get_mut(&group).filter(|it| it.renewed_in < newest_segment) {
            kept.renewed_in = newest_segment;
            let record = kept.record.clone();
            self.push(group, record);
            self.marks.push(Mark::Base { group });
        }
    }

    pub(crate) fn base_needed_from(&self, group: GroupId) -> Option<BatchSeq> {
        self.bases.get(&group).map(|kept| kept.needed_from)
    }

    /// Drops everything of a replica that is deleted.
    pub(crate) fn forget(&mut self, group: GroupId) {
        for (record, _) in self.records.extract_if(.., |(record, _)| record.group() == group) {
            if let Record::State { payload, .. } | Record::Value { payload, .. } = record {
                self.bytes -= payload.len();
            }
        }
        self.marks.retain(|mark| mark.group() != group);
        self.writing.retain(|(_, mark)| mark.group() != group);
        self.first_batches.retain(|at, _| at.0 != group);
        self.bases.remove(&group);
    }

    /// Writes the result of a replica's last consistency check.
    pub(crate) fn push_consistency_state(&mut self, group: GroupId, consistency: ConsistencyState) {
        self.push(group, encode_standing(consistency));
        let is_well = consistency.standing == Standing::Agreed;
        self.marks.push(Mark::Standing { group, is_well, batch: BatchSeq::default() });
    }

    pub(crate) fn has_records(&self) -> bool {
        !self.records.is_empty()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.records.is_empty() && self.marks.is_empty()
    }

    /// The oldest batch with a part of a snapshot of the group that is not whole and durable, or
    /// with a consistency state that is not durable. Of snapshots that have begun, only the one
    /// that is `arriving` counts, and those that have just ended: others were given up.
    pub(crate) fn oldest_open(
        &self,
        group: GroupId,
        arriving: Option<BucketId>,
    ) -> Option<BatchSeq> {
        let has_ended = |at: &(GroupId, u16)| {
            self.marks.iter().any(|mark| match mark {
                Mark::Bucket { group, bucket, .. } => *at == (*group, *bucket),
                _ => false,
            })
        };
        let begun = self
            .first_batches
            .iter()
            .filter(|(at, _)| at.0 == group && (arriving == Some(BucketId(at.1)) || has_ended(at)));
        let written = self.writing.iter().filter_map(|(_, mark)| match mark {
            Mark::Bucket { group: id, first_batch: batch, .. }
            | Mark::Standing { group: id, batch, .. }
                if *id == group =>
            {
                Some(*batch)
            }
            _ => None,
        });
        begun.map(|(_, &batch)| batch).chain(written).min()
    }

    /// Moves everything into a batch, through `append`. Returns where the values are from now on.
    pub(crate) fn flush(
        &mut self,
        batch: BatchSeq,
        append: &mut dyn FnMut(&Record) -> LogLocation,
    ) -> Vec<(Relocation, LogLocation)> {
        self.bytes = 0;
        let mut relocated = Vec::new();
        for (record, relocation) in self.records.drain(..) {
            let location = append(&record);
            relocated.extend(relocation.map(|relocation| (relocation, location)));
        }
        for mut mark in self.marks.drain(..) {
            match &mut mark {
                Mark::Begin { group, bucket } => {
                    self.first_batches.insert((*group, *bucket), batch);
                    continue;
                }
                Mark::Bucket { group, bucket, first_batch, .. } => {
                    let began = self.first_batches.remove(&(*group, *bucket));
                    *first_batch = began.expect("a snapshot ends after it has begun");
                }
                Mark::Standing { batch: written, .. } => *written = batch,
                _ => {}
            }
            self.writing.push_back((batch, mark));
        }
        relocated
    }

    /// The next mark whose batch is durable.
    pub(crate) fn durable(&mut self, batch: BatchSeq) -> Option<Mark> {
        let (written, mark) = self.writing.pop_front_if(|(written, _)| *written <= batch)?;
        if let Mark::Base { group } = mark
            && let Some(kept) = self.bases.get_mut(&group)
        {
            kept.needed_from = written;
        }
        Some(mark)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn flush(state: &mut StateQueue, batch: BatchSeq) {
        state.flush(batch, &mut |_| LogLocation::NOWHERE);
    }

    /// A checkpoint that ends while a consistency state is being written does not let go of it.
    #[test]
    fn a_consistency_state_on_its_way_is_needed() {
        let (mut state, group, batch) = (StateQueue::default(), GroupId::new(3), BatchSeq::new(7));
        state.push_consistency_state(group, ConsistencyState::default());
        flush(&mut state, batch);
        assert_eq!(state.oldest_open(group, None), Some(batch));
        assert_eq!(state.oldest_open(GroupId::new(4), None), None);
        assert!(state.durable(batch).is_some());
        assert_eq!(state.oldest_open(group, None), None);
    }

    /// A snapshot of a bucket is needed from its beginning until it is durable, unless it was given
    /// up in between.
    #[test]
    fn a_snapshot_is_needed_while_it_arrives() {
        let (mut state, group, bucket) = (StateQueue::default(), GroupId::new(3), BucketId(5));
        let first = BatchSeq::new(7);
        state.begin_bucket(group, bucket.0);
        flush(&mut state, first);
        assert_eq!(state.oldest_open(group, Some(bucket)), Some(first));
        assert_eq!(state.oldest_open(group, None), None, "given up");
        state.end_bucket(group, bucket.0, LogIndex::new(9));
        assert_eq!(state.oldest_open(group, None), Some(first), "it waits for its batch");
        flush(&mut state, first.next());
        assert_eq!(state.oldest_open(group, None), Some(first), "it is on its way");
        assert!(state.durable(first.next()).is_some());
        assert_eq!(state.oldest_open(group, None), None);
    }
}
