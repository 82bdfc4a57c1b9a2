//! Wins disk space back when it is low, wherever in the log the garbage is.
//!
//! A full node still takes deletes and other small writes, whose records end up behind all live
//! values. To empty the log from its front would take hours, and more room than is left. So the
//! segments without a live value are freed where they are, and the emptiest of the others are
//! emptied first. Each such step gains space. `docs/internals/full-disks.md` has the argument.

use coracle_engine::{Core, DiskSpace};
use coracle_wal::{Disk, Wal};

use crate::space::FreeSpace;

/// Ticks between two looks at all segments.
const LOOK_TICKS: u32 = 4;
/// A segment is emptied if at least one of so many parts of its file is garbage.
const GARBAGE_PARTS: u64 = 8;
/// The start of the log proper is recorded early if that gains one of so many parts of a segment.
const RECORDING_PARTS: u64 = 2;

/// The most that values of so many bytes take in the log, with garbage that is not regained.
pub(crate) const fn with_garbage(live_bytes: u64) -> u64 {
    live_bytes + live_bytes / (GARBAGE_PARTS - 1)
}

/// The state of that work for one log.
#[derive(Debug, Default)]
pub(crate) struct Reclaim {
    look_in_ticks: u32,
    found: Findings,
    /// The segment that is being emptied.
    target: Option<u64>,
    /// No value is needed before this segment.
    pub(crate) values_from: u64,
    /// Space will come back without any delete, if checkpoints succeed.
    pub(crate) is_regaining: bool,
    /// The next step towards that is a checkpoint, even if nothing is appended.
    pub(crate) awaits_checkpoint: bool,
    /// The log has no segment to record its start in, which would free more than it takes.
    pub(crate) needs_segment: bool,
}

/// What can be gained from the complete segments of a log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Findings {
    /// A segment that recovery does not read has no live value, and is not freed yet.
    has_empty: bool,
    /// The live bytes and the number of the segment that is cheapest to empty, if any is worth it.
    emptiest: Option<(u64, u64)>,
    /// Garbage in the segments that the next recovery would read.
    recent_bytes: u64,
    /// The part of it that the log proper has passed.
    passed_bytes: u64,
}

impl Reclaim {
    /// Frees what can be freed, and chooses the segment to empty; called once per tick.
    pub(crate) fn tick<D: Disk>(&mut self, wal: &mut Wal<D>, core: &mut Core, space: &FreeSpace) {
        if !space.is_pressed() {
            *self = Self { values_from: self.values_from, ..Self::default() };
            return;
        }
        let is_emptied = self.target.take_if(|it| !core.has_values_in(*it)).is_some();
        self.look_in_ticks = self.look_in_ticks.saturating_sub(1);
        if self.look_in_ticks == 0 || is_emptied {
            self.look_in_ticks = LOOK_TICKS;
            self.look(wal, core, space);
        }
        let Findings { has_empty, recent_bytes, passed_bytes, .. } = self.found;
        let least = wal.options().segment_bytes / RECORDING_PARTS;
        let is_full = space.level() > DiskSpace::Ample;
        if is_full && passed_bytes >= least && wal.record_log_start() {
            self.found.passed_bytes = 0;
        }
        self.needs_segment = is_full && !wal.has_spare() && passed_bytes >= least;
        let has_recent = recent_bytes >= least;
        self.is_regaining = has_empty || has_recent || self.target.is_some() || wal.is_cutting();
        self.awaits_checkpoint =
            is_full && (has_empty || (has_recent && passed_bytes < recent_bytes));
    }

    fn look<D: Disk>(&mut self, wal: &mut Wal<D>, core: &mut Core, space: &FreeSpace) {
        if let Some((last, _)) = wal.complete_segments().last() {
            core.note_active_segment(last + 1);
        }
        for segment in core.unneeded_segments() {
            wal.release_segment(segment);
        }
        // These go by themselves only after the next write, which may need their space.
        if !wal.has_spare() {
            let front = wal.complete_segments().take_while(|&(id, _)| id < self.values_from);
            front.collect::<Vec<_>>().into_iter().for_each(|(id, _)| wal.release_segment(id));
        }
        wal.cut_unused_ends();
        let segments: Vec<_> = wal.complete_segments().filter(|&(_, bytes)| bytes > 0).collect();
        let live = core.live_bytes_by_segment(segments.iter().map(|&(id, _)| id));
        let segments = segments.iter().zip(live).map(|(&(id, bytes), live)| (id, bytes, live));
        self.found =
            Findings::of(segments, wal.recorded_log_start().number(), wal.log_start().number());
        // While space is about to come back anyway, moves do not take the room of clients.
        let Findings { has_empty, emptiest, .. } = self.found;
        let fits = |&(live, _): &(u64, u64)| live <= space.room_to_move(!has_empty);
        let emptiest = emptiest.filter(fits).map(|(_, segment)| segment);
        // One that has begun is finished if it can be, also if the room has shrunk meanwhile.
        let left = |&id: &u64| core.live_bytes_by_segment([id].into_iter())[0];
        self.target =
            emptiest.or_else(|| self.target.filter(|id| left(id) <= space.room_to_move(true)));
    }

    /// The segment that garbage collection should empty before all others.
    pub(crate) const fn target(&self) -> Option<u64> {
        self.target
    }
}

impl Findings {
    /// Takes each segment with the bytes of its file and its live bytes.
    fn of(
        segments: impl Iterator<Item = (u64, u64, u64)>,
        recorded_start: u64,
        log_start: u64,
    ) -> Self {
        let mut found = Self::default();
        for (id, bytes, live) in segments {
            let garbage = bytes.saturating_sub(live);
            if garbage < bytes / GARBAGE_PARTS {
                continue;
            }
            if id >= recorded_start {
                found.recent_bytes += garbage;
                found.passed_bytes += if id < log_start { garbage } else { 0 };
            } else if live == 0 {
                found.has_empty = true;
            } else if found.emptiest.is_none_or(|(least, _)| live < least) {
                found.emptiest = Some((live, id));
            }
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_segments_whose_emptying_gains_space_are_chosen() {
        // The live bytes of files of 80, of which recovery reads the last two and needs the last
        // one. Then: an empty one, the emptiest, and the garbage in those two and in the first.
        let cases = [
            ([80, 71, 160, 75, 80], (false, None, 0, 0)),
            ([70, 30, 30, 80, 0], (false, Some((30, 1)), 80, 0)),
            ([80, 0, 70, 10, 20], (true, Some((70, 2)), 130, 70)),
        ];
        for (live, (has_empty, emptiest, recent_bytes, passed_bytes)) in cases {
            let segments = (0..).zip(live).map(|(number, live)| (number, 80, live));
            let found = Findings::of(segments, 3, 4);
            let want = Findings { has_empty, emptiest, recent_bytes, passed_bytes };
            assert_eq!(found, want, "{live:?}");
        }
    }
}
