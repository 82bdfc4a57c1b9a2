//! Shards without a leader, as this core sees them.
//!
//! With a deadline of its own, each command on such a shard would stall all users of a shared
//! connection again. So once a command has waited in vain, those in connection order wait only
//! until the shard has lacked a leader for one deadline. It is *down* from then on.

use coracle_raft::GroupId;

use crate::core::context::Context;
use crate::group::Group;

/// Whether a shard has a leader that this core can reach, and has heard of lately.
pub(super) fn has_leader(ctx: &Context, group: GroupId) -> bool {
    let Some(at) = ctx.leader_core(group) else { return false };
    let age = ctx.ticks - ctx.peers.hint(group).told_at;
    at == ctx.config.addr
        || (ctx.peers.is_linked(at) && age <= 2 * u64::from(ctx.config.leads_interval_ticks))
}

/// If a shard has no leader, the tick at which that has lasted for a deadline.
fn overdue_from(ctx: &Context, group: GroupId) -> Option<u64> {
    (!has_leader(ctx, group)).then(|| {
        let led_at = ctx.groups.get(group).and_then(Group::led_at).unwrap_or(0);
        ctx.peers.hint(group).told_at.max(led_at) + u64::from(ctx.config.forward_timeout_ticks)
    })
}

/// The tick from which a shard is down, unless it gets a leader before.
#[inline]
pub(super) fn down_from(ctx: &Context, group: GroupId) -> Option<u64> {
    if ctx.has_stalled { overdue_from(ctx, group) } else { None }
}

#[inline]
pub(super) fn is_down(ctx: &Context, group: GroupId) -> bool {
    down_from(ctx, group).is_some_and(|tick| tick <= ctx.ticks)
}

/// Whether commands on some shard fail, or would.
pub(super) fn is_any_overdue(ctx: &Context) -> bool {
    ctx.shards().any(|shard| overdue_from(ctx, shard).is_some_and(|tick| tick <= ctx.ticks))
}

pub(super) fn tick(ctx: &mut Context) {
    ctx.has_stalled = ctx.has_stalled && !ctx.shards().all(|shard| has_leader(ctx, shard));
}

/// Ends the waits in a group for locks whose deciding shard has lacked a leader for a deadline.
/// The commands that have waited in vain may be those of another core.
pub(super) fn end_lock_waits(ctx: &mut Context, id: GroupId) {
    let tables = ctx.groups[id].store.buckets().iter().map(|bucket| bucket.transactions());
    let prepared = tables.flat_map(|table| table.open().map(|(txn_id, _)| txn_id));
    let undecidable: Vec<_> = prepared
        .filter(|txn_id| {
            let decider = ctx.config.map.group_of_slot(txn_id.decider);
            overdue_from(ctx, decider).is_some_and(|tick| tick <= ctx.ticks)
        })
        .collect();
    if !undecidable.is_empty() {
        ctx.groups[id].end_waits_for(&undecidable, ctx.ticks);
    }
}
