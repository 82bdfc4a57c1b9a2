//! The guards of this core's commands (`docs/internals/guards.md`).
//!
//! In: a [`Goal`] for a guard, and the answers of leaders. Out: rounds of requests to the shards of
//! the guard, and for each goal one outcome, which is a [`Finding`] or the error of a shard.
//!
//! Not here: what leaders do (`group::guards`), and what commands make of a finding.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::sync::{Arc, Weak};

use coracle_raft::GroupId;

use crate::Reply;
use crate::command::Command;
use crate::command::encoding::Op;
use crate::command::guard::{GuardName, KEEP_TICKS, Note, QUIET_TICKS, Request, Status, Step};
use crate::command::transaction_id::TransactionId;
use crate::core::context::Context;
use crate::execute::corrections::Corrections;
use crate::planted::{Bug, planted};
use crate::request::{Origin, Task, TaskOutcome};
use crate::sorted::SortedMap;

/// Memory of the corrections of a core. A guard that adds to more is lost.
const BYTES_MAX: usize = 256 << 20;
/// Transactions that one request lets pass.
const PASSING_MAX: usize = 1 << 16;
/// How long a guarded command may take, in deadlines of an ordinary one: a minute, by default.
const DEADLINES: u64 = 24;

/// Names a guard. Once it is dropped, the guard ends with the next tick.
#[derive(Debug)]
pub(super) struct GuardId(Arc<u64>);

