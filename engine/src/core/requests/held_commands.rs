//! Commands that wait at their leader: for locked keys, see [`crate::group::locks`], or for the
//! reply that an earlier attempt saves in their session.

use coracle_raft::GroupId;

use crate::command::two_phase::Vote;
use crate::core::maintenance::backups;
use crate::core::requests::route::Routed;
use crate::core::{Core, outages};
use crate::group::Group;
use crate::request::{Origin, Task, TaskOutcome, contended, overloaded};

impl Core {
    /// Refuses a write for want of memory or disk space, or in a pause. A retry in a session writes
    /// nothing: it gets the saved reply, also if that is still to come.
    pub(super) fn refuse_new_write(
        &mut self,
        id: GroupId,
        task: Task,
        refusal: TaskOutcome,
    ) -> Routed {
        let group = &self.ctx.groups[id];
        match group.saved_reply(&task.command) {
            Some(saved) => self.ctx.out.reply(task.origin, saved),
            None if group.may_save_reply(&task.command) => return self.hold(id, task),
            None => self.ctx.answer(&task, refusal),
        }
        Routed::Answered
    }

    /// Keeps a command until the locks of its group change, or until the next tick.
    pub(super) fn hold(&mut self, id: GroupId, mut task: Task) -> Routed {
        let ctx = &mut self.ctx;
        if let Some(saved) = ctx.groups[id].saved_reply(&task.command) {
            ctx.out.reply(task.origin, saved);
            return Routed::Answered;
        }
        if matches!(task.origin, Origin::Forwarded { .. }) {
            // Its sender is to hear that it was not executed, before it gives up itself.
            let time = u64::from(ctx.config.forward_timeout_ticks);
            task.deadline = task.deadline.min(ctx.ticks + (time * 3 / 4).max(1));
        }
        if task.deadline <= ctx.ticks {
            // A new leader holds all writes, whatever their keys are.
            return match ctx.groups[id].knows_locks() {
                true => self.answer_now(&task, contended()),
                false => self.answer_now(&task, TaskOutcome::given_up()),
            };
        }
        let (count, _) = ctx.groups[id].held();
        let (count_max, bytes_max) = (ctx.config.parked_max, ctx.config.inflight_bytes_max);
        let is_filling = 2 * count >= count_max && ctx.groups[id].backups().is_paused();
        if is_filling || 2 * (ctx.tally.held_bytes + task.size_bytes()) > bytes_max {
            backups::resume_writes(ctx);
        }
        let refusal = match () {
            () if count >= count_max => overloaded("commands that wait for locks", count_max),
            () if ctx.tally.held_bytes + task.size_bytes() > bytes_max => {
                overloaded("bytes of commands that wait for locks", bytes_max)
            }
            () => {
                ctx.tally.held_bytes += task.size_bytes();
                ctx.groups[id].hold(task);
                ctx.groups.wake(id);
                return Routed::Held;
            }
        };
        ctx.counters.refused_overload += 1;
        self.answer_now(&task, refusal)
    }

    /// Routes the held commands of a group again.
    pub(in crate::core) fn release_held(&mut self, id: GroupId) {
        self.ctx.tally.held_bytes -= self.ctx.groups[id].held().1;
        let held = self.ctx.groups[id].take_held();
        self.route_in_order(held);
    }

    /// Sends a command again that has waited in vain for a long transaction, with new time.
    pub(super) fn wait_again(&mut self, mut task: Task) {
        (task.deadline, task.hops) = (self.ctx.deadline(), 0);
        match task.origin {
            Origin::Forwarded { .. } => return self.ctx.answer(&task, TaskOutcome::Locked),
            Origin::Batch { id, .. } => self.forwarded_batches.extend(id, task.deadline),
            origin => self.extend_attempt(origin),
        }
        self.retry(task, None);
    }

    /// Answers the held commands of a group that `take` takes out. They were not executed.
    pub(in crate::core) fn return_held(
        &mut self,
        id: GroupId,
        take: impl FnOnce(&mut Group) -> Vec<Task>,
    ) {
        let ctx = &mut self.ctx;
        let before = ctx.groups[id].held().1;
        for task in ctx.groups.change(id, take) {
            ctx.out.reply(task.origin, TaskOutcome::Locked);
        }
        ctx.tally.held_bytes -= before - ctx.groups[id].held().1;
    }

    /// Ends the guards of a group whose cores are silent, and the long waits at its barrier.
    pub(in crate::core) fn tick_guards(&mut self, id: GroupId) {
        let ctx = &mut self.ctx;
        if ctx.groups[id].has_guards() {
            for task in ctx.groups.change(id, |group| group.tick_guards(ctx.ticks)) {
                ctx.tally.held_bytes -= task.size_bytes();
                ctx.answer(&task, Vote::No { floor: 0 }.into_reply());
            }
            ctx.groups.mark(id);
        }
    }

    /// Times out held commands, and resolves in-doubt transactions.
    pub(in crate::core) fn tick_locks(&mut self, id: GroupId) {
        if self.ctx.groups[id].recheck_held() {
            let (now, time) = (self.ctx.ticks, self.ctx.config.forward_timeout_ticks.into());
            let mut extended = Vec::new();
            self.return_held(id, |group| group.extend_waits(now, time, &mut extended));
            extended.into_iter().for_each(|origin| self.extend_attempt(origin));
            outages::end_lock_waits(&mut self.ctx, id);
            self.ctx.groups.mark(id);
        }
        self.recover_transactions(id);
    }
}
