//! Read-only queries on a core: leaders, keys, sizes, digests.

use std::sync::Arc;

use coracle_raft::{GroupId, LogLocation, NodeId};

use crate::api::stats::GroupDigest;
use crate::command::encoding::CommandView;
use crate::core::Core;
use crate::core::maintenance::empty_segments;
use crate::core::peer_table::Link;
use crate::core::repair::consistency_check;
use crate::core::space::log_release;
use crate::core::stalls::Stall;
use crate::group::time::clocks::WallClocks;
use crate::values::record::ValueRecord;
use crate::{ClientId, CoreAddr, CoreConfig, Database, DiskSpace, SlotId};

/// A core that says nothing for so many of its regular messages cannot be reached, though its link
/// may stand: it is stopped, or cut off.
const SILENT_INTERVALS_MAX: u64 = 10;

/// A leader that has left a group out of so many of its regular messages has stepped down.
const UNANNOUNCED_INTERVALS_MAX: u64 = 3;

impl Core {
    /// Whether another core is linked and was heard recently. Cores of the same node always are.
    pub fn is_reachable(&self, addr: CoreAddr) -> bool {
        let ctx = &self.ctx;
        let silent_ticks_max = SILENT_INTERVALS_MAX * u64::from(ctx.config.leads_interval_ticks);
        let is_heard = |link: &Link| link.up && ctx.ticks - link.heard <= silent_ticks_max;
        addr.node == ctx.config.addr.node || ctx.peers.link(addr).is_some_and(is_heard)
    }

    /// The leader to send commands to now, `None` while it is not known.
    pub fn current_leader(&self, group: GroupId) -> Option<NodeId> {
        self.ctx.current_leader(group)
    }

    /// How many shards of the cluster this core cannot serve now, with or without a replica here:
    /// they have no leader, or one that it does not reach. `accepts` says whether another core
    /// takes messages from this one.
    pub fn shards_unavailable(&self, accepts: impl Fn(CoreAddr) -> bool) -> u64 {
        let shards = (0..self.ctx.config.map.group_count()).map(GroupId::new);
        shards.filter(|&id| !self.reaches_leader(id, &accepts)).count() as u64
    }

    /// Whether none of those shards has keys of a database.
    pub fn reaches_database(&self, database: Database, accepts: impl Fn(CoreAddr) -> bool) -> bool {
        self.ctx.config.map.groups_of_database(database).all(|id| self.reaches_leader(id, &accepts))
    }

    /// The groups that this core finds stuck, by ascending number. One may come several times.
    ///
    /// Neither load, nor a blocking command, nor a large command that advances makes one stuck.
    pub fn stuck_shards(&self) -> impl Iterator<Item = (GroupId, Stall)> {
        self.stalls.stuck(&self.ctx)
    }

    fn reaches_leader(&self, id: GroupId, accepts: impl Fn(CoreAddr) -> bool) -> bool {
        let ctx = &self.ctx;
        // A quiescent leader has applied all, and is not looked at.
        if ctx.groups.are_led(id) && (!ctx.groups.is_awake(id) || ctx.groups[id].may_serve()) {
            return true;
        }
        let patience = UNANNOUNCED_INTERVALS_MAX * u64::from(ctx.config.leads_interval_ticks);
        let is_announced = ctx.ticks - ctx.peers.hint(id).told_at <= patience;
        let is_reached = |at| at != ctx.config.addr && self.is_reachable(at) && accepts(at);
        let leader = ctx.leader_core(id).filter(|at| !self.failover.is_unheard_by(ctx, at.node));
        is_announced && leader.is_some_and(is_reached)
    }

    /// Whether this core can stand in for another node: each replica here has caught up with its
    /// group, and votes wherever the configuration wants a replica. The controller counts too.
    /// After a start, call it every few ticks until it says so: it may ask the leaders.
    pub fn poll_caught_up(&mut self) -> bool {
        self.poll_lagging().is_empty()
    }

