//! Exchange of wall clocks and log times between cores, see [`crate::group::time`].

use coracle_raft::{Drain, GroupId, Payload, Term};

use crate::api::peer::PeerMessage;
use crate::core::context::Context;
use crate::group::Group;
use crate::planted::{Bug, planted};
use crate::store::LOG_TIME;
use crate::values::bytes::checksummed;
use crate::{CoreAddr, DiskSpace, WallMillis};

/// The content of [`PeerMessage::Times`].
#[derive(Debug, PartialEq, Eq)]
struct Times {
    /// The wall clock of the sender's node.
    wall: WallMillis,
    /// Log time and the term it is from, for the groups of which it is known.
    groups: Vec<(GroupId, Term, u64)>,
}

impl Times {
    /// Little-endian: wall time u64; then for each group its number, u32, the term and log time,
    /// both u64.
    fn encode(&self) -> Payload {
        let mut bytes = Vec::with_capacity(8 + 20 * self.groups.len());
        bytes.extend_from_slice(&self.wall.0.to_le_bytes());
        for (group, term, log) in self.groups.iter() {
            bytes.extend_from_slice(&group.get().to_le_bytes());
            bytes.extend_from_slice(&term.get().to_le_bytes());
            bytes.extend_from_slice(&log.to_le_bytes());
        }
        checksummed(&bytes)
    }

    fn parse(bytes: &[u8]) -> Option<Self> {
        let (wall, rest) = bytes.split_first_chunk()?;
        let (rows, []) = rest.as_chunks::<20>() else { return None };
        let read = |row: &[u8; 20]| {
            let (group, rest) = row.split_first_chunk()?;
            let ([term, log], []) = rest.as_chunks() else { return None };
            let [term, log] = [term, log].map(|number| u64::from_le_bytes(*number));
            (log < LOG_TIME).then_some((
                GroupId::new(u32::from_le_bytes(*group)),
                Term::new(term),
                log,
            ))
        };
        let groups = rows.iter().map(read).collect::<Option<_>>()?;
        Some(Self { wall: WallMillis(u64::from_le_bytes(*wall)), groups })
    }
}

/// Has all groups led here follow a new distance between this node's clocks.
#[cold]
pub(in crate::core) fn mend_times(ctx: &mut Context) {
    let led: Vec<_> = ctx.groups.iter().filter(|it| it.leads()).map(|it| it.id).collect();
    for id in led {
        ctx.groups[id].mend_wall_time(&ctx.clocks, false);
        ctx.groups.mark(id);
    }
}

/// Advances and announces log time; called once per tick.
pub(in crate::core) fn tick_times(ctx: &mut Context, groups: &[GroupId]) {
    confirm_clock(ctx);
    let may_write = ctx.space < DiskSpace::Out;
    for &id in groups {
        let is_measured = ctx.groups[id].tick_time(&ctx.clocks, may_write);
        ctx.counters.outages_measured += u64::from(is_measured);
        if may_write && ctx.groups.are_led(id) {
            ready_time(ctx, id);
            if ctx.groups[id].raft.needs_drain(Drain::All) {
                ctx.groups.mark(id);
            }
        }
    }
    if ctx.ticks.is_multiple_of(u64::from(ctx.config.leads_interval_ticks)) {
        tell_times(ctx, None);
    }
}

/// Only distance counts as delay: a node that is slow for a while must not excuse a wrong clock.
fn confirm_clock(ctx: &mut Context) {
    let distances = ctx.peers.links().filter_map(|(&at, _)| ctx.delays.distance_ms(at));
    let round_trip_ms = distances.max().unwrap_or(0);
    ctx.clocks.confirm(round_trip_ms);
}

/// Starts log time, if needed, before a write in a group led here. The others are told at the same
/// time, so that a replica that has an entry with it knows how it goes on.
#[inline(always)]
pub(in crate::core) fn ready_time(ctx: &mut Context, id: GroupId) {
    // Ahead of each write, so that the first time to live is one of log time already.
    if ctx.groups[id].may_start_time() {
        ctx.groups[id].start_time(&ctx.clocks);
    }
    // A single node has nobody to tell, so it would try with every write.
    let has_peers = || ctx.config.map.nodes().iter().any(|it| it.id != ctx.config.addr.node);
    if ctx.groups[id].has_time_to_tell() && has_peers() {
        tell_times(ctx, None);
    }
}

/// Sends the times to all peer cores, or to `only` one of them.
pub(in crate::core) fn tell_times(ctx: &mut Context, only: Option<CoreAddr>) {
    let me = ctx.config.addr;
    let hears = |to: &CoreAddr| {
        let is_meant = only.is_none_or(|only| only == *to);
        is_meant && (to.core == me.core || !planted(Bug::TimeToEqualCores))
    };
    let hearers: Vec<_> = ctx.peer_cores().into_iter().filter(hears).collect();
    // Before the first tick this node's own clock is not known.
    if hearers.is_empty() || !ctx.clocks.knows(me.node) {
        return;
    }
    if only.is_none() {
        ctx.groups.iter_mut().for_each(|group| group.note_time_sent());
    }
    let known = |group: &Group| {
        let (term, log) = group.known_time(&ctx.clocks)?;
        Some((group.id, term, log))
    };
    let all: Vec<_> = ctx.groups.iter().filter_map(known).collect();
    for to in hearers {
        let shared = all.iter().filter(|&&(id, ..)| ctx.replica_at(id, to.node) == to);
        let times = Times { wall: ctx.own_wall(), groups: shared.copied().collect() };
        ctx.outgoing.send(to, PeerMessage::Times(times.encode()));
    }
}

/// Handles the times of another core.
pub(in crate::core) fn on_peer_times(ctx: &mut Context, from: CoreAddr, bytes: &[u8]) {
    let Some(times) = Times::parse(bytes).filter(|_| ctx.is_peer_core(from)) else {
        ctx.counters.ignored_messages += 1;
        return;
    };
    ctx.clocks.read(from.node, times.wall);
    confirm_clock(ctx);
    for (group, term, log) in times.groups {
        match ctx.groups.get_mut(group) {
            Some(group) => group.on_peer_time(term, log, &ctx.clocks),
            None => ctx.counters.ignored_messages += 1,
        }
    }
}
