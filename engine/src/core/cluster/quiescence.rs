//! Groups with nothing to do are quiescent: they get no ticks, and send no heartbeats of their own.
//!
//! Once per heartbeat interval a core lists its quiescent leaders to their followers, and pings the
//! peer cores. A follower wakes when its group is missing from the lists, in time for its usual
//! election timeout. Leaders wake when a core starts or stops answering pings, and then check their
//! quorums as usual. Anything else that happens to a group wakes it too. The lists are complete
//! each time, so a lost message or a restart leaves no group asleep without a leader.

use coracle_raft::{GroupId, LogIndex, NodeId, Term};

use crate::CoreAddr;
use crate::api::signal::Signal;
use crate::core::Core;
use crate::core::context::Context;
use crate::core::groups::Activity;
use crate::core::leaders::members;
use crate::core::lookahead::Lookahead;
use crate::core::reads::{follower_reads, leases};
use crate::group::Group;

impl Core {
    /// Handles the coalesced signals of another core.
    pub(in crate::core) fn signals(&mut self, from: CoreAddr, bytes: &[u8]) {
        let me = self.ctx.config.addr;
        if !self.ctx.is_peer_core(from) {
            self.ctx.counters.ignored_messages += 1;
            return;
        }
        let mut coming = Signal::all(bytes).map(Signal::stepped_group);
        let first = [coming.next().flatten(), coming.next().flatten()];
        let mut ahead = Lookahead::new(&self.ctx.groups, first);
        for signal in Signal::all(bytes) {
            ahead.advance(&self.ctx.groups, coming.next().flatten());
            if !take_signal(&mut self.ctx, from, signal)
                && let Some((group, message)) = signal.to_message(from.node, me.node)
            {
                self.step(group, message);
            }
        }
        self.ctx.read_rounds.confirm(&mut self.ctx.groups);
        self.advance_shares();
    }
}

/// Quiesces idle leaders, wakes groups and pings other nodes; called once per heartbeat interval.
pub(in crate::core) fn tick_quiescence(ctx: &mut Context) {
    let (timeout, interval) = (ctx.config.election_timeout_ticks, ctx.config.heartbeat_ticks);
    let (now, interval) = (ctx.ticks, u64::from(interval));
    let patience = (u64::from(timeout) / 2).max(interval);
    let peer_cores = ctx.peer_cores();
    let has_changed = ctx.peers.update_answering(&peer_cores, now.saturating_sub(patience));
    let mut leads = false;
    for id in ctx.groups.ids() {
        match *ctx.groups.activity(id) {
            Activity::Follows { heard, .. } if now - heard + interval >= timeout.into() => {
                ctx.groups.mark(id);
            }
            Activity::Leads { .. } if has_changed => ctx.groups.mark(id),
            // A heartbeat has told the followers what is committed by then.
            Activity::Awake { since } if now - since > 2 * interval => quiesce_leader(ctx, id),
            _ => {}
        }
        match ctx.groups.activity(id) {
            Activity::Leads { term, followers } => {
                leads = true;
                for &to in followers {
                    ctx.outgoing
                        .signal(ctx.config.map.replica_at(id, to), Signal::Quiescent(id, *term));
                }
            }
            Activity::Awake { .. } => leads |= ctx.groups.are_led(id),
            Activity::Follows { .. } => {}
        }
    }
    for &to in peer_cores.iter().filter(|_| leads) {
        ctx.outgoing.signal(to, Signal::Ping);
    }
}

fn quiesce_leader(ctx: &mut Context, id: GroupId) {
    let group = &ctx.groups[id];
    if may_quiesce(ctx, group) {
        let followers = group.raft.progress().map(|(node, _)| node).collect();
        ctx.groups.quiesce(id, Activity::Leads { term: group.raft.term(), followers });
    }
}

