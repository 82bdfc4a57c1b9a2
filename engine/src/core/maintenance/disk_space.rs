//! What a core does when its disk, or those of its followers, fill up.
//!
//! The driver measures how many bytes the log can still grow by, a [`SpaceGauge`] makes a level of
//! it, and [`crate::Input::Space`] tells the core. Cores with the same groups tell each other, so
//! that a leader refuses what no majority could write down, before it is in anybody's log.

use coracle_raft::{Body, EntryKind, GroupId, Message, SendState, TransferError};

use crate::api::peer::PeerMessage;
use crate::core::context::Context;
use crate::{CoreAddr, DiskSpace};

/// Ticks between two looks at leaderships that another disk could serve better.
const SHED_TICKS: u64 = 16;
/// Entries that a follower may lack and still get a leadership because its disk has space.
const BEHIND_ENTRIES_MAX: u64 = 1024;
/// What another core said about its disk holds for so many of its reports.
const REPORTS_MISSED_MAX: u64 = 3;

/// Makes a level of what is left on a disk; it gets better only when that is a segment more than
/// what made it worse.
///
/// Between two levels lies what is needed in between. While only deletes are taken, two segments
/// may be filled with them. While nothing is taken, the values in use of a whole segment can still
/// be moved, and with it the oldest segment is free. The last segment has room for many terms and
/// votes.
#[derive(Clone, Copy, Debug)]
pub struct SpaceGauge {
    segment_bytes: u64,
    level: DiskSpace,
}

impl SpaceGauge {
    /// A gauge for a log with segments of this size, which must not be 0.
    pub const fn new(segment_bytes: u64) -> Self {
        assert!(segment_bytes > 0, "a segment has bytes");
        Self { segment_bytes, level: DiskSpace::Ample }
    }

    /// The level now.
    pub const fn level(&self) -> DiskSpace {
        self.level
    }

    /// So many bytes can still be written; the new level if it is another one.
    pub fn update(&mut self, room_bytes: u64) -> Option<DiskSpace> {
        let is_below = |level: DiskSpace, more: u64| {
            level != DiskSpace::Ample
                && room_bytes < (level.segments() + more).saturating_mul(self.segment_bytes)
        };
        let worst = |more: u64| {
            let mut levels = DiskSpace::ALL.into_iter().rev();
            levels.find(|&level| is_below(level, more)).unwrap_or_default()
        };
        let level = self.level.clamp(worst(0), worst(1));
        (level != self.level).then(|| {
            self.level = level;
            level
        })
    }
}

impl Context {
    /// The driver has measured another level.
    pub(in crate::core) fn space_changed(&mut self, space: DiskSpace) {
        let gets_worse = space > self.space;
        self.space = space;
        if gets_worse {
            // What is kept for slow followers goes now, not after the next checkpoint.
            self.groups.ids().into_iter().for_each(|id| self.compact(id));
        }
        self.report_space();
    }

    /// Tells the cores with the same groups how full this core's disk is, as long as it matters.
    pub(in crate::core) fn tick_space(&mut self) {
        let reports = self.ticks.is_multiple_of(u64::from(self.config.leads_interval_ticks));
        if reports && self.space != DiskSpace::Ample {
            self.report_space();
        }
    }

    fn report_space(&mut self) {
        let (here, space) = (self.config.addr, self.space);
        let others =
            self.config.map.cores().filter(|to| to.core == here.core && to.node != here.node);
        self.sends.extend(others.map(|to| (to, PeerMessage::Space(space))));
    }

    /// Another core has told how full its disk is.
    pub(in crate::core) fn space_reported(&mut self, from: CoreAddr, space: DiskSpace) {
        let tick = self.ticks;
        if let Some(link) = self.links.get_mut(&from) {
            link.space = (space, tick);
        }
        if space != DiskSpace::Ample {
            self.short_of_space_at = Some(tick);
        }
    }

    /// Whether a report of this tick still counts.
    fn is_recent(&self, tick: u64) -> bool {
        self.ticks - tick <= REPORTS_MISSED_MAX * u64::from(self.config.leads_interval_ticks)
    }

    /// How full the disk of another core is, as far as is known.
    fn space_of(&self, addr: CoreAddr) -> DiskSpace {
        match self.links.get(&addr).map(|link| link.space) {
            Some((space, tick)) if self.is_recent(tick) => space,
            _ => DiskSpace::Ample,
        }
    }

