//! Settings of a driver.

use std::time::Duration;

/// Settings for group commit, checkpoints, garbage collection and the disk quota of one core's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Config {
    /// A batch of this size is written at once, concurrently with the writes in flight. A smaller
    /// one costs mostly its flush, so it waits until they complete or are overdue. Default: 128
    /// KiB.
    pub overlap_bytes: usize,
    /// Bytes of segment files to preallocate before the core serves. Default: 0, which creates one
    /// segment.
    pub log_bytes_min: u64,
    /// Target size of all log files together, kept unless live values take more than about half of
    /// it. Default: 1 GiB, sixteen segments.
    pub log_bytes_max: u64,
    /// Bytes appended between two checkpoints, or ten times the length of the newest checkpoint
    /// file without its collections if that is more; less if the log has no room for that. Half
    /// the bytes of collections are added. Default: 128 MiB.
    pub checkpoint_bytes: u64,
    /// Longest time between two checkpoints if anything is appended, plus a second for each MiB of
    /// collections. Default: 300 s.
    pub checkpoint_period: Duration,
    /// Cores that share the disk. Default: 1.
    pub cores: u16,
    /// Disk quota in bytes for all of these cores together. Default: `None`, the whole disk.
    pub disk_bytes_max: Option<u64>,
    /// Divisor for the fixed sizes and rates of checkpoints and garbage collection. Default: 1. A
    /// simulator scales down, so that it goes through many small segments.
    pub scale_down: u64,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            overlap_bytes: 128 << 10,
            log_bytes_min: 0,
            log_bytes_max: 1 << 30,
            checkpoint_bytes: 128 << 20,
            checkpoint_period: Duration::from_secs(300),
            cores: 1,
            disk_bytes_max: None,
            scale_down: 1,
        }
    }
}

impl Config {
    /// The configuration scaled up to a full-size log, which upkeep is planned for.
    pub(crate) const fn in_full_size(self) -> Self {
        Self {
            log_bytes_max: self.full(self.log_bytes_max),
            checkpoint_bytes: self.full(self.checkpoint_bytes),
            ..self
        }
    }

    /// Scales `bytes` of this log up to a full-size log.
    pub(crate) const fn full(&self, bytes: u64) -> u64 {
        bytes.saturating_mul(self.scale_down)
    }

    /// The padding that counts for upkeep. Blocks are not scaled down, so that of a small log would
    /// outweigh its records and cause checkpoints without a break.
    pub(crate) const fn full_padding(&self, bytes: u64) -> u64 {
        if self.scale_down == 1 { bytes } else { 0 }
    }

    /// Scales bytes of a full-size log down to this log.
    pub(crate) const fn scaled(&self, full_bytes: u64) -> u64 {
        full_bytes / self.scale_down
    }
}
