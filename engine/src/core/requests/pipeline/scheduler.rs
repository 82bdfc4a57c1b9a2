//! Decides whether the first waiting command of a pipeline may begin, and in which way.
//!
//! It begins if it conflicts with no command in flight. It also begins if all that it conflicts
//! with are in one place that keeps their order, and it can follow them there. Otherwise it waits,
//! and so do all behind it.

use crate::command::Command;
use crate::command::encoding::Op;
use crate::command::step::Size;
use crate::core::context::Context;
use crate::core::coordinator::Coordinator;
use crate::core::coordinator::batching::may_share_queue;
use crate::core::coordinator::queued::QueueId;
use crate::core::outages;
use crate::core::requests::pipeline::conflicts::Ahead;
use crate::core::requests::pipeline::{Pipeline, stretches};
use crate::execute::bounds;
use crate::planted::{Bug, planted};
use crate::{BucketId, Request, SlotId};

/// What becomes of the first waiting command.
#[derive(Clone, Copy, Debug)]
pub(super) enum Way {
    /// It waits until a command in flight has ended.
    Later,
    /// It waits for the next tick, because one of its shards has no leader.
    NextTick,
    /// It is refused, because one of its shards is down.
    Refused,
    /// It enters this lane.
    Lane(BucketId),
    /// It is appended behind the connection's writes to other shards.
    Overlapped(BucketId),
    /// It follows others into this queue of the coordinator.
    Queue(QueueId),
    /// It begins without a lane, and follows nothing.
    Alone,
    /// It begins with the reads behind it, as a read run.
    Reads,
    /// It begins with the commands behind it, as one transaction.
    Batch,
}

/// The way of `first`, which is the next command of `pipeline`. `lane` is its [`lane_of`].
#[inline(always)]
pub(super) fn decide(
    pipeline: &Pipeline,
    first: &Request,
    lane: Option<BucketId>,
    ctx: &Context,
    coordinator: &Coordinator,
) -> Way {
    let command = &first.command;
    match (pipeline.ahead(first, lane, &ctx.config.map), lane) {
        (Ahead::Nothing, _) if pipeline.is_ordered => {
            match ctx.has_stalled.then(|| down_from(ctx, command)).flatten() {
                Some(tick) if ctx.ticks < tick => Way::NextTick,
                Some(_) => Way::Refused,
                None => stretches::cheapest_way(pipeline, lane, ctx, coordinator),
            }
        }
        (Ahead::Nothing, None) => Way::Alone,
        (Ahead::Lane(ahead), Some(bucket)) if ahead == bucket => Way::Lane(bucket),
        (Ahead::Lane(ahead), Some(_)) if stretches::group_lane(command, ctx) == Some(ahead) => {
            Way::Lane(ahead)
        }
        (Ahead::Log, Some(bucket)) if stretches::may_overlap(ctx, command) => {
            Way::Overlapped(bucket)
        }
        (Ahead::Queue(queue), None) if keeps_place_in_queue(command) => {
            let may_follow = match pipeline.is_ordered {
                // A failure that the pipeline has not seen yet may be about to stop it.
                true => !ctx.out.has_failure && coordinator.has_key_of(queue, command, ctx),
                false => coordinator.admits(queue, command),
            };
            if may_follow { Way::Queue(queue) } else { Way::Later }
        }
        (Ahead::Queue(_), Some(bucket)) if planted(Bug::RunPassesScript) => Way::Lane(bucket),
        _ => Way::Later,
    }
}

/// The lane of a command. In connection order none that needs a coordinator has one.
#[inline(always)]
pub(super) fn lane_of(pipeline: &Pipeline, command: &Command, ctx: &Context) -> Option<BucketId> {
    bucket_of(ctx, command).filter(|_| !(pipeline.is_ordered && command.needs_coordinator()))
}

/// `None` for a command that concerns several buckets, or all, that blocks, that may use
/// undeclared keys, or that may have to be undone.
#[inline(always)]
pub(super) fn bucket_of(ctx: &Context, command: &Command) -> Option<BucketId> {
    let has_none = command.size() == Size::Large
        || command.is_keyspace_wide()
        || command.blocks()
        || command.has_undeclared_keys()
        || ctx.spans_buckets(command)
        || (command.is_transaction() && is_for_coordinator(command));
    (!has_none).then(|| ctx.config.map.bucket_of(command.slot()))
}

/// Whether a transaction may meet a limit, and so needs a coordinator to be refused as a whole. Or
/// whether it only reads, which a coordinator does without the log.
fn is_for_coordinator(transaction: &Command) -> bool {
    let view = transaction.view();
    let may_meet_limit = || !(bounds::always_fits(&view) || planted(Bug::UnboundedExecLogged));
    let needs_no_entry = || !transaction.has_tag() && !view.may_write();
    transaction.slot() != SlotId::CONTROLLER && (may_meet_limit() || needs_no_entry())
}

/// Whether a command without a lane goes to a queue of the coordinator that keeps its order.
pub(super) fn keeps_place_in_queue(command: &Command) -> bool {
    !command.is_keyspace_wide() && !command.blocks() && may_share_queue(command)
}

/// The earliest tick from which a shard of a command is down, if one has no leader.
#[cold]
fn down_from(ctx: &Context, command: &Command) -> Option<u64> {
    let (map, down_from) = (&ctx.config.map, |group| outages::down_from(ctx, group));
    match command.op() {
        // These wait for as long as their clients want, or can do without some shards.
        _ if command.blocks() || command.slot() == SlotId::CONTROLLER => None,
        Op::Wait | Op::Scan | Op::Backup => None,
        _ if command.is_keyspace_wide() => {
            map.groups_of_database(command.view().database()).filter_map(down_from).min()
        }
        _ => command.keys().map(|key| map.group_of_key(key)).filter_map(down_from).min(),
    }
}
