//! One transaction, from its first fetch to its reply: optimistic reads, and two-phase commit.
//!
//! ```text
//!  [Locking] ─► Fetching ─► Evaluating ─┬► Verifying               nothing changes
//!      ▲                                ├► Applying                one shard
//!      └──────── a conflict ────────────┴► Preparing ─► Deciding   several, or a session
//! ```
//!
//! The first attempt waits for no lock. Later ones lock shard by shard, in ascending order, and
//! wait in line: so they neither deadlock nor starve. Those early locks are not needed for safety,
//! because the conditions are checked again with the changes.
//!
//! A command of a session may be a retry, so no refusal is its answer before the session has been
//! asked, see [`Transaction::refuse`].

use std::mem;

use crate::command::transaction_id::TransactionId;
use crate::command::two_phase::{
    self, AGAIN, HAS_REPLICA, LOCAL, Verdict, Vote, WAITS, WITH_LOG_TIME, WITH_ROWS,
};
use crate::command::{COMMAND_BYTES_MAX, Command};
use crate::core::context::Context;
use crate::core::coordinator::Coordinator;
use crate::core::coordinator::plan::Plan;
use crate::execute::REPLY_BYTES_MAX;
use crate::execute::fetch::{Found, ShardState, too_large_to_send, too_long_to_fetch};
use crate::execute::lookups::KeyLookups;
use crate::execute::workspace::{Evaluation, Setting, Workspace};
use crate::planted::{Bug, planted};
use crate::request::{self, Origin, Task, TaskOutcome, contended, overloaded};
use crate::store::encode_reply;
use crate::{FeatureLevel, Job, ReadMode, Reply, SlotId};

/// Attempts at one command.
const ATTEMPTS_MAX: u32 = 32;
/// Attempts without locks for a command that has changed nothing: those need no log.
const UNLOCKED_READS: u32 = 3;
/// Bytes accounted for each key of a transaction, beside two copies of the key.
const KEY_BYTES: usize = 128;

/// The state that a transaction borrows for one step.
pub(super) struct Work<'a> {
    pub(super) ctx: &'a mut Context,
    pub(super) shared: &'a mut Coordinator,
    /// The commands to send to shards.
    pub(super) tasks: Vec<Task>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// It waits for the cluster's first configuration.
    New,
    Locking,
    Fetching,
    Evaluating,
    Verifying,
    Applying,
    Preparing,
    Deciding,
    /// The decision was not answered, and the deciding bucket is asked.
    Inquiring,
    /// It is refused, unless its session has a reply.
    Recalling,
    Over,
}

/// The reason why an attempt fails. Nothing is executed.
#[derive(Debug)]
enum Failure {
    Conflict,
    /// With the error for the client.
    Refused(TaskOutcome),
}

/// The state of one attempt in one shard.
#[derive(Debug, Default)]
struct Shard {
    /// In the order of its keys. The values move on to the workspace.
    found: Vec<Found>,
    /// Its conditions and changes.
    parts: Vec<Command>,
    /// It may have locks of this attempt.
    is_involved: bool,
}

#[derive(Debug)]
pub(super) struct Transaction {
    id: u64,
    task: Task,
    plan: Plan,
    stage: Stage,
    attempts: u32,
    /// An attempt has produced writes.
    has_changes: bool,
    /// The command has failed with this error, and all that is left is to save it in its session.
    error: Option<Reply>,
    attempt: Attempt,
}

#[derive(Debug)]
struct Attempt {
    txn_id: TransactionId,
    /// It takes its locks in order, and waits for them.
    waits: bool,
    shards: Vec<Shard>,
    /// Shards that have not answered.
    unanswered: usize,
    failure: Option<Failure>,
    /// The earliest Unix time of all shards: every fetched key lives then.
    wall: Option<u64>,
    /// The fetched keys are a consistent snapshot, and need no validation.
    is_consistent: bool,
    fetched_bytes: usize,
    /// The boot clock at the start of the fetch.
    fetch_began_ms: u64,
    reply: Reply,
    /// They count only if this attempt succeeds.
    lookups: KeyLookups,
}

