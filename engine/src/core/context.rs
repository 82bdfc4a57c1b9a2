//! What all parts of a core work with.

use ahash::RandomState;
use coracle_raft::{BatchSeq, GroupId, NodeId, Term};
use hashbrown::HashMap;

use crate::api::peer::PeerMessage;
use crate::api::stats::CoreStats;
use crate::core::groups::{Groups, Memo};
use crate::core::reads::leases::Promises;
use crate::core::reads::read_rounds::ReadRounds;
use crate::core::values::pending_reads::PendingReads;
use crate::group::clocks::Clocks;
use crate::group::signal_queue::SignalQueue;
use crate::group::turn::Tally;
use crate::request::{Outbox, Task};
use crate::snapshot::state_queue::StateQueue;
use crate::store::{DropQueue, stable_hash};
use crate::values::cache::Cache;
use crate::{CoreAddr, CoreConfig, DiskSpace, Divergence, Effects, Load, Outcome, RepairNews};

/// Flushed keys dropped by one turn: about a hundred microseconds of it.
const DROPPED_PER_TURN: usize = 512;

impl CoreConfig {
    /// A number that differs between starts, and between purposes. The core's hasher is no source
    /// of one: its key is the seed, and `ahash` maps its own key to a constant.
    pub(super) fn random(&self, purpose: &str) -> u64 {
        stable_hash(purpose.as_bytes(), self.seed)
    }
}

/// What is known about the leader of a group.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct LeaderHint {
    /// The newest term heard of.
    pub(super) term: Term,
    /// Its leader; kept when it is lost, so that clients are shown every slot all the time.
    pub(super) last: Option<NodeId>,
    /// The tick in which that was heard last.
    pub(super) told_at: u64,
}

/// What is known about another core.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Link {
    /// Something was heard since the link was made or lost.
    pub(super) up: bool,
    /// The tick in which it was heard last.
    pub(super) heard: u64,
    /// Counts the losses.
    pub(super) losses: u32,
    /// Newest version of the protocol that it reads, told with each new link to it; 0: it has never
    /// said so.
    pub(super) version: u16,
    /// What it said last about its disk, and in which tick.
    pub(super) space: (DiskSpace, u64),
    /// The tick in which it last answered a ping.
    pub(super) pong: Option<u64>,
}

/// What drivers ask in every tick, and takes a look at every group.
#[derive(Default)]
pub(super) struct Memos {
    pub(super) stats: Memo<CoreStats>,
    pub(super) live_bytes: Memo<u64>,
    pub(super) oldest_value: Memo<Option<u64>>,
    pub(super) oldest_pending: Memo<Option<u64>>,
    pub(super) oldest_sent: Memo<Option<u64>>,
}

/// The groups of a core, its links, and what its parts hand out with the next drain.
pub(super) struct Context {
    pub(super) config: CoreConfig,
    pub(super) ticks: u64,
    pub(super) clocks: Clocks,
    pub(super) groups: Groups,
    /// By the number of the group.
    pub(super) hints: Vec<LeaderHint>,
    pub(super) links: HashMap<CoreAddr, Link, RandomState>,
    /// How full the disk is.
    pub(super) space: DiskSpace,
    /// The tick in which another core last said that its disk is filling up.
    pub(super) short_of_space_at: Option<u64>,
    /// The next batch of the log.
    pub(super) next_batch: BatchSeq,
    /// The newest batch that is on disk.
    pub(super) persisted_batch: BatchSeq,
    /// The newest segment of the log that is known.
    pub(super) newest_segment: u64,
    /// State and value records for the next batch.
    pub(super) state: StateQueue,
    /// Recent records of the log.
    pub(super) cache: Cache,
    /// Values that are being read from the disk.
    pub(super) reads: PendingReads,
    /// What was flushed and not dropped yet.
    pub(super) drops: DropQueue,
    pub(super) out: Outbox,
    pub(super) sends: Vec<(CoreAddr, PeerMessage)>,
    pub(super) signals: SignalQueue,
    pub(super) read_rounds: ReadRounds,
    pub(super) promises: Promises,
    /// The nodes that answer pings.
    pub(super) answering: Vec<NodeId>,
    pub(super) memos: Memos,
    pub(super) loads: Vec<Load>,
    pub(super) news: Vec<RepairNews>,
    pub(super) divergences: Vec<Divergence>,
    pub(super) released: Vec<(GroupId, BatchSeq)>,
    pub(super) counters: CoreStats,
    pub(super) tally: Tally,
}

