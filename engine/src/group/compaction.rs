//! Log compaction of one group, and the release of its state records.

use coracle_raft::{BatchSeq, LogIndex, LogLocation, SendState};

use crate::CoreConfig;
use crate::group::Group;
use crate::group::log_retention::Limits;
use crate::planted::{Bug, planted};
use crate::snapshot::state_queue::{BucketSnapshot, BucketSnapshots, StateQueue};

impl Group {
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
        self.state_batch = (!agree).then_some(batch);
    }

    /// Records that the log on disk starts after `index`, or will.
    pub(crate) fn note_purged(&mut self, index: LogIndex) {
        self.purged = self.purged.max(index);
    }

    /// Forgets entries up to [`Self::compaction_point`]. Returns whether there were any.
    pub(crate) fn compact(&mut self, config: Option<&CoreConfig>, state: &mut StateQueue) -> bool {
        let index = self.compaction_point(config);
        if index <= self.raft.base().index {
            return false;
        }
        self.raft.compact(index);
        let base = self.raft.base();
        self.retention.compacted(base.index);
        state.push_base(self.id, base, self.raft.membership_at(base.index));
        true
    }

    /// Writes the records that stay valid once more at the head of the log, so that the old ones
    /// can be released.
    pub(crate) fn renew_state(&self, state: &mut StateQueue, newest_segment: u64) {
        if self.kept_state_batch().is_some() {
            state.push_consistency_state(self.id, self.checks.state());
        }
        state.renew_base(self.id, newest_segment);
    }

    /// The batch before which no state record is needed, if that has advanced.
    pub(crate) fn release_state(
        &mut self,
        state: &StateQueue,
        next_batch: BatchSeq,
    ) -> Option<BatchSeq> {
        let received = self.state_needed_from().into_iter().chain(state.base_needed_from(self.id));
        let state_batch = self.kept_state_batch();
        let open = state.oldest_open(self.id, self.receiver.arriving_bucket());
        let needed = received.chain(open).chain(state_batch).min().unwrap_or(next_batch);
        if needed <= self.state_released {
            return None;
        }
        self.state_released = needed;
        Some(needed)
    }

    fn kept_state_batch(&self) -> Option<BatchSeq> {
        self.state_batch.filter(|_| !planted(Bug::DivergenceForgotten))
    }

    /// The batch from which on state records are needed; `None` if none are.
    pub(crate) fn state_needed_from(&self) -> Option<BatchSeq> {
        let received = self.snapshots.iter().filter_map(BucketSnapshots::received_from);
        let early = planted(Bug::StateReleasedTooEarly);
        if early { received.max().map(BatchSeq::next) } else { received.min() }
    }

    /// The oldest segment with an entry that is not applied, or waits in its bucket, or with a
    /// value of a bucket that is arriving.
    pub(crate) fn oldest_pending(&self) -> Option<u64> {
        let entries = self.entry_locations.oldest().into_iter().chain(self.blocked.oldest());
        let arriving =
            self.receiver.oldest_segment().filter(|_| !planted(Bug::ArrivingValuesReleased));
        entries.map(LogLocation::segment).chain(arriving).min()
    }

    /// The oldest segment that a snapshot on its way out or a backup refers to.
    pub(crate) fn oldest_sent(&self) -> Option<u64> {
        let sent = self.sender.oldest_segment().into_iter();
        sent.chain(self.backups.oldest_segment()).min()
    }

    /// The index up to which the log can be compacted. With `config`, it is kept for followers that
    /// may lag so far, or were left so far behind by a snapshot.
    pub(crate) fn compaction_point(&self, config: Option<&CoreConfig>) -> LogIndex {
        let durable = self.snapshots.iter().map(BucketSnapshots::fallback).min();
        let limits = config.map(|config| self.retention_limits(config));
        let followers = self.raft.progress().filter_map(|(id, progress)| {
            let matched = progress.matched;
            let is_near = self.applied.since(matched) <= self.retention.left_behind(id);
            let counts = limits
                .as_ref()
                .is_some_and(|limits| is_near || self.retention.may_lag(matched, limits));
            (counts && progress.state == SendState::Replicate).then_some(matched)
        });
        let needed = followers.chain(self.sender.oldest_base()).min().unwrap_or(self.applied);
        durable.unwrap_or_default().min(needed).min(self.applied)
    }

    fn retention_limits<'a>(&self, config: &'a CoreConfig) -> Limits<'a> {
        let snapshot_bytes = self.store.live_bytes() + self.store.totals().collections as u64;
        Limits { applied: self.applied, snapshot_bytes, config }
    }

    /// Forgets followers that have caught up after a snapshot, or do not gain on the log.
    pub(crate) fn forget_caught_up(&mut self, config: &CoreConfig) {
        if !self.leads() {
            return self.retention.forget_followers();
        }
        let (limits, raft) = (self.retention_limits(config), &self.raft);
        let matched = |id| {
            let progress = raft.progress().find(|(follower, _)| *follower == id);
            progress.map_or(limits.applied, |(_, progress)| progress.matched)
        };
        self.retention.forget_caught_up(matched, &limits);
    }
}
