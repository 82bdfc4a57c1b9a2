//! The second phase of two-phase commit: delivery of decisions to participants, and recovery of
//! in-doubt transactions. No client waits for these.
//!
//! A coordinator tells each outcome, and then has the decision forgotten. Where it fails to, the
//! leaders do. A participant asks the deciding bucket, which aborts unless it has a commit or a
//! final prepare. In the latter case its own leader polls the witnesses, and decides. Much later
//! each bucket with a commit tells those that it names once more.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;

use coracle_raft::{GroupId, LogIndex};

use crate::command::Command;
use crate::command::transaction_id::TransactionId;
use crate::command::two_phase::{self, UNACKNOWLEDGED, Verdict};
use crate::core::context::Context;
use crate::core::peer_table::Link;
use crate::planted::{Bug, planted};
use crate::request::{DURABLE, Origin, Task, TaskOutcome};
use crate::sorted::{SortedMap, SortedSet};
use crate::{Reply, SlotId};

/// Interval at which a leader looks at prepared transactions, and asks about those that it saw last
/// time. That is well within the time for which commands wait. Quiescent leaders get these ticks
/// too.
const PREPARED_TICKS: u64 = 32;
/// Interval at which it looks for those of nodes that it does not hear.
const ORPHANED_TICKS: u64 = 4;
/// The same as [`PREPARED_TICKS`] for decisions. Their coordinators have given up asking by then.
const DECIDED_TICKS: u64 = 256;
/// Interval at which finished decisions are dropped, with one entry for each shard.
const FORGET_TICKS: u64 = 4;
/// Transactions that are recovered at once; the others follow with the next look.
const RECOVERED_MAX: usize = 4096;
/// Decisions that one entry drops.
const FORGOTTEN_MAX: usize = 1024;

/// The bits of a coordinator's name that are those of its node's id.
pub(super) const NODE_BITS: u64 = 0xFFF;

/// The id of commands whose answers do not matter.
const UNANSWERED: u64 = 0;

/// What a delivery is waiting for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    /// The deciding bucket's verdict on an inquiry.
    Asking,
    /// The answer of each witness to an inquiry.
    Polling,
    /// The deciding bucket's verdict on a commit, or else on an abort.
    Deciding(bool),
    /// That each shard has logged a commit, or else an abort.
    Telling(bool),
}

#[derive(Debug)]
struct Delivery {
    txn_id: TransactionId,
    step: Step,
    /// A slot of each shard that is to be told.
    shards: Vec<SlotId>,
    unanswered: usize,
    /// The buckets that are to forget the decision in the end, unless a shard has failed.
    keepers: Vec<SlotId>,
    /// The group whose leader has taken over from the coordinator.
    recovering: Option<GroupId>,
    deadline: u64,
}

#[derive(Debug, Default)]
pub(super) struct DecisionDelivery {
    next_id: u64,
    open: BTreeMap<u64, Delivery>,
    /// Decisions to drop, each with its bucket and the flags for that.
    finished: Vec<(TransactionId, SlotId, u8)>,
    /// Each group's applied index at the last look at its prepares, and at its decisions.
    seen: SortedMap<GroupId, [LogIndex; 2]>,
    /// The transactions of `open` that this core has committed.
    commits: BTreeSet<TransactionId>,
    /// The leaders here that have lately been told to wait for an outcome. That may take as long as
    /// a shard is down, so they ask no more often than about any overdue prepare.
    in_doubt: BTreeSet<(GroupId, TransactionId)>,
    tasks: Vec<Task>,
}

impl DecisionDelivery {
    pub(super) fn take_tasks(&mut self) -> Vec<Task> {
        mem::take(&mut self.tasks)
    }

    pub(super) const fn commits(&self) -> &BTreeSet<TransactionId> {
        &self.commits
    }

    /// Tells all participants of a commit. If they `are_witnesses`, each keeps a decision.
    pub(super) fn commit(
        &mut self,
        ctx: &Context,
        txn_id: TransactionId,
        shards: Vec<SlotId>,
        are_witnesses: bool,
    ) {
        self.commits.extend((!shards.is_empty()).then_some(txn_id));
        let keepers = if are_witnesses { shards.clone() } else { vec![txn_id.decider] };
        self.begin(ctx, Delivery { keepers, ..Delivery::new(txn_id, Step::Telling(true), shards) });
    }

    pub(super) fn abort(&mut self, ctx: &Context, txn_id: TransactionId, shards: Vec<SlotId>) {
        if !shards.is_empty() {
            self.begin(ctx, Delivery::new(txn_id, Step::Telling(false), shards));
        }
    }

    /// Tells the leaders of these shards that a transaction is still at work.
    pub(super) fn renew(
        &mut self,
        ctx: &Context,
        txn_id: TransactionId,
        shards: impl Iterator<Item = SlotId>,
    ) {
        self.tasks
            .extend(shards.map(|slot| task(ctx, UNANSWERED, 0, two_phase::renew(txn_id, slot))));
    }

