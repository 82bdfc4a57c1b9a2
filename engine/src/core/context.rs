//! The state that all parts of a core share.
//!
//! Only this file implements [`Context`]. A new feature keeps its state in a type of its own, and
//! takes the context as an argument.

use coracle_raft::{BatchSeq, GroupId, NodeId};

use crate::api::peer::PeerMessage;
use crate::api::stats::CoreStats;
use crate::command::Command;
use crate::command::holds::Policy;
use crate::core::delays::Delays;
use crate::core::eager::state::Eager;
use crate::core::groups::{Groups, Memo};
use crate::core::memory_reports::MemoryReports;
use crate::core::outgoing::{Outgoing, hand_over};
use crate::core::peer_table::PeerTable;
use crate::core::pending_reads::PendingReads;
use crate::core::reply_size::{Estimate, Replicas};
use crate::core::rounds::lease::Promises;
use crate::core::rounds::read_rounds::ReadRounds;
use crate::group::polls::HeldPolls;
use crate::group::time::clocks::Clocks;
use crate::group::turn::Tally;
use crate::planted::{Bug, planted};
use crate::request::{Origin, Outbox, Task, TaskOutcome};
use crate::snapshot::state_queue::StateQueue;
use crate::sorted::SortedSet;
use crate::store::{DropQueue, stable_hash};
use crate::values::cache::Cache;
use crate::{
    CoreAddr, CoreConfig, Database, DiskRoom, DiskSpace, Effects, FeatureLevel, SlotId,
    UpgradeConsent, WallMillis,
};

/// Flushed keys dropped by one turn: about a hundred microseconds of it.
const DROPPED_PER_TURN: usize = 512;

impl CoreConfig {
    /// A number that differs between starts, and between purposes. The core's hasher is no source
    /// of one: its key is the seed, and `ahash` maps its own key to a constant.
    pub(super) fn random(&self, purpose: &str) -> u64 {
        stable_hash(purpose.as_bytes(), self.seed)
    }
}

/// Cached aggregates over all groups, which drivers ask for in every tick.
#[derive(Default)]
pub(super) struct Memos {
    pub(super) stats: Memo<CoreStats>,
    pub(super) live_bytes: Memo<u64>,
    pub(super) oldest_value: Memo<Option<u64>>,
    pub(super) oldest_pending: Memo<Option<u64>>,
    pub(super) oldest_sent: Memo<Option<u64>>,
}

/// The groups of a core, its peers, and the queues for the next drain.
pub(super) struct Context {
    pub(super) config: CoreConfig,
    pub(super) ticks: u64,
    pub(super) clocks: Clocks,
    pub(super) groups: Groups,
    pub(super) peers: PeerTable,
    pub(super) delays: Delays,
    /// The disk space level.
    pub(super) space: DiskSpace,
    pub(super) room: DiskRoom,
    /// The tick in which another core last said that its disk is filling up.
    pub(super) short_of_space_at: Option<u64>,
    /// See [`crate::Core::set_disk_nearly_full`].
    pub(super) is_disk_nearly_full: bool,
    /// See [`crate::Core::poll_fallen_behind`].
    pub(super) fallen_behind: SortedSet<GroupId>,
    pub(super) consent: UpgradeConsent,
    /// A command has waited in vain, and some shard has been without a leader ever since.
    pub(super) has_stalled: bool,
    /// See [`crate::Core::set_notifications`].
    pub(super) has_notifications: bool,
    /// See [`crate::Core::set_frozen`].
    pub(super) is_frozen: bool,
    /// While no command of a client begins, see `cluster::split`: the tick from which they are
    /// refused instead.
    pub(super) split_pause: Option<u64>,
    /// While only commands under way keep this core from its split: the tick up to which others
    /// wait for that.
    pub(super) split_due_until: Option<u64>,
    /// The writes of clients since their last report: on the plain port, and in all.
    pub(super) writes: [u64; 2],
    pub(super) hold_policy: Policy,
    pub(super) memory_reports: MemoryReports,
    /// The next batch of the log.
    pub(super) next_batch: BatchSeq,
    /// The newest durable batch.
    pub(super) persisted_batch: BatchSeq,
    pub(super) eager: Eager,
    /// The newest segment of the log that is known.
    pub(super) newest_segment: u64,
    /// State and value records for the next batch.
    pub(super) state: StateQueue,
    /// The value cache.
    pub(super) cache: Cache,
    /// Values that are being read from the disk.
    pub(super) reads: PendingReads,
    /// Flushed keys whose memory is not freed yet.
    pub(super) drops: DropQueue,
    pub(super) out: Outbox,
    pub(super) outgoing: Outgoing,
    pub(super) read_rounds: ReadRounds,
    /// The polls of blocked clients that leaders here hold.
    pub(super) polls: HeldPolls,
    pub(super) promises: Promises,
    pub(super) memos: Memos,
    pub(super) counters: CoreStats,
    pub(super) tally: Tally,
}