#[derive(Debug)]
pub(super) enum Goal {
    /// From now on, these shards note the changes of keys that match a filter.
    Open(Command, Vec<GroupId>),
    /// Only this transaction can change such keys, and the corrections are complete.
    Hold(Option<TransactionId>),
    /// Any hold is over. No other transaction or command has changed such keys since the last hold
    /// or failed check, or else since the guard was opened.
    Check(Option<TransactionId>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Finding {
    Reached,
    /// A check has failed. The next one counts from the corrections that it has brought.
    Changed,
    /// The guard has ended, so nothing that was read under it counts.
    Lost,
}

#[derive(Debug, Default)]
pub(super) struct Guards {
    /// That of the newest guard.
    name: GuardName,
    all: BTreeMap<u64, Guard>,
    /// Memory of their corrections.
    bytes: usize,
    /// The requests that are to be routed.
    pub(super) tasks: Vec<Task>,
}

#[derive(Debug, Default)]
struct Guard {
    name: GuardName,
    owner: Weak<u64>,
    filters: Vec<(Command, Arc<Corrections>)>,
    shards: SortedMap<GroupId, Shard>,
    own: Option<TransactionId>,
    /// Who waits for the outcome of a goal.
    waiter: Option<Origin>,
    /// The tick at which a hold that has not begun is given up.
    until: u64,
    has_changed: bool,
    round: Round,
}

/// What a shard has answered last.
#[derive(Debug, Default)]
struct Shard {
    instance: u64,
    received: u64,
    changes: u64,
    sizes: Vec<u64>,
    /// The tick from which it is asked even if it has nothing to do.
    due_at: u64,
}

/// One request to each shard. Answers to earlier rounds are ignored.
#[derive(Debug, Default)]
struct Round {
    number: u64,
    step: Step,
    sent_at: u64,
    unanswered: usize,
    /// The step has not reached its aim in some shard.
    is_undone: bool,
    open: BTreeSet<TransactionId>,
}

impl Finding {
    /// Fails with the error of a shard, after which the guard is lost too.
    pub(super) fn of(outcome: TaskOutcome) -> Result<Self, TaskOutcome> {
        let all = [Self::Reached, Self::Changed, Self::Lost];
        all.into_iter().find(|it| it.outcome() == outcome).ok_or(outcome)
    }

    const fn outcome(self) -> TaskOutcome {
        TaskOutcome::Done(Reply::Integer(self as i64))
    }
}

/// The tick at which a guarded command that begins now is given up.
pub(super) fn deadline(ctx: &Context) -> u64 {
    ctx.ticks + DEADLINES * u64::from(ctx.config.forward_timeout_ticks)
}

impl Guards {
    /// `random` must differ between cores, and between their starts.
    pub(super) fn new(random: u64) -> Self {
        Self { name: [random, 0], ..Self::default() }
    }

    pub(super) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// A new guard, whose first goal must be [`Goal::Open`].
    pub(super) fn begin(&mut self) -> GuardId {
        self.name[1] += 1;
        let (name, id) = (self.name, Arc::new(self.name[1]));
        self.all.insert(*id, Guard { name, owner: Arc::downgrade(&id), ..Guard::default() });
        GuardId(id)
    }

    /// Gives a goal to a guard that has none.
    pub(super) fn pursue(&mut self, id: &GuardId, goal: Goal, waiter: Origin, ctx: &mut Context) {
        let Some(guard) = self.all.get_mut(&id.0) else {
            return ctx.out.reply(waiter, Finding::Lost.outcome());
        };
        let step;
        (step, guard.own) = match goal {
            Goal::Open(filter, groups) => {
                guard.filters.push((filter, Arc::default()));
                for group in groups {
                    guard.shards.get_or_default(group);
                }
                // Two guards that took turns in different shards could wait for each other.
                if guard.shards.len() > 1 && !planted(Bug::GuardsQueueApart) {
                    guard.shards.get_or_default(GroupId::new(0));
                }
                (Step::Open, None)
            }
            Goal::Hold(own) => (Step::Queue, own),
            Goal::Check(own) => (Step::Check, own),
        };
        assert!(guard.waiter.replace(waiter).is_none(), "a guard has one goal at a time");
        guard.until = deadline(ctx);
        guard.send(step, ctx, &mut self.tasks);
    }

    /// `None` if the guard does not have this filter.
    pub(super) fn corrections(&self, id: &GuardId, filter: &Command) -> Option<Arc<Corrections>> {
        let filters = &self.all.get(&id.0)?.filters;
        filters.iter().find(|it| it.0 == *filter).map(|it| Arc::clone(&it.1))
    }

    /// Ends a hold. A guard that has not reached its goal is lost.
    pub(super) fn release(&mut self, id: &GuardId, ctx: &mut Context) {
        match self.all.get_mut(&id.0) {
            Some(guard) if guard.waiter.is_some() => self.end(id, ctx),
            Some(guard) if guard.is_holding() => guard.send(Step::Check, ctx, &mut self.tasks),
            _ => {}
        }
    }

    pub(super) fn end(&mut self, id: &GuardId, ctx: &mut Context) {
        self.remove(*id.0, Finding::Lost.outcome(), ctx);
    }

    /// Ends the guards without a command, and keeps the others alive.
    pub(super) fn tick(&mut self, ctx: &mut Context) {
        let unowned = self.all.iter().filter(|(_, guard)| guard.owner.strong_count() == 0);
        for id in unowned.map(|(&id, _)| id).collect::<Vec<_>>() {
            self.remove(id, Finding::Lost.outcome(), ctx);
        }
        for guard in self.all.values_mut() {
            if guard.round.unanswered == 0 && ctx.ticks >= guard.round.sent_at + KEEP_TICKS {
                let step = if guard.is_holding() { Step::Keep } else { Step::Check };
                guard.send(step, ctx, &mut self.tasks);
            }
        }
    }

    /// Handles the answer of a shard.
    pub(super) fn answered(
        &mut self,
        (id, round, group): (u64, u64, GroupId),
        outcome: TaskOutcome,
        ctx: &mut Context,
    ) {
        let Some(guard) = self.all.get_mut(&id).filter(|it| it.round.number == round) else {
            return;
        };
        guard.round.unanswered -= 1;
        let before = guard.bytes();
        match outcome.parse(|reply| Status::parse(reply).ok_or(Reply::Null)) {
            Ok(status) => guard.take(group, status, ctx.ticks),
            Err(TaskOutcome::Done(_)) => return self.remove(id, Finding::Lost.outcome(), ctx),
            Err(_) if guard.waiter.is_none() => {}
            Err(failure) => return self.remove(id, failure, ctx),
        }
        self.bytes = self.bytes + guard.bytes() - before;
        if self.bytes > BYTES_MAX && guard.bytes() > before {
            return self.remove(id, Finding::Lost.outcome(), ctx);
        }
        let Some(waiter) = guard.waiter.filter(|_| guard.round.unanswered == 0) else { return };
        match guard.conclude_round(ctx) {
            Ok(finding) => {
                guard.waiter = None;
                ctx.out.reply(waiter, finding.outcome());
            }
            Err(_) if guard.until <= ctx.ticks => self.remove(id, Finding::Lost.outcome(), ctx),
            Err(next) => guard.send(next, ctx, &mut self.tasks),
        }
    }

    fn remove(&mut self, id: u64, outcome: TaskOutcome, ctx: &mut Context) {
        let Some(mut guard) = self.all.remove(&id) else { return };
        self.bytes -= guard.bytes();
        guard.send(Step::End, ctx, &mut self.tasks);
        if let Some(waiter) = guard.waiter {
            ctx.out.reply(waiter, outcome);
        }
    }
}

impl Guard {
    const fn is_holding(&self) -> bool {
        matches!(self.round.step, Step::Hold | Step::Keep)
    }

    fn bytes(&self) -> usize {
        self.filters.iter().map(|(_, corrections)| corrections.bytes).sum()
    }

    fn is_first(&self, group: GroupId) -> bool {
        self.shards.iter().next().is_some_and(|(&first, _)| first == group)
    }

    /// Guards take turns at their first shard, and close no other barrier before that.
    fn step_in(&self, group: GroupId) -> Step {
        match self.round.step {
            Step::Queue if !self.is_first(group) => Step::Check,
            step => step,
        }
    }

    fn send(&mut self, step: Step, ctx: &Context, tasks: &mut Vec<Task>) {
        let is_idle = step == Step::Check && self.waiter.is_none() && !self.is_holding();
        let (round, skips_quiet) = (self.round.number + 1, is_idle || step == Step::Queue);
        let next = Round { number: round, step, sent_at: ctx.ticks, ..Round::default() };
        let open = mem::replace(&mut self.round, next).open;
        let mut request = Request { name: self.name, round, own: self.own, ..Request::default() };
        match step {
            Step::Open => request.filters.extend(self.filters.iter().map(|it| it.0.clone())),
            Step::Drain => request.passing.extend(open.into_iter().take(PASSING_MAX)),
            _ => {}
        }
        for (&group, shard) in self.shards.iter() {
            if skips_quiet && ctx.ticks < shard.due_at && !self.is_first(group) {
                continue;
            }
            self.round.unanswered += 1;
            (request.step, request.instance, request.received) =
                (self.step_in(group), shard.instance, shard.received);
            let slot = ctx.config.map.first_slot(group);
            let origin = Origin::Guard { id: self.name[1], round, group };
            tasks.push(ctx.own_task(origin, request.encode(slot)));
        }
    }

    fn take(&mut self, group: GroupId, status: Status, now: u64) {
        let Status { instance, is_done, changes, open, sizes, notes } = status;
        self.round.is_undone |= !is_done && self.step_in(group) == self.round.step;
        self.round.open.extend(open);
        let shard = self.shards.get_or_default(group);
        self.has_changed |= shard.changes != changes;
        let due_at = if notes.is_empty() { now + QUIET_TICKS } else { now };
        *shard = Shard {
            due_at,
            instance,
            received: shard.received + notes.len() as u64,
            changes,
            sizes,
        };
        let mut notes = &notes[..];
        while let Some((position, note)) = Note::decode(&mut notes) {
            if let Some((filter, corrections)) = self.filters.get_mut(position) {
                Arc::make_mut(corrections).add(filter.view().database(), note);
            }
        }
    }

    /// Completes the corrections after a round in all shards.
    fn accept_changes(&mut self) {
        let counting = self.filters.iter_mut().filter(|it| it.0.op() == Op::Size);
        for (position, (_, corrections)) in counting.enumerate() {
            let sizes = self.shards.values().filter_map(|shard| shard.sizes.get(position));
            Arc::make_mut(corrections).size = Some(sizes.sum());
        }
        self.has_changed = false;
    }

    /// The finding, or else the step of the next round.
    fn conclude_round(&mut self, ctx: &Context) -> Result<Finding, Step> {
        match (self.round.step, !self.round.is_undone) {
            (Step::Queue, false) => Err(Step::Queue),
            (Step::Queue, true) => {
                // From here on, the transactions of others wait.
                self.until = ctx.deadline();
                Err(Step::Hold)
            }
            (Step::Drain | Step::Hold, false) => Err(Step::Drain),
            (Step::Drain, true) => Err(Step::Hold),
            // The shards that have answered first may be about to end their holds.
            (Step::Hold, true) if ctx.ticks > self.round.sent_at + 3 * KEEP_TICKS => {
                Err(Step::Hold)
            }
            (Step::Hold, true) => {
                self.accept_changes();
                Ok(Finding::Reached)
            }
            (Step::Check, is_done) => {
                let passes = is_done && !self.has_changed;
                self.accept_changes();
                Ok(if passes { Finding::Reached } else { Finding::Changed })
            }
            _ => Ok(Finding::Reached),
        }
    }
}
