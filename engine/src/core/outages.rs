//! Shards without a leader, as this core sees them.
//!
//! With a deadline of its own, each command on such a shard would stall all users of a shared
//! connection again. So once a command has waited in vain, those in connection order wait only
//! until the shard has lacked a leader for one deadline. It is *down* from then on.

use coracle_raft::GroupId;

use crate::CoreAddr;
use crate::core::context::Context;
use crate::group::Group;

/// Whether a shard has a leader that this core can reach, and has heard of lately.
pub(super) fn has_leader(ctx: &Context, group: GroupId) -> bool {
    let Some(node) = ctx.current_leader(group) else { return false };
    let at = CoreAddr { node, core: ctx.config.map.core_of(group) };
    let age = ctx.ticks - ctx.peers.hint(group).told_at;
    at == ctx.config.addr
        || (ctx.peers.is_linked(at) && age <= 2 * u64::from(ctx.config.leads_interval_ticks))
}

/// The tick from which a shard is down, unless it gets a leader before.
#[inline]
pub(super) fn down_from(ctx: &Context, group: GroupId) -> Option<u64> {
    (ctx.has_stalled && !has_leader(ctx, group)).then(|| {
        let led_at = ctx.groups.get(group).and_then(Group::led_at).unwrap_or(0);
        ctx.peers.hint(group).told_at.max(led_at) + u64::from(ctx.config.forward_timeout_ticks)
    })
}

#[inline]
pub(super) fn is_down(ctx: &Context, group: GroupId) -> bool {
    down_from(ctx, group).is_some_and(|tick| tick <= ctx.ticks)
}

pub(super) fn tick(ctx: &mut Context) {
    ctx.has_stalled = ctx.has_stalled && !ctx.shards().all(|shard| has_leader(ctx, shard));
}
