//! Disk space accounting: how much a core's log can still grow, and the resulting space level.
//! Background jobs measure the free space; in between it is estimated from the log's growth.

use std::time::Duration;

use coracle_engine::{DiskCapacity, DiskRoom, DiskSpace, SpaceGauge};
use coracle_wal::{Disk, Lsn, Wal};

use crate::config::Config;

/// Ticks between two measurements of the free space.
const MEASURE_TICKS: u32 = 10;
/// Measurements for each segment that the log fills. By ticks alone, fast writers would use up the
/// spare segments before it is known that somebody else has filled the disk.
const MEASUREMENTS_PER_SEGMENT: u64 = 8;
/// Looks at the room for each segment that the log fills.
const LOOKS_PER_SEGMENT: u64 = 16;
/// The next checkpoint is expected to grow by its estimated length divided by this.
const CHECKPOINT_GROWTH: u64 = 4;
/// Further bytes by which the next checkpoint is expected to grow.
const CHECKPOINT_MORE_BYTES: u64 = 1 << 20;
/// With room for fewer segments than this, garbage collection runs even if the log is not too
/// large.
const PRESSED_SEGMENTS: u64 = 8;

/// A rebuild must leave room for so many segments: those at which new data is taken again, and the
/// one that it has begun.
const REBUILT_SEGMENTS: u64 = 7;
/// With room for fewer segments than this, new data is refused.
const REFUSING_SEGMENTS: u64 = 5;
/// With room for fewer segments than this, only writes that add nothing are taken.
const SCARCE_SEGMENTS: u64 = 3;
/// While space is scarce and being regained, a batch waits this long after the one before. Small
/// writes then share their blocks, and seldom have to be refused.
const REGAINING_PAUSE: Duration = Duration::from_millis(10);
/// Moves leave one of so many parts of a segment for elections and checkpoints.
const UNMOVED_PARTS: u64 = 8;
/// A disk is nearly full if a part of so many of its data would not fit in addition.
const NEARLY_FULL_PARTS: u64 = 4;

/// Ticks for which measurements are ignored after the disk refused space that it had reported.
const IGNORE_FREE_SPACE_TICKS: u32 = 40;
/// Upper limit of that time, which doubles with each refusal in a row.
const IGNORE_FREE_SPACE_TICKS_MAX: u32 = 2400;

/// The sizes of a core's files at a tick.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Sizes {
    /// Bytes of the log's files.
    pub(crate) log_bytes: u64,
    /// Bytes that can be appended without a new file.
    pub(crate) reserved_bytes: u64,
    /// Bytes of the files that records are waiting for.
    pub(crate) owed_bytes: u64,
    /// A segment that is being created. Neither size includes it, and how much of it is allocated
    /// is unknown.
    pub(crate) coming_bytes: u64,
    /// Length of the two checkpoints that are kept.
    pub(crate) kept_bytes: u64,
    /// An estimate of the next one, which can be much longer than those.
    pub(crate) next_checkpoint_bytes: u64,
    /// The part of the next one that is on the disk already.
    pub(crate) written_bytes: u64,
}

/// Tracks the disk space available to one core's log.
#[derive(Clone, Debug)]
pub(crate) struct FreeSpace {
    gauge: SpaceGauge,
    segment_bytes: u64,
    /// The shortest segment, whose space is set aside.
    least_segment_bytes: u64,
    /// Cores of the node, which share its disk.
    cores: u64,
    /// This core's disk quota in bytes; `None` for the whole disk.
    bytes_max: Option<u64>,
    /// Fixed allowance for the growth of the next checkpoint.
    checkpoint_more_bytes: u64,
    /// The free space at the last measurement, and the log's size at that time.
    measured: Option<(u64, u64)>,
    measure_in_ticks: u32,
    /// Bytes appended since a measurement was last due.
    unmeasured_bytes: u64,
    /// Ticks until measurements are trusted again, and the length of the last such pause.
    ignore_free_space_ticks: u32,
    ignored_ticks_last: u32,
    /// The log's position at the last look.
    looked_at: Lsn,
    free_bytes: u64,
    /// The space that the three checkpoint files will take.
    checkpoints_bytes: u64,
    /// All space that the core has, used or free.
    total_bytes: u64,
    room_bytes: u64,
    /// The free space that the log may take.
    for_log_bytes: u64,
    is_at_quota: bool,
    /// The log has garbage that is about to be freed.
    is_regaining: bool,
}