impl Attempt {
    fn new(txn_id: TransactionId, waits: bool, shards: usize) -> Self {
        Self {
            txn_id,
            waits,
            shards: (0..shards).map(|_| Shard::default()).collect(),
            unanswered: 0,
            failure: None,
            wall: None,
            is_consistent: shards <= 1,
            fetched_bytes: 0,
            fetch_began_ms: 0,
            reply: Reply::Null,
            lookups: KeyLookups::default(),
        }
    }

    /// The transaction id, if this attempt has locks.
    fn holder(&self) -> Option<TransactionId> {
        self.shards.iter().any(|shard| shard.is_involved).then_some(self.txn_id)
    }
}

impl Transaction {
    pub(super) fn new(id: u64, task: Task, plan: Plan) -> Self {
        let txn_id = TransactionId { number: 0, coordinator: 0, decider: task.command.slot() };
        let attempt = Attempt::new(txn_id, false, 0);
        let (stage, has_changes, error) = (Stage::New, false, None);
        Self { id, task, plan, stage, attempts: 0, has_changes, error, attempt }
    }

    /// An estimate of its memory, in bytes.
    pub(super) fn bytes(&self) -> usize {
        let keys: usize = self.plan.shards.iter().map(|shard| shard.keys.len()).sum();
        size_of::<Self>()
            + 2 * self.task.size_bytes()
            + KEY_BYTES * keys
            + self.attempt.fetched_bytes
    }

    pub(super) fn is_over(&self) -> bool {
        self.stage == Stage::Over
    }

    /// Starts the transaction, or continues it after it has waited for a tick.
    pub(super) fn resume(&mut self, work: &mut Work<'_>) {
        let is_late = self.task.deadline <= work.ctx.ticks;
        match self.stage {
            Stage::Inquiring if is_late => {
                self.leave_open("the shard that decides did not answer in time", work);
            }
            Stage::Inquiring => self.ask(0, two_phase::inquire(self.attempt.txn_id), work),
            _ if work.ctx.config.map.level() >= FeatureLevel::V1 || self.plan.shards.is_empty() => {
                self.begin(work);
            }
            _ if is_late => self.end(not_upgraded(), work),
            _ => work.shared.resting.push(self.id),
        }
    }

    fn begin(&mut self, work: &mut Work<'_>) {
        work.shared.txn_number += 1;
        let (number, coordinator) = (work.shared.txn_number, work.shared.name);
        let txn_id = TransactionId { number, coordinator, ..self.attempt.txn_id };
        let waits = self.attempts >= if self.has_changes { 1 } else { UNLOCKED_READS };
        self.attempt = Attempt::new(txn_id, waits, self.plan.shards.len());
        self.attempts += 1;
        if let Some(reply) = self.error.clone() {
            let changes = vec![two_phase::lock(&self.plan.shards[0].keys[0])];
            let lookups = KeyLookups::default();
            self.evaluated(Evaluation { reply, changes, is_certain: true, lookups }, work);
        } else if self.plan.is_blind || self.plan.shards.is_empty() {
            self.evaluate(work);
        } else if waits {
            self.stage = Stage::Locking;
            self.prepare(0, work);
        } else {
            self.fetch(Stage::Fetching, work);
        }
    }

    fn ask(&mut self, shard: usize, command: Command, work: &mut Work<'_>) {
        let origin = Origin::Coordinated { id: self.id, shard };
        self.attempt.unanswered += 1;
        let read_mode =
            if command.is_local_fetch() { ReadMode::AnyReplica } else { ReadMode::Leader };
        let task = Task::new(origin, command, self.task.at, work.ctx.deadline());
        work.tasks.push(Task { read_mode, ..task });
    }

    /// Reads all keys: with values while [`Stage::Fetching`], without while [`Stage::Verifying`].
    fn fetch(&mut self, stage: Stage, work: &mut Work<'_>) {
        self.stage = stage;
        self.attempt.fetch_began_ms = work.ctx.clocks.boot_ms();
        (0..self.plan.shards.len()).for_each(|number| self.fetch_shard(number, work));
    }