impl Context {
    /// The tick by which a command that arrives now must be answered.
    pub(super) fn deadline(&self) -> u64 {
        self.ticks + u64::from(self.config.forward_timeout_ticks)
    }

    /// Answers a command that is not executed here.
    pub(super) fn refuse(&mut self, task: &Task, outcome: impl Into<Outcome>) {
        self.out.refuse(task, outcome.into());
    }

    /// Whether the link to a core is up.
    pub(super) fn is_linked(&self, addr: CoreAddr) -> bool {
        self.links.get(&addr).is_some_and(|link| link.up)
    }

    /// The core of the same number on another node: it has the same groups.
    pub(super) const fn peer_core(&self, node: NodeId) -> CoreAddr {
        CoreAddr { node, core: self.config.addr.core }
    }

    /// The cores of the same number on all other nodes.
    pub(super) fn peer_cores(&self) -> Vec<CoreAddr> {
        let nodes = self.config.map.nodes().iter().filter(|node| node.id != self.config.addr.node);
        nodes.map(|node| self.peer_core(node.id)).collect()
    }

    /// Whether this is the core of its node that would hold the controller.
    pub(super) fn is_controller_core(&self) -> bool {
        self.config.map.core_of(self.config.map.controller()) == self.config.addr.core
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
            && map.core_of(group) == at.core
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
        others.map(|&node| self.peer_core(node)).collect()
    }

    /// The leader to send commands to now, `None` while it is not known.
    pub(super) fn current_leader(&self, group: GroupId) -> Option<NodeId> {
        let hint = self.hints.get(group.get() as usize)?;
        match self.groups.get(group).map(|group| &group.raft) {
            // One that has forgotten everything listens to no leader.
            Some(raft) if raft.remembers() && raft.term() >= hint.term => {
                // One that was removed hears none, though there is one.
                raft.leader().or_else(|| hint.last.filter(|_| !self.is_desired(group)))
            }
            _ => hint.last,
        }
    }

    /// Bytes of the indexes of all groups, of the values in them, and of the value cache.
    pub(super) const fn memory_bytes(&self) -> u64 {
        (self.groups.totals().memory + self.drops.bytes() + self.cache.bytes()) as u64
    }
}

impl Context {
    /// Moves what was collected since the last drain into its effects.
    pub(super) fn hand_out(&mut self, effects: &mut Effects) {
        effects.released.append(&mut self.released);
        effects.repairs.append(&mut self.news);
        effects.loads.append(&mut self.loads);
        self.reads.issue(effects);
        effects.sends.append(&mut self.sends);
        self.read_rounds.send(self.lease_clock(), &mut self.signals);
        self.signals.flush(&mut effects.sends);
        let map = &self.config.map;

        // A membership may name nodes that are removed, or not known here yet.
        effects.sends.retain(|(to, message)| {
            map.node(to.node).is_some() || matches!(message, PeerMessage::ForwardReply { .. })
        });
        effects.divergences.append(&mut self.divergences);
        self.counters.divergences += effects.divergences.len() as u64;
    }

    /// Whether [`Context::hand_out`] has something, or outcomes wait.
    pub(super) fn has_effects(&self) -> bool {
        !self.sends.is_empty()
            || self.signals.has_any()
            || self.read_rounds.is_due()
            || !self.out.outcomes.is_empty()
            || !self.out.again.is_empty()
            || !self.out.returned.is_empty()
            || !self.released.is_empty()
            || !self.divergences.is_empty()
            || !self.news.is_empty()
            || !self.loads.is_empty()
            || self.reads.has_next()
    }

    /// Drops some of what was flushed, and the records that were kept for it.
    pub(super) fn drop_flushed(&mut self) {
        if self.drops.is_empty() {
            return;
        }
        let cache = &mut self.cache;
        self.drops.drop_some(DROPPED_PER_TURN, |item| {
            if let Some(located) = item.value.located() {
                cache.remove(located.location);
            }
        });
    }
}