impl Context {
    /// The tick by which a command that arrives now must be answered.
    pub(super) fn deadline(&self) -> u64 {
        self.ticks + u64::from(self.config.forward_timeout_ticks)
    }

    /// Whether commands that have chosen groups are to make way for the split of this core. Other
    /// cores have split, and refuse their requests.
    pub(super) fn is_splitting(&self) -> bool {
        self.split_due_until.is_some_and(|until| self.ticks < until)
    }

    /// The wall clock of this node.
    pub(super) fn own_wall(&self) -> WallMillis {
        WallMillis(self.clocks.own())
    }

    /// A task for a command that this core makes itself, now.
    pub(super) fn own_task(&self, origin: Origin, command: Command) -> Task {
        Task::new(origin, command, self.own_wall(), self.deadline())
    }

    /// The batch that has to become durable for all eager commits up to `batch`, if any has to.
    #[inline]
    pub(super) fn unsynced(&self, batch: BatchSeq) -> Option<BatchSeq> {
        Some(batch.min(self.eager.newest())).filter(|&it| it > self.persisted_batch)
    }

    /// Bytes of the writes that were proposed here, and are not both committed and durable.
    pub(super) const fn inflight_bytes(&self) -> usize {
        self.tally.inflight_bytes + self.eager.bytes()
    }

    /// All groups but the controller.
    pub(super) fn shards(&self) -> impl Iterator<Item = GroupId> + use<> {
        (0..self.config.map.group_count()).map(GroupId::new)
    }

    /// See [`Outbox::answer`].
    pub(super) fn answer(&mut self, task: &Task, outcome: impl Into<TaskOutcome>) {
        self.out.answer(task, outcome.into());
    }

    /// See [`crate::ClusterMap::replica_at`].
    #[inline]
    pub(super) fn replica_at(&self, group: GroupId, node: NodeId) -> CoreAddr {
        self.config.map.replica_at(group, node)
    }

    /// The core of a node that would hold the controller.
    pub(super) fn controller_at(&self, node: NodeId) -> CoreAddr {
        self.replica_at(self.config.map.controller(), node)
    }

    /// On each other node, the core that would hold a group.
    pub(super) fn cores_for(&self, group: GroupId) -> Vec<CoreAddr> {
        let nodes = self.config.map.nodes().iter().filter(|node| node.id != self.config.addr.node);
        nodes.map(|node| self.replica_at(group, node.id)).collect()
    }

    /// [`Self::cores_for`] the controller.
    pub(super) fn controller_cores(&self) -> Vec<CoreAddr> {
        self.cores_for(self.config.map.controller())
    }

    /// Whether a core of another node can share groups with this one. Each node has such a core,
    /// and several if the numbers of cores differ.
    pub(super) fn is_peer_core(&self, other: CoreAddr) -> bool {
        self.config.map.can_share_groups(self.config.addr, other)
    }

    /// All those cores, in ascending order.
    pub(super) fn peer_cores(&self) -> Vec<CoreAddr> {
        self.config.map.cores().filter(|&other| self.is_peer_core(other)).collect()
    }

    /// Whether this core or a peer core is slow; see [`crate::Core::is_slow`].
    pub(super) fn is_slow(&self, at: CoreAddr) -> bool {
        if at == self.config.addr { self.delays.own.is_slow } else { self.delays.is_slow(at) }
    }

    /// Whether a replica on this core lacks the key. It may be behind.
    pub(super) fn is_missing_here(&self, key: &[u8]) -> bool {
        let slot = SlotId::of_key(key);
        let group = self.groups.get(self.config.map.group_of_slot(slot));
        group.and_then(|it| it.store.bucket(slot)).is_some_and(|bucket| bucket.peek(key).is_none())
    }

    /// Whether the layout wants a replica of a group on this node.
    pub(super) fn is_desired(&self, group: GroupId) -> bool {
        self.config.map.replicas(group).any(|node| node == self.config.addr.node)
    }

    /// Whether a core may have a replica of a group. Once shards can move, any node may: the
    /// layout and the replica here can both be behind.
    pub(super) fn is_replica(&self, group: GroupId, at: CoreAddr) -> bool {
        let map = &self.config.map;
        group <= map.controller()
            && map.replica_at(group, at.node) == at
            && map.node(at.node).is_some()
            && (map.number() > 0 || self.groups.get(group).is_none_or(|it| it.has_member(at.node)))
    }

    /// The other replicas of a group, the one after this one first.
    pub(super) fn peers_of(&self, group: GroupId) -> Vec<CoreAddr> {
        let here = self.config.addr.node;
        let members = self.groups[group].members();
        let at = members.iter().position(|&node| node == here).map_or(0, |at| at + 1);
        let (before, after) = members.split_at(at);
        let others = after.iter().chain(before).filter(|&&node| node != here);
        others.map(|&node| self.replica_at(group, node)).collect()
    }

