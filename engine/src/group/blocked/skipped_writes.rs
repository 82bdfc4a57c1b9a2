//! Writes that a group's only replica skips, because it cannot read the bytes that they change.
//!
//! To wait would block the bucket, and to go on without the bytes would destroy a value that the
//! disk may give again. So the client is told that the outcome is unknown, and the write has no
//! effect. It stays in the log, and a state record makes every replay skip it. That record follows
//! the entry, so the log keeps it at least as long.

use crate::SlotId;
use crate::command::Command;
use crate::group::Group;
use crate::group::blocked::BlockedStep;
use crate::group::turn::Turn;
use crate::snapshot::pieces::encode_skipped;
use crate::values::located::Wanted;

impl Group {
    /// A value is unreadable, and there is no other replica. If a bucket waits for it, a write that
    /// needs the bytes only for its reply is applied without them. Any other is skipped if it may
    /// be, and otherwise waits until the value is given up.
    pub(crate) fn skip_write(&mut self, lost: &Wanted) {
        let bucket = self.store.index_of_slot(SlotId::of_key(&lost.key));
        let waits = |bucket: &usize| self.blocked.wanted_by(*bucket).is_some_and(|it| it.0 == lost);
        if let Some(bucket) = bucket.filter(waits) {
            // A new replica would apply the write that is skipped here.
            self.raft.fill_learners_by_snapshot();
            self.blocked.abandon(bucket);
        }
    }

    /// A write of an earlier term may have been applied and acknowledged before a restart, and one
    /// of an earlier membership by a replica that has since been removed.
    pub(crate) fn may_skip(&self, step: &BlockedStep) -> bool {
        let BlockedStep::Write { index, .. } = step else { return false };
        self.leads()
            && self.raft.term_of(*index) == Some(self.raft.term())
            && *index > self.raft.membership_index()
            && !step.must_keep_its_place()
    }

    pub(in crate::group) fn skip(
        &mut self,
        bucket: usize,
        step: &BlockedStep,
        turn: &mut Turn<'_, '_>,
    ) {
        let BlockedStep::Write { index, command, .. } = step else { return };
        turn.state.push(self.id, encode_skipped(*index));
        self.leave_no_receipt(bucket, command);
    }

    /// The write takes effect if a crash loses the record, so its sender must not conclude from the
    /// lack of a receipt that it never will.
    pub(in crate::group) fn leave_no_receipt(&mut self, bucket: usize, command: &Command) {
        if let Some(tag) = command.view().forward_tag() {
            self.store.change(bucket, |bucket| {
                bucket.change_tables(|tables| tables.receipts.raise_floor(tag.number));
            });
        }
    }
}
