//! Prefetches the state of a group.
//!
//! With many groups, few requests share a visit to one, and its state has left the cache since the
//! last visit. That state points to queues, and those to payloads. So it is fetched in stages, each
//! of which reads only what the one before has fetched.

use crate::group::Group;
use crate::store::{prefetch_line, prefetch_value};

impl Group {
    /// The first stage before consensus takes a message, or the end of a write.
    pub(crate) fn prefetch_for_step(&self) {
        prefetch_value(&self.raft);
        prefetch_value(&self.visits);
        self.backlog.prefetch_applied();
    }

    /// The second stage before a step.
    #[inline]
    pub(crate) fn prefetch_raft_queues(&self) {
        self.raft.prefetch(prefetch_line);
    }

    /// The first stage before a turn.
    pub(crate) fn prefetch_for_turn(&self) {
        prefetch_value(self);
    }

    /// The second stage before a turn. One that serves reads usually needs none of this.
    pub(crate) fn prefetch_queues(&self) {
        if self.has_reads_for_turn() {
            return;
        }
        self.prefetch_raft_queues();
        if self.has_unapplied() {
            self.journal.prefetch();
            self.proposals.prefetch_oldest();
            self.backlog.prefetch_queue_end();
        }
        self.backlog.locations().ends().into_iter().for_each(prefetch_line);
    }

    /// The third stage before a turn.
    pub(crate) fn prefetch_payloads(&self) {
        self.raft.prefetch_payloads(prefetch_line);
    }
}
