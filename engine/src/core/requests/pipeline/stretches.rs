//! The cheapest way for the waiting commands of a pipeline in connection order, when none is in
//! flight. Any of the ways keeps the order.
//!
//! A *stretch* is a sequence of commands that keep their order without a transaction: those of one
//! lane, reads, or overlapped writes. Each takes a round or a commit, and a batch about three. In a
//! colocated database a batch takes one.

use crate::BucketId;
use crate::command::{Access, Command};
use crate::core::context::Context;
use crate::core::coordinator::batching::may_be_guest;
use crate::core::requests::pipeline::Pipeline;
use crate::core::requests::pipeline::caution::RUN_MAX;
use crate::core::requests::pipeline::scheduler::{Way, lane_of};

/// Rounds and commits, one after the other, up to which commands are not batched.
pub(super) const SERIAL_STEPS_MAX: usize = 3;
/// A stretch of this length is worth a commit of its own.
const LONG_STRETCH: usize = 32;

/// What all commands of a stretch have in common.
#[derive(Clone, Copy, Debug)]
struct Stretch {
    lane: Option<BucketId>,
    reads: bool,
    overlaps: bool,
    length: usize,
}

impl Stretch {
    #[inline]
    fn of(command: &Command, lane: Option<BucketId>, ctx: &Context) -> Self {
        let overlaps = lane.is_some() && may_overlap(ctx, command);
        Self { lane, reads: is_plain_read(command), overlaps, length: 1 }
    }

    fn extended(self, next: Self) -> Option<Self> {
        let lane = self.lane.filter(|_| self.lane == next.lane);
        let (reads, overlaps) = (self.reads && next.reads, self.overlaps && next.overlaps);
        let length = self.length + 1;
        (lane.is_some() || reads || overlaps).then_some(Self { lane, reads, overlaps, length })
    }

    /// A command without a lane needs a transaction anyway.
    const fn steps(self) -> usize {
        if self.lane.is_some() || self.reads || self.overlaps { 1 } else { 2 }
    }

    /// `first` is the lane of its first command.
    const fn way(self, first: Option<BucketId>) -> Way {
        match first {
            Some(bucket) if self.overlaps => Way::Overlapped(bucket),
            Some(bucket) if self.lane.is_some() => Way::Lane(bucket),
            _ if self.length > 1 => Way::Reads,
            _ => Way::Alone,
        }
    }
}

/// `lane` is that of the first waiting command.
#[inline]
pub(super) fn cheapest_way(pipeline: &Pipeline, lane: Option<BucketId>, ctx: &Context) -> Way {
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
    let mut later = joinable(pipeline, ctx).skip(1).map(stretch_of).peekable();
    while let Some(longer) = later.peek().and_then(|&next| first.extended(next)) {
        if longer.length >= LONG_STRETCH {
            return longer.way(lane);
        }
        (first, _) = (longer, later.next());
    }
    let (mut last, mut steps) = (first, first.steps());
    let steps_max = if is_colocated(command) { 1 } else { SERIAL_STEPS_MAX };
    for next in later.take_while(|_| caution.serial == 0) {
        last = last.extended(next).unwrap_or_else(|| {
            steps += next.steps();
            next
        });
        if steps > steps_max {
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

pub(super) fn is_colocated(command: &Command) -> bool {
    command.view().colocated_database().is_some()
}
