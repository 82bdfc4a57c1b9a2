//! Commands on keys of several buckets, and scripts: the core that receives one coordinates it
//! (`docs/internals/transactions.md`).
//!
//! | file | what it holds |
//! |---|---|
//! | `queues`, `queued` | the commands that wait, and how they form batches |
//! | `batching` | which commands may share a queue or a batch |
//! | `placement` | which queue a command or a run joins |
//! | `guests` | how commands leave a batch that they only share |
//! | `sharing` | the slow shards and the contention that batches have met |
//! | `lock_pacing` | how a slow core leaves contended keys to others |
//! | `shared_state` | what all attempts share |
//! | `attempt`, `stages` | one attempt at a batch: its locks, and what follows a failure |
//! | `reading` | its fetches and passes |
//! | `waits` | its scripts that wait on a thread |
//! | `listing_guard`, `guard_state` | how it shows that its listings still hold |
//! | `node_queries` | the calls of its scripts that the driver answers |
//! | `own_replicas`, `own_reads` | its reads without a round, and its latches |
//! | `short_passes`, `script_notes` | its scripts on the core's own thread |
//! | `delegation/`, `in_flight` | a batch that another core executes |
//! | `conclusion` | how it shows that a pass has read what its keys hold |
//! | `commit` | its prepares |
//! | `decision` | its decision, where the prepares do not settle the outcome |
//! | `one_phase` | its commit without those, if all its shards are in one log |
//! | `recall` | the saved reply that takes the place of a refusal |
//! | `timers` | what it does as time passes |
//! | `large`, `large_state` | an attempt at a large command |
//! | `large_turn` | how the large commands of a node take turns |
//! | `finisher` | the pieces of large transactions that have their outcome |
//! | `plan` | keys by shard |
//! | `decision_delivery` | outcomes on their way to participants, also those of lost coordinators |
//!
//! Nothing here is durable, and what it asks of shards finds its way like any other command.

mod attempt;
pub(super) mod batching;
mod commit;
mod conclusion;
mod decision;
mod decision_delivery;
mod delegation;
mod finisher;
mod guard_state;
mod guests;
mod in_flight;
mod large;
mod large_state;
mod large_turn;
mod listing_guard;
mod lock_pacing;
mod node_queries;
mod one_phase;
mod own_reads;
mod own_replicas;
pub(super) mod placement;
mod plan;
pub(super) mod queued;
pub(super) mod queues;
mod reading;
mod recall;
mod reply_room;
mod script_notes;
mod shared_state;
mod sharing;
mod short_passes;
mod stages;
mod timers;
mod waits;

use std::collections::BTreeSet;
use std::mem;

use coracle_raft::{BatchSeq, GroupId, NodeId};

use self::attempt::{Attempt, Work};
use self::batching::{Names, names};
use self::decision_delivery::NODE_BITS;
use self::finisher::Finisher;
use self::large_turn::LargeTurn;
use self::queued::{QueueId, Queued};
use self::queues::{Place, Queues};
use self::shared_state::Shared;
use self::stages::Stage;
use crate::api::job::{JobResult, JobWork};
use crate::command::step::{Size, StepLimits};
use crate::command::transaction_id::TransactionId;
use crate::core::Core;
use crate::core::admission;
use crate::core::context::Context;
use crate::core::outgoing::hand_over;
use crate::ids::id_map::IdMap;
use crate::request::{Origin, Task, TaskOutcome, cross_slot, overloaded, refused};
use crate::{
    CoreAddr, Effects, Job, JobDone, Publication, ReadMode, Reply, ShortScripts, Token, Via,
};

/// Bytes of a reply that a core frees by itself.
const FREED_BYTES_MAX: usize = 16 << 20;

/// The commands that one core coordinates.
#[derive(Debug)]
pub(super) struct Coordinator {
    queues: Queues,
    last_id: u64,
    attempts: IdMap<u64, Box<Attempt>>,
    shared: Shared,
    finisher: Finisher,
}

