//! Background work that bounds the log and the memory: checkpoints, log compaction, garbage
//! collection of old segments, defragmentation, and backpressure when a disk or memory fills up.

pub(super) mod backups;
pub(super) mod checkpoint;
pub(crate) mod defragmentation;
pub(super) mod disk_space;
pub(super) mod empty_segments;
pub(super) mod gc;
pub(super) mod large_turns;
pub(super) mod log_release;
pub(crate) mod memory;
pub(super) mod overdraft;
pub(super) mod rebuild;
pub(super) mod replay;
pub(super) mod reserve;