    fn fetch_shard(&mut self, number: usize, work: &mut Work<'_>) {
        let (shard, level) = (&self.plan.shards[number], work.ctx.config.map.level());
        // Without log time, a carried time to live begins again with the outcome.
        let is_timed = self.plan.may_carry_expiry && level >= FeatureLevel::V2;
        let has_replica = shard.with_rows && !shard.is_local && work.ctx.is_desired(shard.group);
        let flags = (u8::from(is_timed) * WITH_LOG_TIME)
            | (u8::from(shard.with_rows) * WITH_ROWS)
            | (u8::from(has_replica) * HAS_REPLICA)
            | (u8::from(shard.is_local) * LOCAL);
        let with_values = if self.stage == Stage::Fetching { shard.with_values } else { 0 };
        let fetch = two_phase::fetch(self.attempt.holder(), flags, &shard.keys, with_values);
        self.ask(number, fetch, work);
    }

    /// Has one shard lock its keys: only that while [`Stage::Locking`], otherwise with the changes.
    fn prepare(&mut self, number: usize, work: &mut Work<'_>) {
        let (attempt, keys) = (&mut self.attempt, &self.plan.shards[number].keys);
        let shard = &mut attempt.shards[number];
        let flags = match mem::replace(&mut shard.is_involved, true) {
            true => AGAIN,
            false => u8::from(attempt.waits) * WAITS,
        };
        let parts = match self.stage {
            Stage::Locking => keys.iter().map(|key| two_phase::lock(key)).collect(),
            _ => mem::take(&mut shard.parts),
        };
        let prepare = two_phase::prepare(attempt.txn_id, flags, &parts);
        self.ask(number, prepare, work);
    }

    fn evaluate(&mut self, work: &mut Work<'_>) {
        self.stage = Stage::Evaluating;
        let shards = self.plan.shards.iter().zip(&mut self.attempt.shards);
        let keys = shards.flat_map(|(plan, shard)| {
            shard.found.resize_with(plan.keys.len(), Found::default);
            let found = shard.found.iter_mut();
            let found = found.map(|found| {
                let (value, collection) = (mem::take(&mut found.value), found.collection.take());
                Found { value, collection, ..*found }
            });
            plan.keys.iter().cloned().zip(found)
        });
        // Either reading of the clock may be almost a millisecond behind.
        let fetch_ms = work.ctx.clocks.boot_ms() - self.attempt.fetch_began_ms + 1;
        let (wall, level) =
            (self.attempt.wall.unwrap_or(self.task.at.0), work.ctx.config.map.level());
        let seed = work.shared.name ^ self.attempt.txn_id.number;
        let workspace = Workspace::new(Setting { wall, fetch_ms, seed, level }, keys);
        let job = Job { id: self.id, command: self.task.command.clone(), workspace };
        if job.command.view().steps().any(|step| step.op.is_slow()) {
            return work.shared.jobs.push(job);
        }
        let done = job.run(&mut |_, _| unreachable!("scripts are slow"));
        self.evaluated(done.evaluation, work);
    }

    pub(super) fn evaluated(&mut self, evaluation: Evaluation, work: &mut Work<'_>) {
        let Evaluation { reply, changes, is_certain, lookups } = evaluation;
        (self.attempt.reply, self.attempt.lookups) = (reply, lookups);
        // A session must save its reply, whatever that is.
        let has_tag = self.task.command.has_tag();
        if changes.is_empty() && !has_tag {
            let is_final = is_certain || self.attempt.is_consistent;
            return match is_final || planted(Bug::ReadsNotVerified) {
                true => self.succeed(work),
                false => self.fetch(Stage::Verifying, work),
            };
        }
        self.has_changes = true;
        if let Err(refusal) = self.distribute(changes, work.ctx) {
            return self.refuse(refusal.into(), work);
        }
        if let ([shard], false) = (&self.attempt.shards[..], has_tag) {
            self.stage = Stage::Applying;
            return self.ask(0, two_phase::apply(self.attempt.holder(), &shard.parts), work);
        }
        self.stage = Stage::Preparing;
        let count = if self.goes_in_order() { 1 } else { self.plan.shards.len() };
        (0..count).for_each(|shard| self.prepare(shard, work));
    }

    /// Whether the prepares of this stage may wait for locks, and so go one after the other.
    fn goes_in_order(&self) -> bool {
        self.stage == Stage::Locking
            || (self.stage == Stage::Preparing && self.attempt.waits && self.plan.is_blind)
    }

