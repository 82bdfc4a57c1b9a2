//! The outcome of an attempt that has sent prepares. Final prepares settle it, unless a vote is
//! missing. Otherwise the deciding bucket does.

use std::mem;

use crate::command::two_phase::{self, Verdict};
use crate::core::coordinator::attempt::{Attempt, Work};
use crate::core::coordinator::guard_state::Sequel;
use crate::core::coordinator::stages::{Ask, Failure, Stage};
use crate::planted::{Bug, planted};
use crate::request::TaskOutcome;
use crate::store::encode_reply;

impl Attempt {
    pub(super) fn decide(&mut self, work: &mut Work<'_>) {
        if self.guarded().is_some() {
            return self.check_listings(Sequel::Decide, work);
        }
        self.stage = Stage::Deciding;
        let reply = &self.evaluation.as_ref().expect("a pass counts").results[0].reply;
        let tag = self.batch[0].task.command.view().tag();
        let saved = tag.map(|(tag, sum)| (tag, sum, encode_reply(reply)));
        let saved = saved.as_ref().map(|(tag, sum, reply)| (*tag, *sum, &reply[..]));
        self.ask(Ask::Outcome, two_phase::commit(self.txn_id, &self.participants, saved), work);
    }

    pub(super) fn decided(&mut self, outcome: TaskOutcome, work: &mut Work<'_>) {
        let is_unknown = outcome.is_unknown();
        match (outcome.parse(Verdict::parse), self.stage) {
            (Ok(Verdict::Committed), _) => self.deliver_commit(work),
            (Ok(Verdict::Aborted), _) => {
                self.is_in_doubt = false;
                self.retry_aborted(work);
            }
            (Ok(Verdict::Answered(reply)), _) => self.fail(&self.saved(reply), work),
            (Ok(Verdict::Forgotten), _) => {
                self.leave_open("the decision is not kept so long", work);
            }
            (Err(_), _) if planted(Bug::UnknownDecisionRetried) => {
                self.is_in_doubt = false;
                self.retry(None, work);
            }
            (Err(refusal), Stage::Deciding) if !is_unknown => self.refuse(refusal, work),
            (Err(_), Stage::Deciding) => self.begin_inquiry(work),
            // The next tick asks again.
            (Err(_) | Ok(Verdict::Prepared), _) => {}
        }
    }

    /// Whether only the deciding bucket can abort it.
    pub(super) fn needs_inquiry(&self) -> bool {
        self.is_in_doubt && !planted(Bug::MissingVoteAborts)
    }

    /// Stops waiting for the votes or the verdict.
    pub(super) fn begin_inquiry(&mut self, work: &mut Work<'_>) {
        (self.stage, self.failure) = (Stage::Inquiring, None);
        self.batch.iter_mut().for_each(|it| it.task.deadline = work.ctx.deadline());
        if self.is_in_doubt {
            self.inquire(work);
        }
    }

    /// Whether it is inquiring, and its last question has had no answer that helps.
    pub(super) fn must_inquire_again(&self) -> bool {
        self.stage == Stage::Inquiring
            && !self.asks.iter().flatten().any(|(_, ask)| matches!(ask, Ask::Outcome))
    }

    pub(super) fn inquire(&mut self, work: &mut Work<'_>) {
        if self.batch[0].task.deadline <= work.ctx.ticks {
            return self.leave_open("the shard that decides did not answer in time", work);
        }
        let question = match self.is_in_doubt {
            true => two_phase::withdraw(self.txn_id),
            false => two_phase::inquire(self.txn_id, self.txn_id.decider),
        };
        self.ask(Ask::Outcome, question, work);
    }

    /// A vote has come after all. A refusal makes the verdict needless.
    pub(super) fn end_inquiry_by(&mut self, failure: Option<Failure>, work: &mut Work<'_>) {
        match failure {
            Some(Failure::Refused(refusal)) => self.refuse(refusal, work),
            Some(Failure::Conflict(_)) => self.retry_aborted(work),
            Some(Failure::Aborted) | None => {}
        }
    }

    /// Answers the commands, and tells the participants.
    pub(super) fn deliver_commit(&mut self, work: &mut Work<'_>) {
        let participants = mem::take(&mut self.participants);
        work.shared.decisions.commit(work.ctx, self.txn_id, participants, self.is_in_doubt);
        self.committed(work);
    }

    pub(super) fn committed(&mut self, work: &mut Work<'_>) {
        work.ctx.counters.transactions_committed += 1;
        self.involved.clear();
        self.succeed(work);
    }

    /// Guests that were dismissed meanwhile have met a slow shard, and no conflict.
    fn retry_aborted(&mut self, work: &mut Work<'_>) {
        match self.batch.iter().any(|it| it.leaves.is_some()) {
            true => self.give_back(false, work),
            false => self.retry(None, work),
        }
    }

    /// Nobody here knows the outcome: the participants will ask for it themselves.
    fn leave_open(&mut self, why: &str, work: &mut Work<'_>) {
        self.involved.clear();
        work.ctx.tally.uncertain += self.batch.len() as u64;
        self.fail(&TaskOutcome::unknown(why), work);
    }
}
