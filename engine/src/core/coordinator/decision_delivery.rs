//! The second phase of two-phase commit: delivery of decisions to participants, and recovery of
//! in-doubt transactions. No client waits for these.
//!
//! A coordinator tells each outcome, and then has the decision forgotten. Where it fails to, the
//! leaders do: a participant asks the deciding bucket, which aborts what it has not committed, and
//! much later that bucket tells the participants of its commits once more.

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
/// Transactions that are recovered at once; the others follow with the next look.
const RECOVERED_MAX: usize = 4096;
/// Decisions that one entry drops.
const FORGOTTEN_MAX: usize = 1024;

/// The bits of a coordinator's name that are those of its node's id.
pub(super) const NODE_BITS: u64 = 0xFFF;

/// The id of commands whose answers do not matter.
const UNANSWERED: u64 = 0;

#[derive(Debug)]
struct Delivery {
    txn_id: TransactionId,
    /// `None` while the deciding bucket is asked.
    is_committed: Option<bool>,
    /// A slot of each shard that is to be told.
    shards: Vec<SlotId>,
    unanswered: usize,
    /// The flags with which to forget the decision in the end, if these are all participants and
    /// none has failed.
    forgets: Option<u8>,
    deadline: u64,
}

#[derive(Debug, Default)]
pub(super) struct DecisionDelivery {
    next_id: u64,
    open: BTreeMap<u64, Delivery>,
    /// Decisions to drop with the next tick, and the flags for that.
    finished: Vec<(TransactionId, u8)>,
    /// Each group's applied index at the last look at its prepares, and at its decisions.
    seen: SortedMap<GroupId, [LogIndex; 2]>,
    /// The transactions of `open` that this core has committed.
    commits: BTreeSet<TransactionId>,
    tasks: Vec<Task>,
}

impl DecisionDelivery {
    pub(super) fn take_tasks(&mut self) -> Vec<Task> {
        mem::take(&mut self.tasks)
    }

    pub(super) const fn commits(&self) -> &BTreeSet<TransactionId> {
        &self.commits
    }

    /// Tells all participants of a commit.
    pub(super) fn commit(&mut self, ctx: &Context, txn_id: TransactionId, shards: Vec<SlotId>) {
        self.commits.extend((!shards.is_empty()).then_some(txn_id));
        self.begin(ctx, txn_id, Some(true), shards, Some(0));
    }

    pub(super) fn abort(&mut self, ctx: &Context, txn_id: TransactionId, shards: Vec<SlotId>) {
        self.begin(ctx, txn_id, Some(false), shards, None);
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

    fn begin(
        &mut self,
        ctx: &Context,
        txn_id: TransactionId,
        is_committed: Option<bool>,
        shards: Vec<SlotId>,
        mut forgets: Option<u8>,
    ) {
        if shards.is_empty() || planted(Bug::DecisionForgottenEarly) {
            self.finished.extend(forgets.take().map(|flags| (txn_id, flags)));
        }
        if shards.is_empty() {
            return;
        }
        self.next_id += 1;
        let (id, unanswered, deadline) = (self.next_id, shards.len(), ctx.deadline());
        let delivery = Delivery { txn_id, is_committed, shards, unanswered, forgets, deadline };
        self.tasks.extend((0..unanswered).map(|shard| delivery.task(ctx, id, shard)));
        self.open.insert(id, delivery);
    }

    pub(super) fn answered(&mut self, ctx: &Context, id: u64, shard: usize, outcome: TaskOutcome) {
        let Some(delivery) = self.open.get_mut(&id) else { return };
        // Both may be sent any number of times.
        let goes_on = match outcome {
            _ if outcome.is_unknown() && ctx.ticks < delivery.deadline => true,
            TaskOutcome::Done(reply) if delivery.is_committed.is_none() => {
                let verdict = Verdict::parse(reply).ok();
                delivery.is_committed = verdict.map(|verdict| verdict == Verdict::Committed);
                delivery.is_committed.is_some()
            }
            TaskOutcome::Done(Reply::Status("OK")) => false,
            _ => {
                delivery.forgets = None;
                false
            }
        };
        if goes_on {
            return self.tasks.push(delivery.task(ctx, id, shard));
        }
        delivery.unanswered -= 1;
        if delivery.unanswered == 0 {
            self.finished.extend(delivery.forgets.map(|flags| (delivery.txn_id, flags)));
            self.commits.remove(&delivery.txn_id);
            self.open.remove(&id);
        }
    }

    /// Drops the decisions that are finished, with one entry for each shard.
    pub(super) fn tick(&mut self, ctx: &Context) {
        let mut shards: SortedMap<_, Vec<TransactionId>> = SortedMap::new();
        for (txn_id, flags) in self.finished.drain(..) {
            let group = ctx.config.map.group_of_slot(txn_id.decider);
            shards.get_or_default((group, flags)).push(txn_id);
        }
        for (&(_, flags), txn_ids) in shards.iter() {
            let commands = txn_ids.chunks(FORGOTTEN_MAX).map(|it| two_phase::forget(it, flags));
            self.tasks.extend(commands.map(|command| task(ctx, UNANSWERED, 0, command)));
        }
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
        let slot = ctx.config.map.first_slot(id);
        for &txn_id in overdue.take(room).collect::<SortedSet<_>>().iter() {
            let is_committed = planted(Bug::ParticipantAbortsAlone).then_some(false);
            self.begin(ctx, txn_id, is_committed, vec![slot], None);
        }
        let decided = tables().flat_map(|table| table.decided());
        for (&txn_id, it) in decided.filter(|(_, it)| Some(it.index) <= decided_by).take(room) {
            self.begin(ctx, txn_id, Some(true), it.participants.clone(), Some(UNACKNOWLEDGED));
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
            .collect();
        let slot = config.map.first_slot(id);
        for asked in self.open.values().filter(|it| it.shards.first() == Some(&slot)) {
            orphans.remove(&asked.txn_id);
        }
        for txn_id in orphans.into_iter().take(RECOVERED_MAX.saturating_sub(self.open.len())) {
            self.begin(ctx, txn_id, None, vec![slot], None);
            ctx.counters.transactions_recovered += 1;
        }
    }
}

impl Delivery {
    fn task(&self, ctx: &Context, id: u64, shard: usize) -> Task {
        let command = match self.is_committed {
            Some(is_committed) => two_phase::finish(self.txn_id, self.shards[shard], is_committed),
            None => two_phase::inquire(self.txn_id),
        };
        task(ctx, id, shard, command)
    }
}

fn task(ctx: &Context, id: u64, shard: usize, command: Command) -> Task {
    // Verdicts that other logs are to get, and all answers, have waited for the disk.
    Task { follows: DURABLE, ..ctx.own_task(Origin::Delivery { id, shard }, command) }
}