impl Coordinator {
    /// `random` must differ between cores, and between their starts.
    pub(super) fn new(random: u64, node: NodeId) -> Self {
        let name = (random & !NODE_BITS) | (u64::from(node.get()) & NODE_BITS);
        let shared = Shared { name, ..Shared::default() };
        let (queues, attempts, finisher) = Default::default();
        Self { queues, last_id: 0, attempts, shared, finisher }
    }

    /// Whether the next drain has something to begin or to hand out.
    #[inline]
    pub(super) fn has_pending(&self) -> bool {
        self.has_due()
            || !self.shared.jobs.is_empty()
            || !self.shared.node_queries.is_empty()
            || self.has_publications()
            || !self.queues.leftovers.is_empty()
    }

    /// Whether no command is queued or under way.
    pub(super) fn is_idle(&self) -> bool {
        self.attempts.is_empty()
            && self.queues.bytes() == 0
            && self.shared.delegations.open_count() == 0
    }

    /// Whether [`Core::begin_batches`] has something to do.
    pub(super) fn has_due(&self) -> bool {
        self.queues.are_due() || !self.shared.short_passes.is_empty() || self.finisher.has_work()
    }

    pub(super) fn begin_drain(&mut self) {
        self.shared.is_late = false;
    }

    /// Whether scripts have used up their time in this drain.
    pub(super) const fn is_late(&self) -> bool {
        self.shared.is_late
    }

    pub(super) const fn undelivered_commits(&self) -> &BTreeSet<TransactionId> {
        self.shared.decisions.commits()
    }

    /// Whether an attempt waits for the votes on its final prepares.
    pub(super) fn awaits_votes(&self) -> bool {
        !self.attempts.is_empty() && self.attempts.values().any(|it| it.is_in_doubt)
    }

    /// Whether an attempt waits for votes or a verdict that it will pass on to the logs of other
    /// cores.
    pub(super) fn decides_for_other_logs(&self, id: u64, ctx: &Context) -> bool {
        let is_elsewhere = |&slot| !ctx.groups.is_eager(ctx.config.map.group_of_slot(slot));
        self.attempts.get(&id).is_some_and(|it| {
            (it.is_in_doubt || matches!(it.stage, Stage::Deciding | Stage::Inquiring))
                && it.participants.iter().any(is_elsewhere)
        })
    }

    /// The shards that attempts under a hold wait for, each with the attempt and the tick of its
    /// last request.
    pub(super) fn waiting_holders(&self) -> impl Iterator<Item = (GroupId, u64, u64)> {
        let holders = self.attempts.values().filter(|it| it.waits_under_hold());
        holders.flat_map(|it| it.awaited_shards().map(|group| (group, it.id, it.asked_at)))
    }

    pub(super) const fn large_turn(&mut self) -> &mut LargeTurn {
        &mut self.queues.turn
    }

    /// Has the pieces finished that a leader here has outcomes for.
    pub(super) fn note_finishing(&mut self, group: GroupId) {
        self.finisher.note_due(group);
    }

    /// Frees an outcome that nobody waits for any more.
    pub(super) fn discard(&mut self, outcome: TaskOutcome) {
        if let TaskOutcome::Done(reply) = outcome
            && reply.bytes_up_to(FREED_BYTES_MAX) >= FREED_BYTES_MAX
        {
            self.shared.jobs.push(Job { id: 0, work: JobWork::Free(None, reply) });
        }
    }

    /// Refuses a command, unless the attempt that is under way executes it.
    pub(super) fn withdraw(&mut self, origin: Origin) {
        let begun = self.attempts.values_mut().flat_map(|attempt| &mut attempt.batch);
        let mut all = begun.chain(self.queues.waiting());
        if let Some(command) = all.find(|command| command.task.origin == origin) {
            command.is_withdrawn = true;
        }
    }

    pub(super) fn hand_out(&mut self, effects: &mut Effects) {
        // Ahead of the next large command, which needs the memory.
        while let Some(planner) = self.queues.leftovers.pop() {
            effects.jobs.push(Job { id: 0, work: JobWork::Free(Some(planner), Reply::Null) });
        }
        hand_over(&mut self.shared.jobs, &mut effects.jobs);
        hand_over(&mut self.shared.node_queries, &mut effects.node_queries);
        hand_over(&mut self.shared.script_reads, &mut effects.script_reads);
    }

