//! The state that all attempts of a core share.

use std::collections::VecDeque;

use coracle_raft::GroupId;

use crate::command::encoding::Op;
use crate::command::transaction_id::TransactionId;
use crate::core::context::Context;
use crate::core::coordinator::batching::is_slow;
use crate::core::coordinator::decision_delivery::DecisionDelivery;
use crate::core::coordinator::delegation::Delegations;
use crate::core::coordinator::lock_pacing::LockPacing;
use crate::core::coordinator::queued::Queued;
use crate::core::coordinator::script_notes::{Note, ScriptNotes};
use crate::sorted::SortedMap;
use crate::store::stable_hash;
use crate::{Job, NodeQuery, Publication, SlotId, Token};

#[derive(Debug, Default)]
pub(super) struct Shared {
    pub(super) lock_pacing: LockPacing,
    /// Distinguishes its transaction ids from those of other cores, and from those before a
    /// restart.
    pub(super) name: u64,
    /// The highest number of a transaction id that it has used, or knows to be refused.
    pub(super) txn_number: u64,
    /// The next microsecond that no script has been told.
    pub(super) next_time_us: u64,
    /// Bytes that the other attempts have fetched.
    pub(super) fetched_bytes: usize,
    /// Shards that are fetched from this node's replica, as a collection was too large to be sent.
    /// Each with the tick at which its leader is tried again.
    pub(super) local_until: SortedMap<GroupId, u64>,
    pub(super) decisions: DecisionDelivery,
    pub(super) delegations: Delegations,
    /// That of the driver's [`ShortScripts`](crate::ShortScripts).
    pub(super) users_version: u64,
    pub(super) notes: ScriptNotes,
    /// The attempts whose next pass is to run on the core.
    pub(super) short_passes: VecDeque<u64>,
    /// They have used up their time in this drain.
    pub(super) is_late: bool,
    pub(super) jobs: Vec<Job>,
    pub(super) node_queries: Vec<NodeQuery>,
    pub(super) publications: Vec<(Token, (usize, Publication))>,
    pub(super) script_reads: Vec<(Token, Vec<Box<[u8]>>)>,
}

impl Shared {
    pub(super) fn new_id(&mut self, decider: SlotId, ctx: &Context) -> TransactionId {
        self.txn_number = (self.txn_number + 1).max(ctx.clocks.wall().saturating_mul(1000));
        TransactionId { number: self.txn_number, coordinator: self.name, decider }
    }

    /// The first of `count` microseconds for `TIME`. Scripts use them as unique names, so a core
    /// repeats none, and begins at a random place in each millisecond, but not before `least_us`.
    pub(super) fn time_us(&mut self, wall: u64, least_us: u64, count: u64) -> u64 {
        let now = wall * 1000 + stable_hash(&self.txn_number.to_le_bytes(), self.name) % 500;
        let now = now.max(least_us);
        let was_set_back = self.next_time_us > now + 1_000_000;
        let first = if was_set_back { now } else { now.max(self.next_time_us) };
        self.next_time_us = first + count;
        first
    }

    /// Whether a command is to be handed out as a job.
    pub(super) fn needs_thread(&self, queued: &Queued, ctx: &Context) -> bool {
        let command = &queued.task.command;
        is_slow(command)
            && (queued.needs_thread
                || command.view().steps().any(|step| step.op.is_slow() && step.op != Op::Script)
                || self.notes.has(command, Note::NeedsThread, ctx))
    }
}
