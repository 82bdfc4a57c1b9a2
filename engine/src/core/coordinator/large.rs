//! An attempt at a large command (`docs/internals/large-commands.md`). Its [`Planner`] does all the
//! work, in jobs. Here its requests are sent, a few at a time, so that other commands get through.
//!
//! ```text
//!  Evaluating ─► [Locking] ─► Evaluating ◄─► Fetching
//!                                 └────────► Preparing ─► Deciding
//! ```

use std::mem;
use std::sync::Arc;

use crate::api::job::JobWork;
use crate::command::Command;
use crate::command::encoding::Op;
use crate::command::two_phase;
use crate::core::context::Context;
use crate::core::coordinator::attempt::{Attempt, Work};
use crate::core::coordinator::large_state::{LargeCommand, Window};
use crate::core::coordinator::stages::{Ask, Failure, Stage};
use crate::execute::fetch::{Found, Need};
use crate::execute::large::{Brief, Order, Planner};
use crate::execute::passes::Member;
use crate::planted::{Bug, planted};
use crate::request::{TaskOutcome, contended};
use crate::{Job, Reply, SlotId};

/// Requests that are under way at once, and their bytes, unless one alone has more.
const READS_MAX: usize = 4;
const PIECES_MAX: usize = 8;
const SENT_BYTES_MAX: usize = 4 << 20;
/// Bytes of answers from which they go to the planner, which checks its memory.
const ANSWER_BYTES_MAX: usize = 16 << 20;
/// The time of a large command, in deadlines of an ordinary one: a minute, by default.
const DEADLINES: u64 = 24;
/// The same for how long it waits for memory that clients hold.
const MEMORY_DEADLINES: u64 = 4;

impl Attempt {
    pub(super) fn begin_large(&mut self, work: &mut Work<'_>) {
        let (ctx, command) = (&*work.ctx, &mut self.batch[0]);
        let brief = Brief {
            member: Member {
                command: command.task.command.clone(),
                listings: command.listings.clone(),
                answers: None,
            },
            txn_id: self.txn_id,
            map: Arc::clone(&ctx.config.map),
            node: ctx.config.addr.node,
            has_notifications: ctx.has_notifications,
            splits_strings: ctx.memory_reports.splits_strings,
            hold_policy: ctx.hold_policy.clone(),
            wall: ctx.clocks.wall().max(command.task.at.0),
            room_bytes: work.queues.turn.room_bytes(ctx).0,
            locks_all: command.locks_all,
            runs_long: command.runs_long,
        };
        let lessons = command.lessons.take();
        let large = self.large_command();
        large.until.get_or_insert(after(DEADLINES, ctx));
        match &mut large.planner {
            Some(planner) => planner.restart(brief),
            None => large.planner = Some(Box::new(Planner::new(brief))),
        }
        if let Some(lessons) = lessons {
            let planner = self.planner();
            (planner.expected, planner.effort) = *lessons;
        }
        self.plan(work);
    }

    fn large_command(&mut self) -> &mut LargeCommand {
        self.batch[0].large.as_mut().expect("the attempt is at a large command")
    }

    fn planner(&mut self) -> &mut Planner {
        self.large_command().planner.as_mut().expect("no job has the planner")
    }

    const fn window(&mut self) -> &mut Window {
        self.window.as_mut().expect("the attempt is at a large command")
    }

    /// Hands the planner to a job.
    pub(super) fn plan(&mut self, work: &mut Work<'_>) {
        let (now_ms, window) = (work.ctx.clocks.boot_ms(), self.window());
        (window.is_planning, window.answer_bytes) = (true, 0);
        // Either reading of the clock may be almost a millisecond behind.
        let fetch_ms = window.reading_since_ms.map_or(0, |since| now_ms - since) + 1;
        let mut planner = self.large_command().planner.take().expect("no job has the planner");
        // The reply of the command before may have been counted only after this one began.
        planner.brief.room_bytes = work.queues.turn.room_bytes(work.ctx).0;
        planner.brief.member.answers.clone_from(&self.reading.answers);
        (planner.fetch_ms, self.stage) = (fetch_ms, Stage::Evaluating);
        work.shared.jobs.push(Job { id: self.id, work: JobWork::Large(planner) });
    }

