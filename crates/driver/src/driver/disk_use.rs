//! Keeps the log and the core informed of the space on their disk.

use coracle_engine::{Core, DiskSpace, Input};
use coracle_wal::Disk;

use super::Driver;
use crate::event::Event;
use crate::reclaim;
use crate::space::Sizes;

/// The disk usage of one core.
#[derive(Clone, Copy, Debug, Default)]
pub struct DiskUse {
    /// Bytes of all segments: in use, preallocated, and waiting to be recycled.
    pub log_bytes: u64,
    /// Length of the newest checkpoint file.
    pub checkpoint_bytes: u64,
    /// Disk space still available to this core.
    pub free_bytes: u64,
    /// Bytes of new data that it takes before it is full.
    pub room_bytes: u64,
    /// How full the disk is.
    pub space: DiskSpace,
}

impl<D: Disk> Driver<D> {
    /// The core's current disk usage.
    pub fn disk_use(&self) -> DiskUse {
        let checkpoint_bytes = self.checkpoints.newest_bytes();
        let (free_bytes, space) = (self.space.free_bytes(), self.space.level());
        let (log_bytes, room_bytes) = (self.log.wal.disk_bytes(), self.space.room().for_data);
        DiskUse { log_bytes, checkpoint_bytes, free_bytes, room_bytes, space }
    }

    /// Measures the space and wins some back, as far as that is due.
    pub(super) fn tick_space(&mut self, core: &mut Core) {
        if self.space.is_measuring_due() {
            self.checkpoints.measure();
        }
        self.reclaim.tick(&mut self.log.wal, core, &self.space);
        // Without a checkpoint no space comes back, so it is worth more than a second spare.
        if self.checkpoints.is_failing() && self.space.lacks_one_segment() {
            self.log.wal.remove_spare();
        }
        self.space.set_regaining(self.reclaim.is_regaining && !self.checkpoints.is_failing());
        self.look_at_space(core);
        let data_bytes = core.live_bytes() + 2 * self.checkpoints.newest_bytes();
        core.set_disk_nearly_full(self.space.is_nearly_full(data_bytes));
        let log_bytes = reclaim::with_garbage(core.live_bytes());
        core.set_disk_capacity(self.space.capacity(log_bytes, self.checkpoints.is_failing()));
    }

    /// Tells the core how much room it has, and its level if that has changed.
    pub(super) fn look_at_space(&mut self, core: &mut Core) {
        let newest = self.checkpoints.newest_bytes();
        let index = newest.saturating_sub(core.checkpointed_collection_bytes());
        let next_checkpoint_bytes = match newest {
            0 => core.index_bytes(),
            _ => index + core.checkpoint_growth_bytes() + core.collection_bytes(),
        };
        let sizes = Sizes {
            log_bytes: self.log.wal.disk_bytes(),
            reserved_bytes: self.log.wal.reserved_bytes(),
            owed_bytes: self.log.wal.owed_bytes(),
            kept_bytes: self.checkpoints.kept_bytes(),
            next_checkpoint_bytes,
            written_bytes: self.checkpoints.written_bytes(),
            coming_bytes: self.log.wal.taking_bytes(),
        };
        if let Some(available) = self.checkpoints.take_available() {
            self.space.measured(available, &sizes);
        }
        match self.log.segments.take_granted() {
            Some(true) => self.space.granted(),
            Some(false) => self.space.refused(&sizes),
            None => {}
        }
        let before = self.space.level();
        let level = self.space.look(&sizes);
        core.set_disk_room(self.space.room());
        self.log.wal.save_space(self.space.is_saving_space());
        self.log.wal.allow_growth(self.space.growth_bytes(self.reclaim.needs_segment));
        let Some(level) = level else { return };
        let (free_bytes, reserved_bytes) = (self.space.free_bytes(), sizes.reserved_bytes);
        self.log.events.push(Event::SpaceChanged { level, before, free_bytes, reserved_bytes });
        core.handle(Input::Space(level));
    }
}
