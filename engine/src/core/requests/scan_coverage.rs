//! Scan coverage: the groups that a core includes in a scan through its own port.
//!
//! A cluster client scans one endpoint after the other. If a leadership moves meanwhile, from one
//! that it has yet to scan to one that it has scanned, neither would show it the group. Therefore a
//! core goes on with the groups that it led, for scans that began before it lost them. It cannot
//! tell whose call belongs to which scan, but whether any can be so old: all cores tell each other
//! as long as scans may be under way. When there was none for a moment, each group is shown once
//! again.

use coracle_raft::GroupId;

use crate::CoreAddr;
use crate::api::peer::PeerMessage;
use crate::core::context::Context;
use crate::group::Group;
use crate::sorted::SortedMap;

/// Ticks for which a core goes on with a group that it led, whatever is under way.
const COVERED_TICKS: u64 = 12_000;
/// Ticks that a client may take until its next call, at another endpoint...
const PAUSE_TICKS: u64 = 40;
/// ... beside one for so many keys that it was given...
const KEYS_PER_TICK: u64 = 8;
/// ... and so many times the longest that it took between two calls at this one.
const PACE: u64 = 4;
/// Cursors that are remembered.
const GIVEN_MAX: usize = 1024;

/// The scans through the ports of cores that may be under way.
#[derive(Debug, Default)]
pub(in crate::core) struct Scans {
    /// Cursors that clients of this core have not come back with, and when they were given.
    given: SortedMap<u64, u64>,
    /// Until then a client may go on at another core.
    leaves_until: u64,
    /// The longest time that a client took between two calls here.
    pace: u64,
    /// Until when there may be some at other cores.
    others: SortedMap<CoreAddr, u64>,
    /// There has always been one since.
    since: u64,
    /// When this core last led the groups whose replicas it has deleted.
    led_before: SortedMap<GroupId, u64>,
}

impl Scans {
    /// Until when there may be one at this core, or on its way to another.
    fn until(&self) -> u64 {
        let open = self.given.values().max().map_or(0, |at| at + COVERED_TICKS);
        self.leaves_until.max(open)
    }

    /// There is one now.
    fn goes_on(&mut self, now: u64) {
        if self.until().max(self.others.values().copied().max().unwrap_or(0)) < now {
            (self.since, self.pace) = (now, 0);
            self.given.clear();
        }
    }

    /// Records a call that continues from `cursor`; 0 is the beginning.
    pub(super) fn called(&mut self, cursor: u64, now: u64) {
        self.goes_on(now);
        if let Some(at) = self.given.remove(&cursor) {
            self.pace = self.pace.max(now - at);
        }
        self.leaves_until = self.leaves_until.max(now + PAUSE_TICKS);
    }

    /// Records a reply with this many keys and the next cursor, which is 0 at the end.
    pub(in crate::core) fn answered(&mut self, cursor: u64, keys: u64, now: u64) {
        if cursor == 0 {
            let pause = PAUSE_TICKS + keys / KEYS_PER_TICK + PACE * self.pace;
            self.leaves_until = self.leaves_until.max(now + pause.min(COVERED_TICKS));
            return;
        }
        self.given.insert(cursor, now);
        if self.given.len() > GIVEN_MAX {
            self.given.pop_first();
        }
    }

    /// Tells the other cores of scans that are under way here, until there are none.
    pub(in crate::core) fn tick(&self, ctx: &mut Context) {
        let interval = u64::from(ctx.config.leads_interval_ticks);
        let left = self.until().saturating_sub(ctx.ticks);
        if left == 0 || !ctx.ticks.is_multiple_of(interval) {
            return;
        }
        let others = ctx.config.map.cores().filter(|to| *to != ctx.config.addr);
        let ticks = u32::try_from(left).unwrap_or(u32::MAX);
        ctx.outgoing.broadcast(others, &PeerMessage::Scans { ticks });
    }

    /// Records that scans at another core may go on for `ticks`.
    pub(in crate::core) fn on_peer_scans(&mut self, from: CoreAddr, now: u64, ticks: u32) {
        self.goes_on(now);
        self.others.insert(from, now + u64::from(ticks).min(COVERED_TICKS));
    }

    /// Keeps a group covered after its replica is deleted.
    pub(in crate::core) fn replica_deleted(&mut self, group: &Group) {
        if let Some(led_at) = group.led_at() {
            self.led_before.insert(group.id, led_at);
        }
    }

    /// Keeps the buckets of a whole group covered in the groups that get them.
    pub(in crate::core) fn group_splits(&mut self, ctx: &Context, id: GroupId) {
        let group = &ctx.groups[id];
        if let Some(led_at) = group.leads().then_some(ctx.ticks).or_else(|| group.led_at()) {
            ctx.config.map.children_of(id).for_each(|it| _ = self.led_before.insert(it, led_at));
        }
    }

    /// Whether this core shows a group to a scan through its own port.
    pub(super) fn cover(&self, ctx: &Context, group: GroupId) -> bool {
        let led_at = ctx
            .groups
            .get(group)
            .and_then(Group::led_at)
            .or_else(|| self.led_before.get(&group).copied());
        // They may hear of a scan so late.
        let grace = 2 * u64::from(ctx.config.leads_interval_ticks);
        let is_needed =
            |led_at: u64| ctx.ticks - led_at <= COVERED_TICKS && self.since <= led_at + grace;
        ctx.groups.are_led(group) || led_at.is_some_and(is_needed)
    }
}
