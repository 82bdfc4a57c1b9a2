//! Gives a client's `KEYS`, `DBSIZE` or flush one moment in all shards
//! (`docs/internals/guards.md`).
//!
//! ```text
//!  KEYS:   Opening ─► Working ─► Checking ─► Correcting
//!                                  ▲   └─► Holding ─┐    keys have changed
//!                                  └────────────────┘
//!  DBSIZE: the same without Working: each check brings the counts
//!  flush:  Opening ─► Holding ─► Working ─► Checking
//! ```

use std::sync::Arc;

use coracle_raft::GroupId;

use super::{Keyspace, Next, Open, Step, Work, groups_of};
use crate::command::Command;
use crate::command::cursor::Cursor;
use crate::core::context::Context;
use crate::core::guards::{self, Finding, Goal, GuardId};
use crate::planted::{Bug, planted};
use crate::request::{Origin, TaskOutcome, contended};
use crate::{Reply, Via};

/// Times that a command may lose its guard or fail its check.
const SETBACKS_MAX: u32 = 16;

/// The guard of a command, and how far it has come.
#[derive(Debug)]
pub(super) struct Moment {
    /// The number of the command.
    id: u64,
    pub(super) guard: GuardId,
    filter: Command,
    phase: Phase,
    setbacks: u32,
    until: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Opening,
    /// The shards are walked or flushed.
    Working,
    Holding,
    Checking,
    Correcting,
}

impl Open {
    fn shards(&self, ctx: &Context) -> Vec<GroupId> {
        let via = if matches!(self.work, Work::Keys(_)) { self.via } else { Via::Plain };
        groups_of(ctx, self.database, via).collect()
    }

    const fn moment(&mut self) -> &mut Moment {
        self.moment.as_mut().expect("the command has a guard")
    }
}

impl Keyspace {
    /// Opens a guard for the command of this number, if it needs one.
    pub(super) fn guard(
        &mut self,
        ctx: &mut Context,
        (id, open): (u64, &mut Open),
        command: &Command,
    ) -> Option<Next> {
        let needs_one = match open.work {
            // A coordinator has a guard of its own.
            Work::Keys(_) => open.origin.is_own_client() && !open.shards(ctx).is_empty(),
            Work::Size { .. } if open.via == Via::Core || planted(Bug::SizeUnguarded) => false,
            Work::Size { .. } => open.origin.is_own_client() && open.shards(ctx).len() > 1,
            Work::Flush { .. } => open.shards(ctx).len() > 1,
            _ => false,
        };
        needs_one.then(|| {
            let (guard, filter, until) =
                (self.guards.begin(), command.clone(), guards::deadline(ctx));
            open.moment =
                Some(Moment { id, guard, filter, phase: Phase::Opening, setbacks: 0, until });
            self.enter(Phase::Opening, ctx, open)
        })
    }

    /// Goes on when all shards are walked or flushed.
    pub(super) fn check(&mut self, ctx: &mut Context, open: &mut Open) -> Next {
        self.enter(Phase::Checking, ctx, open)
    }

    /// Handles the outcome of a goal.
    pub(in crate::core) fn guard_answered(
        &mut self,
        ctx: &mut Context,
        id: u64,
        outcome: TaskOutcome,
    ) -> Step {
        let Some(mut open) = self.open.remove(&id) else { return Step::Wait };
        let next = self.after_goal(ctx, &mut open, outcome);
        self.open.insert(id, open);
        self.advance(ctx, id, next)
    }

    fn after_goal(&mut self, ctx: &mut Context, open: &mut Open, outcome: TaskOutcome) -> Next {
        let is_flush = matches!(open.work, Work::Flush { .. });
        let phase = match (open.moment().phase, Finding::of(outcome)) {
            (Phase::Checking, Ok(Finding::Reached)) if is_flush => {
                return Next::Done(Reply::OK.into());
            }
            (Phase::Checking, _) if is_flush => {
                let why = "all groups were flushed, but perhaps not at one moment";
                return Next::Done(TaskOutcome::unknown(why));
            }
            (_, Err(failure)) => return Next::Done(failure),
            (_, Ok(Finding::Lost)) => return self.fall_back(Phase::Opening, ctx, open),
            (Phase::Opening, _) if is_flush => Phase::Holding,
            (Phase::Opening, _) if matches!(open.work, Work::Size { .. }) => Phase::Checking,
            (Phase::Holding, _) if !is_flush => Phase::Checking,
            (Phase::Opening | Phase::Holding, _) => Phase::Working,
            // A cluster client combines the answers of endpoints, so each shard has its own moment.
            (_, Ok(Finding::Changed)) if open.via == Via::Plain => {
                return self.fall_back(Phase::Holding, ctx, open);
            }
            _ => Phase::Correcting,
        };
        self.enter(phase, ctx, open)
    }

    /// Goes on with the corrections that one turn could not apply, and with queued commands.
    pub(in crate::core) fn tick(&mut self, ctx: &mut Context) -> Vec<Step> {
        self.guards.tick(ctx);
        let is_due =
            |open: &Open| open.moment.as_ref().is_some_and(|it| it.phase == Phase::Correcting);
        let due = self.open.values_mut().filter(|open| is_due(open));
        let all: Vec<_> = due.map(|open| (open.moment().id, correct(open))).collect();
        let mut steps: Vec<_> =
            all.into_iter().map(|(id, next)| self.advance(ctx, id, next)).collect();
        steps.extend(self.begin_queued(ctx));
        steps
    }

    fn fall_back(&mut self, phase: Phase, ctx: &mut Context, open: &mut Open) -> Next {
        let moment = open.moment();
        moment.setbacks += 1;
        if moment.setbacks > SETBACKS_MAX || moment.until <= ctx.ticks {
            return Next::Done(contended());
        }
        if phase == Phase::Opening {
            moment.guard = self.guards.begin();
            self.memory.discard(&mut open.work);
            if let Work::Keys(gathering) = &mut open.work {
                (gathering.keys, gathering.bytes) = (Vec::new(), 0);
            }
        }
        self.enter(phase, ctx, open)
    }

    fn enter(&mut self, phase: Phase, ctx: &mut Context, open: &mut Open) -> Next {
        let (shards, moment) = (open.shards(ctx), open.moment());
        moment.phase = phase;
        let goal = match phase {
            Phase::Opening if shards.is_empty() => return correct(open),
            Phase::Opening => Goal::Open(moment.filter.clone(), shards),
            Phase::Holding => Goal::Hold(None),
            Phase::Checking => Goal::Check(None),
            Phase::Working => {
                return self.begin(ctx, open, Cursor::at_slot(0).expect("slot 0 exists"));
            }
            Phase::Correcting => {
                let Some(corrections) = self.guards.corrections(&moment.guard, &moment.filter)
                else {
                    return self.fall_back(Phase::Opening, ctx, open);
                };
                self.guards.end(&moment.guard, ctx);
                let Work::Keys(gathering) = &mut open.work else {
                    let size = corrections.size.expect("a check has counted the keys");
                    return Next::Done(Reply::Integer(size.cast_signed()).into());
                };
                gathering.corrections = Arc::unwrap_or_clone(corrections);
                return correct(open);
            }
        };
        self.guards.pursue(&moment.guard, goal, Origin::Guarded(moment.id), ctx);
        Next::Wait
    }
}

fn correct(open: &mut Open) -> Next {
    let Work::Keys(gathering) = &mut open.work else { return Next::Wait };
    match gathering.correct(open.database) {
        true => Next::Done(gathering.take_reply().into()),
        false => Next::Wait,
    }
}
