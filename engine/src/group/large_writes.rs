//! The leader keeps writes out of the log that may be more than a step when they are applied
//! (`docs/internals/large-commands.md`). Their coordinators take them.
//!
//! It goes by the store, and by a bound on what the entries on their way can add to a key. A write
//! that it misjudges meets the frozen limits, and changes nothing.

use crate::command::encoding::CommandView;
use crate::command::tiny_limits::effective;
use crate::execute::bounds::{self, Growth};
use crate::group::Group;
use crate::group::clocks::Clocks;

/// Unapplied entries of up to so many bytes are not looked through.
const BACKLOG_BYTES: usize = 256 << 10;

impl Group {
    /// Whether a write that would be appended now may exceed a step.
    #[inline]
    pub(crate) fn is_too_large(&mut self, write: &CommandView<'_>, clocks: &Clocks) -> bool {
        let (mut depends, mut leaps) = (false, write.renames());
        if !write.op.is_two_phase() {
            for step in write.steps() {
                depends |= bounds::depends_on_data(&step);
                leaps |= step.renames() || step.written_end() > effective(BACKLOG_BYTES);
            }
        }
        if depends && self.exceeds_step(write, clocks) {
            return true;
        }
        if leaps {
            self.leap = self.raft.last_index().next();
        }
        false
    }

    fn exceeds_step(&self, write: &CommandView<'_>, clocks: &Clocks) -> bool {
        let Some(bucket) = self.store.bucket(write.slot) else { return false };
        let (backlog, now) = (self.raft.uncommitted_bytes() + self.queue_bytes, self.now(clocks));
        let is_bounded = backlog <= effective(BACKLOG_BYTES)
            && self.leap <= self.applied
            && self.blocked.is_empty()
            && !(self.locks.has_releases()
                && write.keys().any(|it| self.newest_lock(it).is_some()));
        if is_bounded {
            return bounds::exceeds_step(bucket, write, now, &|_| Growth::of_bytes(backlog));
        }
        let earlier =
            self.unapplied_commands(|op, slot| op.is_two_phase() || bucket.has_slot(slot));
        let Some(mut earlier) = earlier else { return true };
        earlier.extend(bucket.transactions().prepared().values().map(|it| it.command.view()));
        let growth = Growth::by_key(write, &earlier);
        bounds::exceeds_step(bucket, write, now, &|key| growth[key])
    }
}
