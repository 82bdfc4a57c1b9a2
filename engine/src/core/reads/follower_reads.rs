//! The exchange by which followers confirm their reads (`docs/internals/reads.md`).
//!
//! With each round a core asks the leaders for the commit indexes of all groups that it has reads
//! for. The questions and answers are signals, so each core gets one message, and no group needs a
//! turn for them.

use coracle_raft::{GroupId, LogIndex, NodeId, Term};

use crate::command::encoding::Op;
use crate::core::context::Context;
use crate::request::{Origin, Task};
use crate::{CoreAddr, DiskSpace, ReadMode, SlotId, Via};

/// Up to so many replicas, a follower and its leader are a quorum.
const PAIR_IS_QUORUM_MAX: usize = 3;

/// Whether the follower of a group here can confirm a read in one exchange now.
pub(in crate::core) fn is_possible(ctx: &Context, id: GroupId) -> bool {
    let leader = ctx.groups.get(id).and_then(|group| group.leader_for_read(ctx.ticks));
    // It would wait for entries that it drops.
    ctx.space < DiskSpace::Out
        && leader.is_some_and(|node| ctx.peers.is_linked(ctx.replica_at(id, node)))
}

/// The other core of this node whose replica of a group is likely to confirm reads by itself.
#[inline]
pub(in crate::core) fn reading_sibling(ctx: &Context, id: GroupId) -> Option<CoreAddr> {
    let (map, me) = (&ctx.config.map, ctx.config.addr);
    Some(ctx.replica_at(id, me.node)).filter(|&sibling| {
        sibling != me && ctx.is_desired(id) && map.replicas(id).count() <= PAIR_IS_QUORUM_MAX
    })
}

/// Whether a read is to be tried that way. One that has come back is not.
pub(in crate::core) fn is_wanted(task: &Task) -> bool {
    let (command, op) = (&task.command, task.command.op());
    let is_for_here = match task.origin {
        Origin::Client(_) => {
            !task.is_pipelined && (task.via == Via::Plain || task.read_mode == ReadMode::AnyReplica)
        }
        Origin::Batch { .. } | Origin::Step { .. } => true,
        // A local fetch has no other way, and so waits for locks here.
        Origin::Coordinated { .. } => op == Op::Fetch && !command.is_local_fetch(),
        _ => task.is_for_follower,
    };
    is_for_here && task.hops == 0 && command.slot() != SlotId::CONTROLLER && op != Op::Backup
}

/// Starts such a read.
pub(in crate::core) fn read(ctx: &mut Context, id: GroupId, task: Task) {
    let (round, ticks) = (ctx.read_rounds.ask_leader(id), patience_ticks(ctx));
    ctx.groups.change_reads(id, |group| group.read_as_follower(task, round, ticks));
    ctx.groups.wake(id);
}

/// Ticks after which a read goes the usual way. A heartbeat interval is longer than a round trip.
pub(super) fn patience_ticks(ctx: &Context) -> u8 {
    u8::try_from(ctx.config.heartbeat_ticks + 1).unwrap_or(u8::MAX)
}

/// Takes a leader's answer, a [`Signal::Index`](crate::Signal::Index).
pub(in crate::core) fn take_index(
    ctx: &mut Context,
    id: GroupId,
    leader: (NodeId, Term),
    (round, index, time): (u64, LogIndex, u64),
) {
    let Context { groups, read_rounds, clocks, out, ticks, .. } = ctx;
    read_rounds.note_answer(round);
    if !groups.contains(id) || !read_rounds.is_sent(round) {
        return;
    }
    groups.change_reads(id, |group| {
        if group.read_index_arrived(leader, (round, index, time), clocks) {
            read_rounds.asks.note_index(id, round, index);
        } else {
            group.pause_follower_reads(*ticks);
            group.give_up_follower_reads(out);
        }
    });
    if groups[id].has_reads_for_turn() || groups[id].has_unapplied() {
        groups.mark(id);
    }
}