    /// Sends the requests of a step. It gets a new id, so that late answers to the last are
    /// dropped.
    fn begin(&mut self, ctx: &Context, mut delivery: Delivery) {
        if delivery.shards.is_empty() || planted(Bug::DecisionForgottenEarly) {
            self.finished.extend(delivery.take_keepers());
        }
        if delivery.shards.is_empty() {
            return;
        }
        self.next_id += 1;
        delivery.deadline = ctx.deadline();
        delivery.unanswered = match delivery.step {
            Step::Asking | Step::Deciding(_) => 1,
            Step::Polling | Step::Telling(_) => delivery.shards.len(),
        };
        let id = self.next_id;
        self.tasks.extend((0..delivery.unanswered).map(|shard| delivery.task(ctx, id, shard)));
        self.open.insert(id, delivery);
    }

    pub(super) fn answered(&mut self, ctx: &Context, id: u64, shard: usize, outcome: TaskOutcome) {
        let Some(delivery) = self.open.get_mut(&id) else { return };
        // Each step may be sent any number of times.
        if outcome.is_unknown() && ctx.ticks < delivery.deadline {
            return self.tasks.push(delivery.task(ctx, id, shard));
        }
        delivery.unanswered -= 1;
        let is_last = delivery.unanswered == 0;
        let next = if let Step::Telling(_) = delivery.step {
            if outcome != TaskOutcome::Done(Reply::OK) {
                delivery.keepers.clear();
            }
            if !is_last {
                return;
            }
            self.finished.extend(delivery.take_keepers());
            if delivery.recovering.is_none() {
                self.commits.remove(&delivery.txn_id);
            }
            None
        } else {
            match (delivery.step, outcome.parse(Verdict::parse)) {
                (Step::Polling, Ok(Verdict::Prepared))
                    if !is_last && !planted(Bug::FirstWitnessCommits) =>
                {
                    return;
                }
                (Step::Polling, Ok(verdict)) => {
                    Some(Step::Deciding(matches!(verdict, Verdict::Prepared | Verdict::Committed)))
                }
                (_, Ok(Verdict::Prepared)) => {
                    self.in_doubt.extend(delivery.recovering.map(|it| (it, delivery.txn_id)));
                    None
                }
                // The next look tries again.
                (_, Err(_)) => None,
                (_, Ok(verdict)) => Some(Step::Telling(verdict == Verdict::Committed)),
            }
        };
        if let Some((delivery, step)) = self.open.remove(&id).zip(next) {
            self.begin(ctx, Delivery { step, ..delivery });
        }
    }

    /// Drops the decisions that are finished.
    pub(super) fn tick(&mut self, ctx: &Context) {
        if ctx.ticks.is_multiple_of(PREPARED_TICKS) {
            self.in_doubt.clear();
        }
        if !ctx.ticks.is_multiple_of(FORGET_TICKS) {
            return;
        }
        let mut shards: SortedMap<_, Vec<_>> = SortedMap::new();
        for (txn_id, keeper, flags) in self.finished.drain(..) {
            let group = ctx.config.map.group_of_slot(keeper);
            shards.get_or_default((group, flags)).push((txn_id, keeper));
        }
        for (&(_, flags), decisions) in shards.iter() {
            let commands = decisions.chunks(FORGOTTEN_MAX).map(|it| two_phase::forget(it, flags));
            self.tasks.extend(commands.map(|command| task(ctx, UNANSWERED, 0, command)));
        }
    }

    /// As leader: begins to find the outcome of a transaction that has locks in a group.
    fn resolve(&mut self, ctx: &Context, id: GroupId, txn_id: TransactionId) {
        let deciding = ctx.groups[id].store.bucket(txn_id.decider);
        let prepared = deciding.and_then(|it| it.transactions().prepared().get(&txn_id));
        let own = || vec![ctx.config.map.first_slot(id)];
        let (step, shards) = match prepared.filter(|it| it.is_final()) {
            _ if planted(Bug::ParticipantAbortsAlone) => (Step::Telling(false), own()),
            Some(prepared) => (Step::Polling, prepared.command.view().witnesses()),
            None => (Step::Asking, own()),
        };
        self.begin(ctx, Delivery { recovering: Some(id), ..Delivery::new(txn_id, step, shards) });
    }