    /// Like [`Self::poll_caught_up`], but without the groups whose leader this core does not
    /// reach: their replicas have nobody to catch up with.
    pub fn poll_caught_up_with_leaders(&mut self) -> bool {
        self.poll_lagging().into_iter().all(|id| !self.reaches_leader(id, |_| true))
    }

    /// The groups whose replica here is missing, is behind, or does not vote yet.
    fn poll_lagging(&mut self) -> Vec<GroupId> {
        let ctx = &mut self.ctx;
        let (map, me) = (Arc::clone(&ctx.config.map), ctx.config.addr);
        let mut is_done = |id: GroupId| {
            let is_desired = ctx.is_desired(id);
            let Some(group) = ctx.groups.get_mut(id) else {
                // A cluster serves before all its founders have come and started the controller.
                return !is_desired || (id == map.controller() && map.number() == 0);
            };
            if group.raft.poll_caught_up() {
                return group.votes() || !is_desired;
            }
            ctx.groups.mark(id);
            false
        };
        map.groups_for(me).filter(|&id| !is_done(id)).collect()
    }

    /// How late the readings in [`Self::wall_clocks`] may have come, by recent round trips.
    pub fn wall_clocks_delay_ms(&self) -> u64 {
        let (ctx, now) = (&self.ctx, self.ctx.clocks.boot_ms());
        let read = ctx.peer_cores().into_iter().filter(|at| ctx.clocks.knows(at.node));
        read.map(|at| ctx.delays.round_trip_ms_max(at, now)).fold(0, u64::max)
    }

    /// The last known leader of a group, also of one without a replica here.
    pub fn leader_of(&self, group: GroupId) -> Option<NodeId> {
        let known = self.ctx.groups.get(group).and_then(|group| group.raft.leader());
        known.or_else(|| self.ctx.peers.checked_hint(group)?.last)
    }

    /// Keys of database 0 in a slot, 0 if its group has no replica here.
    pub fn keys_in_slot(&self, slot: SlotId) -> u64 {
        let group = self.ctx.config.map.group_of_slot(slot);
        self.ctx.groups.get(group).map_or(0, |group| group.store.keys_in_slot(slot))
    }

    /// Up to `max` keys of database 0 in a slot as this replica has them, in any order; none if the
    /// slot's group has no replica here. Takes time in proportion to the keys of the slot.
    pub fn keys_of_slot(&self, slot: SlotId, max: usize) -> Vec<Vec<u8>> {
        let group = self.ctx.config.map.group_of_slot(slot);
        let group = self.ctx.groups.get(group);
        group.map_or_else(Vec::new, |group| group.store.keys_of_slot(slot, max))
    }

    /// Keys of all groups with a replica here.
    pub fn keys_hosted(&self) -> u64 {
        self.ctx.groups.shards().map(|group| group.store.keys()).sum()
    }

    /// Bytes of the indexes of all groups, of the values in them, and of the value cache.
    pub const fn memory_bytes(&self) -> u64 {
        self.ctx.memory_bytes()
    }

    /// Bytes of the indexes of all groups and of the values in them.
    pub const fn index_bytes(&self) -> u64 {
        self.ctx.groups.totals().memory as u64
    }

    /// Bytes of the rows of all collections, as a checkpoint would have them.
    pub const fn collection_bytes(&self) -> u64 {
        self.ctx.groups.totals().collections as u64
    }

    /// Bytes of the rows of collections in the newest checkpoint.
    pub const fn checkpointed_collection_bytes(&self) -> u64 {
        self.checkpoints.collection_bytes
    }

    /// An estimate of how much keys and short values add to the length of the newest checkpoint.
    pub fn checkpoint_growth_bytes(&self) -> u64 {
        self.checkpoints.growth_bytes(&self.ctx)
    }

    /// Bytes of values in the log that the index refers to, their records included.
    pub fn live_bytes(&self) -> u64 {
        log_release::live_bytes(&self.ctx)
    }

    /// The oldest segment with a value that the index refers to.
    pub fn oldest_value(&self) -> Option<u64> {
        log_release::oldest_value(&self.ctx)
    }

