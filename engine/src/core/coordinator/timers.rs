//! What an attempt does as time passes: it gives up on shards, repeats inquiries, and tells the
//! leaders that it is still at work.

use coracle_raft::GroupId;

use crate::core::Core;
use crate::core::context::Context;
use crate::core::coordinator::attempt::{Attempt, Work};
use crate::core::coordinator::stages::Stage;
use crate::core::outages::has_leader;
use crate::group::locks::long_transactions::RENEWAL_TICKS;
use crate::planted::{Bug, planted};
use crate::request::{Origin, not_served};

impl Core {
    /// A request has got new time, because it waits for a long transaction. So do the commands that
    /// it is for: if its attempt fails, they need theirs for the next one.
    pub(in crate::core) fn extend_attempt(&mut self, request: Origin) {
        let Origin::Coordinated { id, .. } = request else { return };
        self.advance_attempt(id, |attempt, work| {
            if attempt.stage != Stage::Over {
                attempt.renew_deadlines(work);
            }
        });
    }
}

impl Attempt {
    /// Whether a tick has something to do.
    pub(super) fn is_due(&self, ctx: &Context) -> bool {
        self.stage != Stage::Over
            && (self.is_long || self.has_long_pass(ctx.ticks) || self.is_held_up(ctx))
    }

    pub(super) fn awaited_shards(&self) -> impl Iterator<Item = GroupId> {
        self.asks.iter().flatten().map(|(group, _)| *group)
    }

    pub(super) fn tick(&mut self, work: &mut Work<'_>) {
        self.is_long |= self.has_long_pass(work.ctx.ticks);
        if self.is_long && work.ctx.ticks.is_multiple_of(RENEWAL_TICKS) {
            self.renew(work);
        }
        match self.stage {
            _ if self.must_inquire_again() => {
                work.queues.vacate(self.queue);
                self.inquire(work);
            }
            Stage::Deciding | Stage::Inquiring | Stage::Recalling if self.window.is_some() => {}
            _ if self.is_stalled(work.ctx.ticks) => self.end_stall(work),
            _ if self.is_held_up(work.ctx) && self.needs_inquiry() => self.begin_inquiry(work),
            _ if self.is_held_up(work.ctx) => self.refuse(not_served(), work),
            _ if self.window.is_some() => self.tick_large(work),
            _ => {}
        }
    }

    /// Gives its commands, and those that wait in its queue, a whole deadline again.
    pub(super) fn renew_deadlines(&mut self, work: &mut Work<'_>) {
        if self.stage != Stage::Inquiring {
            self.batch.iter_mut().for_each(|command| command.task.deadline = work.ctx.deadline());
            self.made_progress(work);
        }
    }

    /// Keeps leaders from aborting it, and from refusing the commands that wait for its locks.
    fn renew(&mut self, work: &mut Work<'_>) {
        work.shared.decisions.renew(work.ctx, self.txn_id, self.involved.values().copied());
        self.renew_deadlines(work);
    }

    fn has_long_pass(&self, now: u64) -> bool {
        match self.stage {
            Stage::Evaluating => self.reading.evaluating_ticks(now) >= RENEWAL_TICKS,
            // A wait counts only once it is answered, or no shard would ever be given up.
            _ => self.waiter().is_some() && self.reading.evaluated_ticks >= RENEWAL_TICKS,
        }
    }

    /// Whether an inquiry is to be repeated, or a shard is slow or has no leader. The locks and the
    /// queue of the attempt are not to wait for the election.
    fn is_held_up(&self, ctx: &Context) -> bool {
        self.is_stalled(ctx.ticks)
            || match self.stage {
                Stage::Inquiring => self.must_inquire_again(),
                // Its requests wait for a new leader: to begin again would cost more.
                _ if self.window.is_some() => false,
                _ if self.waiter().is_some() && planted(Bug::ScriptWaitsForDeadShard) => false,
                Stage::Locking
                | Stage::LockingAtOnce
                | Stage::Fetching
                | Stage::Verifying
                | Stage::Preparing => self.awaited_shards().any(|group| !has_leader(ctx, group)),
                _ => false,
            }
    }
}
