//! Backpressure when the disk of a core, or those of its followers, fill up.
//!
//! The driver measures how many bytes the log can still grow by, a [`SpaceGauge`] makes a level of
//! it, and [`crate::Input::Space`] tells the core. Cores that share groups tell each other, so
//! that a leader refuses what no majority could write down, before it is in anybody's log.

use std::collections::BTreeSet;

use coracle_raft::{GroupId, SendState, TransferError};

use crate::api::peer::PeerMessage;
use crate::command::additions::Adds;
use crate::core::context::Context;
use crate::core::space::log_release;
use crate::planted::{Bug, planted};
use crate::{CoreAddr, DiskSpace};

/// Ticks between two looks at leaderships that another disk could serve better.
const SHED_TICKS: u64 = 16;
/// Entries that a follower may lack and still get a leadership because its disk has space.
const BEHIND_ENTRIES_MAX: u64 = 1024;
/// What another core said about its disk holds for so many of its reports.
const REPORTS_MISSED_MAX: u64 = 3;

/// Turns free disk space into a level, with hysteresis: new data is taken again only at one segment
/// more than the space at which it was refused, and other writes at half a segment more.
///
/// Two segments lie between two levels. The last segment has room for many terms and votes, and for
/// the values that are moved to free another one.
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

    /// The current level.
    pub const fn level(&self) -> DiskSpace {
        self.level
    }

    /// Takes the number of bytes that can still be written; returns the new level if it has
    /// changed.
    pub fn update(&mut self, room_bytes: u64) -> Option<DiskSpace> {
        let is_at = |level: &DiskSpace| {
            // One segment that is regained must end a level that began just below its bound.
            let more = match level {
                _ if *level > self.level => 0,
                DiskSpace::Low => self.segment_bytes,
                _ => self.segment_bytes / 2,
            };
            room_bytes < level.segments().saturating_mul(self.segment_bytes).saturating_add(more)
        };
        let level = DiskSpace::ALL[1..].iter().copied().rfind(is_at).unwrap_or_default();
        (level != self.level).then(|| {
            self.level = level;
            level
        })
    }
}

/// Handles a new level from the driver.
pub(in crate::core) fn space_changed(ctx: &mut Context, space: DiskSpace) {
    let gets_worse = space > ctx.space;
    ctx.space = space;
    if gets_worse {
        // What is kept for slow followers goes now, not after the next checkpoint.
        ctx.groups.ids().into_iter().for_each(|id| log_release::compact(ctx, id));
    }
    report_space(ctx);
}

/// Reports this core's level to its peer cores, while it is not ample.
pub(in crate::core) fn tick_space(ctx: &mut Context) {
    let reports = ctx.ticks.is_multiple_of(u64::from(ctx.config.leads_interval_ticks));
    if reports && ctx.space != DiskSpace::Ample {
        report_space(ctx);
    }
}

fn report_space(ctx: &mut Context) {
    ctx.outgoing.broadcast(ctx.peer_cores(), &PeerMessage::Space(ctx.space));
}

/// Records the level that another core has reported.
pub(in crate::core) fn space_reported(ctx: &mut Context, from: CoreAddr, space: DiskSpace) {
    let tick = ctx.ticks;
    ctx.peers.note_space(from, space, tick);
    if space != DiskSpace::Ample {
        ctx.short_of_space_at = Some(tick);
    }
}

/// Whether a report of this tick still counts.
fn is_recent(ctx: &Context, tick: u64) -> bool {
    ctx.ticks - tick <= REPORTS_MISSED_MAX * u64::from(ctx.config.leads_interval_ticks)
}

/// How full the disk of a core is, as far as is known.
fn space_of(ctx: &Context, addr: CoreAddr) -> DiskSpace {
    match ctx.peers.link(addr).map(|link| link.space) {
        _ if addr == ctx.config.addr => ctx.space,
        Some((space, tick)) if is_recent(ctx, tick) => space,
        _ => DiskSpace::Ample,
    }
}

/// Whether a majority of the group's replicas are up, and at most that full.
fn majority_has(ctx: &Context, id: GroupId, worst: DiskSpace) -> bool {
    let (mut replicas, mut with_space) = (0, 0);
    for &node in &ctx.groups[id].raft.membership().voters {
        let addr = ctx.replica_at(id, node);
        let is_up =
            addr == ctx.config.addr || ctx.peers.is_linked(addr) || planted(Bug::DownNodeHasSpace);
        replicas += 1;
        with_space += usize::from(is_up && space_of(ctx, addr) <= worst);
    }
    2 * with_space > replicas
}

