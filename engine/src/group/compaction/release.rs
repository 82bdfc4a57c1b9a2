//! Applies the decisions of [`Compaction`](super::Compaction) to a group's log, and
//! says which segments the group still needs.

use coracle_raft::{BatchSeq, LogIndex, LogLocation, SendState};

use crate::CoreConfig;
use crate::group::Group;
use crate::group::compaction::retention::Limits;
use crate::planted::{Bug, planted};
use crate::snapshot::state_queue::StateQueue;
use crate::store::LiveBytes;

impl Group {
    /// Forgets entries up to [`Self::compaction_point`]. Returns whether there were any.
    pub(crate) fn compact(&mut self, config: Option<&CoreConfig>, state: &mut StateQueue) -> bool {
        let index = self.compaction_point(config);
        if index <= self.raft.base().index || self.compaction.is_shared() {
            return false;
        }
        self.raft.compact(index);
        let base = self.raft.base();
        self.compaction.retention().compacted(base.index);
        state.push_base(self.id, base, self.raft.membership_at(base.index));
        true
    }

    /// Writes the records that stay valid once more at the head of the log, so that the old ones
    /// can be released.
    pub(crate) fn renew_state(&self, state: &mut StateQueue, newest_segment: u64) {
        if self.compaction.divergence_batch().is_some() {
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
        let base = state.base_needed_from(self.id).into_iter();
        let open = state.oldest_open(self.id, self.receiver.arriving_bucket());
        self.compaction.release(base.chain(open), next_batch)
    }

    /// The oldest segment with an entry that is not applied, or waits in its bucket, or with a
    /// value of a bucket that is arriving.
    pub(crate) fn oldest_pending(&self) -> Option<u64> {
        let entries = self.backlog.locations().oldest().into_iter().chain(self.blocked.oldest());
        let arriving =
            self.receiver.oldest_segment().filter(|_| !planted(Bug::ArrivingValuesReleased));
        entries.map(LogLocation::segment).chain(arriving).min()
    }

    /// The oldest segment that a snapshot on its way out or a backup refers to.
    pub(crate) fn oldest_sent(&self) -> Option<u64> {
        self.sent_values().filter_map(LiveBytes::oldest).min()
    }

    /// The values that each snapshot on its way out and each backup refers to.
    pub(crate) fn sent_values(&self) -> impl Iterator<Item = &LiveBytes> {
        self.sender.live().chain(self.backups.live())
    }

    /// The index up to which the log can be compacted. Without `config`, followers do not count.
    fn compaction_point(&self, config: Option<&CoreConfig>) -> LogIndex {
        let limits = config.map(|config| self.retention_limits(config));
        let replicating = self.raft.progress().filter(|(_, it)| it.state == SendState::Replicate);
        let followers = replicating.map(|(id, progress)| (id, progress.matched));
        self.compaction.point(self.applied(), self.sender.oldest_base(), followers, limits.as_ref())
    }

    fn retention_limits<'a>(&self, config: &'a CoreConfig) -> Limits<'a> {
        let snapshot_bytes = self.store.live_bytes() + self.store.totals().collections as u64;
        Limits { applied: self.applied(), snapshot_bytes, keys: self.store.keys(), config }
    }

    /// Forgets followers that have caught up after a snapshot, or do not gain on the log.
    pub(crate) fn forget_caught_up(&mut self, config: &CoreConfig) {
        if !self.leads() {
            return self.compaction.retention().forget_followers();
        }
        let (limits, raft) = (self.retention_limits(config), &self.raft);
        let matched = |id| {
            let progress = raft.progress().find(|(follower, _)| *follower == id);
            progress.map_or(limits.applied, |(_, progress)| progress.matched)
        };
        self.compaction.retention().forget_caught_up(matched, &limits);
    }
}
