//! The outcomes of writes that were forwarded to another node and got no answer
//! (`docs/internals/forwarding.md`).
//!
//! Each such write has a forward tag, and leaves a receipt in its bucket if it is executed. When
//! the answer is in doubt, a `Resolve` through the log returns the receipt, or makes sure
//! that the write is never executed. Only then is it sent again, with a new number. Its task stays
//! unanswered meanwhile, so nothing of its pipeline passes it.

use crate::command::Command;
use crate::command::forward_tag::Resolution;
use crate::core::Core;
use crate::core::context::Context;
use crate::core::requests::forward::Sent;
use crate::core::requests::tagged_writes::Doubt;
use crate::planted::{Bug, planted};
use crate::request::{Origin, Task, TaskOutcome, skipped};
use crate::{Outcome, Reply, SlotId};

impl Core {
    /// Finds out what has become of a forwarded write that gets no answer. Without a tag nobody can
    /// tell, and its outcome is unknown for the reason `why`.
    pub(super) fn resolve(&mut self, sent: Sent, why: &str) {
        let Sent { task, numbers, deadline, .. } = sent;
        if planted(Bug::LostForwardRetried) {
            if let Some(numbers) = numbers {
                self.tagged.close(&self.ctx, task.command.slot(), &numbers, 0);
            }
            return self.retry(task, None);
        }
        let Some(numbers) = numbers else { return leave_open(&mut self.ctx, &task, why) };
        let (number, slots) = (numbers.start, bucket_slots(&self.ctx, &task.command));
        let replies = vec![None; (numbers.end - number) as usize];
        self.tagged.doubt_bytes += task.size_bytes();
        let why = why.to_owned();
        let doubt = Doubt { task, numbers, slots, replies, deadline, ask_at: 0, why };
        self.tagged.doubts.insert(number, doubt);
        self.ask_about(number);
    }

    fn ask_about(&mut self, number: u64) {
        let Some(doubt) = self.tagged.doubts.get_mut(&number) else { return };
        let (now, deadline, slot) = (self.ctx.ticks, doubt.deadline, doubt.task.command.slot());
        if deadline <= now {
            return self.conclude(number, false);
        }
        // Questions are not to pile up among the commands that wait for a leader.
        if self.parked.holds(self.ctx.config.map.group_of_slot(slot)) && doubt.ask_at > 0 {
            return;
        }
        // The answer is lost unnoticed if the link back is still down. A slow one counts too.
        doubt.ask_at = deadline.min(now + u64::from(self.ctx.config.forward_timeout_ticks) / 5);
        let numbers = doubt.numbers.clone();
        for slot in doubt.slots.clone() {
            self.route(self.tagged.question(&self.ctx, slot, numbers.clone(), deadline));
        }
    }

    /// Handles the outcome of a `Resolve` for the bucket of `slot`.
    pub(in crate::core) fn resolution_answered(
        &mut self,
        number: u64,
        slot: SlotId,
        outcome: TaskOutcome,
    ) {
        // One that only acknowledges has no doubt. If it fails, the receipts expire.
        let Some(doubt) = self.tagged.doubts.get_mut(&number) else { return };
        match Resolution::parse(outcome.into_reply()) {
            Some(Resolution::Known(replies)) if replies.len() == doubt.replies.len() => {
                for (known, reply) in doubt.replies.iter_mut().zip(replies) {
                    *known = known.take().or(reply);
                }
                doubt.slots.retain(|&it| it != slot);
                if doubt.slots.is_empty() {
                    self.conclude(number, true);
                }
            }
            Some(Resolution::Forgotten { floor }) => {
                self.tagged.observe_floor(floor);
                self.conclude(number, false);
            }
            _ => doubt.ask_at = self.ctx.ticks + 1,
        }
    }

    /// Answers a write as its leader would have, or sends it again if none of it was executed.
    fn conclude(&mut self, number: u64, is_known: bool) {
        let Doubt { task, numbers, mut replies, why, .. } =
            self.tagged.doubts.remove(&number).expect("the caller has seen it");
        self.tagged.doubt_bytes -= task.size_bytes();
        let bytes = replies.iter().flatten().map(Reply::bytes).sum();
        self.tagged.close(&self.ctx, task.command.slot(), &numbers, bytes);
        if !is_known {
            return leave_open(&mut self.ctx, &task, &why);
        }
        self.ctx.counters.forwards_resolved += 1;
        // The end of a batch that was not executed goes on as a shorter one.
        while replies.pop_if(|reply| reply.is_none()).is_some() {}
        let mut replies =
            replies.into_iter().map(|it| it.unwrap_or_else(|| skipped().into_reply()));
        let reply = match task.command.op().is_batch() {
            true => (replies.len() > 0).then(|| Reply::Array(replies.collect())),
            false => replies.next(),
        };
        let Some(reply) = reply else { return self.retry(task, None) };
        let is_batch = matches!(task.origin, Origin::Batch { .. });
        self.ctx.answer(&task, TaskOutcome::from_wire(Outcome::Done(reply), is_batch));
    }

    /// Repeats the questions that failed or got no answer, and frees large receipts.
    pub(super) fn tick_resolutions(&mut self) {
        self.tagged.advance_clock(&self.ctx);
        let due = self.tagged.doubts.iter().filter(|(_, doubt)| doubt.ask_at <= self.ctx.ticks);
        for number in due.map(|(&number, _)| number).collect::<Vec<_>>() {
            self.ask_about(number);
        }
        for task in self.tagged.take_releases(&self.ctx) {
            self.route(task);
        }
    }
}

/// A slot of each bucket in which a forwarded write may have left receipts.
fn bucket_slots(ctx: &Context, command: &Command) -> Vec<SlotId> {
    if !command.op().is_batch() || planted(Bug::BatchResolvedInOneBucket) {
        return vec![command.slot()];
    }
    let mut slots = Vec::from_iter(command.view().parts().map(|step| step.slot));
    slots.sort_unstable();
    slots.dedup_by_key(|slot| ctx.config.map.bucket_of(*slot));
    slots
}

/// No core can tell whether the write will have been executed.
fn leave_open(ctx: &mut Context, task: &Task, why: &str) {
    ctx.tally.uncertain += 1;
    ctx.answer(task, TaskOutcome::unknown(why));
}
