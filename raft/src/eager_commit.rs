//! Eager commits: a group's only replica commits its entries before they are durable.
//!
//! Nothing can overwrite them, so only a crash undoes such a commit, together with all state that
//! has seen it. The driver must let nothing out that shows them until they are durable.

use crate::planted::{Bug, planted};
use crate::{BatchSeq, Entry, Raft};

impl Raft {
    /// Whether this leader is the only member, and no change of that is under way.
    #[inline]
    pub fn can_commit_eagerly(&self) -> bool {
        self.progress.len() == 0
            && self.now >= self.eager_from
            && self.is_membership_settled()
            && self.can_read()
    }

    /// Whether [`Self::commit_eagerly`] has entries to hand out.
    #[inline]
    pub fn has_eager_entries(&self) -> bool {
        self.log.has_unhanded() && self.can_commit_eagerly()
    }

    /// Hands out the unwritten entries as part of `batch`, and commits them, if
    /// [`Self::has_eager_entries`]. A batch may get several such calls, and a drain.
    ///
    /// Nothing that shows these entries may leave the process before [`Self::persisted`].
    pub fn commit_eagerly(&mut self, batch: BatchSeq, entries: &mut Vec<Entry>) {
        if self.has_eager_entries() {
            self.hand_out_entries(batch, entries);
            (self.eager_index, self.send_due) = (self.log.last(), false);
            self.commit_to(self.eager_index);
        }
    }

    /// Whether a crash would undo entries that are committed.
    #[inline]
    pub fn has_unsynced_commits(&self) -> bool {
        self.eager_index > self.log.durable()
    }

    /// Whether a new member would get entries that a crash undoes. If so, the next try will not.
    pub(crate) fn must_sync_for_members(&mut self) -> bool {
        let must_sync = self.has_unsynced_commits() && !planted(Bug::LearnerGetsUnsynced);
        if must_sync {
            self.eager_from = self.now + u64::from(self.config.election_timeout_ticks);
        }
        must_sync
    }
}