impl FreeSpace {
    /// Measures the disk of a recovered log. Also returns whether space is low: the log must then
    /// make one file at most before the first tick, or it could take that of the next checkpoint.
    pub(crate) fn open<D: Disk>(
        wal: &mut Wal<D>,
        checkpoint_bytes: u64,
        config: &Config,
    ) -> (Self, bool) {
        let mut space = Self::new(wal.options().segment_bytes, config);
        space.least_segment_bytes = wal.options().least_segment_bytes();
        let mut is_pressed = false;
        // A failure is reported when it happens again.
        if let Ok(Some(available)) = wal.disk().available_bytes() {
            let sizes = Sizes {
                log_bytes: wal.disk_bytes(),
                reserved_bytes: wal.reserved_bytes(),
                kept_bytes: 2 * checkpoint_bytes,
                next_checkpoint_bytes: checkpoint_bytes,
                ..Sizes::default()
            };
            space.measured(available, &sizes);
            // The level must still be news at that tick.
            let mut trial = space.clone();
            trial.look(&sizes);
            wal.save_space(trial.is_saving_space());
            // Recovery has cut the active segment. Without another, no election could be stored.
            wal.allow_growth(trial.growth_bytes(true));
            is_pressed = trial.is_pressed();
        }
        (space, is_pressed)
    }

    fn new(segment_bytes: u64, config: &Config) -> Self {
        let cores = u64::from(config.cores.max(1));
        Self {
            gauge: SpaceGauge::new(segment_bytes),
            segment_bytes,
            least_segment_bytes: 0,
            cores,
            bytes_max: config.disk_bytes_max.map(|bytes| bytes / cores),
            checkpoint_more_bytes: config.scaled(CHECKPOINT_MORE_BYTES),
            measured: None,
            measure_in_ticks: 0,
            unmeasured_bytes: 0,
            ignore_free_space_ticks: 0,
            ignored_ticks_last: 0,
            looked_at: Lsn::default(),
            free_bytes: 0,
            checkpoints_bytes: 0,
            total_bytes: 0,
            room_bytes: u64::MAX,
            for_log_bytes: u64::MAX,
            is_at_quota: false,
            is_regaining: false,
        }
    }

    /// Changes the quota of all cores together.
    pub(crate) fn set_quota(&mut self, bytes_max: Option<u64>) {
        self.bytes_max = bytes_max.map(|bytes| bytes / self.cores);
    }

    /// Whether the free space should be measured now; called once per tick.
    pub(crate) const fn is_measuring_due(&mut self) -> bool {
        self.ignore_free_space_ticks = self.ignore_free_space_ticks.saturating_sub(1);
        if self.measure_in_ticks == 0 {
            (self.measure_in_ticks, self.unmeasured_bytes) = (MEASURE_TICKS, 0);
            return true;
        }
        self.measure_in_ticks -= 1;
        false
    }

    /// Records that the log has grown. Returns whether the free space should be measured now.
    pub(crate) const fn appended(&mut self, bytes: u64) -> bool {
        self.unmeasured_bytes += bytes;
        let is_due = self.unmeasured_bytes >= self.segment_bytes / MEASUREMENTS_PER_SEGMENT;
        if is_due {
            self.unmeasured_bytes = 0;
        }
        is_due
    }

    /// Whether the log has grown so much since the last look that another one is due.
    pub(crate) fn is_look_due(&mut self, position: Lsn) -> bool {
        let is_due = position >= self.looked_at.plus(self.segment_bytes / LOOKS_PER_SEGMENT);
        if is_due {
            self.looked_at = position;
        }
        is_due
    }

    /// Records a measurement of the file system's free space.
    pub(crate) fn measured(&mut self, available_bytes: u64, sizes: &Sizes) {
        if self.ignore_free_space_ticks > 0 {
            return;
        }
        let mut available = available_bytes;
        if sizes.coming_bytes > 0
            && let Some(before) = self.estimate(sizes)
        {
            // An unknown part of the new segment is already allocated: accept only a change that
            // this cannot explain.
            let least = before.saturating_sub(sizes.coming_bytes);
            if (least..=before).contains(&available) {
                return;
            }
            available += if available < least { sizes.coming_bytes } else { 0 };
        }
        self.measured = Some((available, sizes.log_bytes));
    }

