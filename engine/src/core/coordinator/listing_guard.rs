//! Makes the listings of a command conditions of its commit (`docs/internals/guards.md`).
//!
//! A command with a guard runs alone. Its guard lasts as long as its listings, and a hold for one
//! attempt.

use crate::command::Command;
use crate::core::coordinator::attempt::{Attempt, Work};
use crate::core::coordinator::guard_state::{Guarded, Sequel};
use crate::core::coordinator::stages::{Ask, Stage};
use crate::core::guards::{self, Finding, Goal};
use crate::execute::listings::guard_filter;
use crate::request::{Origin, TaskOutcome};

/// Failed checks after which attempts begin with a hold. For a large command one is enough.
const UNHELD_CHECKS: u32 = 2;

impl Attempt {
    /// A refusal that a session saves depends on no listing.
    #[inline]
    pub(super) fn guarded(&self) -> Option<&Guarded> {
        let first = self.batch.first()?;
        first.guarded.as_deref().filter(|_| first.ending.is_none())
    }

    /// Makes a listing for the first command, once its guard has the filter.
    pub(super) fn list_guarded(&mut self, command: Command, work: &mut Work<'_>) {
        self.cut(1, work);
        let (first, filter) = (&mut self.batch[0], guard_filter(&command));
        first.is_alone = true;
        let guarded = first.guarded.get_or_insert_with(|| {
            let (id, until) = (work.guards.begin(), guards::deadline(work.ctx));
            Box::new(Guarded { id, until, failed_checks: 0 })
        });
        if work.guards.corrections(&guarded.id, &filter).is_none() {
            let groups = work.ctx.config.map.groups_of_database(filter.view().database());
            let goal = Goal::Open(filter, groups.collect());
            return self.pursue(goal, Sequel::List(command), work);
        }
        self.stage = Stage::Listing;
        self.ask(Ask::Listing(command.clone()), command, work);
    }

    /// To wait for the walks and holds of others costs a command no time, within a limit.
    pub(super) fn extend_guarded(&mut self, work: &mut Work<'_>) {
        if self.guarded().is_some_and(|it| work.ctx.ticks < it.until) {
            self.renew_deadlines(work);
        }
    }

    /// Begins the attempt, under a hold if its listings have been stale before.
    #[inline]
    pub(super) fn begin_guarded(&mut self, work: &mut Work<'_>) {
        match self.needs_hold() {
            true => self.pursue(Goal::Hold(Some(self.txn_id)), Sequel::Begin, work),
            false => self.begin(work),
        }
    }

    /// Whether it keeps others at barriers while it waits itself. No other transaction is open
    /// there, so nothing that it may rightly wait for takes long.
    pub(super) fn waits_under_hold(&self) -> bool {
        self.needs_hold() && !matches!(self.stage, Stage::Listing | Stage::Inquiring | Stage::Over)
    }

    #[inline]
    fn needs_hold(&self) -> bool {
        let unheld = if self.window.is_some() { 1 } else { UNHELD_CHECKS };
        self.guarded().is_some_and(|it| it.failed_checks >= unheld)
    }

    /// Checks the listings, when the keys are prepared or verified.
    pub(super) fn check_listings(&mut self, sequel: Sequel, work: &mut Work<'_>) {
        self.pursue(Goal::Check(Some(self.txn_id)), sequel, work);
    }

    #[inline]
    pub(super) fn end_hold(&self, work: &mut Work<'_>) {
        if let Some(guarded) = self.batch.first().and_then(|it| it.guarded.as_ref()) {
            work.guards.release(&guarded.id, work.ctx);
        }
    }

    pub(super) fn guard_answered(
        &mut self,
        sequel: Sequel,
        outcome: TaskOutcome,
        work: &mut Work<'_>,
    ) {
        self.asks.clear();
        let finding = match Finding::of(outcome) {
            Ok(finding) => finding,
            Err(refusal) => {
                self.forget_listings(work);
                return self.refuse(refusal, work);
            }
        };
        let first = &mut self.batch[0];
        let guarded = first.guarded.as_mut().expect("its guard has answered");
        guarded.failed_checks += u32::from(finding == Finding::Changed);
        if finding == Finding::Changed || matches!(sequel, Sequel::Begin) {
            for listing in &first.listings {
                let corrections =
                    work.guards.corrections(&guarded.id, &guard_filter(&listing.command));
                listing.correct(corrections.unwrap_or_default());
            }
        }
        self.extend_guarded(work);
        match (finding, sequel) {
            (Finding::Changed, _) => self.retry(None, work),
            (Finding::Lost, _) => {
                self.forget_listings(work);
                self.retry(None, work);
            }
            (_, Sequel::List(command)) => self.list_guarded(command, work),
            (_, Sequel::Begin) => {
                self.stage = Stage::Locking;
                self.begin(work);
            }
            (_, Sequel::Decide) => {
                self.forget_listings(work);
                self.decide(work);
            }
            (_, Sequel::Succeed)
                if self.evaluation.as_ref().is_some_and(|it| it.is_interrupted) =>
            {
                self.repeat_uninterrupted(work);
            }
            (_, Sequel::Succeed) => {
                self.forget_listings(work);
                self.succeed(work);
            }
        }
    }

    fn pursue(&mut self, goal: Goal, sequel: Sequel, work: &mut Work<'_>) {
        let origin = Origin::Coordinated { id: self.id, request: self.asks.len(), term: None };
        let group = work.ctx.config.map.group_of_slot(self.txn_id.decider);
        self.asks.push(Some((group, Ask::Guard(sequel))));
        (self.stage, self.unanswered) = (Stage::Listing, self.unanswered + 1);
        work.guards.pursue(&self.guarded().expect("it has a guard").id, goal, origin, work.ctx);
    }

    /// Ends the guard. Another attempt would have to list the keys again.
    fn forget_listings(&mut self, work: &mut Work<'_>) {
        let first = &mut self.batch[0];
        first.listings.clear();
        first.guarded.take().inspect(|it| work.guards.end(&it.id, work.ctx));
    }
}
