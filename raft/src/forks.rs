//! The detection of [conflicts](crate::Conflict).
//!
//! Every leader has all committed entries (Raft paper §5.4.3). If one has not, the history of the
//! group has forked, and each side may hold the only copy of acknowledged entries. So neither
//! overwrites the other.

use crate::raft::{Needs, Raft};
use crate::{AppendOutcome, Body, Conflict, ConflictKind, Entry, LogIndex, LogPosition, NodeId};

impl Raft {
    /// The latest conflict with each other replica since the start. A driver should report them.
    pub fn conflicts(&self) -> &[Conflict] {
        &self.conflicts
    }

    /// Whether this replica takes no part any more.
    pub(crate) const fn has_left(&self) -> bool {
        self.is_halted || self.removed_in().is_some()
    }

    /// Halts this replica if a leader's entries, or the position before them, contradict what is
    /// committed here. Returns whether they do.
    pub(crate) fn halts_at(
        &mut self,
        leader: NodeId,
        prev: LogPosition,
        entries: &[Entry],
    ) -> bool {
        let commit = self.log.commit();
        let mut committed = entries.iter().take_while(|entry| entry.index <= commit);
        // Both sides of a fork may have elected a leader in the same term.
        let differs = |entry: &Entry| {
            let own = self.log.entry(entry.index);
            self.contradicts(entry.position())
                || own.is_some_and(|own| own.payload.bytes() != entry.payload.bytes())
        };
        if self.contradicts(prev) || committed.any(differs) {
            self.record_conflict(ConflictKind::LeaderLacksEntries, leader, commit);
            self.is_halted = true;
            self.step_down();
        }
        self.is_halted
    }

    /// Whether no log with this entry has all that is committed here. Terms ascend along a log.
    fn contradicts(&self, entry: LogPosition) -> bool {
        let commit = self.log.commit();
        match self.log.term_of(entry.index.min(commit)) {
            Some(term) if entry.index > commit => entry.term < term,
            Some(term) => entry.term != term,
            None => entry.term > self.log.base().term,
        }
    }

    /// Tells a leader that this log ends before `index`, which the leader believes it to have.
    pub(crate) fn deny_entry(&mut self, leader: NodeId, index: LogIndex, round: u64) {
        let outcome = AppendOutcome::Rejected { prev: index, hint: self.log.last_position() };
        self.send_after(Needs::HardState, leader, Body::AppendResponse { outcome, round });
    }

    pub(crate) fn record_conflict(&mut self, kind: ConflictKind, node: NodeId, index: LogIndex) {
        self.conflicts.retain(|conflict| conflict.node != node);
        self.conflicts.push(Conflict { kind, node, index });
    }
}
