//! Reads that a follower confirms in one exchange with its leader (`docs/internals/reads.md`).
//!
//! They only save work. Whatever keeps one from being served soon sends it the usual way.

use coracle_raft::{LogIndex, NodeId, Term, quorum_value};

use crate::group::Group;
use crate::group::time::clocks::Clocks;
use crate::planted::{Bug, planted};
use crate::request::{Outbox, Task};
use crate::store::LOG_TIME;

impl Group {
    /// As follower: the leader that can confirm reads here in one exchange.
    pub(crate) fn leader_to_ask(&self) -> Option<NodeId> {
        let leader = self.raft.leader().filter(|&leader| leader != self.raft.node())?;
        (self.raft.remembers() && self.is_quorum_with(leader)).then_some(leader)
    }

    /// As [`Self::leader_to_ask`], for a read that begins at this tick.
    pub(crate) fn leader_for_read(&self, tick: u64) -> Option<NodeId> {
        // A leader's reads may still wait for the same rounds until the next turn.
        let is_ready =
            self.visits.led().is_none() && self.reads.allow_follower_read(tick) && self.may_serve();
        self.leader_to_ask().filter(|_| is_ready)
    }

    /// Whether this follower will soon have the entries up to a read index. An empty replica does
    /// not even know whether it votes.
    pub(crate) fn keeps_up(&self, tick: u64) -> bool {
        self.raft.remembers() && self.votes() && !self.reads.is_far_behind(self.applied(), tick)
    }

    /// Lets a read wait for the leader's answer to `round` of the core, for `ticks` at most.
    pub(crate) fn read_as_follower(&mut self, task: Task, round: u64, ticks: u8) {
        let task = Task { follower_ticks: ticks, settled: false, ..task };
        self.reads.push_shared(task, LogIndex::ZERO, round);
    }

    /// As leader: the read index and the log time for a follower that is in `term`.
    pub(crate) fn read_index_for(
        &self,
        follower: NodeId,
        term: Term,
        clocks: &Clocks,
    ) -> Option<(LogIndex, u64)> {
        let (raft, commit) = (&self.raft, self.raft.commit());
        let skips_role = planted(Bug::DeposedLeaderAnswers);
        let skips_commit = planted(Bug::AnswerBeforeOwnCommit);
        let leads = (self.leads() && raft.term() == term) || skips_role;
        let has_committed = self.leadership().is_settled || skips_commit;
        // Only a settled leader shares its time, which would hide these two bugs. It has no time to
        // share only if no entry, applied or not, has started log time.
        let is_timeless = skips_role || skips_commit || self.may_start_time();
        let time = if is_timeless { Some(0) } else { self.shared_time(clocks) };
        let is_sound = leads && has_committed && self.is_quorum_with(follower);
        time.filter(|_| is_sound && !self.guards.is_flushing()).map(|time| (commit, time))
    }

    /// Takes the leader's answer to `round` of the core. Returns whether this replica has all
    /// entries up to `index`, and so serves the reads.
    pub(crate) fn read_index_arrived(
        &mut self,
        (leader, term): (NodeId, Term),
        (round, index, time): (u64, LogIndex, u64),
        clocks: &Clocks,
    ) -> bool {
        self.raft.take_commit_index(leader, term, index);
        if index == LogIndex::ZERO || self.raft.commit() < index || self.visits.led().is_some() {
            return false;
        }
        if (1..LOG_TIME).contains(&time) && !planted(Bug::FollowerKeepsOwnTime) {
            self.on_peer_time(term, time, clocks);
        }
        self.reads.round_confirmed(round, index, self.applied());
        true
    }

    /// Sends the reads that wait here the usual way.
    pub(crate) fn give_up_follower_reads(&mut self, out: &mut Outbox) {
        if self.reads.len() > 0 {
            out.retries.extend(self.reads.of_follower());
        }
    }

    /// Leaves reads to the leader for a while.
    pub(crate) const fn pause_follower_reads(&mut self, now: u64) {
        self.reads.pause_follower_reads(now);
    }

    /// Whether this replica and another are a quorum.
    fn is_quorum_with(&self, other: NodeId) -> bool {
        let is_there = |node| u64::from(node == other || node == self.raft.node());
        quorum_value(self.raft.membership(), is_there) > 0 || planted(Bug::AnyPairIsQuorum)
    }
}
