//! One attempt at a batch, from its first lock to its replies.
//!
//! ```text
//!                  ┌─ questions ─┐   ┌► Verifying               nothing changes, and no locks
//!  [Locking] ─► Fetching ─► Evaluating ─► Applying               one shard, or one log
//!                  Listing ◄─────┘   └► Preparing [─► Deciding] several; a session or a guard
//!  Delegating                                                    another core executes it
//! ```
//!
//! An attempt that fails puts its commands back into their queue. The locks that it takes before it
//! fetches are not needed for safety, because the conditions are checked again with the changes.
//!
//! The reads are in `reading`, and the writes in `commit`. A command that is more than a step has
//! its further attempts in `large`.

use std::mem;

use coracle_raft::{BatchSeq, GroupId};

use crate::command::encoding::Op;
use crate::command::transaction_id::TransactionId;
use crate::command::two_phase;
use crate::command::{Access, Command};
use crate::core::context::Context;
use crate::core::coordinator::guard_state::Sequel;
use crate::core::coordinator::guests::WHOLE_RUN;
use crate::core::coordinator::large_state::Window;
use crate::core::coordinator::plan::{Plan, ShardKeys};
use crate::core::coordinator::queued::{Batch, QueueId};
use crate::core::coordinator::queues::{Queues, SHORT_RUN};
use crate::core::coordinator::reading::Reading;
use crate::core::coordinator::shared_state::Shared;
use crate::core::coordinator::stages::{Ask, Failure, Stage};
use crate::core::guards::Guards;
use crate::core::outages::has_leader;
use crate::execute::fetch::ShardState;
use crate::execute::passes::{Evaluation, Executed};
use crate::group::locks::long_transactions::RENEWAL_TICKS;
use crate::planted::{Bug, planted};
use crate::reply::ErrorKind;
use crate::request::{APPLIED, DURABLE, Origin, Task, TaskOutcome, limit, read_lost};
use crate::sorted::SortedMap;
use crate::{ReadMode, Reply, SlotId};

/// Conflicts after which a command locks all keys that it knows.
const UNLOCKED_ATTEMPTS: u32 = 3;

/// The state that an attempt borrows for one step.
pub(super) struct Work<'a> {
    pub(super) ctx: &'a mut Context,
    pub(super) shared: &'a mut Shared,
    pub(super) queues: &'a mut Queues,
    pub(super) guards: &'a mut Guards,
    /// The commands to send to shards, or to the whole keyspace.
    pub(super) tasks: Vec<Task>,
}

#[derive(Debug)]
pub(super) struct Attempt {
    pub(super) id: u64,
    pub(super) queue: QueueId,
    /// That is a shared queue.
    pub(super) is_shared: bool,
    /// All its commands are [independent](super::queued::Queued::is_independent).
    pub(super) is_independent: bool,
    /// The tick of its last request, how long guests wait for the answers, and the longest wait.
    pub(super) asked_at: u64,
    pub(super) patience_ticks: u64,
    pub(super) waited_ticks: u64,
    pub(super) batch: Batch,
    pub(super) stage: Stage,
    pub(super) txn_id: TransactionId,
    /// The keys that it locks before it fetches.
    pub(super) locks: Vec<ShardKeys>,
    /// The shard in which it has latches.
    pub(super) latched: Option<GroupId>,
    /// The shards that may have locks of it.
    pub(super) involved: SortedMap<GroupId, SlotId>,
    /// The witnesses, or else the shards that the decision itself does not reach in full.
    pub(super) participants: Vec<SlotId>,
    /// It has sent final prepares, and none is refused. So it may be committed without this core.
    pub(super) is_in_doubt: bool,
    /// The requests of this stage, each with its shard.
    pub(super) asks: Vec<Option<(GroupId, Ask)>>,
    pub(super) unanswered: usize,
    pub(super) failure: Option<Failure>,
    /// Only if its command is large.
    pub(super) window: Option<Window>,
    /// It has spent so long on its passes that its locks need renewals.
    pub(super) is_long: bool,
    /// The newest batch whose unsynced entries the answers may have shown.
    pub(super) unsynced: BatchSeq,
    pub(super) reading: Reading,
    /// The last pass.
    pub(super) evaluation: Option<Evaluation>,
}

