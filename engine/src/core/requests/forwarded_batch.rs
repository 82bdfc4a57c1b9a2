//! Batched forwarding: the commands of one lane whose group another node leads go there in
//! one message, a *batch*. So none can overtake another, whatever becomes of them.
//!
//! The leader takes the steps of a batch as it takes a pipeline of its own clients, and answers
//! with the replies to the first of them, at least one. The others were certainly not executed:
//! they go on as a shorter batch.

use ahash::RandomState;
use hashbrown::HashMap;

use crate::Request;
use crate::command::encoding::Op;
use crate::command::forward_tag::ForwardTag;
use crate::command::{Access, Command, batch, mixed_run};
use crate::core::context::Context;
use crate::request::{ClientCommand, DURABLE, Origin, Task, TaskOutcome, skipped};

/// Bytes of values that one batch is answered with, but for those of its first step.
const REPLY_BYTES_MAX: usize = 1 << 20;

/// The batches that this core has sent, and those that it executes.
#[derive(Debug)]
pub(in crate::core) struct ForwardedBatches {
    next: u64,
    sent: HashMap<u64, Sent, RandomState>,
    begun: HashMap<u64, Begun, RandomState>,
}

/// A batch of this core's clients, or a [mixed run](super::mixed_run).
#[derive(Debug)]
pub(in crate::core) struct Sent {
    pub(in crate::core) steps: Vec<(ClientCommand, Request)>,
    pub(super) is_run: bool,
    pub(in crate::core) deadline: u64,
}

/// A batch that is executed here: by the leader of its bucket, or reads by a follower.
#[derive(Debug)]
struct Begun {
    task: Task,
    /// `None` for steps that are not answered, or were certainly not executed.
    replies: Vec<Option<TaskOutcome>>,
    /// Bytes of the replies.
    bytes: usize,
    missing: usize,
    is_at_leader: bool,
    /// A step has waited in vain for a long transaction.
    is_locked: bool,
}

/// The result of a batch that was executed here.
pub(in crate::core) enum Answered {
    /// Replies to its first steps.
    Replies(Task, Vec<TaskOutcome>),
    /// None of its steps was executed.
    Nothing(Task),
    /// The same, because of a long transaction.
    Locked(Task),
}

impl ForwardedBatches {
    pub(in crate::core) fn new(hasher: RandomState) -> Self {
        let sent = HashMap::with_hasher(hasher.clone());
        Self { next: 0, sent, begun: HashMap::with_hasher(hasher) }
    }

    fn number(&mut self) -> u64 {
        self.next += 1;
        self.next
    }

    /// Makes one command of several, which is to be sent on its way: a batch, or a mixed run.
    pub(in crate::core) fn send(
        &mut self,
        steps: Vec<(ClientCommand, Request)>,
        is_run: bool,
        deadline: u64,
    ) -> Task {
        let (id, via, at) = (self.number(), steps[0].1.via, steps[0].1.at);
        let ClientCommand { client, bucket, .. } = steps[0].0;
        let commands = steps.iter().map(|(_, request)| &request.command);
        let command = if is_run { mixed_run(commands, at) } else { batch(commands, at) };
        self.sent.insert(id, Sent { steps, is_run, deadline });
        Task { via, ..Task::new(Origin::Batch { id, client, bucket }, command, at, deadline) }
    }

    /// Gives a batch that was sent a new deadline.
    pub(super) fn extend(&mut self, id: u64, deadline: u64) {
        if let Some(sent) = self.sent.get_mut(&id) {
            sent.deadline = deadline;
        }
    }

    /// Removes a batch that has been answered.
    pub(in crate::core) fn take(&mut self, id: u64) -> Option<Sent> {
        self.sent.remove(&id)
    }