/// Whether a leader has a quorum, and has nothing to send to the followers that answer.
fn may_quiesce(ctx: &Context, group: &Group) -> bool {
    let raft = &group.raft;
    let answers = |node| ctx.peers.is_answering(ctx.replica_at(group.id, node));
    let answering = || raft.progress().filter(|&(node, _)| answers(node));
    group.shared_time(&ctx.clocks).is_some()
        && group.is_idle()
        && members::has_desired_members(ctx, group)
        && !members::must_change_members(ctx, group)
        && 2 * (answering().count() + 1) > raft.membership().voters.len()
        && answering().all(|(_, progress)| progress.matched == raft.last_index())
}

/// Returns false if the signal has to go the way of any message of consensus.
fn take_signal(ctx: &mut Context, from: CoreAddr, signal: Signal) -> bool {
    let answer = match signal {
        Signal::Heartbeat(id, term, commit, round) => {
            if !take_heartbeat(ctx, id, from.node, term, commit, round) {
                return false;
            }
            Some(Signal::Echo(id, term, round))
        }
        Signal::Echo(..) | Signal::Accepted(..) => return false,
        Signal::Quiescent(id, term) => {
            (!quiesce_follower(ctx, id, from.node, term)).then_some(Signal::Wake(id))
        }
        Signal::Wake(id) => {
            ctx.groups.wake(id);
            None
        }
        Signal::Round(round, epoch) => {
            ctx.read_rounds.answer(from, (round, epoch), &ctx.groups, ctx.outgoing.signals());
            None
        }
        Signal::Epoch(round, epoch) => {
            ctx.read_rounds.on_epoch(from, round, epoch);
            None
        }
        Signal::Follows(id, term, epoch) => {
            ctx.read_rounds.on_follows(from, id, term, epoch);
            None
        }
        Signal::Lease(round, at) => {
            leases::promise(ctx, from).then(|| Signal::Promise(round, at, ctx.read_rounds.epoch()))
        }
        Signal::Promise(round, at, epoch) => {
            if let Some(now) = ctx.lease_clock() {
                ctx.read_rounds.on_promise(from, (round, at), epoch, now);
            }
            None
        }
        Signal::Ask(id, term, round) => {
            let found =
                ctx.groups.get(id).and_then(|it| it.read_index_for(from.node, term, &ctx.clocks));
            let (index, time) = found.unwrap_or_default();
            Some(Signal::Index(id, term, round, index, time))
        }
        Signal::Index(id, term, round, index, time) => {
            follower_reads::take_index(ctx, id, (from.node, term), (round, index, time));
            None
        }
        Signal::Ping => Some(Signal::Pong),
        Signal::Pong => {
            ctx.peers.note_pong(from, ctx.ticks);
            None
        }
    };
    if let Some(answer) = answer {
        ctx.outgoing.signal(from, answer);
    }
    true
}

/// Most heartbeats change nothing, and need no turn of their group.
fn take_heartbeat(
    ctx: &mut Context,
    id: GroupId,
    from: NodeId,
    term: Term,
    commit: LogIndex,
    round: u64,
) -> bool {
    ctx.groups.wake(id);
    let Some(group) = ctx.groups.get_mut(id) else { return false };
    let is_news = commit > group.raft.commit();
    let is_taken = group.raft.take_heartbeat(from, term, commit, round);
    if is_news {
        ctx.groups.mark(id);
    }
    is_taken
}

/// Returns whether the replica here needs nothing else of its leader.
fn quiesce_follower(ctx: &mut Context, id: GroupId, leader: NodeId, term: Term) -> bool {
    if ctx.groups.renew_quiescence(id, leader, term) {
        return true;
    }
    if !take_heartbeat(ctx, id, leader, term, LogIndex::ZERO, 0) {
        return false;
    }
    let group = &ctx.groups[id];
    let has_all = group.raft.commit() == group.raft.last_index();
    if group.is_idle() {
        ctx.groups.quiesce(id, Activity::Follows { leader, term, heard: ctx.ticks });
    }
    has_all
}
