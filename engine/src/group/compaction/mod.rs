//! Decides how much of a group's log, and which of its state records, are no longer needed.

mod release;
mod retention;

use coracle_raft::{BatchSeq, LogIndex, NodeId};

use crate::group::compaction::retention::{Limits, LogRetention};
use crate::planted::{Bug, planted};
use crate::snapshot::state_queue::{BucketSnapshot, BucketSnapshots};

/// What one replica knows about the durable state that can replace its log.
///
/// Invariant: the [compaction point](Self::point) is applied, and every bucket can be recovered up
/// to it even if its newer snapshot is damaged. State records are released only before the oldest
/// one that recovery needs, and the release never moves back.
pub(crate) struct Compaction {
    /// The durable snapshots of each bucket.
    snapshots: Vec<BucketSnapshots>,
    files: Files,
    /// The batch with the newest durable record that the replicas differ; `None` if they do not.
    divergence_batch: Option<BatchSeq>,
    /// State records before this batch were released.
    released: BatchSeq,
    /// The log on disk starts after this, or will; consensus follows once it is applied.
    purged: LogIndex,
    retention: LogRetention,
    /// Recovery needs this log for the groups that have split from it, so nothing of it goes.
    is_shared: bool,
}

/// Whether the files of its group are those of this replica.
#[derive(Clone, Copy)]
pub(super) enum Files {
    /// They are, but no checkpoint with a lower number may hold it.
    Own { first_checkpoint: u64 },
    /// It is new or rebuilt, and has not appended its reset: that waits until it knows its term.
    Void { has_remains: bool },
}

impl Compaction {
    /// `differs` if the recovered log has a record that the replicas differ.
    pub(super) fn new(snapshots: Vec<BucketSnapshots>, files: Files, differs: bool) -> Self {
        Self {
            snapshots,
            files,
            divergence_batch: differs.then(BatchSeq::default),
            released: BatchSeq::default(),
            purged: LogIndex::ZERO,
            retention: LogRetention::default(),
            is_shared: false,
        }
    }

    pub(crate) const fn is_shared(&self) -> bool {
        self.is_shared
    }

    pub(crate) fn set_shared(&mut self, is_shared: bool) {
        self.is_shared = is_shared && !planted(Bug::SplitLogReleased);
    }

    /// Forgets the buckets that leave in a split. `stays` has an item for each bucket.
    pub(super) fn keep_buckets(&mut self, mut stays: impl Iterator<Item = bool>) {
        self.snapshots.retain(|_| stays.next() == Some(true));
    }

    /// Makes the files this replica's own from a checkpoint on. Returns whether they were void, so
    /// that its reset is to be appended.
    pub(super) const fn take_over_files(&mut self, first_checkpoint: u64) -> bool {
        let is_void = matches!(self.files, Files::Void { .. });
        if is_void {
            self.files = Files::Own { first_checkpoint };
        }
        is_void
    }

    /// Whether the files at hand may be all that is left of a group that is not sure to come back.
    pub(crate) const fn needs_old_files(&self) -> bool {
        matches!(self.files, Files::Void { has_remains: true })
    }

    /// Whether recovery would take its sections in this checkpoint for its own.
    pub(crate) const fn belongs_in_checkpoint(&self, number: u64) -> bool {
        matches!(self.files, Files::Own { first_checkpoint } if first_checkpoint <= number)
    }

    /// Records a durable checkpoint of a bucket as of `index`.
    pub(crate) fn bucket_checkpointed(&mut self, bucket_index: usize, index: LogIndex) {
        let snapshots = &mut self.snapshots[bucket_index];
        // The bucket may have been replaced by a newer one meanwhile.
        if index >= snapshots.newer.index {
            snapshots.checkpointed(index);
        }
    }

    /// Records that a bucket from another replica is durable. Returns whether it is the newest one
    /// here.
    pub(crate) fn bucket_received(
        &mut self,
        bucket_index: usize,
        snapshot: BucketSnapshot,
    ) -> bool {
        let snapshots = &mut self.snapshots[bucket_index];
        let is_newest = snapshot.index >= snapshots.newer.index;
        if is_newest {
            snapshots.received(snapshot);
        }
        is_newest
    }

    /// Records that the consistency state is durable in `batch`; `agree` if it shows no divergence.
    pub(crate) fn consistency_state_persisted(&mut self, batch: BatchSeq, agree: bool) {
        self.divergence_batch = (!agree).then_some(batch);
    }

    /// Records that the log on disk starts after `index`, or will.
    pub(super) fn note_purged(&mut self, index: LogIndex) {
        self.purged = self.purged.max(index);
    }

    /// The entry after which the log on disk starts.
    pub(super) const fn purged(&self) -> LogIndex {
        self.purged
    }

    /// Where the log on disk starts, if that is after Raft's `base` and is applied.
    pub(super) fn purge_due(&self, base: LogIndex, applied: LogIndex) -> Option<LogIndex> {
        Some(self.purged).filter(|&purged| purged > base && purged <= applied)
    }

    /// The followers for which the log is kept longer.
    pub(super) const fn retention(&mut self) -> &mut LogRetention {
        &mut self.retention
    }

    /// The index up to which the log can be compacted. It is kept after the base of a snapshot that
    /// is being sent. With `limits`, it is also kept after the matched indexes of `followers` that
    /// may lag so far, or were left so far behind by a snapshot.
    fn point(
        &self,
        applied: LogIndex,
        sent_base: Option<LogIndex>,
        followers: impl Iterator<Item = (NodeId, LogIndex)>,
        limits: Option<&Limits<'_>>,
    ) -> LogIndex {
        let durable = self.snapshots.iter().map(BucketSnapshots::fallback).min();
        let followers = followers.filter_map(|(id, matched)| {
            let is_near = applied.since(matched) <= self.retention.left_behind(id);
            (self.retention.may_lag(matched, limits?) || is_near).then_some(matched)
        });
        followers.chain(sent_base).fold(durable.unwrap_or_default().min(applied), LogIndex::min)
    }

