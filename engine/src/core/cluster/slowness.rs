//! Cores ask each other how they are doing, and a slow one gives up its leaderships.
//! [`crate::core::delays`] has the measure.

use coracle_raft::{GroupId, NodeId};

use crate::CoreAddr;
use crate::core::Core;
use crate::core::context::Context;
use crate::core::control::message::{Control, send_control};
use crate::core::leaders::leadership;
use crate::planted::{Bug, planted};

impl Core {
    /// Whether a core of a node that shares groups with this one, or this one itself, is much
    /// slower than those of the other nodes, by its CPU, its disk or its network. Such a core leads
    /// nothing that another one can lead.
    pub fn is_slow(&self, node: NodeId) -> bool {
        self.ctx.config.map.cores_of(node).any(|at| self.ctx.is_slow(at))
    }

    /// Whether writes of this core's log keep taking a quarter of a second or more.
    pub fn has_slow_disk(&self) -> bool {
        self.ctx.delays.has_slow_disk()
    }

    /// Says whether this core gets and uses much CPU time. Late answers then come from its load,
    /// which the next leader would have too, so they do not make it slow. Default: false.
    pub const fn set_busy(&mut self, is_busy: bool) {
        self.ctx.delays.own.is_busy = is_busy;
    }
}

/// Called once per heartbeat interval.
pub(in crate::core) fn tick_slowness(ctx: &mut Context) {
    let (now, config) = (ctx.clocks.boot_ms(), &ctx.config);
    ctx.delays.own.has_replicas = ctx.groups.shards().next().is_some();
    ctx.delays.sample(now, config.heartbeat_ticks.into(), |node| config.map.node(node).is_some());
    let threshold_ms = ctx.delays.threshold_ms(now);
    for to in ctx.peer_cores() {
        if ctx.peers.is_linked(to) && ctx.delays.ask(to, now) {
            let finds_slow = ctx.delays.finds_slow(to, threshold_ms);
            send_control(ctx, to, &Control::ConditionWanted { sent_ms: now, finds_slow });
        }
    }
    shed_if_slow(ctx);
}

/// Answers a peer's request.
pub(super) fn tell_condition(ctx: &mut Context, to: CoreAddr, sent_ms: u64, finds_slow: bool) {
    let was_slow = ctx.delays.own.is_slow;
    ctx.delays.note_opinion(to, finds_slow, ctx.clocks.boot_ms());
    send_control(ctx, to, &Control::Condition { sent_ms, condition: ctx.delays.own });
    // A core that is starved of CPU time has few ticks.
    if !was_slow {
        shed_if_slow(ctx);
    }
}

/// Lets the timeouts of a group follow the disks of its voters.
#[inline]
pub(in crate::core) fn allow_for_disks(ctx: &mut Context, id: GroupId) {
    let raft = &mut ctx.groups[id].raft;
    let at = |&node| ctx.config.map.replica_at(id, node);
    let voters = || raft.membership().voters.iter().map(at).collect();
    let ticks = ctx.delays.write_ticks(voters, ctx.clocks.boot_ms());
    raft.set_write_ticks(ticks);
}

fn shed_if_slow(ctx: &mut Context) {
    if ctx.delays.own.is_slow && !planted(Bug::SlowNodeLeads) {
        ctx.groups.ids().into_iter().for_each(|id| leadership::shed_to_faster(ctx, id));
    }
}