    pub(super) const fn has_publications(&self) -> bool {
        !self.shared.publications.is_empty()
    }

    pub(super) fn take_publications(&mut self) -> Vec<(Token, (usize, Publication))> {
        mem::take(&mut self.shared.publications)
    }
}

impl Core {
    /// Takes a client's command that no bucket can execute alone.
    pub(super) fn coordinate(&mut self, task: &Task) {
        self.coordinate_in(task, Place::ByKeys);
    }

    /// As [`Core::coordinate`]. Returns the queue of the command, unless it is refused.
    pub(super) fn coordinate_in(&mut self, task: &Task, place: Place) -> Option<QueueId> {
        let is_large = task.command.size() == Size::Large;
        let names = if is_large { Names::new() } else { names(&task.command, false, &self.ctx) };
        let mut command = Queued::new(task.clone(), names, &self.ctx);
        command.task.follows = task.follows.min(self.ctx.eager.newest());
        let has_many_keys = command.key_count > StepLimits::current().keys;
        if let Some(refusal) = self.coordination_refusal(task) {
            self.ctx.answer(task, refusal.into_limit());
            return None;
        }
        if is_large || has_many_keys {
            command.set_large();
        }
        if let Some(to) = command.groups.first().and_then(|&it| self.redirection(it, task)) {
            self.redirect(to, task);
            return None;
        }
        Some(self.coordinator.place(command, place, &self.ctx))
    }

    /// Begins the next batch of each queue that is due, and the next pieces to finish.
    pub(super) fn begin_batches(&mut self, scripts: &mut dyn ShortScripts) {
        self.coordinator.shared.users_version = scripts.users_version();
        if self.coordinator.has_due() || self.coordinator.shared.delegations.has_texts() {
            self.begin_due(scripts);
        }
    }

    #[inline(never)]
    fn begin_due(&mut self, scripts: &mut dyn ShortScripts) {
        for queue in self.coordinator.queues.take_due() {
            let Coordinator { queues, last_id, attempts, shared, .. } = &mut self.coordinator;
            let batch = queues.begin(queue, &mut self.ctx);
            if !batch.is_empty() {
                *last_id += 1;
                let id = *last_id;
                let txn_id = shared.new_id(batch[0].task.command.slot(), &self.ctx);
                let attempt = Attempt::new(id, (queue, queues.is_shared(queue)), batch, txn_id);
                attempts.insert(id, Box::new(attempt));
                self.advance_attempt(id, |attempt, work| {
                    if !attempt.delegate(scripts, work) && !attempt.await_delegations(work) {
                        attempt.begin_guarded(work);
                    }
                });
            }
            self.return_evicted();
        }
        self.run_short_passes(scripts);
        while let Some(task) = self.coordinator.finisher.next(&self.ctx) {
            self.route(task);
        }
    }

    pub(super) fn piece_finished(
        &mut self,
        id: GroupId,
        txn_id: TransactionId,
        outcome: &TaskOutcome,
    ) {
        self.coordinator.finisher.answered(id, txn_id, *outcome == TaskOutcome::Done(Reply::OK));
    }

    #[inline]
    fn return_evicted(&mut self) {
        if self.coordinator.queues.evicted.is_empty() {
            return;
        }
        for (task, serial) in mem::take(&mut self.coordinator.queues.evicted) {
            match task.origin {
                Origin::Delegated(id) => self.delegated_ended(id, None),
                _ => self.fall_back(task, serial),
            }
        }
    }

    fn coordination_refusal(&mut self, task: &Task) -> Option<TaskOutcome> {
        let (ctx, command) = (&mut self.ctx, &task.command);
        if task.via == Via::Core && ctx.spans_buckets(command) {
            return Some(cross_slot());
        }
        let limit = ctx.config.inflight_bytes_max;
        // The driver bounds large commands, which it counts among those that wait for their client.
        if self.coordinator.queues.bytes() > limit && command.size() != Size::Large {
            ctx.counters.refused_overload += 1;
            return Some(overloaded("bytes of transactions and scripts", limit));
        }
        if command.has_tag() && command.has_script() {
            return Some(refused(
                "SESSIONCOMMAND a session cannot save the reply of a script; send the transaction \
                 without KV.ONCE",
            ));
        }
        admission::version_refusal(ctx, command)
    }