    /// Whether a majority of the group's replicas are at most that full.
    fn majority_has(&self, id: GroupId, worst: DiskSpace) -> bool {
        let (mut replicas, mut with_space) = (0, 0);
        for &node in &self.groups[id].raft.membership().voters {
            let addr = self.peer_core(node);
            let space = if addr == self.config.addr { self.space } else { self.space_of(addr) };
            replicas += 1;
            with_space += usize::from(space <= worst);
        }
        2 * with_space > replicas
    }

    /// Whether the disks have room for a write.
    pub(in crate::core) fn has_disk_for(&self, id: GroupId, adds_data: bool) -> bool {
        let others_have = self.short_of_space_at.is_none_or(|tick| !self.is_recent(tick));
        if others_have && self.space == DiskSpace::Ample {
            return true;
        }
        let (here, majority) = match adds_data {
            true => (DiskSpace::Ample, DiskSpace::Ample),
            false if id == self.config.map.controller() => (DiskSpace::Scarce, DiskSpace::Scarce),
            false => (DiskSpace::Low, DiskSpace::Scarce),
        };
        self.space <= here && self.majority_has(id, majority)
    }

    /// Whether a message of a leader may go to the log: on a disk with space for elections only,
    /// nothing is taken but what needs no space.
    pub(in crate::core) fn has_space_for(&mut self, message: &Message) -> bool {
        let grows = match &message.body {
            Body::Append { entries, .. } => {
                entries.iter().any(|entry| entry.kind == EntryKind::Command)
            }
            Body::Snapshot { .. } => true,
            _ => false,
        };
        let fits = !grows || self.space < DiskSpace::Out;
        self.counters.dropped_disk += u64::from(!fits);
        fits
    }

    /// Looks now and then for leaderships that could not be handed over at once.
    pub(in crate::core) fn tick_shedding(&mut self, id: GroupId) {
        if self.ticks.is_multiple_of(SHED_TICKS) {
            self.shed_for_space(id);
        }
    }

    /// Hands a leadership that cannot take writes for want of space to a follower that can.
    /// Returns whether one takes over: then writes can wait for it.
    pub(in crate::core) fn shed_for_space(&mut self, id: GroupId) -> bool {
        if self.space == DiskSpace::Ample
            || !self.groups[id].leads()
            || !self.majority_has(id, DiskSpace::Ample)
        {
            return false;
        }
        let raft = &self.groups[id].raft;
        let followers = self.groups[id].successors().filter(|&(node, progress)| {
            progress.state == SendState::Replicate
                && raft.commit().since(progress.matched) <= BEHIND_ENTRIES_MAX
                && self.is_linked(self.peer_core(node))
                && self.space_of(self.peer_core(node)) == DiskSpace::Ample
        });
        let Some((to, _)) = followers.max_by_key(|(_, progress)| progress.matched) else {
            return false;
        };
        match self.groups[id].raft.transfer_leadership(to) {
            Ok(()) => {
                self.counters.leaderships_shed += 1;
                self.groups.mark(id);
                true
            }
            Err(error) => matches!(error, TransferError::InProgress { .. }),
        }
    }

    /// Whether the disk of `addr` is filling up, as far as is known.
    pub(in crate::core) fn is_short_of_space(&self, addr: CoreAddr) -> bool {
        self.space_of(addr) != DiskSpace::Ample
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Worse at once, better only with a segment more: room in tenths of a segment.
    #[test]
    fn levels_have_hysteresis() {
        use DiskSpace::{Ample, Low, Out, Scarce};
        let steps = [
            (50, Ample),
            (49, Low),
            (59, Low),
            (30, Low),
            (60, Ample),
            (29, Scarce),
            (39, Scarce),
            (40, Low),
            (10, Scarce),
            (9, Out),
            (19, Out),
            (20, Scarce),
            (0, Out),
            (1000, Ample),
            (0, Out),
            (55, Low),
        ];
        let mut gauge = SpaceGauge::new(10);
        let mut before = Ample;
        for (step, (room, want)) in steps.into_iter().enumerate() {
            let changed = gauge.update(room);
            assert_eq!(gauge.level(), want, "step {step}: {room}");
            assert_eq!(changed, (want != before).then_some(want), "step {step}: {room}");
            before = want;
        }
        assert_eq!(SpaceGauge::new(u64::MAX / 2).update(u64::MAX), None, "no overflow");
    }
}
