//! Log compaction and retention: releases entries that all buckets and followers have, values that
//! nothing refers to, and state records that later ones supersede.

use coracle_raft::{BatchSeq, GroupId, LogIndex};

use crate::core::context::Context;
use crate::snapshot::state_queue::{BucketSnapshot, Install, Mark};
use crate::{BucketId, DiskSpace};

/// The oldest segment with a value that the index refers to.
pub(in crate::core) fn oldest_value(ctx: &Context) -> Option<u64> {
    let find = || ctx.groups.iter().filter_map(|group| group.store.oldest_live()).min();
    ctx.memos.oldest_value.get(&ctx.groups, find)
}

/// The oldest segment with a value that the index refers to, or will once it is applied. Never
/// goes back.
pub(in crate::core) fn oldest_needed(ctx: &Context) -> u64 {
    oldest_pending(ctx).into_iter().chain(oldest_value(ctx)).min().unwrap_or(ctx.newest_segment)
}

/// The oldest segment with a value that the index may come to refer to.
pub(in crate::core) fn oldest_pending(ctx: &Context) -> Option<u64> {
    let find = || ctx.groups.iter().filter_map(crate::group::Group::oldest_pending).min();
    ctx.memos.oldest_pending.get(&ctx.groups, find)
}

/// Whether the index refers to a value in this segment.
pub(in crate::core) fn has_values_in(ctx: &Context, segment: u64) -> bool {
    let mut buckets = ctx.groups.iter().flat_map(|group| group.store.buckets());
    buckets.any(|bucket| bucket.live().bytes_in(segment) > 0)
}

/// Releases the state records of a group that are superseded.
pub(in crate::core) fn release_state(ctx: &mut Context, id: GroupId) {
    if let Some(needed) = ctx.groups[id].release_state(&ctx.state, ctx.next_batch) {
        ctx.outgoing.release(id, needed);
    }
}

/// Takes note of durable state records.
pub(in crate::core) fn state_persisted(ctx: &mut Context, batch: BatchSeq) {
    while let Some(mark) = ctx.state.durable(batch) {
        match mark {
            Mark::Begin { .. } => {}
            Mark::Base { group } => release_state(ctx, group),
            Mark::Bucket { group, bucket, index, first_batch } => {
                bucket_durable(ctx, group, bucket, index, first_batch);
            }
            Mark::Pieces { group, from, base, next_piece, round } => {
                if let Some(here) = ctx.groups.get_mut(group) {
                    here.raft.snapshot_piece_persisted(from, base, next_piece, round);
                    ctx.groups.mark(group);
                }
            }
            Mark::Received(install) => {
                // Cutting the log must be durable before the leader counts on it.
                let group = ctx.groups.get(install.group);
                if group.is_some_and(|group| group.raft.takes_snapshot(install.base)) {
                    ctx.state.push_base(install.group, install.base, &install.membership);
                    ctx.state.mark(Mark::Install(install));
                } else {
                    install_snapshot(ctx, install);
                }
            }
            Mark::Install(install) => install_snapshot(ctx, install),
            Mark::Standing { group, is_well, batch } => {
                if let Some(group) = ctx.groups.get_mut(group) {
                    group.compaction.consistency_state_persisted(batch, is_well);
                }
            }
        }
    }
}

/// A bucket that came from another replica is durable.
fn bucket_durable(ctx: &mut Context, id: GroupId, bucket: u16, index: LogIndex, first: BatchSeq) {
    let Some(group) = ctx.groups.get_mut(id) else { return };
    let Some(at) = group.store.index_of(BucketId(bucket)) else { return };
    if group.compaction.bucket_received(at, BucketSnapshot { index, received: Some(first) }) {
        compact(ctx, id);
    }
}

/// Compacts a group's log up to what its buckets and its followers still need.
pub(in crate::core) fn compact(ctx: &mut Context, id: GroupId) {
    // A follower that does not keep up can have a snapshot; space cannot wait for it.
    let config = (ctx.space == DiskSpace::Ample).then_some(&ctx.config);
    if ctx.groups[id].compact(config, &mut ctx.state) {
        ctx.groups.mark(id);
    }
}

fn install_snapshot(ctx: &mut Context, install: Install) {
    let Install { group: id, from, base, membership, round, clock } = install;
    if !ctx.groups.contains(id) {
        return;
    }
    let (out, tally, drops) = (&mut ctx.out, &mut ctx.tally, &mut ctx.drops);
    ctx.counters.snapshots_installed += ctx.groups.change(id, |group| {
        let is_installed = group.raft.snapshot_installed(from, base, membership, round);
        if is_installed {
            group.installed(base, clock, out, tally, drops);
        } else {
            group.snapshot_declined(base, tally, drops);
        }
        u64::from(is_installed)
    });
    ctx.groups.mark(id);
}

/// Bytes of values in the log that the index refers to, their records included.
pub(in crate::core) fn live_bytes(ctx: &Context) -> u64 {
    let add_up = || ctx.groups.iter().map(|group| group.store.live_bytes()).sum();
    ctx.memos.live_bytes.get(&ctx.groups, add_up)
}