    /// Where a cluster client is sent with a command on one bucket.
    fn redirection(&self, group: GroupId, task: &Task) -> Option<CoreAddr> {
        let reads_anywhere =
            || task.read_mode == ReadMode::AnyReplica && !task.command.view().may_write();
        if task.via == Via::Plain || reads_anywhere() {
            return None;
        }
        self.ctx.leader_core(group).filter(|&to| to != self.ctx.config.addr)
    }

    pub(super) fn shard_answered(
        &mut self,
        id: u64,
        request: usize,
        outcome: TaskOutcome,
        shown: BatchSeq,
    ) {
        self.advance_attempt(id, |attempt, work| {
            attempt.unsynced = attempt.unsynced.max(shown);
            attempt.answered(request, outcome, work);
        });
    }

    pub(super) fn job_done(&mut self, JobDone { id, result }: JobDone) {
        self.advance_attempt(id, |attempt, work| match result {
            JobResult::Pass(..) | JobResult::Wait(..) if attempt.stage == Stage::Over => {}
            JobResult::Pass(pass, known) => attempt.evaluated(*pass, known, work),
            JobResult::Large(step) => attempt.planned(step.0, step.1, work),
            JobResult::Wait(wait, known) => attempt.take_wait(*wait, known, work),
            JobResult::Nothing => {}
        });
    }

    pub(super) fn delivery_answered(&mut self, id: u64, shard: usize, outcome: TaskOutcome) {
        self.coordinator.shared.decisions.answered(&self.ctx, id, shard, outcome);
        self.send_decisions();
    }

    /// Resolves the in-doubt transactions of a group here, whose coordinators may have failed.
    pub(super) fn recover_transactions(&mut self, id: GroupId) {
        self.coordinator.shared.decisions.recover(&mut self.ctx, id);
        if self.ctx.groups[id].has_pieces_to_finish() {
            self.coordinator.note_finishing(id);
        }
    }

    pub(super) fn tick_coordinator(&mut self) {
        let attempts = self.coordinator.attempts.values();
        let mut due: Vec<_> = attempts.filter(|it| it.is_due(&self.ctx)).map(|it| it.id).collect();
        due.sort_unstable();
        due.into_iter().for_each(|id| self.advance_attempt(id, Attempt::tick));
        self.coordinator.queues.tick(self.ctx.ticks);
        self.coordinator.shared.notes.tick(self.ctx.ticks);
        self.tick_delegations();
        self.coordinator.finisher.tick();
        self.coordinator.shared.decisions.tick(&self.ctx);
        self.send_decisions();
    }

    /// Lets an attempt take its next step, and sends what it asks of shards.
    fn advance_attempt(&mut self, id: u64, step: impl FnOnce(&mut Attempt, &mut Work<'_>)) {
        let Coordinator { queues, attempts, shared, .. } = &mut self.coordinator;
        let Some(attempt) = attempts.get_mut(&id) else { return };
        shared.fetched_bytes -= attempt.reading.bytes;
        let guards = &mut self.keyspace.guards;
        let mut work = Work { ctx: &mut self.ctx, shared, queues, guards, tasks: Vec::new() };
        step(attempt, &mut work);
        let tasks = work.tasks;
        shared.fetched_bytes += attempt.reading.bytes;
        if attempt.is_over() {
            if attempt.window.is_some() {
                queues.end_large();
            }
            attempts.remove(&id);
        }
        self.return_evicted();
        // What follows is to find the locks released.
        self.send_decisions();
        self.send_guard_requests();
        for task in tasks {
            if task.command.is_keyspace_wide() {
                let Task { origin, via, at, command, .. } = task;
                let step = self.keyspace.take(&mut self.ctx, origin, via, at, &command);
                self.advance_keyspace(step);
            } else {
                self.route(task);
            }
        }
    }

    fn send_decisions(&mut self) {
        for task in self.coordinator.shared.decisions.take_tasks() {
            self.route(task);
        }
    }
}
