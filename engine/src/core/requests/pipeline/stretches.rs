//! The cheapest way for the waiting commands of a pipeline in connection order, when none is in
//! flight. Any of the ways keeps the order.
//!
//! A *stretch* is a sequence of commands that keep their order without a transaction: those of one
//! lane, reads, or overlapped writes. Each takes a round or a commit. A batch takes one commit, but
//! on several groups also a fetch and locks.

use crate::command::{Access, Command};
use crate::core::context::Context;
use crate::core::coordinator::Coordinator;
use crate::core::coordinator::batching::may_be_guest;
use crate::core::requests::forwarded_batch::may_join_batch;
use crate::core::requests::pipeline::caution::RUN_MAX;
use crate::core::requests::pipeline::scheduler::{Way, lane_of};
use crate::core::requests::pipeline::{Pipeline, lane};
use crate::{BucketId, FeatureLevel};

/// Rounds and commits, one after the other, up to which commands are not batched.
pub(super) const SERIAL_STEPS_MAX: usize = 3;
/// A stretch of this length is worth a commit of its own.
const LONG_STRETCH: usize = 32;

/// What all commands of a stretch have in common.
#[derive(Clone, Copy, Debug)]
struct Stretch {
    lane: Option<BucketId>,
    group_lane: Option<BucketId>,
    reads: bool,
    overlaps: bool,
    length: usize,
}

impl Stretch {
    #[inline(always)]
    fn of(command: &Command, lane: Option<BucketId>, ctx: &Context) -> Self {
        let overlaps = lane.is_some() && may_overlap(ctx, command);
        let group_lane = lane.filter(|_| !overlaps).and_then(|_| group_lane(command, ctx));
        Self { lane, group_lane, reads: is_plain_read(command), overlaps, length: 1 }
    }

    fn extended(self, next: Self) -> Option<Self> {
        let lane = self.lane.filter(|_| self.lane == next.lane);
        let (reads, overlaps) = (self.reads && next.reads, self.overlaps && next.overlaps);
        let group_lane = self.group_lane.filter(|_| self.group_lane == next.group_lane);
        let longer = Self { lane, group_lane, reads, overlaps, length: self.length + 1 };
        longer.keeps_order().then_some(longer)
    }

    const fn keeps_order(self) -> bool {
        self.lane.is_some() || self.group_lane.is_some() || self.reads || self.overlaps
    }

    /// A command without a lane needs a transaction anyway.
    const fn steps(self) -> usize {
        if self.keeps_order() { 1 } else { 2 }
    }

    /// `first` is the lane of its first command.
    const fn way(self, first: Option<BucketId>) -> Way {
        match (first, self.group_lane) {
            (Some(bucket), _) if self.overlaps => Way::Overlapped(bucket),
            (_, Some(lane)) => Way::Lane(lane),
            (Some(bucket), _) if self.lane.is_some() => Way::Lane(bucket),
            _ if self.length > 1 => Way::Reads,
            _ => Way::Alone,
        }
    }
}

/// `lane` is that of the first waiting command.
#[inline]
pub(super) fn cheapest_way(
    pipeline: &Pipeline,
    lane: Option<BucketId>,
    ctx: &Context,
    coordinator: &Coordinator,
) -> Way {
    let Pipeline { waiting, caution, .. } = pipeline;
    let command = &waiting[0].command;
    let mut first = Stretch::of(command, lane, ctx);
    if waiting.len() == 1 || caution.is_next_alone {
        return first.way(lane);
    }
    // With one log no step costs a sync, so only several reads gain from a longer look.
    if ctx.eager.has_all_shards
        && lane.is_some()
        && !(first.reads && is_plain_read(&waiting[1].command))
        && is_on_eager_shard(ctx, command)
    {
        return first.way(lane);
    }
    let stretch_of = |command| Stretch::of(command, lane_of(pipeline, command, ctx), ctx);
    // Writes need no batch or read run to follow each other.
    let count = if first.reads {
        joinable(pipeline, ctx).take(LONG_STRETCH).count()
    } else {
        waiting.len()
    };
    while first.length < count
        && let Some(longer) = first.extended(stretch_of(&waiting[first.length].command))
    {
        first = longer;
        if first.length == LONG_STRETCH.min(waiting.len()) {
            return first.way(lane);
        }
    }
    let later = joinable(pipeline, ctx).skip(first.length).map(stretch_of);
    let (mut last, mut steps, mut commits) = (first, first.steps(), usize::from(!first.reads));
    let saves_commits =
        ctx.config.map.level() >= FeatureLevel::V8 && !coordinator.is_contended(ctx);
    let steps_max = if ctx.is_on_one_group(command) { 1 } else { SERIAL_STEPS_MAX };
    for next in later.take_while(|_| caution.serial == 0) {
        last = last.extended(next).unwrap_or_else(|| {
            (steps, commits) = (steps + next.steps(), commits + usize::from(!next.reads));
            next
        });
        if steps > steps_max || (commits > 1 && saves_commits) {
            return Way::Batch;
        }
    }
    first.way(lane)
}

/// The waiting commands up to one that can join no batch and no read run.
pub(super) fn joinable<'a>(
    pipeline: &'a Pipeline,
    ctx: &'a Context,
) -> impl Iterator<Item = &'a Command> {
    let joinable = pipeline.waiting.iter().take(RUN_MAX).take_while(|it| {
        may_be_guest(&it.command, ctx) && !ctx.out.room.is_gated(it.client, it.token)
    });
    joinable.map(|it| &it.command)
}

/// Whether a command of a lane is a write that commits as soon as this core has logged it.
#[inline(always)]
pub(super) fn may_overlap(ctx: &Context, command: &Command) -> bool {
    command.access() == Access::Write && is_on_eager_shard(ctx, command)
}

#[inline]
pub(super) fn is_on_eager_shard(ctx: &Context, command: &Command) -> bool {
    ctx.groups.are_eager && ctx.groups.is_eager(ctx.config.map.group_of_slot(command.slot()))
}

/// Whether a command may be in a read run.
pub(super) fn is_plain_read(command: &Command) -> bool {
    command.access() == Access::Read && !command.op().is_slow()
}

/// The lane of its group, for a command of a bucket's lane that may take that instead. A read may
/// not: it could be served while an earlier write waits for a value in another bucket. Nor may a
/// write that would go to another node alone.
#[inline(always)]
pub(super) fn group_lane(command: &Command, ctx: &Context) -> Option<BucketId> {
    let group = ctx.config.map.group_of_slot(command.slot());
    let is_plain =
        command.access() == Access::Write && (ctx.groups.are_led(group) || may_join_batch(command));
    is_plain.then(|| lane::of_group(group))
}