    pub(super) fn planned(&mut self, planner: Box<Planner>, order: Order, work: &mut Work<'_>) {
        self.window().is_planning = false;
        if self.stage == Stage::Over {
            return work.queues.leftovers.push(planner);
        }
        self.txn_id = planner.brief.txn_id;
        self.large_command().planner = Some(planner);
        self.stage = match order {
            Order::Lock => Stage::Locking,
            Order::Read => {
                self.window().reading_since_ms.get_or_insert(work.ctx.clocks.boot_ms());
                read_own_replicas(self.planner(), work.ctx);
                Stage::Fetching
            }
            Order::Stage => Stage::Preparing,
            Order::Answer => {
                self.evaluation = self.planner().evaluation.take();
                return self.succeed(work);
            }
            Order::List(command) => {
                return self.list(command, work).unwrap_or_else(|it| self.refuse(it.into(), work));
            }
            Order::AskNode(calls) => {
                // The answers are added to in place.
                self.planner().brief.member.answers = None;
                return self.ask_node(calls, work);
            }
            Order::Retry => return self.retry_large(true, work),
            Order::Refuse(reply) => return self.refuse(reply.into(), work),
            Order::RefuseForMemory(reply) => return self.starve(reply, work),
        };
        self.pump(work);
    }

    /// Sends the next requests, or goes on when all are answered.
    fn pump(&mut self, work: &mut Work<'_>) {
        let count_max = match self.stage {
            Stage::Locking => 1,
            Stage::Fetching => READS_MAX,
            _ => PIECES_MAX,
        };
        while self.failure.is_none() && self.unanswered < count_max {
            let Window { sent_bytes, answer_bytes, is_resting, .. } = *self.window();
            let has_room = sent_bytes < SENT_BYTES_MAX && answer_bytes < ANSWER_BYTES_MAX;
            let next = self.planner().requests.pop_front_if(|_| has_room && !is_resting);
            let Some(request) = next else { break };
            let group = work.ctx.config.map.group_of_slot(request.slot());
            self.batch[0].add_group(group);
            if request.op() == Op::Stage {
                self.involved.insert(group, request.slot());
            }
            self.window().sent_bytes += request.payload().len();
            self.ask(Ask::Large(request.clone()), request, work);
        }
        if self.unanswered > 0 {
            return;
        }
        self.asks.clear();
        match (self.failure.take(), self.stage) {
            (Some(Failure::Refused(refusal)), _) => self.refuse(refusal, work),
            (Some(failure), _) => self.retry_large(matches!(failure, Failure::Conflict(_)), work),
            (None, _) if self.window().is_resting => {}
            (None, Stage::Preparing) => {
                self.participants = self.involved.values().copied().collect();
                self.evaluation = self.planner().evaluation.take();
                self.decide(work);
            }
            (None, _) => self.plan(work),
        }
    }

    /// Handles the answer to a request of the planner.
    pub(super) fn large_answered(
        &mut self,
        request: Command,
        outcome: TaskOutcome,
        work: &mut Work<'_>,
    ) {
        let group = work.ctx.config.map.group_of_slot(request.slot());
        self.window().sent_bytes -= request.payload().len();
        // Its locks and its turn are not to wait for a shard that is down or overloaded.
        let is_refused =
            outcome.is_transient() && !matches!(outcome, TaskOutcome::Large | TaskOutcome::Locked);
        let until = self.window().patience.take().unwrap_or(work.ctx.deadline());
        if is_refused && until <= work.ctx.ticks {
            return self.give_up(outcome, work);
        }
        self.window().patience = is_refused.then_some(until);
        let result = match (request.op(), outcome) {
            (Op::Fetch, TaskOutcome::Large) => {
                self.planner().answers.push((request, None));
                Ok(())
            }
            (_, outcome) if outcome.is_transient() => {
                self.planner().requests.push_front(request);
                self.window().is_resting = true;
                Ok(())
            }
            (Op::Stage, outcome) if outcome.is_unknown() && planted(Bug::PieceStagedTwice) => {
                let view = request.view();
                let (parts, piece) = (view.args().skip(2), (view.piece() + 1000, view.flags));
                let again = two_phase::stage(self.txn_id, piece, view.slot, parts);
                self.planner().requests.push_front(again);
                Ok(())
            }
            // A piece is sent once, so that no copy of it can come after the commit.
            (Op::Stage, outcome) => self.take_vote(group, true, outcome, work),
            (_, TaskOutcome::Done(reply)) => {
                self.window().answer_bytes += reply.bytes();
                self.planner().answers.push((request, Some(reply)));
                Ok(())
            }
            (_, refusal) => Err(Failure::Refused(refusal)),
        };
        self.note_failure(result.err());
        self.pump(work);
    }