/// Whether the disks have room for a write.
pub(in crate::core) fn has_disk_for(ctx: &Context, id: GroupId, adds: Adds) -> bool {
    let room = if adds == Adds::Data { ctx.room.for_data } else { ctx.room.for_writes };
    if needed_room(ctx, 0) > room {
        return false;
    }
    if !is_any_short_of_space(ctx) {
        return true;
    }
    let worst = match adds {
        Adds::Data => DiskSpace::Ample,
        Adds::Bookkeeping | Adds::Deliveries => DiskSpace::Low,
        Adds::Nothing => DiskSpace::Scarce,
    };
    // Without a full disk among its voters, a group that lacks a majority has another problem.
    let mut voters = ctx.groups[id].raft.membership().voters.iter();
    let all_have = voters.all(|&node| space_of(ctx, ctx.replica_at(id, node)) <= worst);
    ctx.space <= worst
        && (all_have || (majority_has(ctx, id, worst) && may_leave_behind(ctx, id, adds, worst)))
}

/// Whether a write may go on to fill the disks of a group's minority. Once they store nothing, not
/// even deletes, they must not be the majority of another group.
fn may_leave_behind(ctx: &Context, id: GroupId, adds: Adds, worst: DiskSpace) -> bool {
    let full = ctx.peers.links().map(|(&at, _)| at).filter(|&at| space_of(ctx, at) > worst);
    let minority = (ctx.groups[id].raft.membership().voters.len() - 1) / 2;
    adds == Adds::Nothing
        || BTreeSet::from_iter(full.map(|at| at.node)).len() <= minority
        || planted(Bug::FullDisksBecomeMajority)
}

/// The room for `more_bytes`, and for what the core has taken since its last drain. Headers,
/// padding and the unused ends of segments can take as much again.
const fn needed_room(ctx: &Context, more_bytes: usize) -> u64 {
    2 * (ctx.tally.unbatched_bytes + ctx.state.bytes() + more_bytes) as u64
}

/// Whether a follower can store `bytes` of commands or of a snapshot.
pub(in crate::core) fn can_store(ctx: &Context, bytes: usize) -> bool {
    // A little more, so that small entries are stored until the level tells their leader to stop.
    let room = ctx.room.for_writes.saturating_add(ctx.config.segment_bytes / 8);
    let fits = needed_room(ctx, bytes) <= room || planted(Bug::BurstTakesReserve);
    fits && ctx.space < DiskSpace::Out
}

/// Periodically retries leadership transfers for lack of space.
pub(in crate::core) fn tick_shedding(ctx: &mut Context, id: GroupId) {
    if ctx.ticks.is_multiple_of(SHED_TICKS) {
        shed_for_space(ctx, id);
    }
}

/// Hands a leadership that cannot take writes for want of space to a follower that can.
/// Returns whether one takes over: then writes can wait for it.
pub(in crate::core) fn shed_for_space(ctx: &mut Context, id: GroupId) -> bool {
    // A leader that takes no deletes also gives way to others that take only those.
    let worst = if ctx.space == DiskSpace::Out { DiskSpace::Scarce } else { DiskSpace::Ample };
    if ctx.space == DiskSpace::Ample || !ctx.groups[id].leads() || !majority_has(ctx, id, worst) {
        return false;
    }
    let raft = &ctx.groups[id].raft;
    let followers = ctx.groups[id].successors().filter(|&(node, progress)| {
        progress.state == SendState::Replicate
            && raft.commit().since(progress.matched) <= BEHIND_ENTRIES_MAX
            && ctx.peers.is_linked(ctx.replica_at(id, node))
            && space_of(ctx, ctx.replica_at(id, node)) <= worst
    });
    let Some((to, _)) = followers.max_by_key(|(_, progress)| progress.matched) else {
        return false;
    };
    match ctx.groups[id].raft.transfer_leadership(to) {
        Ok(()) => {
            ctx.counters.leaderships_shed += 1;
            ctx.groups.mark(id);
            true
        }
        Err(error) => matches!(error, TransferError::InProgress { .. }),
    }
}

/// Whether the disks may refuse some write.
pub(in crate::core) fn may_refuse(ctx: &Context) -> bool {
    needed_room(ctx, 0) > ctx.room.for_data || is_any_short_of_space(ctx)
}

/// Whether any disk is filling up, as far as is known.
fn is_any_short_of_space(ctx: &Context) -> bool {
    ctx.space != DiskSpace::Ample || ctx.short_of_space_at.is_some_and(|tick| is_recent(ctx, tick))
}

/// Whether the disk of `addr` is filling up, as far as is known.
pub(in crate::core) fn is_short_of_space(ctx: &Context, addr: CoreAddr) -> bool {
    space_of(ctx, addr) != DiskSpace::Ample
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Worse at once, better only with some more: room in tenths of a segment.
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
            (34, Scarce),
            (35, Low),
            (10, Scarce),
            (9, Out),
            (14, Out),
            (15, Scarce),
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