    /// Executes a batch. Returns its steps, to be executed in their order.
    pub(in crate::core) fn begin(&mut self, ctx: &Context, task: Task) -> Vec<Task> {
        // The sender gives up at about the end of the whole time.
        let time = u64::from(ctx.config.forward_timeout_ticks);
        let (at, deadline) = (task.at, ctx.ticks + (time * 3 / 4).max(1));
        let steps = steps(ctx, &task.command);
        let (batch, missing) = (self.number(), steps.len());
        let is_at_leader = ctx.groups.are_led(ctx.config.map.group_of_slot(task.command.slot()));
        let replies = vec![None; missing];
        let begun = Begun { task, replies, bytes: 0, missing, is_at_leader, is_locked: false };
        self.begun.insert(batch, begun);
        let step = |(step, command)| {
            let task = Task::new(Origin::Step { batch, step }, command, at, deadline);
            Task { is_pipelined: true, follows: DURABLE, ..task }
        };
        steps.into_iter().enumerate().map(step).collect()
    }

    /// Records the outcome of a step. With the last one, returns the result of the batch.
    pub(in crate::core) fn step_answered(
        &mut self,
        batch: u64,
        step: usize,
        outcome: TaskOutcome,
    ) -> Option<Answered> {
        let begun = self.begun.get_mut(&batch).expect("each step is answered once");
        let access = begun.task.command.access();
        begun.is_locked |= outcome == TaskOutcome::Locked;
        if !matches!(outcome, TaskOutcome::OutOfOrder | TaskOutcome::Locked) {
            let bytes = begun.bytes + outcome.bytes();
            // A value may have grown meanwhile: then it is read once more.
            let is_too_long = step > 0 && bytes > REPLY_BYTES_MAX && access == Access::Read;
            if !is_too_long {
                (begun.replies[step], begun.bytes) = (Some(outcome), bytes);
            }
        }
        begun.missing -= 1;
        if begun.missing > 0 {
            return None;
        }
        let Begun { task, mut replies, is_at_leader, is_locked, .. } = self.begun.remove(&batch)?;
        // Later reads have seen what is older than a large one will see.
        let large = replies.iter().position(|it| *it == Some(TaskOutcome::Large));
        if let Some(large) = large.filter(|_| access == Access::Read) {
            replies.truncate(large + 1);
        }
        let count = match access {
            // Those behind one that was sent back may have seen what is older than it will see.
            Access::Read => match replies.iter().position(Option::is_none) {
                // This leader answers others: what keeps it from the first one must not keep them.
                Some(0) if is_at_leader && !is_locked && replies.iter().any(Option::is_some) => 1,
                count => count.unwrap_or(replies.len()),
            },
            Access::Write => replies.iter().rposition(Option::is_some).map_or(0, |last| last + 1),
        };
        if count == 0 {
            return Some(if is_locked { Answered::Locked(task) } else { Answered::Nothing(task) });
        }
        let reply = |reply: Option<TaskOutcome>| reply.unwrap_or_else(skipped);
        Some(Answered::Replies(task, replies.into_iter().take(count).map(reply).collect()))
    }
}

/// Whether a command may be a step of a batch.
#[inline]
pub(super) fn may_join_batch(command: &Command) -> bool {
    !(command.is_transaction()
        || command.op() == Op::Backup
        || command.needs_coordinator()
        || command.changes_and_shows())
}

/// An estimate of the answer to a batch of reads.
pub(super) fn reply_bytes(ctx: &Context, command: &Command) -> usize {
    match ctx.reply_bytes(command) {
        bytes @ ..=REPLY_BYTES_MAX => bytes,
        _ => steps(ctx, command).iter().map(|step| ctx.reply_bytes(step)).sum(),
    }
}

/// The commands of a batch whose answers fit into one.
fn steps(ctx: &Context, command: &Command) -> Vec<Command> {
    let mut reply_bytes = 0;
    let fits = |step: &Command| {
        let is_first = reply_bytes == 0;
        reply_bytes += 1 + ctx.reply_bytes(step);
        is_first || reply_bytes <= REPLY_BYTES_MAX
    };
    let Some(tag) = command.view().forward_tag() else {
        return command.parts().take_while(fits).collect();
    };
    // Each step is a log entry of its own, and gets a receipt of its own.
    let parts = command.view().parts().zip(0..);
    let tag_of = |step| ForwardTag { number: tag.number.wrapping_add(step), ..tag };
    parts.map(|(part, step)| part.with_forward_tag(tag_of(step))).take_while(fits).collect()
}