    /// Gives each shard its conditions and changes.
    fn distribute(&mut self, changes: Vec<Command>, ctx: &Context) -> Result<(), Reply> {
        let (plans, shards) = (&self.plan.shards, &mut self.attempt.shards);
        for (plan, shard) in plans.iter().zip(&mut *shards).filter(|_| !self.plan.is_blind) {
            let versions = shard.found.iter().map(|found| found.version.max(0));
            let keys = plan.keys.iter().zip(versions);
            shard.parts = keys.map(|(key, version)| two_phase::condition(key, version)).collect();
        }
        for change in changes {
            let group = ctx.config.map.group_of_slot(change.slot());
            shards[plans.partition_point(|plan| plan.group < group)].parts.push(change);
        }
        let bytes = |shard: &Shard| shard.parts.iter().map(|part| 4 + part.payload().len()).sum();
        // A blind command whose values are too long has no changes, and has this reply.
        if self.plan.is_blind && shards.iter().any(|shard| shard.parts.is_empty()) {
            return Err(self.attempt.reply.clone());
        }
        if shards.iter().map(bytes).any(|bytes: usize| bytes > COMMAND_BYTES_MAX) {
            return Err(Reply::Error(format!(
                "ERR the transaction would write more than {COMMAND_BYTES_MAX} bytes to one shard, \
                 counting whole values, each key twice and up to 80 more for it, and was not \
                 executed; use fewer keys at once"
            )));
        }
        if self.task.command.has_tag() && self.attempt.reply.bytes() > COMMAND_BYTES_MAX {
            return Err(Reply::Error(format!(
                "ERR the transaction would answer with more than the {COMMAND_BYTES_MAX} bytes \
                 that a session saves, and was not executed; ask for fewer values at once"
            )));
        }
        Ok(())
    }

    /// Handles a shard's answer to its last request.
    pub(super) fn answered(&mut self, shard: usize, outcome: TaskOutcome, work: &mut Work<'_>) {
        self.attempt.unanswered -= 1;
        let result = match self.stage {
            Stage::Deciding | Stage::Inquiring => return self.decided(outcome, work),
            Stage::Recalling => return self.recalled(outcome, work),
            Stage::Applying if outcome.is_unknown() => return self.end(outcome, work),
            Stage::Fetching | Stage::Verifying => self.take_state(shard, outcome, work),
            _ => self.take_vote(shard, outcome, work),
        };
        match (result, &self.attempt.failure) {
            (Ok(()), _) | (Err(_), Some(Failure::Refused(_))) => {}
            (Err(failure), _) => self.attempt.failure = Some(failure),
        }
        if self.attempt.unanswered > 0 {
            return;
        }
        match (self.attempt.failure.take(), self.stage) {
            (Some(Failure::Refused(refusal)), _) => self.refuse(refusal, work),
            (Some(Failure::Conflict), _) => self.retry(work),
            _ if self.goes_in_order() && shard + 1 < self.plan.shards.len() => {
                match self.task.deadline <= work.ctx.ticks {
                    true => self.refuse(contended(), work),
                    false => self.prepare(shard + 1, work),
                }
            }
            (None, Stage::Locking) => self.fetch(Stage::Fetching, work),
            (None, Stage::Fetching) => self.evaluate(work),
            (None, Stage::Preparing) => self.decide(work),
            (None, Stage::Applying) => {
                self.attempt.shards[0].is_involved = false;
                work.ctx.counters.transactions_committed += 1;
                self.succeed(work);
            }
            (None, _) => self.succeed(work),
        }
    }

