//! A replica with nothing to do needs no ticks, if its driver watches the other members for it.
//!
//! No safety depends on this: without leases, a replica that is not ticked is only a slow one.

use crate::raft::{Raft, Role};
use crate::{Drain, LogIndex, NodeId, ReadPolicy, Term};

impl Raft {
    /// Whether ticks would only send heartbeats or wait for them. A leader's followers may still be
    /// behind: see [`Raft::progress`].
    pub fn is_idle(&self) -> bool {
        let last = self.log.last();
        self.log.applied() == last
            && self.log.durable() == last
            && self.leader.is_some()
            && self.transfer.is_none()
            && self.reads.is_empty()
            && self.config.read == ReadPolicy::Quorum
            && self.remembers()
            && self.is_hard_state_durable()
            && !self.needs_drain(Drain::All)
    }

    /// Ticks begin again after a pause that began while it was idle. A follower has not heard of
    /// its leader for `silent_ticks`.
    pub fn resume(&mut self, silent_ticks: u64) {
        if self.role == Role::Leader {
            self.heartbeat_at = self.now;
            self.expect_quorum();
        } else {
            self.skip(silent_ticks);
        }
    }

    /// Takes a heartbeat of the leader that it follows already, and leaves the answer to the
    /// caller, who may send it at once. Returns false for any other: that one is for
    /// [`Raft::step`].
    pub fn take_heartbeat(
        &mut self,
        from: NodeId,
        term: Term,
        commit: LogIndex,
        round: u64,
    ) -> bool {
        let is_usual =
            self.term == term && self.leader == Some(from) && self.is_hard_state_durable();
        if !is_usual || !self.follow(from, round) {
            return false;
        }
        self.commit_to(commit.min(self.log.last()));
        true
    }
}
