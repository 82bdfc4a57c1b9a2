//! Quiescence: an idle replica needs no ticks, if its driver does the failure detection for it.
//!
//! Safety does not depend on this: a replica that gets no ticks is merely slow.

use crate::raft::Raft;
use crate::role::Role;
use crate::{Drain, LogIndex, NodeId, Term};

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
            && self.remembers()
            && self.is_hard_state_durable()
            && !self.needs_drain(Drain::All)
    }

    /// Resumes ticking after the replica was quiescent. On a follower, `silent_ticks` is the time
    /// since it last heard from its leader.
    pub fn resume(&mut self, silent_ticks: u64) {
        if self.role == Role::Leader {
            self.heartbeat_at = self.now;
            self.expect_quorum();
        } else {
            self.skip(silent_ticks);
        }
    }

    /// Fast path for a heartbeat from the current leader; the caller may send the response at once.
    /// Returns false for any other heartbeat, which must go to [`Raft::step`].
    pub fn take_heartbeat(
        &mut self,
        from: NodeId,
        term: Term,
        commit: LogIndex,
        round: u64,
    ) -> bool {
        let is_usual =
            self.term == term && self.leader == Some(from) && self.is_hard_state_durable();
        if !is_usual || commit > self.log.last() || !self.follow(from, round) {
            return false;
        }
        self.commit_to(commit);
        true
    }
}
