//! The coordinator's side of a script that waits (`docs/internals/scripts.md`). It answers as after
//! any pass, with the next job, and does not know whether that begins again or goes on.

use std::mem;

use crate::core::Core;
use crate::core::coordinator::attempt::{Attempt, Work};
use crate::core::coordinator::stages::Stage;
use crate::execute::node_calls::due_calls;
use crate::execute::questions::{Wait, expected_of};
use crate::execute::workspace::Known;
use crate::{Reply, WaitId};

impl Core {
    /// Whether the batch that has waited is still reading, so that further jobs may answer it.
    pub fn is_waiting(&self, id: WaitId) -> bool {
        self.coordinator.attempts.get(&id.0).is_some_and(|it| it.waiter().is_some())
    }

    /// Ends the script that has waited with this error, if it [still waits](Core::is_waiting). It
    /// writes nothing.
    pub fn stop_waiting(&mut self, id: WaitId, error: Reply) {
        self.advance_attempt(id.0, |attempt, work| {
            if let Some(position) = attempt.waiter() {
                work.queues.answer(attempt.batch.remove(position), error, work.ctx);
                attempt.made_progress(work);
                attempt.give_back(false, work);
            }
        });
    }
}

impl Attempt {
    /// The position of the command that has waited last, until a pass counts.
    pub(super) fn waiter(&self) -> Option<usize> {
        let is_reading =
            matches!(self.stage, Stage::Fetching | Stage::Evaluating | Stage::AskingNode);
        let position = if self.window.is_some() { Some(0) } else { self.reading.waiter };
        position.filter(|&position| is_reading && position < self.batch.len())
    }

    pub(super) fn take_wait(&mut self, wait: Wait, known: Known, work: &mut Work<'_>) {
        let Wait { position, questions, ahead } = wait;
        (self.reading.known, self.reading.waiter) = (known, Some(position));
        self.count_pass_time(work);
        // Even a script that only reads then needs one round at its end, and not one for each key.
        self.reading.own.is_used = true;
        let mut questions: Vec<_> = questions.into_iter().map(|it| (position, it)).collect();
        if questions.is_empty() {
            return self.evaluate(work);
        }
        if work.ctx.has_stalled && self.meets_outage(&questions, work.ctx) {
            return self.give_back(false, work);
        }
        if let Some(calls) = due_calls(&questions) {
            self.reading.effort.count_wait(true);
            return self.ask_node(calls, work);
        }
        if position > 0 && questions.iter().any(|(_, it)| self.reading.is_probed_out(it)) {
            // Many short scripts are no reason to fetch a long queue.
            self.cut(position, work);
            return self.evaluate(work);
        }
        if let Err(refusal) = self.ask_questions(&mut questions, &ahead, work) {
            return self.refuse(refusal, work);
        }
        if ahead.is_empty() {
            self.reading.effort.count_wait(self.unanswered > 0);
        }
        self.end_stage_if_answered(work);
    }

    /// Ahead of another attempt, which is not to find the same keys one by one again.
    pub(super) fn expect_known_keys(&mut self) {
        if self.reading.waiter.take().is_some()
            && let Some(first) = self.batch.first_mut()
        {
            let expected = expected_of(&self.reading.known);
            first.lessons = Some(Box::new((expected, mem::take(&mut self.reading.effort))));
        }
    }

    /// The keys of an interrupted script have held what it read, so it is long by itself.
    pub(super) fn repeat_uninterrupted(&mut self, work: &mut Work<'_>) {
        (self.batch[0].runs_long, self.batch[0].is_begun) = (true, false);
        self.made_progress(work);
        self.give_back(false, work);
    }
}
