//! Finds the shards that are *stuck*: commands wait there for something that does not advance
//! (`docs/operations/status.md`).
//!
//! Each wait is judged by the core that can see its progress. A leader sees its log and its locks.
//! It cannot tell whether the owner of its barrier computes or hangs, so the owner's core does.

use std::collections::BTreeMap;

use coracle_raft::{GroupId, LogIndex};

use crate::command::transaction_id::TransactionId;
use crate::core::context::Context;
use crate::core::outages::has_leader;
use crate::group::Group;

/// A shard is stuck after so many election timeouts, or deadlines of a command if they are longer.
/// Both are 5 s by default. A failover, and the recovery of a lost coordinator's locks, take less.
const ELECTION_TIMEOUTS: u64 = 10;
const DEADLINES: u64 = 2;

/// Why a shard is stuck.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stall {
    /// Its leader, on this core, has entries that are not committed or not applied.
    Log,
    /// Its leader, on this core, keeps the locks of a transaction on which nobody works.
    Locks,
    /// A command of this core keeps the writes of others at barriers, and waits for this shard.
    Barrier,
}

/// What commands wait for, and how far it has come. So any progress makes it another obstacle.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Obstacle {
    /// The entry after this one.
    Entry(LogIndex),
    /// A transaction without an outcome, which its coordinator does not renew.
    Undecided(TransactionId),
    /// A transaction with an outcome, and its next piece.
    Piece(TransactionId, u32),
    /// An attempt under a hold, and the tick of its last request.
    Holder(u64, u64),
}

/// The obstacles of the last look, each with the tick at which it was first seen.
#[derive(Debug, Default)]
pub(super) struct Stalls(BTreeMap<(GroupId, Obstacle), u64>);

impl Stalls {
    /// The groups whose obstacles have stayed for too long.
    pub(super) fn stuck(&self, ctx: &Context) -> impl Iterator<Item = (GroupId, Stall)> {
        let config = &ctx.config;
        let patience = (ELECTION_TIMEOUTS * u64::from(config.election_timeout_ticks))
            .max(DEADLINES * u64::from(config.forward_timeout_ticks));
        let old = self.0.iter().filter(move |&(_, since)| ctx.ticks - since >= patience);
        old.map(|(&(group, obstacle), _)| match obstacle {
            Obstacle::Entry(_) => (group, Stall::Log),
            Obstacle::Undecided(_) | Obstacle::Piece(..) => (group, Stall::Locks),
            Obstacle::Holder(..) => (group, Stall::Barrier),
        })
    }

    /// Looks at what is waited for now. `groups` must have all that are led here, and
    /// `holders` are the coordinator's attempts that wait under a hold.
    pub(super) fn look(
        &mut self,
        ctx: &Context,
        groups: &[GroupId],
        holders: impl Iterator<Item = (GroupId, u64, u64)>,
    ) {
        let led = groups.iter().filter_map(|&id| ctx.groups.get(id)).filter(|it| it.leads());
        let of_leaders = led.flat_map(|group| obstacles(group, ctx).map(|it| (group.id, it)));
        let of_holders = holders.map(|(group, id, at)| (group, Obstacle::Holder(id, at)));
        let dated = |found| (found, self.0.get(&found).copied().unwrap_or(ctx.ticks));
        self.0 = of_leaders.chain(of_holders).map(dated).collect();
    }
}

fn obstacles(group: &Group, ctx: &Context) -> impl Iterator<Item = Obstacle> {
    let settled = group.settled();
    let entry = (settled < group.raft.last_index()).then_some(Obstacle::Entry(settled));
    let piece = group.has_pieces_to_finish().then(|| group.next_piece(|_| 0)).flatten();
    let buckets = group.store.buckets().iter().take_while(|_| group.has_locks());
    let open = buckets.flat_map(|bucket| bucket.transactions().open()).map(|(txn_id, _)| txn_id);
    // A deciding shard without a leader is reported as that.
    let undecided = open.filter(|&txn_id| {
        !group.is_renewed(txn_id, ctx.ticks)
            && has_leader(ctx, ctx.config.map.group_of_slot(txn_id.decider))
    });
    let piece = piece.map(|(txn_id, number)| Obstacle::Piece(txn_id, number));
    entry.into_iter().chain(piece).chain(undecided.map(Obstacle::Undecided))
}
