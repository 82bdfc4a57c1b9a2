//! Chooses the next run of a pipeline in connection order.
//!
//! A *stretch* is a sequence of commands that keep their order without a transaction: those of one
//! lane, reads, or overlapped writes. Each takes a round or a commit, and a batch about three. In a
//! colocated database a batch takes one.

use crate::command::{Access, Command};
use crate::core::Core;
use crate::core::coordinator::batching::may_be_guest;
use crate::core::requests::lanes::{Pipeline, RUN_MAX};
use crate::{BucketId, Request};

/// Rounds and commits, one after the other, up to which commands are not batched.
pub(super) const SERIAL_STEPS_MAX: usize = 3;
/// A stretch of this length is worth a commit of its own.
const LONG_STRETCH: usize = 32;

/// The way in which the first waiting commands are executed.
#[derive(Clone, Copy, Debug)]
pub(super) enum Run {
    /// The first, which has no lane.
    Alone,
    Lane(BucketId),
    Overlapped,
    Reads,
    Batch,
}

/// What all commands of a stretch have in common.
#[derive(Clone, Copy, Debug)]
struct Stretch {
    bucket: Option<BucketId>,
    reads: bool,
    overlaps: bool,
    length: usize,
}

impl Stretch {
    fn extended(self, next: Self) -> Option<Self> {
        let bucket = self.bucket.filter(|_| self.bucket == next.bucket);
        let (reads, overlaps) = (self.reads && next.reads, self.overlaps && next.overlaps);
        let length = self.length + 1;
        (bucket.is_some() || reads || overlaps).then_some(Self { bucket, reads, overlaps, length })
    }

    /// A command without a lane needs a transaction anyway.
    const fn steps(self) -> usize {
        if self.bucket.is_some() || self.reads || self.overlaps { 1 } else { 2 }
    }

    const fn run(self) -> Run {
        match self.bucket {
            _ if self.overlaps => Run::Overlapped,
            Some(bucket) => Run::Lane(bucket),
            None if self.length > 1 => Run::Reads,
            None => Run::Alone,
        }
    }
}

impl Core {
    /// The next run of a pipeline whose first command may begin.
    #[inline]
    pub(super) fn choose_run(&self, pipeline: &Pipeline) -> Run {
        let mut first = self.stretch_of(&pipeline.behind[0]);
        if pipeline.behind.len() == 1 || pipeline.runs.is_next_alone {
            return first.run();
        }
        // With one log no step costs a sync, so only several reads gain from a longer look.
        if self.ctx.eager.has_all_shards
            && first.bucket.is_some()
            && !(first.reads && is_plain_read(&pipeline.behind[1].command))
            && self.is_on_eager_shard(&pipeline.behind[0].command)
        {
            return first.run();
        }
        let mut later = self.joinable(pipeline).skip(1).map(|it| self.stretch_of(it)).peekable();
        while let Some(longer) = later.peek().and_then(|&next| first.extended(next)) {
            if longer.length >= LONG_STRETCH {
                return longer.run();
            }
            (first, _) = (longer, later.next());
        }
        let (mut last, mut steps) = (first, first.steps());
        let steps_max =
            if is_colocated(&pipeline.behind[0].command) { 1 } else { SERIAL_STEPS_MAX };
        for next in later.take_while(|_| pipeline.runs.serial == 0) {
            last = last.extended(next).unwrap_or_else(|| {
                steps += next.steps();
                next
            });
            if steps > steps_max {
                return Run::Batch;
            }
        }
        first.run()
    }

    /// The waiting commands up to one that can join no batch and no read run.
    pub(super) fn joinable<'a>(
        &'a self,
        pipeline: &'a Pipeline,
    ) -> impl Iterator<Item = &'a Request> {
        pipeline.behind.iter().take(RUN_MAX).take_while(|it| {
            may_be_guest(&it.command, &self.ctx) && !self.ctx.out.room.is_gated(it.client, it.token)
        })
    }

    #[inline]
    fn stretch_of(&self, request: &Request) -> Stretch {
        let command = &request.command;
        let bucket = self.bucket_of(request).filter(|_| !command.needs_coordinator());
        let overlaps = bucket.is_some() && self.may_overlap(command);
        Stretch { bucket, reads: is_plain_read(command), overlaps, length: 1 }
    }

    /// Whether a command of a lane is a write that commits as soon as this core has logged it.
    #[inline(always)]
    pub(super) fn may_overlap(&self, command: &Command) -> bool {
        command.access() == Access::Write && self.is_on_eager_shard(command)
    }

    /// Whether a command needs no transaction, and the next one can begin within the same drain.
    pub(super) fn needs_no_sync(&self, request: &Request) -> bool {
        let command = &request.command;
        self.is_on_eager_shard(command)
            && self.bucket_of(request).is_some()
            && !command.needs_coordinator()
    }

    #[inline]
    fn is_on_eager_shard(&self, command: &Command) -> bool {
        let groups = &self.ctx.groups;
        groups.are_eager && groups.is_eager(self.ctx.config.map.group_of_slot(command.slot()))
    }
}

/// Whether a command may be in a read run.
pub(super) fn is_plain_read(command: &Command) -> bool {
    command.access() == Access::Read && !command.op().is_slow()
}

pub(super) fn is_colocated(command: &Command) -> bool {
    command.view().colocated_database().is_some()
}