    /// The batch before which no state record is needed, if that has advanced. `others` are batches
    /// that are needed for reasons not known here.
    pub(super) fn release(
        &mut self,
        others: impl Iterator<Item = BatchSeq>,
        next_batch: BatchSeq,
    ) -> Option<BatchSeq> {
        let own = self.received_from().into_iter().chain(self.divergence_batch());
        let needed = own.chain(others).min().unwrap_or(next_batch);
        if needed <= self.released || self.is_shared {
            return None;
        }
        self.released = needed;
        Some(needed)
    }

    #[cfg(any(test, feature = "testing"))]
    pub(crate) const fn released(&self) -> BatchSeq {
        self.released
    }

    /// The batch with the record that the replicas differ, while they do.
    fn divergence_batch(&self) -> Option<BatchSeq> {
        self.divergence_batch.filter(|_| !planted(Bug::DivergenceForgotten))
    }

    /// The batch from which on received buckets are needed; `None` if checkpoints hold all.
    pub(crate) fn received_from(&self) -> Option<BatchSeq> {
        let received = self.snapshots.iter().filter_map(BucketSnapshots::received_from);
        let early = planted(Bug::StateReleasedTooEarly);
        if early { received.max().map(BatchSeq::next) } else { received.min() }
    }
}

#[cfg(test)]
mod tests {
    use std::iter::empty;

    use super::*;
    use crate::CoreConfig;
    use crate::testing::{addr, map_of};

    const fn at(index: u64) -> LogIndex {
        LogIndex::new(index)
    }

    /// Two buckets, after a checkpoint at each of these indexes.
    fn checkpointed(indexes: &[u64]) -> Compaction {
        let files = Files::Own { first_checkpoint: 0 };
        let mut compaction = Compaction::new(vec![BucketSnapshots::default(); 2], files, false);
        for &index in indexes {
            (0..2).for_each(|bucket| compaction.bucket_checkpointed(bucket, at(index)));
        }
        compaction
    }

    #[test]
    fn the_log_is_kept_after_the_older_checkpoint_of_the_slowest_bucket() {
        let point = |it: &Compaction, applied| it.point(at(applied), None, empty(), None).get();
        assert_eq!(point(&checkpointed(&[10]), 99), 0);
        let mut compaction = checkpointed(&[10, 20]);
        compaction.bucket_checkpointed(0, at(30));
        assert_eq!(point(&compaction, 99), 10);
        compaction.bucket_checkpointed(1, at(30));
        assert_eq!((point(&compaction, 99), point(&compaction, 15)), (20, 15));
    }

    #[test]
    fn the_log_is_kept_for_transfers_and_for_followers_within_the_limits() {
        let mut config = CoreConfig::new(addr(1, 0), map_of(3, 1, 2, 1));
        config.kept_entries_max = 30;
        let limits = Limits { applied: at(100), snapshot_bytes: 0, keys: 0, config: &config };
        let cases = [
            ("near", 75, None, None, Some(&limits), 75),
            ("too far", 60, None, None, Some(&limits), 90),
            ("far, but just filled", 60, Some(20), None, Some(&limits), 60),
            ("no room on the disk", 75, Some(20), None, None, 90),
            ("a transfer", 75, None, Some(at(50)), None, 50),
        ];
        for (name, matched, left_behind, sent_base, limits, want) in cases {
            let (mut compaction, follower) = (checkpointed(&[90, 95]), NodeId::new(2));
            if let Some(entries) = left_behind {
                compaction.retention().snapshot_ended(follower, entries);
            }
            let followers = [(follower, at(matched))].into_iter();
            assert_eq!(compaction.point(at(100), sent_base, followers, limits), at(want), "{name}");
        }
    }

    #[test]
    fn a_received_bucket_stays_in_the_log_until_two_checkpoints_hold_it() {
        let (mut compaction, batch) = (checkpointed(&[]), BatchSeq::new);
        compaction.bucket_received(1, BucketSnapshot { index: at(40), received: Some(batch(5)) });
        assert_eq!(compaction.release(empty(), batch(9)), Some(batch(5)));
        // The first one was begun before the bucket came.
        for index in [30, 50] {
            compaction.bucket_checkpointed(1, at(index));
            assert_eq!(compaction.release(empty(), batch(9)), None, "{index}");
        }
        compaction.bucket_checkpointed(1, at(60));
        assert_eq!(compaction.release(empty(), batch(9)), Some(batch(9)));
    }

    #[test]
    fn a_record_of_divergence_is_kept_and_the_release_never_moves_back() {
        let (mut compaction, batch) = (checkpointed(&[]), BatchSeq::new);
        compaction.consistency_state_persisted(batch(4), false);
        assert_eq!(compaction.release(empty(), batch(9)), Some(batch(4)));
        compaction.consistency_state_persisted(batch(6), true);
        assert_eq!(compaction.release([batch(2)].into_iter(), batch(9)), None);
        assert_eq!(compaction.release([batch(7)].into_iter(), batch(9)), Some(batch(7)));
    }

    #[test]
    fn raft_follows_a_purge_once_it_is_applied() {
        let mut compaction = checkpointed(&[]);
        compaction.note_purged(at(20));
        let due = [(10, 19), (10, 20), (20, 30)].map(|it| compaction.purge_due(at(it.0), at(it.1)));
        assert_eq!(due, [None, Some(at(20)), None]);
    }
}
