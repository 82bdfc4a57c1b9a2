//! The ends of commands: each is answered, or comes back to its pipeline and begins again.
//!
//! In connection order, a write that may succeed if it is sent again *stops* its pipeline: nothing
//! that was received behind it is executed without it. Any other refusal that Redis would not give
//! stops the pipeline at its next write.

use coracle_raft::BatchSeq;

use crate::command::Access;
use crate::core::Core;
use crate::core::requests::forwarded_batch::Sent;
use crate::core::requests::mixed_run;
use crate::core::requests::pipeline::Retry;
use crate::core::requests::route::Routed;
use crate::reply::ErrorKind;
use crate::request::{ClientCommand, Origin, Task, TaskOutcome, read_lost, stopped};
use crate::{Effects, Reply, Request, Via};

impl Core {
    /// Answers a client's command, and all that wait behind it if it stops its pipeline.
    #[inline]
    pub(in crate::core) fn answer_client(
        &mut self,
        id: &ClientCommand,
        outcome: TaskOutcome,
        effects: &mut Effects,
    ) {
        if !self.pipelines.is_current(id) {
            return self.coordinator.discard(outcome);
        }
        self.end_command(id, &outcome);
        // Another core cannot tell whether an answer that it has withheld in vain is to a read.
        let is_lost = id.access == Access::Read && outcome.is_unknown();
        self.reply_to_client(id, if is_lost { read_lost() } else { outcome }, effects);
    }

    /// Lets the commands behind one go on.
    #[inline]
    pub(in crate::core) fn end_command(&mut self, id: &ClientCommand, outcome: &TaskOutcome) {
        self.pipelines.answered(id, outcome);
        self.note_for_hold(id, outcome);
        if id.access == Access::Write {
            self.note_taken(id, outcome);
        }
    }

    #[inline]
    pub(in crate::core) fn reply_to_client(
        &mut self,
        id: &ClientCommand,
        outcome: TaskOutcome,
        effects: &mut Effects,
    ) {
        if matches!(outcome.kind(), Some(ErrorKind::Unavailable | ErrorKind::Uncertain)) {
            self.ctx.has_stalled = true;
            self.note_trouble();
        }
        let (stops, stops_write) = (id.is_stopped_by(&outcome), id.stops_next_write(&outcome));
        effects.replies.push((id.token, outcome.into_reply()));
        if !stops && !stops_write {
            return;
        }
        let pipeline = self.pipelines.of(id.client);
        pipeline.close_run();
        // No write is in flight behind a read. Those behind a write are coming back.
        pipeline.is_stopped |= id.access == Access::Write;
        let refused = pipeline.take_from(|it| stops || it.command.view().may_write());
        if stops {
            pipeline.retries_until = None;
            self.pipelines.stopped.push(id.token);
        } else {
            self.pipelines.refused.push(id.token);
            self.pipelines.stopped.extend(refused.first());
        }
        effects.replies.extend(refused.into_iter().map(|token| (token, Reply::stopped())));
    }

    /// Routes commands at their leader, where each may follow earlier ones of its pipeline. Behind
    /// a write that gets no place in the log, they go back to where they came from.
    pub(in crate::core) fn route_in_order(&mut self, tasks: Vec<Task>) {
        let mut diverted: Vec<Origin> = Vec::new();
        for task in tasks {
            let origin = task.origin;
            let is_stopped = |client| self.pipelines.get(client).is_stopped;
            let (is_ordered, is_stopped) = match origin {
                Origin::Client(id) => (id.is_ordered, is_stopped(id.client)),
                Origin::Batch { client, .. } => (false, is_stopped(client)),
                // A leader does not know the order of another core's client.
                _ => (matches!(origin, Origin::Step { .. }), false),
            };
            if is_stopped || diverted.iter().any(|earlier| earlier.shares_pipeline(&origin)) {
                self.ctx.answer(&task, TaskOutcome::OutOfOrder);
                continue;
            }
            let is_write = task.command.access() == Access::Write;
            let routed = match &origin {
                Origin::Client(id) => self.route_in_lane(id, task),
                _ => self.route(task),
            };
            let is_diverted = match routed {
                Routed::Appended | Routed::Held => false,
                Routed::Sent | Routed::Answered => is_ordered && is_write,
                // In any order of pipelines, a large write is executed before those behind it.
                Routed::TooLarge => true,
            };
            diverted.extend(is_diverted.then_some(origin));
        }
    }

    /// Puts the commands that were refused for now back into their pipelines.
    #[inline(always)]
    pub(super) fn take_back_returned(&mut self) {
        if !self.ctx.out.returned.is_empty() {
            self.take_back_all();
        }
    }

    #[inline(never)]
    fn take_back_all(&mut self) {
        for (id, task, outcome) in std::mem::take(&mut self.ctx.out.returned) {
            let deadline = task.deadline;
            self.retry_or_answer(id, request_of(&id, task), outcome, deadline);
        }
    }