    /// Records that the disk had no space for a segment. If it had reported enough, measurements
    /// are ignored for a while, and each further refusal restarts that time.
    pub(crate) fn refused(&mut self, sizes: &Sizes) {
        let had_promised = self.estimate(sizes).is_some_and(|free| free >= self.segment_bytes);
        self.measured = Some((0, sizes.log_bytes));
        if !had_promised {
            if self.ignore_free_space_ticks > 0 {
                self.ignore_free_space_ticks = self.ignored_ticks_last;
            }
            return;
        }
        let longer = (2 * self.ignored_ticks_last)
            .clamp(IGNORE_FREE_SPACE_TICKS, IGNORE_FREE_SPACE_TICKS_MAX);
        (self.ignore_free_space_ticks, self.ignored_ticks_last) = (longer, longer);
    }

    /// Records that the disk had space for a segment.
    pub(crate) const fn granted(&mut self) {
        (self.ignore_free_space_ticks, self.ignored_ticks_last) = (0, 0);
    }

    /// Estimated free space of the file system, ignoring a segment that is being created.
    fn estimate(&self, sizes: &Sizes) -> Option<u64> {
        let (available, log_then) = self.measured?;
        let freed = log_then.saturating_sub(sizes.log_bytes);
        Some((available + freed).saturating_sub(sizes.log_bytes.saturating_sub(log_then)))
    }

    /// Recomputes the space level. Returns it if it has changed.
    pub(crate) fn look(&mut self, sizes: &Sizes) -> Option<DiskSpace> {
        let &Sizes { log_bytes, reserved_bytes, coming_bytes: coming, kept_bytes, .. } = sizes;
        let shared = self.estimate(sizes).map(|free| free.saturating_sub(coming) / self.cores);
        let used = log_bytes + coming + kept_bytes + sizes.written_bytes;
        let own = self.bytes_max.map(|bytes_max| bytes_max.saturating_sub(used));
        let free = shared.into_iter().chain(own).min()?;
        self.free_bytes = free;
        let next = sizes.next_checkpoint_bytes;
        // The kept files will become as long as the next one, whatever is refused from now on.
        let growth = next / CHECKPOINT_GROWTH + (2 * next).saturating_sub(kept_bytes);
        let next = next + growth + self.checkpoint_more_bytes;
        let for_checkpoint = next.saturating_sub(sizes.written_bytes);
        (self.checkpoints_bytes, self.total_bytes) = (kept_bytes + next, used + free);
        let set_aside = for_checkpoint + self.least_segment_bytes;
        let for_log = free.saturating_sub(set_aside);
        self.is_at_quota = own.is_some_and(|own| own < set_aside);
        self.for_log_bytes = for_log;
        // A long record needs a whole segment.
        let room = reserved_bytes + coming + for_log / self.segment_bytes * self.segment_bytes;
        self.room_bytes = room.saturating_sub(sizes.owed_bytes);
        self.gauge.update(self.room_bytes)
    }

    /// What the core may take until the next look.
    pub(crate) const fn room(&self) -> DiskRoom {
        DiskRoom {
            for_data: self.room_bytes.saturating_sub(REFUSING_SEGMENTS * self.segment_bytes),
            for_writes: self.room_bytes.saturating_sub(self.segment_bytes),
        }
    }

    /// What the disk could hold, if it is full. `log_bytes` is what the live values need in the
    /// log. `None` also if not even the checkpoint of an empty core would succeed.
    pub(crate) fn capacity(&self, log_bytes: u64, checkpoints_fail: bool) -> Option<DiskCapacity> {
        let is_hopeless = checkpoints_fail && self.free_bytes < self.checkpoint_more_bytes;
        (self.level() > DiskSpace::Ample && !is_hopeless).then_some(DiskCapacity {
            needed_bytes: log_bytes + self.checkpoints_bytes,
            needed_bytes_max: self
                .total_bytes
                .checked_sub(REBUILT_SEGMENTS * self.segment_bytes)?,
            is_regaining: self.is_regaining,
        })
    }

