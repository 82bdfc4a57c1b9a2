//! One-phase commit, for shards that all commit eagerly on this core
//! (`docs/internals/eager-commits.md`).
//!
//! All check their entries before any is appended. The entries share a disk write, and commit in
//! one step. So there is no moment at which locks or a decision would be needed.

use coracle_raft::GroupId;

use crate::command::{Command, two_phase};
use crate::core::context::Context;
use crate::core::coordinator::attempt::{Attempt, Work};
use crate::core::coordinator::stages::{Ask, Stage};
use crate::core::proposal;
use crate::planted::{Bug, planted};
use crate::request::Task;
use crate::sorted::SortedMap;

impl Attempt {
    /// Appends one entry for each shard that changes. Returns `false`, and has appended none, if
    /// two phases are needed: those also deal with conflicts, waits and refusals.
    pub(super) fn commit_in_one_phase(
        &mut self,
        flags: u8,
        shards: &SortedMap<GroupId, Vec<Command>>,
        work: &mut Work<'_>,
    ) -> bool {
        if !work.ctx.eager.is_collecting
            || !shards.iter().all(|(&id, _)| self.can_append(id, work.ctx))
        {
            return false;
        }
        let (first_ask, first_task) = (self.asks.len(), work.tasks.len());
        for parts in shards.values() {
            let vote = Ask::Vote { slot: parts[0].slot(), was_locked: false };
            self.ask(vote, two_phase::apply(None, flags, parts), work);
        }
        self.stage = Stage::Applying;
        if planted(Bug::SecondShardRefuses) {
            return true;
        }
        let (tasks, ctx) = (work.tasks.split_off(first_task), &mut *work.ctx);
        let has_room = has_room(&tasks, ctx);
        let checks =
            shards.iter().zip(&tasks).map(|((&id, _), task)| proposal::check(ctx, id, task).ok());
        let Some(surveys) = has_room.then(|| checks.collect::<Option<Vec<_>>>()).flatten() else {
            self.asks.truncate(first_ask);
            self.unanswered -= tasks.len();
            return false;
        };
        let mut unit = Vec::with_capacity(tasks.len());
        for (at, (((&id, parts), mut task), survey)) in
            shards.iter().zip(tasks).zip(surveys).enumerate()
        {
            if parts.iter().all(|part| part.view().is_spent_by_check()) {
                (self.asks[first_ask + at], self.unanswered) = (None, self.unanswered - 1);
                continue;
            }
            let Ok(position) = proposal::append(ctx, id, &mut task, survey) else {
                unreachable!("{id} refuses its part of a one-phase commit")
            };
            proposal::await_outcome(ctx, (id, position), task, survey);
            unit.push((id, position.index));
        }
        ctx.eager.order.note(unit);
        true
    }

    /// Whether a shard takes any entry that passes its checks, in the term in which it was read.
    fn can_append(&self, id: GroupId, ctx: &Context) -> bool {
        ctx.groups.is_eager(id) && {
            let group = &ctx.groups[id];
            group.knowledge(&ctx.clocks).is_some()
                && !group.awaits_time()
                && group.raft.uncommitted_bytes() < ctx.config.inflight_bytes_max / 4
                && self.reading.own.term(id).is_none_or(|term| term == group.raft.term())
        }
    }
}

/// Whether the entries fit into one disk write, and together into the writes in flight. The size of
/// a task covers what log and consensus add to its entry.
fn has_room(entries: &[Task], ctx: &Context) -> bool {
    let bytes: usize = entries.iter().map(Task::size_bytes).sum();
    entries.iter().all(|it| it.command.fits_entry())
        && bytes <= ctx.config.write_bytes_max
        && ctx.inflight_bytes() + bytes <= ctx.config.inflight_bytes_max / 2
}
