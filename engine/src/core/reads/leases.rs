//! Lease reads (thesis §6.4.1): a leader needs no round while a quorum promises to elect nobody.
//!
//! A core asks for a promise together with a [read round](crate::core::rounds). The promise covers
//! all groups in which the other core follows it at that moment: for [`PROMISE_MS`] those replicas
//! neither vote nor campaign, whatever becomes of their terms. The leader relies on it for
//! `LEASE_MS` from before it asked. Each side measures on its own boot clock, so offsets do not
//! matter, and neither do ticks, timeouts or pauses.
//!
//! A promise ends early in two ways, and the leader knows of both. It may ask for an election, by a
//! transfer: see [`coracle_raft::Raft::may_use_lease`]. Or the follower loses its disk: then it has
//! no vote until it has asked the leader about the group.

use coracle_raft::{Body, GroupId, Message, NodeId};

use crate::CoreAddr;
use crate::config::PROMISE_MS;
use crate::core::context::Context;
use crate::core::groups::Activity;
use crate::planted::{Bug, planted};

/// Renews leases; called once per tick.
pub(in crate::core) fn tick_leases(ctx: &mut Context) {
    let Some(now) = ctx.lease_clock() else { return };
    ctx.read_rounds.renew_leases(now);
    let wait = if planted(Bug::PromiseForgotten) { 0 } else { PROMISE_MS };
    ctx.promises.inherited.get_or_insert(ctx.clocks.boot_ms() + wait);
}

/// Promises `leader` to elect nobody in the groups that it leads. Returns false if it cannot.
pub(in crate::core) fn promise(ctx: &mut Context, leader: CoreAddr) -> bool {
    if !ctx.config.has_leases || !may_promise(ctx, leader) {
        return false;
    }
    let (now, promises) = (ctx.clocks.boot_ms(), &mut ctx.promises.by_leader);
    promises.retain(|_, until| now < *until);
    promises.insert(leader, now + PROMISE_MS);
    if planted(Bug::PromiseCoversNode) {
        ctx.config
            .map
            .cores_of(leader.node)
            .for_each(|it| _ = promises.insert(it, now + PROMISE_MS));
    }
    true
}

/// A promise covers what the epoch stands for, so no replica may have left that behind, perhaps
/// with a vote. And a core that has stopped leading one group must not keep that group from
/// electing another by renewing the leases of the rest.
fn may_promise(ctx: &Context, leader: CoreAddr) -> bool {
    let (timeout, interval) = (ctx.config.election_timeout_ticks, ctx.config.heartbeat_ticks);
    let patience = u64::from(((timeout - 1) / 2).max(interval));
    let is_overdue = |id, followed: Option<NodeId>, silent_ticks: u64| {
        followed.map(|node| ctx.replica_at(id, node)) == Some(leader)
            && silent_ticks > patience
            && !planted(Bug::PromisedForever)
    };
    ctx.groups.ids().into_iter().all(|id| match *ctx.groups.activity(id) {
        Activity::Leads { .. } => true,
        Activity::Follows { leader, heard, .. } => !is_overdue(id, Some(leader), ctx.ticks - heard),
        Activity::Awake { .. } => {
            let group = &ctx.groups[id];
            (!group.has_leadership_changed() || planted(Bug::PromisedAfterVote))
                && !is_overdue(id, group.raft.leader(), group.raft.silent_ticks())
        }
    })
}

/// Withholds a replica's vote while a promise binds it. Must precede anything that may let it vote
/// or campaign.
pub(in crate::core) fn keep_promise(ctx: &mut Context, id: GroupId) {
    if ctx.config.has_leases {
        let group = &mut ctx.groups[id];
        let leader = group.seen_leadership().leader.map(|it| ctx.config.map.replica_at(id, it));
        let is_bound = ctx.promises.bind(id, leader, ctx.clocks.boot_ms());
        group.raft.withhold_vote(is_bound && !planted(Bug::PromiseBroken));
    }
}

/// Keeps promises and voids leases as a message requires. Must precede stepping the replica.
pub(in crate::core) fn guard_leases(ctx: &mut Context, id: GroupId, message: &Message) {
    match message.body {
        Body::PreVote { .. } | Body::Vote { .. } => keep_promise(ctx, id),
        Body::Recovery | Body::MembershipQuery { is_lost: true, .. }
            if !planted(Bug::LeaseOutlivesDisk) =>
        {
            ctx.read_rounds.void_leases(message.from);
        }
        _ => {}
    }
}