    /// Says whether the log has garbage that is about to be freed.
    pub(crate) const fn set_regaining(&mut self, is_regaining: bool) {
        self.is_regaining = is_regaining;
    }

    /// How long a batch waits after one with new records.
    pub(crate) fn pause(&self) -> Duration {
        let slows = self.is_regaining && self.level() >= DiskSpace::Scarce;
        if slows { REGAINING_PAUSE } else { Duration::ZERO }
    }

    /// The current space level.
    pub(crate) const fn level(&self) -> DiskSpace {
        self.gauge.level()
    }

    /// Disk space in bytes still available to this core.
    pub(crate) const fn free_bytes(&self) -> u64 {
        self.free_bytes
    }

    /// Whether space is low, so that garbage collection and checkpoints must run to free some.
    pub(crate) fn is_pressed(&self) -> bool {
        self.level() > DiskSpace::Ample || self.room_bytes < PRESSED_SEGMENTS * self.segment_bytes
    }

    /// Whether the remaining space is reserved for the next checkpoint, without which none is
    /// freed.
    pub(crate) const fn is_saving_space(&self) -> bool {
        self.for_log_bytes < self.segment_bytes
    }

    /// The most that a new file of the log may take. The space that is set aside is only for a
    /// segment that `frees` more than itself, or for elections, which may not exceed the quota.
    pub(crate) fn growth_bytes(&self, frees: bool) -> u64 {
        let is_for_elections = self.room_bytes < self.segment_bytes / UNMOVED_PARTS / 2;
        let is_needed = frees || (is_for_elections && !self.is_at_quota);
        self.for_log_bytes.max(if is_needed { self.least_segment_bytes } else { 0 })
    }

    /// Whether the next checkpoint would fit in the space of one more segment.
    pub(crate) const fn lacks_one_segment(&self) -> bool {
        self.is_saving_space() && self.checkpoints_bytes / 3 <= self.free_bytes + self.segment_bytes
    }

    /// Whether new data will soon be refused, or is already. `data_bytes` is what the core needs on
    /// the disk.
    pub(crate) fn is_nearly_full(&self, data_bytes: u64) -> bool {
        let for_data = self.room_bytes.saturating_sub(REFUSING_SEGMENTS * self.segment_bytes);
        self.is_pressed() || for_data < data_bytes / NEARLY_FULL_PARTS
    }

