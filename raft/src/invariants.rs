//! For tests and the simulator: O(n) checks of one replica's invariants, and accessors for checking
//! invariants across replicas.

use std::collections::VecDeque;

use crate::followers::Followers;
use crate::raft::Raft;
use crate::role::Role;
use crate::{Config, Entry, LogIndex, LogPosition, Membership, SendState};

impl Raft {
    /// The replica's configuration.
    pub const fn config(&self) -> &Config {
        &self.config
    }

    /// Position of the last log entry; the base if the log is empty.
    pub fn last_position(&self) -> LogPosition {
        self.log.last_position()
    }

    /// The entry at `index`, if it is in memory. Entries not yet applied or durable always are.
    pub fn entry(&self, index: LogIndex) -> Option<&Entry> {
        self.log.entry(index)
    }

    /// First entry of each run of equal terms after the base, ascending.
    pub fn term_runs(&self) -> &[LogPosition] {
        self.log.runs()
    }

    /// The known memberships with the indexes of their entries, ascending. The first is that of the
    /// base or older; the last is in effect.
    pub const fn memberships(&self) -> &VecDeque<(LogIndex, Membership)> {
        &self.memberships
    }

    /// Bytes of the entries in memory.
    pub const fn cache_bytes(&self) -> usize {
        self.log.cache_bytes()
    }

    /// Bytes of the entries that cannot be evicted because they are not yet applied or not durable.
    pub fn unsettled_bytes(&self) -> usize {
        let settled = self.log.applied().min(self.log.durable());
        self.log.bytes_between(settled.next(), self.log.last())
    }

    /// Checks every invariant of this replica.
    ///
    /// # Panics
    /// If an invariant is violated, which is a bug.
    pub fn check_invariants(&self) {
        self.log.check();
        let base = self.log.base();
        assert!(self.term >= self.log.last_position().term, "an entry of a term not entered");
        assert!(self.memberships[0].0 <= base.index, "no membership for the base {}", base.index);
        let ordered = self.memberships.iter().zip(self.memberships.iter().skip(1));
        for (a, b) in ordered {
            assert!(a.0 < b.0, "memberships at {} and {}", a.0, b.0);
        }
        assert!(self.membership_index() <= self.log.last(), "a membership past the end");
        match self.role {
            Role::Leader => self.check_leader(),
            _ => assert!(self.progress.len() == 0, "a {:?} tracks followers", self.role),
        }
    }

    fn check_leader(&self) {
        assert!(self.leader == Some(self.config.id), "a leader follows {:?}", self.leader);
        assert!(self.progress.get(self.config.id).is_none(), "a leader follows itself");
        let all_vote = Followers::would_all_vote(self.membership(), self.config.id);
        assert_eq!(self.progress.all_vote(), all_vote, "the followers of another membership");
        let last: LogIndex = self.log.last();
        for (node, progress) in self.progress.iter() {
            assert!(progress.matched <= last, "{node} matches {} of {last}", progress.matched);
            assert!(progress.next > progress.matched, "{node} is sent what it has");
            assert!(progress.echoed <= self.round, "{node} echoed the future");
            if let SendState::Replicate = progress.state {
                assert!(progress.next <= last.next(), "{node} is sent what does not exist");
            }
        }
    }
}