impl Attempt {
    pub(super) fn new(
        id: u64,
        (queue, is_shared): (QueueId, bool),
        batch: Batch,
        txn_id: TransactionId,
    ) -> Self {
        Self {
            id,
            queue,
            is_shared,
            is_independent: batch.iter().all(|it| it.is_independent),
            asked_at: 0,
            patience_ticks: 0,
            waited_ticks: 0,
            window: batch[0].is_large().then(Window::default),
            is_long: batch[0].is_large(),
            batch,
            stage: Stage::Locking,
            txn_id,
            locks: Vec::new(),
            latched: None,
            involved: SortedMap::new(),
            participants: Vec::new(),
            is_in_doubt: false,
            asks: Vec::new(),
            unanswered: 0,
            failure: None,
            unsynced: DURABLE,
            reading: Reading::default(),
            evaluation: None,
        }
    }

    pub(super) fn is_over(&self) -> bool {
        let is_planning = self.window.as_ref().is_some_and(|it| it.is_planning);
        self.stage == Stage::Over && self.unanswered == 0 && !is_planning
    }

    /// The transaction id, if it has locks.
    pub(super) fn holder(&self) -> Option<TransactionId> {
        (!self.involved.is_empty()).then_some(self.txn_id)
    }

    /// Whether its command belongs to a session. Then it is the only one.
    pub(super) fn has_tag(&self) -> bool {
        self.batch[0].task.command.has_tag()
    }

    /// The shard of all its commands, if they are known to need no other.
    pub(super) fn only_shard(&self) -> Option<GroupId> {
        let group = *self.batch.first()?.groups.first()?;
        self.batch.iter().all(|command| command.is_only_in(group)).then_some(group)
    }