    fn take_state(
        &mut self,
        shard: usize,
        outcome: TaskOutcome,
        work: &mut Work<'_>,
    ) -> Result<(), Failure> {
        let (plan, attempt) = (&self.plan.shards[shard], &mut self.attempt);
        let state = outcome.parse(|reply| ShardState::parse(reply, plan.keys.len()));
        let mut state = state.map_err(Failure::Refused)?;
        if planted(Bug::FetchesMixed) && self.stage == Stage::Fetching {
            state.mix_with(&mut attempt.shards[shard].found);
        }
        if self.stage == Stage::Fetching && plan.with_rows && state.lacks_rows(plan.with_values) {
            return self.fetch_locally(shard, work);
        }
        let ShardState { wall, has_locks, keys, bytes } = state;
        if self.stage == Stage::Verifying {
            let mut both = keys.iter().zip(&attempt.shards[shard].found);
            let is_same = both.all(|(new, old)| new.version == old.version);
            return is_same.then_some(()).ok_or(Failure::Conflict);
        }
        let bytes = attempt.fetched_bytes + bytes;
        let limit = work.ctx.config.inflight_bytes_max;
        if bytes > REPLY_BYTES_MAX {
            return Err(Failure::Refused(too_long_to_fetch().into()));
        } else if work.shared.bytes > limit {
            return Err(Failure::Refused(overloaded("bytes of transactions and scripts", limit)));
        }
        attempt.fetched_bytes = bytes;
        attempt.wall = Some(attempt.wall.map_or(wall, |other| other.min(wall)));
        attempt.is_consistent &= !has_locks;
        attempt.shards[shard].found = keys;
        Ok(())
    }

    /// A collection was too large to be sent, so all keys of its shard are read again on this node.
    /// Nothing of the first answer is used: the two reads are no consistent snapshot.
    fn fetch_locally(&mut self, shard: usize, work: &mut Work<'_>) -> Result<(), Failure> {
        let plan = &mut self.plan.shards[shard];
        if !work.ctx.is_desired(plan.group) {
            return Err(Failure::Refused(too_large_to_send().into()));
        }
        // The replica has passed the read on to its leader, as it does while it is behind.
        if mem::replace(&mut plan.is_local, true) {
            return Err(Failure::Conflict);
        }
        self.fetch_shard(shard, work);
        Ok(())
    }

    fn take_vote(
        &mut self,
        shard: usize,
        outcome: TaskOutcome,
        work: &mut Work<'_>,
    ) -> Result<(), Failure> {
        // A prepare without an answer does no harm: no commit will follow it.
        if outcome.is_unknown() {
            return Err(Failure::Conflict);
        }
        let failure = match outcome.parse(Vote::parse) {
            Ok(Vote::Yes) => return Ok(()),
            Ok(Vote::No { floor }) => {
                work.shared.txn_number = work.shared.txn_number.max(floor);
                Failure::Conflict
            }
            Err(refusal) => Failure::Refused(refusal),
        };
        let is_locked_already = self.attempt.waits && !self.goes_in_order();
        self.attempt.shards[shard].is_involved &= is_locked_already;
        Err(failure)
    }

    /// The shards that the decision itself does not reach in full.
    fn participants(&self, ctx: &Context) -> Vec<SlotId> {
        let map = &ctx.config.map;
        let decider = map.bucket_of(self.attempt.txn_id.decider);
        let is_other = |key: &[u8]| map.bucket_of(SlotId::of_key(key)) != decider;
        let shards = self.plan.shards.iter();
        shards.filter(|it| it.keys.iter().any(|key| is_other(key))).map(|it| it.slot()).collect()
    }

    fn decide(&mut self, work: &mut Work<'_>) {
        self.stage = Stage::Deciding;
        let tag = self.task.command.view().tag();
        let saved = tag.map(|(tag, sum)| (tag, sum, encode_reply(&self.attempt.reply)));
        let saved = saved.as_ref().map(|(tag, sum, reply)| (*tag, *sum, &reply[..]));
        let commit = two_phase::commit(self.attempt.txn_id, &self.participants(work.ctx), saved);
        self.ask(0, commit, work);
    }