    /// The leader to send commands to now, `None` while it is not known.
    pub(super) fn current_leader(&self, group: GroupId) -> Option<NodeId> {
        let hint = self.peers.checked_hint(group)?;
        match self.groups.get(group).map(|group| &group.raft) {
            // One that has forgotten everything listens to no leader.
            Some(raft) if raft.remembers() && raft.term() >= hint.term => {
                // One that was removed hears none, though there is one.
                raft.leader().or_else(|| hint.last.filter(|_| !self.is_desired(group)))
            }
            _ => hint.last,
        }
    }

    /// The core of that leader.
    pub(super) fn leader_core(&self, group: GroupId) -> Option<CoreAddr> {
        self.current_leader(group).map(|node| self.replica_at(group, node))
    }

    /// Bytes of the indexes of all groups, of the values in them, and of the value cache.
    pub(super) const fn memory_bytes(&self) -> u64 {
        let buckets = self.groups.totals().memory + self.tally.arriving_bytes;
        (buckets + self.drops.bytes() + self.cache.bytes()) as u64
    }

    /// Whether the database in which a command begins has all its keys in one group.
    #[inline]
    pub(super) fn is_on_one_group(&self, command: &Command) -> bool {
        let has_one = |database| self.config.map.only_group_of(database).is_some();
        has_one(Database::FIRST) || command.view().colocated_database().is_some_and(has_one)
    }

    /// Whether the keys of a command are in several buckets.
    #[inline(always)]
    pub(super) fn spans_buckets(&self, command: &Command) -> bool {
        command.op().is_multi_key() && self.has_keys_apart(command)
    }

    #[inline(never)]
    fn has_keys_apart(&self, command: &Command) -> bool {
        let mut first = None;
        command.view().slots().any(|slot| {
            let bucket = self.config.map.bucket_of(slot);
            *first.get_or_insert(bucket) != bucket
        })
    }

    /// See [`crate::Core::reply_bytes`].
    pub(super) fn reply_bytes(&self, command: &Command) -> usize {
        self.estimate_reply(command).bytes
    }

    #[inline(always)]
    pub(super) fn estimate_reply(&self, command: &Command) -> Estimate {
        Estimate::of(Replicas { groups: &self.groups, map: &self.config.map }, command)
    }

    /// Has pops hold their elements if the present layout allows that.
    pub(super) fn update_hold_policy(&mut self) {
        self.hold_policy.has_holds = self.config.map.level() >= FeatureLevel::V8;
    }

    /// Has signals go to the peer cores of the present layout.
    pub(super) fn update_signal_readers(&mut self) {
        let readers = self.peer_cores();
        self.outgoing.signals().set_readers(&readers);
    }

    /// The clock for leases in milliseconds; `None` if they are off. The driver has read it after
    /// all that the core has been given arrived, and before all that it hands out next leaves.
    pub(super) fn lease_clock(&self) -> Option<u64> {
        let by_ticks = planted(Bug::LeaseByTicks);
        self.config
            .has_leases
            .then(|| if by_ticks { 50 * self.ticks } else { self.clocks.boot_ms() })
    }

    /// Moves what was collected since the last drain into its effects.
    pub(super) fn hand_out(&mut self, effects: &mut Effects) {
        self.reads.issue(effects);
        let now = self.lease_clock();
        self.read_rounds.send(now, &self.groups, self.outgoing.signals());
        self.outgoing.hand_out(effects);
        hand_over(&mut self.out.room.requests, &mut effects.room_requests);
        let map = &self.config.map;
        // A membership may name nodes that are removed, or not known here yet.
        if !effects.sends.is_empty() {
            effects.sends.retain(|(to, message)| {
                map.has_core(*to) || matches!(message, PeerMessage::ForwardReply { .. })
            });
        }
        self.counters.divergences += effects.divergences.len() as u64;
    }

    /// Whether [`Context::hand_out`] has effects, or outcomes wait to be routed.
    pub(super) fn has_effects(&self) -> bool {
        !self.outgoing.is_empty()
            || self.read_rounds.is_due()
            || !self.out.outcomes.is_empty()
            || !self.out.retries.is_empty()
            || !self.out.returned.is_empty()
            || !self.out.room.requests.is_empty()
            || self.reads.has_next()
    }

    /// Frees a bounded number of flushed keys, and their cached records.
    pub(super) fn drop_flushed(&mut self) {
        if self.drops.is_empty() {
            return;
        }
        let cache = &mut self.cache;
        self.drops.drop_some(DROPPED_PER_TURN, |item| {
            if let Some(located) = item.value().located() {
                cache.remove(located.location);
            }
        });
    }
}
