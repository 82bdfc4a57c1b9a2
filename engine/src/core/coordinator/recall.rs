//! A refused command of a session may be a retry, which gets its saved reply instead.

use crate::Reply;
use crate::command::two_phase;
use crate::core::coordinator::attempt::{Attempt, Work};
use crate::core::coordinator::stages::{Ask, Stage};
use crate::request::TaskOutcome;

impl Attempt {
    pub(super) fn recall(&mut self, work: &mut Work<'_>) {
        self.release(work);
        let command = self.batch[0].task.command.clone();
        match (command.view().tag(), command.view().first_key()) {
            (Some((tag, sum)), Some(key)) => {
                self.stage = Stage::Recalling;
                self.ask(Ask::Outcome, two_phase::recall(key, tag, sum), work);
            }
            _ => self.recalled(Reply::Null.into(), work),
        }
    }

    pub(super) fn recalled(&mut self, outcome: TaskOutcome, work: &mut Work<'_>) {
        let outcome = match outcome {
            TaskOutcome::Done(Reply::Array(mut saved)) if saved.len() == 1 => {
                self.saved(saved.remove(0))
            }
            TaskOutcome::Done(Reply::Null) => {
                self.batch[0].ending.take().expect("it is refused").into_limit()
            }
            failure => failure,
        };
        self.fail(&outcome, work);
    }

    /// The outcome for a reply that a session has saved. It keeps no kinds, so an error counts as a
    /// limit if this attempt is refused too.
    pub(super) fn saved(&self, reply: Reply) -> TaskOutcome {
        let outcome = TaskOutcome::from(reply);
        let has_failed = self.evaluation.as_ref().is_some_and(|it| it.has_failed);
        if has_failed || self.batch[0].ending.is_some() { outcome.into_limit() } else { outcome }
    }
}
