//! Events that a driver reports for logging. They need no action from the host.

use std::io;

use coracle_engine::{DiskSpace, RepairNews};
use coracle_wal::{LoadError, SegmentId, WalError};

/// An event for the operator's log.
#[derive(Debug)]
pub enum Event {
    /// No segment could be created when the log was opened. The core serves reads, and resumes
    /// writing when there is space.
    NoFirstSegment(WalError),
    /// Creating a segment failed for a transient reason other than disk space. It will be retried.
    SegmentDelayed(WalError),
    /// The disk has no space for a segment. Reported once until a segment is created again; the
    /// driver keeps retrying.
    NoSpaceForSegment(WalError),
    /// A segment was created after the disk had been full.
    SegmentsAgain,
    /// A segment is no longer needed, and its file was recycled or removed.
    SegmentReleased {
        /// The released segment.
        segment: SegmentId,
        /// Number of segments with content that remain.
        left: usize,
    },
    /// The disk space level has changed.
    SpaceChanged {
        /// The new level.
        level: DiskSpace,
        /// The previous level.
        before: DiskSpace,
        /// Disk space in bytes still available to this core.
        free_bytes: u64,
        /// Bytes that can be appended without allocating disk space.
        reserved_bytes: u64,
    },
    /// The core has deleted replicas that its full disk had left behind, and gets them again.
    Rebuilding {
        /// How many.
        replicas: usize,
    },
    /// Measuring the free disk space failed.
    SpaceUnknown(io::Error),
    /// A checkpoint is complete.
    CheckpointFinished {
        /// The checkpoint's number.
        number: u64,
        /// Length of the file.
        bytes: u64,
        /// Number of sections.
        sections: usize,
        /// Time since the checkpoint began.
        seconds: f64,
    },
    /// A checkpoint failed and was abandoned; another one is tried later.
    CheckpointGivenUp {
        /// The checkpoint's number.
        number: u64,
        /// The error message.
        error: String,
    },
    /// A checkpoint is complete, but a file that is not needed any more could not be removed.
    FileNotRemoved {
        /// Number of the checkpoint.
        number: u64,
        /// The error message.
        error: String,
    },
    /// The checkpoint before the one just finished was damaged, so the log is kept until the next
    /// checkpoint.
    OlderCheckpointDamaged {
        /// Number of the finished checkpoint.
        number: u64,
        /// Number of the damaged checkpoint.
        damaged: u64,
    },
    /// Garbage collection found damage in an old segment; some of its values are read one by one.
    SegmentDamaged {
        /// Number of the segment.
        segment: u64,
    },
    /// Garbage collection cannot scan an old segment; its values are read one by one.
    SegmentUnreadable {
        /// Number of the segment.
        segment: u64,
        /// The error message.
        error: String,
    },
    /// A value that the core requested cannot be read from the log. The core decides how to react,
    /// and reports that as [`Event::Repair`].
    ValueNotRead(LoadError),
    /// The core has found a damaged value or entry, or has repaired one.
    Repair(RepairNews),
}
