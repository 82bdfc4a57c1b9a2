//! What a pipeline in connection order knows about its run in flight, and about earlier ones.

use crate::BucketId;
use crate::command::{Access, Command};
use crate::core::coordinator::queued::QueueId;

/// Commands of one batched run or read run.
pub(in crate::core) const RUN_MAX: usize = 1024;
/// Reads to which failures can shorten a read run.
const READS_MIN: usize = 4;

/// The commands that may still join the run in flight, because something else keeps their order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::core) enum Followers {
    #[default]
    None,
    /// Those of this lane.
    Lane(BucketId),
    /// Those that have a key in this queue of the coordinator.
    Queue(QueueId),
    /// Writes to shards whose only replica is on this core.
    Overlapped,
}

#[derive(Debug, Default)]
pub(in crate::core) struct Runs {
    pub(in crate::core) followers: Followers,
    /// Commands in flight that are in no lane.
    pub(super) without_lane: u32,
    /// So many of the next commands join no batch. Bucket order uses this too.
    pub(in crate::core) serial: usize,
    /// The next command has come back, and joins no read run either.
    pub(in crate::core) is_next_alone: bool,
    /// The last command that has begun is a write of a session. Only applying it tells whether its
    /// session refuses it, and then it would be too late to stop what is behind it in the log.
    pub(in crate::core) ends_in_session: bool,
    /// How often the length of read runs is halved.
    halvings: u32,
    /// A write of the run in flight has stopped the pipeline.
    pub(in crate::core) is_stopped: bool,
}

impl Runs {
    #[inline]
    pub(super) fn note_begun(&mut self, command: &Command) {
        self.ends_in_session = command.has_tag();
        (self.serial, self.is_next_alone) = (self.serial.saturating_sub(1), false);
    }

    pub(super) fn fall_back(&mut self, serial: usize, access: Access) {
        (self.serial, self.followers) = (self.serial.max(serial), Followers::None);
        if !std::mem::replace(&mut self.is_next_alone, true) && access == Access::Read {
            // One of the two takes back what the run was granted when it began.
            self.halvings = (self.halvings + 2).min((RUN_MAX / READS_MIN).ilog2());
        }
    }

    /// The greatest length of a read run that begins now. If it succeeds, the next may be twice as
    /// long, and otherwise half.
    pub(in crate::core) const fn grant_reads(&mut self) -> usize {
        let count = RUN_MAX >> self.halvings;
        self.halvings = self.halvings.saturating_sub(1);
        count
    }
}
