//! The end of an attempt's reads: a pass counts, and it remains to show that its keys held what it
//! has read.

use crate::Reply;
use crate::command::two_phase;
use crate::core::coordinator::attempt::{Attempt, Work};
use crate::core::coordinator::plan::{Plan, ShardKeys};
use crate::core::coordinator::script_notes::Note;
use crate::core::coordinator::stages::{Ask, Failure, Stage};
use crate::execute::fetch::ShardState;
use crate::planted::{Bug, planted};
use crate::request::TaskOutcome;

impl Attempt {
    /// Takes the cheapest way that is right.
    pub(super) fn conclude(&mut self, work: &mut Work<'_>) {
        if self.evaluation.as_ref().is_some_and(|pass| pass.needs_round) {
            for command in &self.batch {
                work.shared.notes.add(&command.task.command, Note::NeedsRound, work.ctx);
            }
            return self.repeat_with_rounds(work);
        }
        if self.evaluation.as_ref().is_some_and(|pass| pass.told_us != 0 && !pass.has_failed)
            && self.reading.revise_time(false)
        {
            let is_overtaken = self.reading.clock.is_overtaken();
            return if is_overtaken { self.retry(None, work) } else { self.evaluate(work) };
        }
        if !self.answer_delegations(work) {
            return;
        }
        self.unlatch(work.ctx);
        let (pass, reading) = (self.evaluation.as_ref().expect("a pass counts"), &self.reading);
        // A session must save its reply, whatever that is.
        if self.has_tag() || !pass.changes.as_ref().is_ok_and(Vec::is_empty) {
            return self.commit(work);
        }
        let mut snapshots = pass.touched.iter().map(|key| reading.known.get(key)?.snapshot);
        let is_consistent = snapshots
            .next()
            .is_none_or(|first| first.is_some() && snapshots.all(|other| other == first));
        let is_certain = pass.is_certain && !reading.own.has_follower_keys;
        let is_final = is_certain || is_consistent || reading.is_blind;
        let is_trusted = planted(Bug::ReadsNotVerified)
            || (planted(Bug::StaleErrorReported)
                && matches!(pass.results[0].reply, Reply::Error(_)))
            || (reading.own.is_used && planted(Bug::UnwrittenBatchUnconfirmed));
        if is_trusted || (is_final && !reading.own.has_unconfirmed_leaders()) {
            return self.succeed(work);
        }
        // The version of a missing key changes with deletions elsewhere, which no lock prevents.
        if self.holder().is_some() && !is_final {
            return self.commit(work);
        }
        let mut plan = Plan::default();
        plan.add_all(pass.touched.iter().take(if is_consistent { 1 } else { usize::MAX }));
        self.stage = Stage::Verifying;
        for shard in plan.into_shards(&work.ctx.config.map) {
            if !is_final {
                let fetch = self.fetch_of(two_phase::VERIFIES, &shard, work.ctx);
                self.ask(Ask::Fetch { shard, flags: two_phase::VERIFIES }, fetch, work);
            } else if self.reading.own.term(shard.group).is_some() {
                let fetch = two_phase::fetch(self.holder(), 0, &shard.keys[..1], 0);
                self.ask(Ask::Confirmation, fetch, work);
            }
        }
        self.end_stage_if_answered(work);
    }

    pub(super) fn take_versions(
        &self,
        shard: &ShardKeys,
        outcome: TaskOutcome,
    ) -> Result<(), Failure> {
        let state = outcome.parse(|reply| ShardState::parse(reply, shard.keys.len()));
        let mut both = shard.keys.iter().zip(state.map_err(Failure::Refused)?.keys);
        let is_unchanged = both.all(|(key, new)| self.reading.known[key].is_confirmed_by(&new));
        is_unchanged.then_some(()).ok_or(Failure::Conflict(shard.group))
    }
}
