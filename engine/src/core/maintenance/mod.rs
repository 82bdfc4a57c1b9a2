//! Background work that bounds the size of the log: checkpoints, log compaction, garbage
//! collection of old segments, and backpressure when a disk fills up.

pub(super) mod backups;
pub(super) mod checkpoint;
pub(super) mod disk_space;
pub(super) mod gc;
pub(super) mod log_release;
