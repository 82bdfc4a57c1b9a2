//! The exchange by which followers confirm their reads (`docs/internals/reads.md`).
//!
//! With each round a core asks the leaders for the commit indexes of all groups that it has reads
//! for. The questions and answers are signals, so each node gets one message, and no group needs a
//! turn for them.

use coracle_raft::{GroupId, LogIndex, NodeId};

use crate::api::signal::ReadSignal;
use crate::command::encoding::Op;
use crate::core::context::Context;
use crate::core::groups::Groups;
use crate::group::signal_queue::SignalQueue;
use crate::planted::{Bug, planted};
use crate::request::{Origin, Task};
use crate::{FeatureLevel, ReadMode, SlotId, Via};

/// The questions of one core to the leaders of its groups.
#[derive(Debug)]
pub(in crate::core) struct Asks {
    /// The groups to ask about in the next round.
    due: Vec<GroupId>,
    /// By the number of the group.
    by_group: Vec<Asked>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Asked {
    is_due: bool,
    /// The newest round that was answered, and its read index.
    round: u64,
    index: LogIndex,
}

impl Asks {
    pub(super) fn new(group_count: u32) -> Self {
        Self { due: Vec::new(), by_group: vec![Asked::default(); group_count as usize] }
    }

    pub(super) fn add(&mut self, id: GroupId) {
        if !std::mem::replace(&mut self.by_group[id.get() as usize].is_due, true) {
            self.due.push(id);
        }
    }

    /// The read index for reads that wait for `round`, if it has arrived.
    pub(super) fn index(&self, id: GroupId, round: u64) -> Option<LogIndex> {
        let asked = self.by_group[id.get() as usize];
        (asked.round >= round).then_some(asked.index)
    }

    /// Looks at each replica once more: it must be in the leader's term after its reads arrived.
    /// Returns whether a leader was asked.
    pub(super) fn send(&mut self, round: u64, groups: &Groups, signals: &mut SignalQueue) -> bool {
        let mut has_asked = false;
        for id in self.due.drain(..) {
            self.by_group[id.get() as usize].is_due = false;
            let Some(group) = groups.get(id) else { continue };
            let ask = ReadSignal::Ask(id, group.raft.term(), round);
            if planted(Bug::FollowerAsksOldLeader) {
                group.members().into_iter().for_each(|node| signals.push_read(node, ask));
            } else if let Some(leader) = group.leader_to_ask() {
                signals.push_read(leader, ask);
                has_asked = true;
            }
        }
        has_asked
    }
}

/// Whether the follower of a group here can confirm a read in one exchange now.
pub(in crate::core) fn is_possible(ctx: &Context, id: GroupId) -> bool {
    let leader = ctx.groups.get(id).and_then(|group| group.leader_for_read(ctx.ticks));
    ctx.config.map.level() >= FeatureLevel::V5
        && leader.is_some_and(|node| ctx.peers.is_linked(ctx.peer_core(node)))
}

/// Whether a read is to be tried that way. One that has come back is not.
pub(in crate::core) fn is_wanted(task: &Task) -> bool {
    let (command, op) = (&task.command, task.command.op());
    let is_for_here = match task.origin {
        Origin::Client(_) => {
            !task.follows && (task.via == Via::Plain || task.read_mode == ReadMode::AnyReplica)
        }
        Origin::Batch { .. } | Origin::Step { .. } => true,
        // A local fetch has no other way, and so waits for locks here.
        Origin::Coordinated { .. } => {
            op == Op::Fetch && !command.asks_for_log_time() && !command.is_local_fetch()
        }
        _ => false,
    };
    is_for_here && task.hops == 0 && command.slot() != SlotId::CONTROLLER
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

pub(in crate::core) fn take_signal(ctx: &mut Context, from: NodeId, signal: ReadSignal) {
    match signal {
        ReadSignal::Ask(id, term, round) => {
            let found =
                ctx.groups.get(id).and_then(|it| it.read_index_for(from, term, &ctx.clocks));
            let (index, time) = found.unwrap_or_default();
            ctx.outgoing.signals().push_read(from, ReadSignal::Index(id, term, round, index, time));
        }
        ReadSignal::Index(id, term, round, index, time) => {
            let Context { groups, read_rounds, clocks, out, ticks, .. } = ctx;
            read_rounds.note_answer(round);
            let is_awaited = groups.contains(id) && read_rounds.is_sent(round);
            if !is_awaited || (index == LogIndex::ZERO && planted(Bug::FollowerAsksOldLeader)) {
                return;
            }
            let asked = &mut read_rounds.asks.by_group[id.get() as usize];
            groups.change_reads(id, |group| {
                if !group.read_index_arrived((from, term), (round, index, time), clocks) {
                    group.pause_follower_reads(*ticks);
                    group.give_up_follower_reads(out);
                } else if round > asked.round {
                    (asked.round, asked.index) = (round, index);
                }
            });
            if groups[id].has_reads_for_turn() || groups[id].has_unapplied() {
                groups.mark(id);
            }
        }
    }
}