    fn decided(&mut self, outcome: TaskOutcome, work: &mut Work<'_>) {
        let is_unknown = outcome.is_unknown();
        match (outcome.parse(Verdict::parse), self.stage) {
            (Ok(Verdict::Committed), _) => {
                let participants = self.participants(work.ctx);
                work.shared.decisions.commit(work.ctx, self.attempt.txn_id, participants);
                work.ctx.counters.transactions_committed += 1;
                self.attempt.shards.clear();
                self.succeed(work);
            }
            (Ok(Verdict::Aborted), _) => self.retry(work),
            (Ok(Verdict::Answered(reply)), _) => self.end(reply, work),
            (Ok(Verdict::Forgotten), _) => {
                self.leave_open("the decision is not kept so long", work);
            }
            (Err(_), _) if planted(Bug::UnknownDecisionRetried) => self.retry(work),
            (Err(refusal), Stage::Deciding) if !is_unknown => self.refuse(refusal, work),
            (Err(_), stage) => {
                if stage == Stage::Deciding {
                    (self.stage, self.task.deadline) = (Stage::Inquiring, work.ctx.deadline());
                }
                work.shared.resting.push(self.id);
            }
        }
    }

    /// Nobody here knows the outcome: the participants will ask for it themselves.
    fn leave_open(&mut self, why: &str, work: &mut Work<'_>) {
        self.attempt.shards.clear();
        work.ctx.tally.uncertain += 1;
        self.end(TaskOutcome::unknown(why), work);
    }

    fn retry(&mut self, work: &mut Work<'_>) {
        work.ctx.counters.transaction_conflicts += 1;
        if self.attempts >= ATTEMPTS_MAX || self.task.deadline <= work.ctx.ticks {
            return self.refuse(contended(), work);
        }
        self.release(work);
        self.begin(work);
    }

    /// This attempt is refused, but an earlier one of the same session may have been executed.
    ///
    /// An error without a kind (`ERR`) is final. So it is committed like any other result, which
    /// returns the saved reply if there is one, and otherwise keeps a late attempt from being
    /// executed. Other refusals may pass, and are not saved: the session is only read, which needs
    /// no room.
    fn refuse(&mut self, refusal: TaskOutcome, work: &mut Work<'_>) {
        let command = self.task.command.clone();
        let (view, map) = (command.view(), &work.ctx.config.map);
        let (Some((tag, fingerprint)), Some(key)) = (view.tag(), view.first_key()) else {
            return self.end(refusal, work);
        };
        if self.error.is_none() && matches!(refusal, TaskOutcome::Done(Reply::Error(_))) {
            let plan = Plan::of_lock(key, map);
            self.release(work);
            (self.plan, self.error) = (plan, Some(refusal.into_reply()));
            return self.begin(work);
        }
        // An overloaded core tries again by itself.
        if map.level() < FeatureLevel::V2 || refusal.is_transient() {
            return self.end(refusal, work);
        }
        self.release(work);
        self.attempt.shards.clear();
        (self.stage, self.attempt.reply) = (Stage::Recalling, refusal.into_reply());
        self.ask(0, two_phase::recall(key, tag, fingerprint), work);
    }

    fn recalled(&mut self, outcome: TaskOutcome, work: &mut Work<'_>) {
        let reply = match outcome {
            TaskOutcome::Done(Reply::Array(mut saved)) if saved.len() == 1 => saved.remove(0),
            TaskOutcome::Done(Reply::Null) => mem::replace(&mut self.attempt.reply, Reply::Null),
            failure => return self.end(failure, work),
        };
        self.end(reply, work);
    }

    fn succeed(&mut self, work: &mut Work<'_>) {
        self.release(work);
        self.stage = Stage::Over;
        work.ctx.tally.lookups += self.attempt.lookups;
        // No refusal, which may be tried again: a script can answer with any text.
        work.ctx.out.reply(self.task.origin, mem::replace(&mut self.attempt.reply, Reply::Null));
    }

    fn end(&mut self, outcome: impl Into<TaskOutcome>, work: &mut Work<'_>) {
        self.release(work);
        self.stage = Stage::Over;
        work.ctx.refuse(&self.task, outcome);
    }

    /// Aborts what the attempt has prepared, which it certainly has not committed.
    fn release(&mut self, work: &mut Work<'_>) {
        let shards = self.plan.shards.iter().zip(&self.attempt.shards);
        let involved = shards.filter(|(_, shard)| shard.is_involved).map(|(plan, _)| plan.slot());
        work.shared.decisions.abort(work.ctx, self.attempt.txn_id, involved.collect());
    }
}

pub(super) fn not_upgraded() -> TaskOutcome {
    request::not_upgraded("scripts and commands on several shards begin")
}