    /// Gives a command of a batch or read run back to its pipeline, where `serial` commands then go
    /// one by one. Of several commands, the last must come first.
    pub(in crate::core) fn fall_back(&mut self, task: Task, serial: usize) {
        let Origin::Client(id) = task.origin else { unreachable!("only clients have pipelines") };
        if self.end_if_stopped(&id) {
            return;
        }
        self.pipelines.take_back(id, request_of(&id, task), Retry::Alone);
        let pipeline = self.pipelines.of(id.client);
        if serial > 0 {
            pipeline.caution.note_return(serial.min(pipeline.waiting.len()), id.access);
        }
        pipeline.close_run();
    }

    /// Handles the answer to a batch or a mixed run of this core's clients.
    pub(in crate::core) fn batch_answered(
        &mut self,
        number: u64,
        outcome: TaskOutcome,
        shown: BatchSeq,
    ) {
        let Some(Sent { mut steps, is_run, deadline }) = self.forwarded_batches.take(number) else {
            return;
        };
        if is_run && mixed_run::must_split(&outcome) {
            for (id, request) in steps {
                if !self.end_if_stopped(&id) {
                    self.pipelines.take_back(id, request, Retry::Alone);
                }
            }
            return;
        }
        let outcomes: Vec<_> = match outcome {
            TaskOutcome::Done(Reply::Array(replies)) if !replies.is_empty() => {
                replies.into_iter().map(TaskOutcome::Done).collect()
            }
            TaskOutcome::Parts(parts) => parts,
            // The room is for the first. The others wait behind it.
            TaskOutcome::NeedsRoom(_) => {
                let others = std::iter::repeat_n(TaskOutcome::NeedsRoom(0), steps.len() - 1);
                std::iter::once(outcome).chain(others).collect()
            }
            refusal => vec![refusal; steps.len()],
        };
        let has_failure =
            outcomes.iter().any(|it| it.kind().is_some_and(|it| it != ErrorKind::Refused));
        let rest = steps.split_off(outcomes.len().min(steps.len()));
        for ((id, request), mut outcome) in steps.into_iter().zip(outcomes) {
            if is_run {
                outcome = mixed_run::outcome_of(&request.command, outcome);
            }
            match outcome.is_transient() {
                true => self.retry_or_answer(id, request, outcome, deadline),
                false => self.ctx.out.reply_showing(shown, Origin::Client(id), outcome),
            }
        }
        if rest.last().is_some_and(|(id, _)| self.ctx.out.room.is_gated(id.client, id.token)) {
            for (id, request) in rest {
                self.retry_or_answer(id, request, TaskOutcome::NeedsRoom(0), deadline);
            }
        } else if has_failure {
            // They must not pass a command that begins again, or that stops its pipeline.
            for (id, request) in rest {
                self.retry_or_answer(id, request, TaskOutcome::OutOfOrder, deadline);
            }
        } else if !rest.is_empty() {
            let task = self.batch_of(rest, false);
            self.route(task);
        }
    }

    /// Handles a transient refusal.
    fn retry_or_answer(
        &mut self,
        id: ClientCommand,
        mut request: Request,
        outcome: TaskOutcome,
        deadline: u64,
    ) {
        if self.end_if_stopped(&id) {
            return;
        }
        let now = self.ctx.ticks;
        let retry = match outcome {
            TaskOutcome::Large => {
                request.command.set_coordinated();
                Retry::Alone
            }
            // The wait for room has no deadline.
            TaskOutcome::NeedsRoom(bytes) => {
                if self.ctx.out.room.is_long(bytes) {
                    self.ctx.out.room.request(&id, bytes);
                }
                // The lack may be that of another core, which needs time.
                Retry::From(now + u64::from(bytes > 0))
            }
            _ => {
                // Core ports retry only what has come back for the sake of a large command.
                let lane = id.bucket.and_then(|it| self.pipelines.get(id.client).lanes.get(&it));
                let is_wanted = request.via == Via::Plain
                    || lane.is_some_and(|lane| lane.has_large_before(id.number));
                // An overloaded core needs time; a new leader is waited for on the way to it.
                let is_delayed = outcome != TaskOutcome::OutOfOrder;
                let bytes = if is_delayed { request.command.payload().len() } else { 0 };
                if !(is_wanted && self.pipelines.admit_retry(&id, deadline, bytes, now)) {
                    return self.ctx.out.reply(Origin::Client(id), outcome);
                }
                Retry::From(now + u64::from(is_delayed))
            }
        };
        self.pipelines.take_back(id, request, retry);
    }

    /// Refuses a command that has come back if its client is gone or stopped. Returns whether it
    /// did.
    fn end_if_stopped(&mut self, id: &ClientCommand) -> bool {
        let is_stopped = !self.pipelines.is_current(id) || self.pipelines.get(id.client).is_stopped;
        if is_stopped {
            self.ctx.out.reply(Origin::Client(*id), stopped());
        }
        is_stopped
    }
}

fn request_of(id: &ClientCommand, task: Task) -> Request {
    let Task { via, read_mode, at, command, .. } = task;
    Request { client: id.client, token: id.token, via, read_mode, at, command }
}