    /// As leader: resolves the transactions of a group that have been in doubt since the last look.
    pub(super) fn recover(&mut self, ctx: &mut Context, id: GroupId) {
        if !ctx.ticks.is_multiple_of(ORPHANED_TICKS) || id == ctx.config.map.controller() {
            return;
        }
        if !ctx.ticks.is_multiple_of(PREPARED_TICKS) {
            return self.recover_orphans(ctx, id);
        }
        let group = &ctx.groups[id];
        // Followers keep count as well, so that a new leader need not begin again.
        let [prepares, decisions] = self.seen.get_or_default(id);
        let prepared_by = mem::replace(prepares, group.applied());
        let looks_at_decisions = ctx.ticks.is_multiple_of(DECIDED_TICKS);
        let decided_by = looks_at_decisions.then(|| mem::replace(decisions, group.applied()));
        if !group.leads() || (group.store.totals().prepared == 0 && !looks_at_decisions) {
            return;
        }
        let tables = || group.store.buckets().iter().map(|bucket| bucket.transactions());
        let (before, room) =
            (self.open.len(), RECOVERED_MAX.saturating_sub(self.open.len()).max(1));
        let is_overdue =
            |&(txn_id, index): &_| index <= prepared_by && !group.is_renewed(txn_id, ctx.ticks);
        let overdue = tables().flat_map(|table| table.open()).filter(is_overdue).map(|it| it.0);
        for &txn_id in overdue.take(room).collect::<SortedSet<_>>().iter() {
            self.resolve(ctx, id, txn_id);
        }
        let decided = group.store.buckets().iter().flat_map(|bucket| {
            bucket.transactions().decided().iter().map(move |(&txn_id, it)| (bucket, txn_id, it))
        });
        for (bucket, txn_id, it) in decided.filter(|it| Some(it.2.index) <= decided_by).take(room) {
            let decides = bucket.has_slot(txn_id.decider);
            let keepers = vec![if decides { txn_id.decider } else { bucket.first_slot() }];
            let telling = Delivery::new(txn_id, Step::Telling(true), it.participants.clone());
            self.begin(ctx, Delivery { keepers, recovering: Some(id), ..telling });
        }
        ctx.counters.transactions_recovered += (self.open.len() - before) as u64;
        self.recover_orphans(ctx, id);
    }

    /// As leader: resolves at once the transactions of nodes that seem to have failed. Otherwise
    /// each of their attempts that waited in line would keep the lock for two looks, and commands
    /// behind them would time out. A wrong suspicion costs one attempt.
    fn recover_orphans(&mut self, ctx: &mut Context, id: GroupId) {
        let (group, config) = (&ctx.groups[id], &ctx.config);
        if group.store.totals().prepared == 0 || !group.leads() {
            return;
        }
        let patience = u64::from(config.leads_interval_ticks + config.heartbeat_ticks);
        let is_heard = |link: &Link| link.up && ctx.ticks - link.heard <= patience;
        let silent =
            ctx.cores_for(id).into_iter().filter(|&it| !ctx.peers.link(it).is_some_and(is_heard));
        let silent: Vec<_> = silent.map(|it| u64::from(it.node.get()) & NODE_BITS).collect();
        if silent.is_empty() {
            return;
        }
        let open = group.store.buckets().iter().flat_map(|it| it.transactions().open());
        let mut orphans: BTreeSet<_> = open
            .map(|it| it.0)
            .filter(|it| silent.contains(&(it.coordinator & NODE_BITS)))
            .filter(|&it| !self.in_doubt.contains(&(id, it)))
            .collect();
        for asked in self.open.values().filter(|it| it.recovering == Some(id)) {
            orphans.remove(&asked.txn_id);
        }
        for txn_id in orphans.into_iter().take(RECOVERED_MAX.saturating_sub(self.open.len())) {
            self.resolve(ctx, id, txn_id);
            ctx.counters.transactions_recovered += 1;
        }
    }
}

impl Delivery {
    const fn new(txn_id: TransactionId, step: Step, shards: Vec<SlotId>) -> Self {
        let keepers = Vec::new();
        Self { txn_id, step, shards, unanswered: 0, keepers, recovering: None, deadline: 0 }
    }

    fn take_keepers(&mut self) -> impl Iterator<Item = (TransactionId, SlotId, u8)> {
        let (txn_id, flags) = (self.txn_id, u8::from(self.recovering.is_some()) * UNACKNOWLEDGED);
        self.keepers.drain(..).map(move |keeper| (txn_id, keeper, flags))
    }

    fn task(&self, ctx: &Context, id: u64, shard: usize) -> Task {
        let (txn_id, slot) = (self.txn_id, self.shards[shard]);
        let command = match self.step {
            Step::Asking => two_phase::inquire(txn_id, txn_id.decider),
            Step::Polling => two_phase::inquire(txn_id, slot),
            Step::Deciding(true) => two_phase::commit(txn_id, &self.shards, None),
            Step::Deciding(false) => two_phase::withdraw(txn_id),
            Step::Telling(is_committed) => two_phase::finish(txn_id, slot, is_committed),
        };
        task(ctx, id, shard, command)
    }
}

fn task(ctx: &Context, id: u64, shard: usize, command: Command) -> Task {
    // Verdicts that other logs are to get, and all answers, have waited for the disk.
    Task { follows: DURABLE, ..ctx.own_task(Origin::Delivery { id, shard }, command) }
}