    /// The bytes of values that may be relocated. Only `as_last_resort` may that make space scarce.
    pub(crate) const fn room_to_move(&self, as_last_resort: bool) -> u64 {
        let kept = if as_last_resort { 0 } else { SCARCE_SEGMENTS * self.segment_bytes };
        self.room_bytes.saturating_sub(kept + self.segment_bytes / UNMOVED_PARTS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    fn sizes(log: u64, reserved: u64, checkpoint: u64) -> Sizes {
        Sizes {
            log_bytes: log * MIB,
            reserved_bytes: reserved * MIB,
            kept_bytes: 2 * checkpoint * MIB,
            next_checkpoint_bytes: checkpoint * MIB,
            ..Sizes::default()
        }
    }

    /// Room is what is at hand, and whole segments of what is free beyond the next checkpoint.
    #[test]
    fn room_is_what_the_log_can_use() {
        // (free, reserved, checkpoint) in MiB, with segments of 10; the level, thrifty, pressed.
        let cases = [
            (1000, 20, 0, DiskSpace::Ample, false, false),
            (61, 20, 0, DiskSpace::Ample, false, false),
            (60, 20, 0, DiskSpace::Ample, false, true),
            (31, 20, 0, DiskSpace::Ample, false, true),
            (30, 20, 0, DiskSpace::Low, false, true),
            (65, 20, 36, DiskSpace::Low, false, true),
            (55, 20, 36, DiskSpace::Scarce, true, true),
            (10, 20, 0, DiskSpace::Scarce, true, true),
            (0, 10, 0, DiskSpace::Scarce, true, true),
            (0, 9, 0, DiskSpace::Out, true, true),
            (40, 1, 36, DiskSpace::Out, true, true),
        ];
        for (free, reserved, checkpoint, level, thrifty, pressed) in cases {
            let mut room = FreeSpace::new(10 * MIB, &Config::default());
            assert_eq!(room.look(&sizes(100, 0, 0)), None, "nothing was measured");
            room.measured(free * MIB, &sizes(100, 0, 0));
            room.look(&sizes(100, reserved, checkpoint));
            let case = format!("{free} free, {reserved} reserved, {checkpoint}");
            assert_eq!(room.level(), level, "{case}");
            assert_eq!((room.is_saving_space(), room.is_pressed()), (thrifty, pressed), "{case}");
        }
    }

    /// Data that has grown needs its space in all three files before the checkpoint begins, and it
    /// counts once while the file takes it.
    #[test]
    fn the_next_checkpoint_is_reserved_once() {
        for disk_bytes_max in [None, Some(801 * MIB)] {
            let config = Config { disk_bytes_max, ..Config::default() };
            let mut room = FreeSpace::new(10 * MIB, &config);
            for written in [0, 100, 200] {
                let (next_checkpoint_bytes, written_bytes) = (200 * MIB, written * MIB);
                let now = Sizes { next_checkpoint_bytes, written_bytes, ..sizes(100, 0, 100) };
                let free = if disk_bytes_max.is_some() { 10_000 } else { 501 - written };
                room.measured(free * MIB, &now);
                room.look(&now);
                assert_eq!(room.room_bytes, 50 * MIB, "{written} written, {disk_bytes_max:?}");
            }
        }
    }

    /// Records that wait for their file have taken their room already.
    #[test]
    fn a_segment_with_records_and_no_file_is_no_room() {
        let mut room = FreeSpace::new(10 * MIB, &Config::default());
        room.measured(61 * MIB, &sizes(100, 0, 0));
        room.look(&Sizes { owed_bytes: 30 * MIB, ..sizes(100, 4, 0) });
        assert_eq!((room.room_bytes, room.level()), (34 * MIB, DiskSpace::Low));
        assert_eq!(room.room(), DiskRoom { for_data: 0, for_writes: 24 * MIB });
    }

    /// No replica is deleted for space that another program has taken, or that would be too little.
    #[test]
    fn a_rebuild_needs_a_checkpoint_and_seven_segments() {
        // Log and free MiB, and whether checkpoints fail; the MiB that data may need.
        let cases = [
            (100, 5, true, Some(35)),
            (100, 0, false, Some(30)),
            (100, 0, true, None),
            (60, 5, false, None),
            (100, 99, false, None),
        ];
        for (log, free, checkpoints_fail, want) in cases {
            let mut room = FreeSpace::new(10 * MIB, &Config::default());
            room.measured(free * MIB, &sizes(log, 0, 0));
            room.look(&sizes(log, 5, 0));
            let found = room.capacity(0, checkpoints_fail).map(|it| it.needed_bytes_max / MIB);
            assert_eq!(found, want, "{log} {free} {checkpoints_fail}");
        }
    }

    /// The last segments are as long as the free space allows, and leave that of the checkpoint.
    #[test]
    fn the_shortest_segment_is_set_aside() {
        // Free and reserved MiB, and whether a segment frees space; the MiB that it may take.
        let cases = [(9, 5, false, 6), (3, 5, false, 0), (3, 5, true, 2), (3, 0, false, 2)];
        for (free, reserved, frees, want) in cases {
            let new = FreeSpace::new(10 * MIB, &Config::default());
            let mut room = FreeSpace { least_segment_bytes: 2 * MIB, ..new };
            room.measured(free * MIB, &sizes(100, 0, 0));
            room.look(&sizes(100, reserved, 0));
            assert_eq!(room.growth_bytes(frees), want * MIB, "{free} {reserved} {frees}");
        }
    }

    /// What the log takes after the last look at the disk counts, and what it gives back; cores
    /// share the disk, and a bound of its own holds beside that.
    #[test]
    fn room_follows_the_log_between_two_looks() {
        let config = Config { cores: 2, disk_bytes_max: Some(400 * MIB), ..Config::default() };
        let mut room = FreeSpace::new(10 * MIB, &config);
        room.measured(121 * MIB, &sizes(100, 0, 0));
        room.look(&sizes(100, 20, 0));
        assert_eq!(room.free_bytes(), 121 * MIB / 2);
        room.look(&sizes(141, 20, 0));
        assert_eq!((room.free_bytes(), room.level()), (40 * MIB, DiskSpace::Ample));
        room.look(&sizes(190, 20, 0));
        assert_eq!((room.free_bytes(), room.level()), (10 * MIB, DiskSpace::Scarce));
        room.look(&sizes(40, 20, 0));
        assert_eq!((room.free_bytes(), room.level()), (181 * MIB / 2, DiskSpace::Ample));
        room.measured(10_000 * MIB, &sizes(150, 0, 0));
        room.look(&sizes(150, 20, 3));
        assert_eq!(room.free_bytes(), 44 * MIB, "the bound is closer");
    }

    /// A segment that is being made counts once, however much of it is there: the level does not
    /// move. What others take or give back meanwhile counts.
    #[test]
    fn a_segment_on_its_way_changes_nothing() {
        let mut room = FreeSpace::new(10 * MIB, &Config::default());
        let (before, after) = (sizes(100, 15, 0), sizes(110, 25, 0));
        let during = Sizes { coming_bytes: 10 * MIB, ..before };
        room.measured(41 * MIB, &before);
        room.look(&before);
        assert_eq!(room.room_bytes, 55 * MIB);
        for available in [41, 38, 31] {
            room.measured(available * MIB, &during);
            assert_eq!(room.look(&during), None);
            assert_eq!((room.room_bytes, room.free_bytes()), (55 * MIB, 31 * MIB), "{available}");
        }
        room.look(&after);
        assert_eq!((room.room_bytes, room.free_bytes()), (55 * MIB, 31 * MIB));
        room.measured(21 * MIB, &during);
        room.look(&during);
        assert_eq!((room.room_bytes, room.free_bytes()), (45 * MIB, 21 * MIB), "others took ten");
        room.measured(91 * MIB, &during);
        room.look(&during);
        assert_eq!(room.free_bytes(), 81 * MIB, "and gave some back");
    }

    /// Between two measurements by ticks, one client once filled the segment that is for elections.
    #[test]
    fn fast_writers_cause_measurements_between_ticks() {
        let mut room = FreeSpace::new(16 * MIB, &Config::default());
        assert_eq!((0..16).filter(|_| room.appended(MIB)).count(), 8);
        assert!(!room.appended(MIB) && room.is_measuring_due());
        assert!(!room.appended(MIB), "the tick has measured what came before");
    }

    /// A disk that has no space although it says so is not believed for a while, the longer the
    /// more often.
    #[test]
    fn a_disk_that_refuses_is_full() {
        let mut room = FreeSpace::new(10 * MIB, &Config::default());
        let now = sizes(100, 20, 0);
        let mut pauses = Vec::new();
        for _ in 0..9 {
            room.measured(1000 * MIB, &now);
            room.look(&now);
            assert_eq!(room.level(), DiskSpace::Ample);
            room.refused(&now);
            assert_eq!(room.look(&now), Some(DiskSpace::Scarce));
            let mut ticks = 0;
            while room.level() != DiskSpace::Ample {
                room.is_measuring_due();
                room.measured(1000 * MIB, &now);
                room.look(&now);
                ticks += 1;
            }
            pauses.push(ticks);
        }
        assert_eq!(pauses, [40, 80, 160, 320, 640, 1280, 2400, 2400, 2400]);
        room.granted();
        room.refused(&now);
        assert_eq!(room.ignore_free_space_ticks, 40);
    }

    /// Only false promises count: a disk that said that it is full is believed when it has space,
    /// however often it was asked for a segment meanwhile.
    #[test]
    fn a_disk_that_was_full_is_believed_when_it_has_space() {
        let mut room = FreeSpace::new(10 * MIB, &Config::default());
        let now = sizes(100, 20, 0);
        room.measured(9 * MIB, &now);
        (0..9).for_each(|_| room.refused(&now));
        room.look(&now);
        assert_eq!(room.level(), DiskSpace::Scarce);
        room.measured(1000 * MIB, &now);
        assert_eq!(room.look(&now), Some(DiskSpace::Ample));
    }

    #[test]
    fn the_disk_is_asked_in_intervals() {
        let mut room = FreeSpace::new(10 * MIB, &Config::default());
        let asked: Vec<usize> = (0..25).filter(|_| room.is_measuring_due()).collect();
        assert_eq!(asked, [0, 11, 22]);
    }
}
