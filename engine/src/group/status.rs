//! Read-only queries on a group, for its core.

use coracle_raft::{Drain, LogIndex, NodeId};

use crate::group::Group;
use crate::group::blocked_buckets::BlockedBuckets;
use crate::group::journal::Journal;
use crate::group::leadership::Leadership;
use crate::group::missing_values::MissingValues;

impl Group {
    /// Reads that wait for their read index, or for it to be applied.
    pub(crate) fn reads_open(&self) -> usize {
        self.reads.len() + self.locks.held_reads()
    }

    /// Whether the group has no work in progress that needs ticks.
    pub(crate) fn is_idle(&self) -> bool {
        self.raft.is_idle()
            && !self.dirty
            && !self.needs_turn(Drain::All)
            && self.pending.is_empty()
            && self.reads.len() == 0
            && !self.locks.holds_any()
            && self.backups.is_idle()
            && self.guards.is_idle()
            && self.blocked.is_empty()
            && self.missing.iter().next().is_none()
            && self.sender.is_idle()
            && self.receiver.base().is_none()
            && !self.time.is_behind_expiry()
    }

    /// The entry before which the replica has stopped, because this version does not know it.
    pub(crate) fn unknown_entry(&self) -> Option<LogIndex> {
        self.queue.front().filter(|next| next.command.is_err()).map(|next| next.position.index)
    }

    /// The nodes with a replica.
    pub(crate) fn members(&self) -> Vec<NodeId> {
        self.raft.membership().members()
    }

    pub(crate) fn has_member(&self, node: NodeId) -> bool {
        self.raft.membership().has(node)
    }

    pub(crate) fn has_unapplied(&self) -> bool {
        self.raft.commit() > self.applied
    }

    pub(crate) const fn blocked(&self) -> &BlockedBuckets {
        &self.blocked
    }

    pub(crate) const fn missing(&self) -> &MissingValues {
        &self.missing
    }

    /// See [`WaitingReads::pipelined_count`](super::waiting_reads::WaitingReads::pipelined_count).
    pub(crate) const fn pipelined_reads(&self) -> u64 {
        self.reads.pipelined_count()
    }

    /// Whether the files at hand may be all that is left of a group that is not sure to come back.
    pub(crate) const fn needs_old_files(&self) -> bool {
        self.first_checkpoint.is_none() && self.has_remains
    }

    /// Whether recovery would take its sections in this checkpoint for its own.
    pub(crate) fn belongs_in_checkpoint(&self, number: u64) -> bool {
        self.first_checkpoint.is_some_and(|first| first <= number)
    }

    /// The leadership at the beginning of its last turn.
    pub(crate) const fn seen_leadership(&self) -> Leadership {
        self.seen
    }

    pub(crate) const fn led_at(&self) -> Option<u64> {
        self.led_at
    }

    pub(crate) const fn is_behind_expiry(&self) -> bool {
        self.time.is_behind_expiry() || self.sweeps.is_behind
    }

    pub(crate) const fn journal(&self) -> &Journal {
        &self.journal
    }

    /// See [`Journal::trim`].
    pub(crate) fn trim_journal(&mut self, bytes_max: usize, tick: u64) {
        self.journal.trim(bytes_max, tick);
    }
}