    pub(super) fn tick_large(&mut self, work: &mut Work<'_>) {
        if self.large_command().until.is_some_and(|until| until <= work.ctx.ticks) {
            // Its time has gone into attempts that failed, not into work.
            if let Some(refusal) = self.batch[0].refusal.take() {
                return self.give_up(refusal, work);
            } else if self.batch[0].conflicts > 0 || self.window().is_resting {
                return self.give_up(contended(), work);
            }
            let text = "ERR not executed: the command has not finished within 60 s, which is the \
                        limit; split it";
            return self.refuse(Reply::error(text).into(), work);
        }
        if mem::take(&mut self.window().is_resting) {
            self.pump(work);
        }
    }

    /// Ends the command with a refusal after which it would otherwise be tried again.
    fn give_up(&mut self, refusal: TaskOutcome, work: &mut Work<'_>) {
        (self.batch[0].task.deadline, self.large_command().until) = (work.ctx.ticks, None);
        self.refuse(refusal, work);
    }

    /// After a conflict the next attempt locks all keys first.
    pub(super) fn retry_large(&mut self, is_conflict: bool, work: &mut Work<'_>) {
        work.ctx.counters.transaction_conflicts += 1;
        let command = &mut self.batch[0];
        (command.conflicts, command.refusal) = (command.conflicts + 1, None);
        command.locks_all |= is_conflict;
        command.task.deadline = work.ctx.deadline();
        self.give_back(false, work);
    }

    /// The command has run out of memory. It waits if clients hold some that may become free.
    fn starve(&mut self, reply: Reply, work: &mut Work<'_>) {
        let (had, max) = (self.planner().brief.room_bytes, work.queues.turn.room_bytes(work.ctx).1);
        let (large, now) = (self.large_command(), work.ctx.ticks);
        let until = large.starved.map_or(after(MEMORY_DEADLINES, work.ctx), |it| it.1);
        if max > had.saturating_add(had / 8) && now < until {
            large.starved = Some((had, until));
            return self.give_back(true, work);
        }
        work.ctx.counters.refused_memory += 1;
        self.refuse(TaskOutcome::Done(reply).into_limit(), work);
    }

    /// Ahead of the end of an attempt: the reply that was not sent is for a job to free.
    pub(super) fn keep_leftovers(&mut self) {
        let large = self.batch.first_mut().and_then(|command| command.large.as_mut());
        if let Some(planner) =
            large.and_then(|it| it.planner.as_mut()).filter(|_| self.window.is_some())
        {
            planner.evaluation = planner.evaluation.take().or(self.evaluation.take());
        }
    }
}

/// Answers a wait without its requests, if this core's replicas can. The attempt is bound to no
/// term, so even a leader counts as a follower, whose time may be wrong.
fn read_own_replicas(planner: &mut Planner, ctx: &mut Context) {
    let read = |(key, need): &(Box<[u8]>, Need)| {
        let slot = SlotId::of_key(key);
        let replica =
            ctx.groups.get(ctx.config.map.group_of_slot(slot))?.unconfirmed(&ctx.clocks)?;
        let found = replica.read((slot, key), *need, &mut ctx.cache)?;
        (found.expires_at == 0).then_some(Found { is_from_follower: true, ..found })
    };
    planner.found = planner.awaited.iter().map(read).collect::<Option<_>>().unwrap_or_default();
    if !planner.found.is_empty() {
        planner.requests.clear();
    }
}

/// The tick at which so many deadlines have passed.
fn after(deadlines: u64, ctx: &Context) -> u64 {
    ctx.ticks + deadlines * u64::from(ctx.config.forward_timeout_ticks)
}