    pub(super) fn declared(&self) -> Plan<'_> {
        let mut plan = Plan::with_capacity(self.batch.iter().map(|it| it.key_count).sum());
        self.batch.iter().for_each(|it| plan.add_declared(&it.task.command));
        plan
    }

    pub(super) fn begin(&mut self, work: &mut Work<'_>) {
        if self.window.is_some() {
            return self.begin_large(work);
        }
        if self.is_independent && self.locks_all() {
            return self.lock_at_once(work);
        }
        let latches_suffice = self.latches_suffice(work);
        let (queue, first) = (work.queues.get(self.queue), &self.batch[0]);
        let mut plan = Plan::default();
        match &first.ending {
            Some(TaskOutcome::Done(Reply::Error(_))) if !first.locks_all => {}
            Some(TaskOutcome::Done(Reply::Error(_))) => {
                first.task.command.keys().take(1).for_each(|key| plan.add(key, Default::default()));
            }
            Some(_) => return self.recall(work),
            None if self.locks_all() => {
                plan = self.declared();
                plan.add_all(&queue.known);
                plan.add_all(queue.lock_set.keys());
            }
            None if latches_suffice => {}
            None => plan.add_all(queue.lock_set.keys()),
        }
        let mut locks = plan.into_shards(&work.ctx.config.map);
        // The batch can do without those, unless its session is there.
        locks.retain(|shard| first.ending.is_some() || has_leader(work.ctx, shard.group));
        if !locks.is_empty()
            && let Some(refusal) = work.shared.lock_pacing.begin(work.ctx)
        {
            return self.refuse(refusal, work);
        }
        if let Some(shard) = locks.first().filter(|_| !self.has_tag()) {
            self.txn_id.decider = shard.slot();
        }
        self.locks = locks;
        self.lock_next(work);
    }

    fn locks_all(&self) -> bool {
        self.batch.iter().any(|command| command.locks_all)
    }

    /// Keeps other writes from the keys that the batch is about to fetch. It has no script, so it
    /// needs no further ones.
    fn lock_at_once(&mut self, work: &mut Work<'_>) {
        if let Some(refusal) = work.shared.lock_pacing.begin(work.ctx) {
            return self.refuse(refusal, work);
        }
        let locks = self.declared().into_shards(&work.ctx.config.map);
        self.choose_decider(locks.iter().map(|it| (it.group, it.slot())), work.ctx);
        self.stage = Stage::LockingAtOnce;
        for shard in &locks {
            let parts: Vec<_> = shard.keys.iter().map(|key| two_phase::lock(key)).collect();
            self.prepare(two_phase::LOCKS_AHEAD, &parts, work);
        }
        self.locks = locks;
    }

    /// Locks the keys of the next shard, or begins to read. Once it has a lock, an attempt goes on
    /// whatever the deadlines of its commands: under overload, most locks would be taken in vain.
    fn lock_next(&mut self, work: &mut Work<'_>) {
        if let Some(shard) = self.locks.get(self.involved.len()) {
            let parts: Vec<_> = shard.keys.iter().map(|key| two_phase::lock(key)).collect();
            return self.prepare(two_phase::WAITS, &parts, work);
        }
        if let Some(TaskOutcome::Done(error)) = self.batch[0].ending.clone() {
            self.evaluation = Some(Evaluation::of_reply(error));
            return self.commit(work);
        }
        // Many commands have come while it waited. Their keys must not fail one that locks all.
        if !self.locks.is_empty() && !self.locks_all() {
            work.queues.fill(self.queue, &mut self.batch, work.ctx);
        }
        self.fetch_declared(work);
    }

    pub(super) fn ask(&mut self, ask: Ask, command: Command, work: &mut Work<'_>) {
        let group = work.ctx.config.map.group_of_slot(command.slot());
        // What was read without a round counts only if its leader still leads.
        let term = match ask {
            Ask::Vote { .. } if planted(Bug::CommitOutlivesTerm) => None,
            Ask::Fetch { .. } | Ask::Vote { .. } | Ask::Confirmation => {
                self.reading.own.term(group)
            }
            _ => None,
        };
        let is_pipelined = term.is_some() && self.stage == Stage::Fetching;
        let origin = Origin::Coordinated { id: self.id, request: self.asks.len(), term };
        self.asks.push(Some((group, ask)));
        self.unanswered += 1;
        (self.asked_at, self.patience_ticks) =
            (work.ctx.ticks, work.queues.sharing.patience_ticks());
        let read_mode =
            if command.is_local_fetch() { ReadMode::AnyReplica } else { ReadMode::Leader };
        // A follower takes a read only at its first hop.
        let skips_followers = command.op() == Op::Fetch
            && read_mode == ReadMode::Leader
            && self.batch.iter().any(|it| it.task.command.needs_leaders());
        let at = self.batch[self.batch.len() - 1].task.at;
        let task = Task::new(origin, command, at, work.ctx.deadline());
        let follows = self.follows(work);
        work.tasks.push(Task {
            read_mode,
            is_pipelined,
            follows,
            hops: skips_followers.into(),
            ..task
        });
    }

    /// The newest batch with unsynced entries that it has seen, or that its commands follow.
    fn follows(&self, work: &mut Work<'_>) -> BatchSeq {
        let seen = self.unsynced.max(self.reading.own.unsynced);
        let queue = (work.ctx.eager.newest() > DURABLE).then(|| work.queues.get(self.queue));
        let Some(queue) = queue else { return seen };
        // Commands that are in the queue already have to follow this batch.
        queue.unsynced = queue.unsynced.max(seen);
        queue.unsynced
    }

    /// Handles the answer to a request.
    pub(super) fn answered(&mut self, request: usize, outcome: TaskOutcome, work: &mut Work<'_>) {
        let (group, ask) = self.asks[request].take().expect("a request has one answer");
        self.unanswered -= 1;
        let ticks = if self.stage == Stage::Listing { 0 } else { work.ctx.ticks - self.asked_at };
        self.waited_ticks = self.waited_ticks.max(ticks);
        if self.waited_ticks > self.patience_ticks {
            work.queues.sharing.note_late_answer(group, ticks, work.ctx.ticks);
        }
        if ticks >= 2 * RENEWAL_TICKS && outcome.kind().is_none() && self.stage != Stage::Over {
            // It has waited behind a long transaction, or for a leader, and not in vain.
            self.renew_deadlines(work);
        }
        let result = match (ask, self.stage) {
            (Ask::Vote { .. }, Stage::Over) if self.is_in_doubt => return,
            // The prepare may have come behind the abort.
            (Ask::Vote { slot, .. }, Stage::Over) => {
                return work.shared.decisions.abort(work.ctx, self.txn_id, vec![slot]);
            }
            (Ask::Large(piece), Stage::Over) if piece.op() == Op::Stage => {
                return work.shared.decisions.abort(work.ctx, self.txn_id, vec![piece.slot()]);
            }
            (_, Stage::Over) => return,
            (Ask::Large(request), _) => return self.large_answered(request, outcome, work),
            (Ask::Outcome, Stage::Recalling) => return self.recalled(outcome, work),
            (Ask::Outcome, _) => return self.decided(outcome, work),
            (Ask::Vote { was_locked, .. }, Stage::Inquiring) => {
                let failure = self.take_vote(group, was_locked, outcome, work).err();
                return self.end_inquiry_by(failure, work);
            }
            (Ask::Vote { .. }, Stage::Applying) | (Ask::Delegation { .. }, _)
                if outcome.is_unknown() =>
            {
                return self.fail(&outcome, work);
            }
            (Ask::Delegation { is_for_sibling }, _) => {
                return self.delegation_answered((group, is_for_sibling), outcome, work);
            }
            (Ask::Confirmation, _) => {
                outcome.parse(|it| ShardState::parse(it, 1)).map(drop).map_err(Failure::Refused)
            }
            (Ask::Vote { was_locked, .. }, _) => self.take_vote(group, was_locked, outcome, work),
            (Ask::Fetch { shard, .. }, Stage::Verifying) => self.take_versions(&shard, outcome),
            (Ask::Fetch { shard, flags }, _) => self.take_keys(shard, flags, outcome, work),
            (Ask::Probe { key, commands }, _) => self.take_probed(group, &key, commands, outcome),
            (Ask::Listing(command), _) => self.take_listing(command, outcome, work),
            (Ask::Guard(sequel), _) => return self.guard_answered(sequel, outcome, work),
        };
        self.note_failure(result.err());
        self.end_stage_if_answered(work);
    }

    /// Keeps the failure that says most.
    pub(super) fn note_failure(&mut self, failure: Option<Failure>) {
        self.failure = match (self.failure.take(), failure) {
            (Some(Failure::Conflict(a)), Some(Failure::Conflict(b))) => {
                Some(Failure::Conflict(a.min(b)))
            }
            (old @ Some(Failure::Refused(_)), _)
            | (old @ Some(Failure::Conflict(_)), Some(Failure::Aborted))
            | (old, None) => old,
            (_, new) => new,
        };
    }

    pub(super) fn end_stage_if_answered(&mut self, work: &mut Work<'_>) {
        if self.unanswered > 0 {
            return;
        }
        self.asks.clear();
        match (self.failure.take(), self.stage) {
            (Some(Failure::Refused(refusal)), _) => self.refuse(refusal, work),
            (Some(Failure::Conflict(group)), _) => self.retry(Some(group), work),
            (Some(Failure::Aborted), _) if self.needs_inquiry() => self.begin_inquiry(work),
            (Some(Failure::Aborted), _) => self.retry(None, work),
            (None, Stage::Locking) => self.lock_next(work),
            (None, Stage::LockingAtOnce) => self.fetch_declared(work),
            (None, Stage::Fetching) => self.fetched(work),
            (None, Stage::Listing) => self.give_back(false, work),
            (None, Stage::AskingNode) if self.window.is_some() => self.plan(work),
            (None, Stage::AskingNode) => self.evaluate(work),
            (None, Stage::Preparing) if self.is_in_doubt => self.deliver_commit(work),
            (None, Stage::Preparing) => self.decide(work),
            (None, Stage::Applying) => self.committed(work),
            (None, _) => self.succeed(work),
        }
    }

    /// Prepares the next attempt after a conflict, which `group` was the lowest shard to report.
    pub(super) fn retry(&mut self, group: Option<GroupId>, work: &mut Work<'_>) {
        if self.window.is_some() {
            return self.retry_large(false, work);
        }
        work.ctx.counters.transaction_conflicts += 1;
        self.expect_known_keys();
        if planted(Bug::WatchFailsUncommitted) {
            self.answer_failed_watches(work);
        }
        if self.reading.own.has_follower_keys {
            // The follower may only have been behind, which no lock would mend.
            return self.repeat_with_rounds(work);
        }
        if self.is_independent {
            return self.retry_independent(group, work);
        }
        self.batch
            .iter_mut()
            .filter(|it| it.leaves_on_conflict())
            .for_each(|it| it.dismiss(SHORT_RUN));
        // Reads conflict rarely, and need no log while they take no locks.
        let wants_locks = self.stage != Stage::Verifying && group.is_some();
        let mut locks_all = wants_locks && self.batch.first().is_some_and(|it| it.is_alone);
        let known: Vec<_> = mem::take(&mut self.reading.known).into_keys().collect();
        if let Some(group) = group.filter(|_| wants_locks && !locks_all) {
            let has_many = !self.extend_lock_set(group, &known, work);
            locks_all = has_many && self.led_shard(work.ctx).is_none();
        }
        if !known.is_empty() {
            work.queues.get(self.queue).known = known;
        }
        for command in &mut self.batch {
            (command.conflicts, command.refusal) = (command.conflicts + 1, None);
            command.locks_all |= locks_all || command.conflicts >= UNLOCKED_ATTEMPTS;
        }
        self.give_back(false, work);
    }

    /// Has its queue lock the declared and the `known` keys of a shard first. Returns `false` if
    /// they are too many.
    pub(super) fn extend_lock_set(
        &self,
        group: GroupId,
        known: &[Box<[u8]>],
        work: &mut Work<'_>,
    ) -> bool {
        let mut plan = self.declared();
        plan.add_all(known);
        let shards = plan.into_shards(&work.ctx.config.map);
        let shard = shards.iter().find(|shard| shard.group == group);
        shard.is_none_or(|it| work.queues.get(self.queue).lock_first(&it.keys, work.ctx.ticks))
    }

    /// Only a planted bug does this.
    fn answer_failed_watches(&mut self, work: &mut Work<'_>) {
        let Some(pass) = self.evaluation.take() else { return };
        let results = pass.results.into_iter().enumerate().rev();
        for (position, _) in results.filter(|(_, it)| it.reply == Reply::Null) {
            if self.batch[position].task.command.op() == Op::Exec && self.batch.len() > 1 {
                work.queues.answer(self.batch.remove(position), Reply::Null, work.ctx);
            }
        }
    }

    /// Handles a refusal. One that may pass is tried again until the deadline. Any other may be
    /// due to one command, or to their sum, so the commands are tried one by one.
    ///
    /// A command of a session may be a retry, whose earlier attempt was executed. An error without
    /// a kind (`ERR`) is final. So it is committed like any other result, which returns the saved
    /// reply if there is one, and otherwise keeps a late attempt from being executed. Other
    /// refusals are not saved: the session is only read, which needs no room.
    pub(super) fn refuse(&mut self, refusal: TaskOutcome, work: &mut Work<'_>) {
        if refusal == TaskOutcome::Large && self.splits_one_by_one(work.ctx) {
            return self.give_back(false, work);
        }
        let may_pass = match refusal.kind() {
            Some(ErrorKind::Unavailable) => !self.has_waited_in_vain(work.ctx),
            kind => kind == Some(ErrorKind::Transient) && refusal != TaskOutcome::Large,
        };
        let is_final = !may_pass && refusal != TaskOutcome::Large;
        self.dismiss_guests(if is_final { WHOLE_RUN } else { SHORT_RUN });
        if self.batch.iter().all(|command| command.is_guest) {
            return self.give_back(false, work);
        } else if may_pass {
            self.batch.iter_mut().for_each(|command| command.refusal = Some(refusal.clone()));
        } else if self.batch.len() > 1 {
            for command in &mut self.batch {
                (command.is_alone, command.is_begun) = (true, false);
            }
        } else if refusal == TaskOutcome::Large {
            self.batch[0].set_large();
            self.made_progress(work);
        } else if let Some(shorter) = self.batch[0].task.command.with_shorter_page() {
            (self.batch[0].task.command, self.batch[0].is_begun) = (shorter, false);
            self.made_progress(work);
        } else if !self.has_tag() {
            return self.fail(&self.as_limit(refusal), work);
        } else if self.batch[0].ending.replace(refusal).is_some() {
            return self.recall(work);
        }
        self.give_back(may_pass, work);
    }

    /// Of all final refusals, Redis has only that of a command that needs memory at `maxmemory`.
    fn as_limit(&self, refusal: TaskOutcome) -> TaskOutcome {
        let needs_memory = self.evaluation.as_ref().is_none_or(|it| it.needs_memory);
        match refusal {
            TaskOutcome::Failed(ErrorKind::Refused, text) if !needs_memory => limit(text),
            other => other.into_limit(),
        }
    }

    /// Whether a shard has given up its request during an outage, as it does for locks that cannot
    /// end. Further attempts would only stall the connections of its commands.
    fn has_waited_in_vain(&self, ctx: &Context) -> bool {
        ctx.has_stalled
            && self.unanswered == 0
            && self.batch.iter().any(|command| command.task.origin.is_ordered())
    }

    /// Answers all commands with the results of the last pass.
    pub(super) fn succeed(&mut self, work: &mut Work<'_>) {
        if self.guarded().is_some() {
            return self.check_listings(Sequel::Succeed, work);
        }
        let evaluation = self.evaluation.take().expect("a pass has counted");
        if evaluation.is_interrupted {
            return self.repeat_uninterrupted(work);
        }
        work.ctx.tally.lookups += evaluation.lookups;
        work.ctx.tally.large_commands += u64::from(self.window.is_some());
        if self.has_guests() {
            work.queues.sharing.note_wait(self.waited_ticks);
        }
        if self.is_shared {
            work.queues.sharing.note_success();
        }
        for (position, keys) in evaluation.script_reads {
            if let Some(Origin::Client(id)) = self.batch.get(position).map(|it| it.task.origin) {
                work.shared.script_reads.push((id.token, keys.into_keys().collect()));
            }
        }
        let follows = self.follows(work);
        for (command, Executed { reply, publications }) in
            mem::take(&mut self.batch).into_iter().zip(evaluation.results)
        {
            // Messages wait for all that is unsynced, which keeps their order.
            let shown = if publications.is_empty() { follows } else { APPLIED };
            if let Origin::Client(client) = command.task.origin {
                work.shared
                    .publications
                    .extend(publications.into_iter().map(|it| (client.token, it)));
            }
            let is_limit = evaluation.has_failed || command.ending.is_some();
            let outcome =
                if is_limit { TaskOutcome::Done(reply).into_limit() } else { reply.into() };
            work.queues.answer_showing(shown, command, outcome, work.ctx);
        }
        self.made_progress(work);
        self.give_back(false, work);
    }

    /// Gives all commands the same answer.
    pub(super) fn fail(&mut self, outcome: &TaskOutcome, work: &mut Work<'_>) {
        self.keep_leftovers();
        for command in mem::take(&mut self.batch) {
            let is_lost = outcome.is_unknown() && command.task.command.access() == Access::Read;
            let outcome = if is_lost { read_lost() } else { outcome.clone() };
            work.queues.answer(command, outcome, work.ctx);
        }
        if !outcome.is_unknown() {
            self.made_progress(work);
        }
        self.give_back(false, work);
    }

    /// The commands that wait in the queue need not fear for their deadlines.
    pub(super) fn made_progress(&self, work: &mut Work<'_>) {
        work.queues.get(self.queue).deadline = work.ctx.deadline();
    }

    /// Ends the attempt, and returns its unanswered commands to their queue.
    pub(super) fn give_back(&mut self, rests: bool, work: &mut Work<'_>) {
        if !self.locks.is_empty() {
            work.shared.lock_pacing.end(work.ctx);
        }
        self.release(work);
        self.keep_leftovers();
        self.expect_known_keys();
        if self.batch.is_empty() {
            work.queues.get(self.queue).known.clear();
        }
        work.queues.put_back(self.queue, mem::take(&mut self.batch));
        match self.stage {
            Stage::Delegating => work.queues.end_delegation(self.queue, self.id, rests),
            _ => work.queues.end(self.queue, rests),
        }
        (self.stage, self.reading, self.evaluation) = (Stage::Over, Reading::default(), None);
    }

    /// Aborts what it has prepared, which it certainly has not committed.
    pub(super) fn release(&mut self, work: &mut Work<'_>) {
        self.unlatch(work.ctx);
        self.end_hold(work);
        assert!(!self.needs_inquiry() || self.involved.is_empty(), "it may be committed");
        let involved = mem::take(&mut self.involved).values().copied().collect();
        work.shared.decisions.abort(work.ctx, self.txn_id, involved);
    }
}
