//! Commands on keys of several buckets, and scripts: the core that receives one coordinates it
//! (`docs/internals/transactions.md`).
//!
//! | file | what it holds |
//! |---|---|
//! | `plan` | which keys a command needs of each shard |
//! | `transaction` | one command, from its first fetch to its reply |
//! | `decision_delivery` | outcomes on their way to participants, also those of lost coordinators |
//!
//! Nothing here is durable, and what it asks of shards finds its way like any other command.

mod decision_delivery;
mod plan;
mod transaction;

use std::collections::BTreeMap;
use std::mem;

use coracle_raft::GroupId;

use self::decision_delivery::DecisionDelivery;
use self::plan::Plan;
use self::transaction::{Transaction, Work};
use crate::command::encoding::{CommandView, Op};
use crate::command::properties::Cost;
use crate::core::Core;
use crate::core::requests::admission;
use crate::request::{Task, TaskOutcome, cross_slot, overloaded, refused};
use crate::{CoreAddr, FeatureLevel, Job, JobDone, ReadMode, Via};

/// The transactions that one core coordinates.
#[derive(Debug)]
pub(super) struct Coordinator {
    /// Distinguishes its transaction ids from those of other cores, and from those before a
    /// restart.
    name: u64,
    /// The highest number of a transaction id that it has used, or knows to be refused.
    txn_number: u64,
    next_id: u64,
    transactions: BTreeMap<u64, Transaction>,
    /// Bytes of all transactions.
    bytes: usize,
    /// Transactions that wait for the next tick.
    resting: Vec<u64>,
    decisions: DecisionDelivery,
    pub(super) jobs: Vec<Job>,
}

impl Coordinator {
    pub(super) fn new(name: u64) -> Self {
        Self {
            name,
            txn_number: 0,
            next_id: 0,
            transactions: BTreeMap::new(),
            bytes: 0,
            resting: Vec::new(),
            decisions: DecisionDelivery::default(),
            jobs: Vec::new(),
        }
    }
}

impl Core {
    /// Takes a client's command that no bucket can execute alone.
    pub(super) fn coordinate(&mut self, task: Task) {
        if let Some(refusal) = self.coordination_refusal(&task) {
            return self.ctx.refuse(&task, refusal);
        }
        let plan = match Plan::of(&task.command, &self.ctx.config.map) {
            Ok(plan) => plan,
            Err(refusal) => return self.ctx.refuse(&task, refusal),
        };
        if let Some(to) = plan.shards.first().and_then(|it| self.redirection(it.group, &task)) {
            return self.redirect(to, &task);
        }
        let coordinator = &mut self.coordinator;
        coordinator.next_id += 1;
        let id = coordinator.next_id;
        let transaction = Transaction::new(id, task, plan);
        coordinator.bytes += transaction.bytes();
        coordinator.transactions.insert(id, transaction);
        self.advance_transaction(id, Transaction::resume);
    }

    fn coordination_refusal(&mut self, task: &Task) -> Option<TaskOutcome> {
        let (ctx, command) = (&mut self.ctx, &task.command);
        if task.via == Via::Core && ctx.spans_buckets(command) {
            return Some(cross_slot());
        }
        // A new cluster is about to have its configuration, and the command waits for that.
        if ctx.config.map.level() < FeatureLevel::V1 && ctx.peers.has_node_below(FeatureLevel::V1) {
            return Some(if command.needs_coordinator() {
                transaction::not_upgraded()
            } else {
                cross_slot()
            });
        }
        let limit = ctx.config.inflight_bytes_max;
        if self.coordinator.bytes > limit {
            ctx.counters.refused_overload += 1;
            return Some(overloaded("bytes of transactions and scripts", limit));
        }
        // Sessions save maps, which `LCS` answers with, from level 3 on.
        let saves_maps = ctx.config.map.level() >= FeatureLevel::V3;
        let unsaved = |step: CommandView<'_>| match (step.op, step.op.properties().cost) {
            (Op::Script, _) => Some("a script"),
            (_, Cost::Quadratic) if !saves_maps => Some("LCS below feature level 3"),
            _ => None,
        };
        if command.has_tag()
            && let Some(what) = command.view().steps().find_map(unsaved)
        {
            return Some(refused(format!(
                "SESSIONCOMMAND a session cannot save the reply of {what}; send the transaction \
                 without KV.ONCE"
            )));
        }
        admission::coordinated_refusal(ctx, command)
    }

    /// Where a cluster client is sent with a command on one bucket.
    fn redirection(&self, group: GroupId, task: &Task) -> Option<CoreAddr> {
        let reads_anywhere =
            || task.read_mode == ReadMode::AnyReplica && !task.command.view().may_write();
        if task.via == Via::Plain || reads_anywhere() {
            return None;
        }
        let (node, core) = (self.ctx.current_leader(group)?, self.ctx.config.map.core_of(group));
        Some(CoreAddr { node, core }).filter(|&to| to != self.ctx.config.addr)
    }

    pub(super) fn shard_answered(&mut self, id: u64, shard: usize, outcome: TaskOutcome) {
        self.advance_transaction(id, |transaction, work| {
            transaction.answered(shard, outcome, work);
        });
    }

    pub(super) fn job_done(&mut self, JobDone { id, evaluation }: JobDone) {
        self.advance_transaction(id, |transaction, work| transaction.evaluated(evaluation, work));
    }

    pub(super) fn delivery_answered(&mut self, id: u64, shard: usize, outcome: TaskOutcome) {
        self.coordinator.decisions.answered(&self.ctx, id, shard, outcome);
        self.send_decisions();
    }

    /// Resolves the in-doubt transactions of a group here, whose coordinators may have failed.
    pub(super) fn recover_transactions(&mut self, id: GroupId) {
        self.coordinator.decisions.recover(&mut self.ctx, id);
    }

    pub(super) fn tick_coordinator(&mut self) {
        for id in mem::take(&mut self.coordinator.resting) {
            self.advance_transaction(id, Transaction::resume);
        }
        self.coordinator.decisions.tick(&self.ctx);
        self.send_decisions();
    }

    /// Lets a transaction take its next step, and sends what it asks of shards.
    fn advance_transaction(&mut self, id: u64, step: impl FnOnce(&mut Transaction, &mut Work<'_>)) {
        let Some(mut transaction) = self.coordinator.transactions.remove(&id) else { return };
        self.coordinator.bytes -= transaction.bytes();
        let mut work =
            Work { ctx: &mut self.ctx, shared: &mut self.coordinator, tasks: Vec::new() };
        step(&mut transaction, &mut work);
        let tasks = work.tasks;
        if !transaction.is_over() {
            self.coordinator.bytes += transaction.bytes();
            self.coordinator.transactions.insert(id, transaction);
        }
        // The next attempt is to find the locks of the last one released.
        self.send_decisions();
        tasks.into_iter().for_each(|task| self.route(task));
    }

    fn send_decisions(&mut self) {
        for task in self.coordinator.decisions.take_tasks() {
            self.route(task);
        }
    }
}
