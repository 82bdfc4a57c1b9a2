//! Background work that bounds the log and the memory: checkpoints, garbage collection of old
//! segments, defragmentation, and the rebuild of replicas that a full disk has left behind.

pub(super) mod backups;
pub(super) mod checkpoint;
pub(crate) mod defragmentation;
pub(super) mod empty_segments;
pub(super) mod gc;
pub(super) mod rebuild;
pub(super) mod replay;
