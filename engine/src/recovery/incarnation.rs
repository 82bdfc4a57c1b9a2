//! Keeps a replica from the checkpoints of earlier ones on its core. Those may have diverged, and
//! their locations may lead to other records by now (`docs/internals/checkpoint-format.md`).
//!
//! The log names the first checkpoint that may hold the replica. That of a release before 0.4.0
//! does not, and the incarnation is 0. But until two checkpoints hold a replica, its log still has
//! the entries or the snapshot that filled it, and these are then used in place of sections.

use coracle_raft::{HardState, Incarnation, LogIndex};

use crate::planted::{Bug, planted};
use crate::recovery::group::GroupRecovery;
use crate::snapshot::state_queue::BucketSnapshot;

impl GroupRecovery {
    /// Comes before all records: a snapshot in the log would lose against a predecessor's section
    /// with a higher index.
    pub(super) fn set_incarnation(&mut self, incarnation: Incarnation) {
        self.incarnation = incarnation;
        self.drop_sections(|file, _| file < u64::from(incarnation.get()));
    }

    pub(super) fn set_hard_state(&mut self, hard_state: HardState) {
        if self.is_being_filled() {
            self.filled_to = Some(self.last);
        }
        self.hard_state = hard_state;
    }

    /// Comes after all records. A replica votes once it has all that was committed at its
    /// beginning, so no predecessor has applied a later entry.
    pub(super) fn drop_doubtful_sections(&mut self) {
        if self.incarnation != Incarnation::ZERO {
            return;
        }
        let (is_being_filled, filled_to) = (self.is_being_filled(), self.filled_to);
        let is_doubtful = |index| is_being_filled || Some(index) <= filled_to;
        if self.base.index == LogIndex::ZERO {
            return self.drop_sections(|_, index| is_doubtful(index));
        }
        // If a snapshot has filled it, a former section may be left behind its first own one.
        for found in self.buckets.values_mut().filter(|it| it.older_file.is_some()) {
            let index = found.snapshots.older.index;
            if index < self.base.index || is_doubtful(index) {
                (found.older_file, found.snapshots.older) = (None, BucketSnapshot::default());
            }
        }
    }

    /// `is_former` gets the number of a section's file, and its last entry.
    fn drop_sections(&mut self, is_former: impl Fn(u64, LogIndex) -> bool) {
        self.buckets.retain(|_, found| {
            let snapshots = &mut found.snapshots;
            if found.older_file.is_some_and(|file| is_former(file, snapshots.older.index))
                && !planted(Bug::FormerCheckpointIsFallback)
            {
                (found.older_file, snapshots.older) = (None, BucketSnapshot::default());
            }
            found.newer_file.is_none_or(|file| !is_former(file, snapshots.newer.index))
                || planted(Bug::FormerCheckpointAdopted)
        });
    }
}
