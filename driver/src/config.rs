//! Settings of a driver.

use std::time::Duration;

/// When the log of one core is written, checkpointed and emptied, and what it may take of the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Config {
    /// A batch of this size is written at once, beside the writes under way. A shorter one costs
    /// mostly its flush, and gathers until they end or are overdue. Default: 128 KiB.
    pub overlap_bytes: usize,
    /// Size up to which the files of the log are made before the core serves. Default: 0, which
    /// makes one segment.
    pub log_bytes_min: u64,
    /// Size that the log keeps, all of its files included, unless the values in use take more than
    /// about half of it. Default: 1 GiB, sixteen segments.
    pub log_bytes_max: u64,
    /// Bytes appended between two checkpoints, or ten times the length of the newest checkpoint
    /// file if that is more; less if the log has no room for so much. Default: 128 MiB.
    pub checkpoint_bytes: u64,
    /// Longest time between two checkpoints if anything is appended. Default: 300 s.
    pub checkpoint_period: Duration,
    /// Cores that share the disk. Default: 1.
    pub cores: u16,
    /// Bytes that all of these cores may take. Default: `None`, what the disk has.
    pub disk_bytes_max: Option<u64>,
    /// How many times smaller than usual everything is: the fixed sizes and speeds of checkpoints
    /// and of the emptying of old segments are divided by it. Default: 1. A simulator has small
    /// segments, to see many of them.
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
    /// The same for a log of the usual size, which the plans for its upkeep are made for.
    pub(crate) const fn in_full_size(self) -> Self {
        Self {
            log_bytes_max: self.full(self.log_bytes_max),
            checkpoint_bytes: self.full(self.checkpoint_bytes),
            ..self
        }
    }

    /// What so many bytes are for a log of the usual size.
    pub(crate) const fn full(&self, bytes: u64) -> u64 {
        bytes.saturating_mul(self.scale_down)
    }

    /// What so many bytes of a log of the usual size are here.
    pub(crate) const fn scaled(&self, full_bytes: u64) -> u64 {
        full_bytes / self.scale_down
    }
}