    /// The part of [`Core::live_bytes`] that is in each of these segments. This looks at the counts
    /// of all buckets for all segments.
    pub fn live_bytes_by_segment(&self, segments: impl Iterator<Item = u64>) -> Vec<u64> {
        let live = empty_segments::live_bytes(&self.ctx);
        segments.map(|segment| live.bytes_in(segment)).collect()
    }

    /// Whether the index refers to a value in this segment.
    pub fn has_values_in(&self, segment: u64) -> bool {
        log_release::has_values_in(&self.ctx, segment)
    }

    /// The segments behind [`Effects::values_from`](crate::Effects) that hold no value that is
    /// still needed. All values that were moved out of them are durable.
    pub fn unneeded_segments(&self) -> Vec<u64> {
        self.checkpoints.empty.unneeded(&self.ctx)
    }

    /// About how many bytes of entries wait for the next [`Drain::All`](coracle_raft::Drain::All).
    pub const fn unbatched_bytes(&self) -> usize {
        self.ctx.tally.unbatched_bytes
    }

    /// Bytes of the commands of a client that have not begun.
    #[inline]
    pub fn waiting_bytes(&self, client: ClientId) -> usize {
        self.pipelines.waiting_bytes(client)
    }

    /// Whether the index refers to a value in a record of a group: a command, or a value on its
    /// own. The payload may be damaged: then the answer means nothing, but there is one.
    pub fn refers_to(
        &self,
        location: LogLocation,
        group: GroupId,
        is_command: bool,
        payload: &[u8],
    ) -> bool {
        let Some(group) = self.ctx.groups.get(group) else { return false };
        let refers = |key: &[u8]| {
            let bucket = group.store.bucket(SlotId::of_key(key));
            let item = bucket.and_then(|bucket| bucket.peek(key));
            let located = item.and_then(|item| item.value().located());
            located.is_some_and(|located| located.location.is_in(location, payload.len()))
        };
        if is_command {
            CommandView::parse(payload).is_some_and(|view| view.keys().any(refers))
        } else {
            ValueRecord::parse(payload).is_some_and(|record| refers(record.key))
        }
    }

    /// From now on commands that add data are refused from `bytes` of [`Core::memory_bytes`] on.
    pub fn set_memory_budget(&mut self, bytes: u64) {
        self.ctx.memory_reports.shared = None;
        self.ctx.config.memory_budget_bytes = usize::try_from(bytes).unwrap_or(usize::MAX);
    }

    /// Settings of this core.
    pub const fn config(&self) -> &CoreConfig {
        &self.ctx.config
    }

    /// Shards with a replica here, in ascending order.
    pub fn groups_hosted(&self) -> impl Iterator<Item = GroupId> {
        self.ctx.groups.shards().map(|group| group.id)
    }

    /// Digest of everything a group's replica here holds: equal on all replicas that have
    /// applied the same entries. Long values count by the checksums of the commands that made
    /// them, which the log checks on every read.
    pub fn digest(&self, group: GroupId) -> Option<u64> {
        Some(self.ctx.groups.get(group)?.store.digest())
    }

    /// The newest digests that the replicas here have reported, those of each group oldest first.
    /// They can be compared with those of other replicas at the same index.
    pub fn digests(&self) -> Vec<GroupDigest> {
        consistency_check::digests(&self.ctx)
    }

    /// Schedules a consistency check in every group led here for the next tick.
    pub fn check_soon(&mut self) {
        consistency_check::check_soon(&mut self.ctx);
    }

    /// The disk space level that the driver reported last.
    pub const fn disk_space(&self) -> DiskSpace {
        self.ctx.space
    }

    /// Whether the wall clocks of the nodes agree.
    pub fn wall_clocks(&self) -> WallClocks {
        self.ctx.clocks.compared()
    }

    /// Whether a checkpoint is being written.
    pub const fn is_checkpointing(&self) -> bool {
        self.checkpoints.is_open()
    }

    /// Whether flushed keys wait to be dropped: each [`Core::drain`] drops some, and the next one
    /// should come soon, though not at once. Memory is all that waits for it.
    #[inline]
    pub fn is_dropping(&self) -> bool {
        self.ctx.drops.is_due()
    }
}
