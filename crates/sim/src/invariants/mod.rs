//! Safety invariants, checked after every event of a run, over all replicas and disks at once.
//!
//! One file per rule, each with the place in the Raft paper (Ongaro and Ousterhout, extended
//! version) or in Ongaro's thesis that states it. The rules compare plain values; translating a
//! [`Core`] into them is done here, and only for replicas that have changed.
//!
//! Contract of the caller: [`Invariants::durable`] when a batch completes, before its core is
//! told; [`Invariants::forgot`] before the core that lost something starts;
//! [`Invariants::observe`] and then [`Invariants::sent`] after every drain.
//!
//! Limits: what happens and is undone between two drains is not seen. A replica's entries are
//! compared when their position is new; [`Invariants::observe_deep`] compares all in memory.
//!
//! Not here: linearizability of the clients' history, and liveness.

mod applied_limits;
mod bounds;
mod configurations;
mod digests;
mod disk;
mod election_safety;
mod epochs;
mod group;
mod hard_state;
mod leader_append_only;
mod leader_completeness;
mod log_matching;
mod membership;
mod monotone;
mod ownership;
mod promises;
mod quorum;
mod recovered;
mod seen;
mod state_machine_safety;
mod tenure;
mod terms;
mod unknown_values;

use std::collections::BTreeMap;
use std::sync::Arc;

use coracle_control::Configuration;
use coracle_engine::{ClusterMap, Core, CoreAddr, CoreStats, PeerMessage, Signal};
use coracle_raft::{GroupId, LogIndex, Membership, Message, Raft, Record};

use self::bounds::{Limits, LogBytes};
use self::configurations::Configurations;
pub(crate) use self::digests::RULE as DIGESTS;
use self::epochs::Epochs;
use self::group::Group;
pub use self::seen::Violation;
use self::seen::{EntryId, Seen, new_entries};
use self::terms::Terms;

/// The state of all invariant checks of a run.
pub struct Invariants {
    map: ClusterMap,
    /// The groups, by number.
    groups: Vec<Group>,
    configurations: Configurations,
    epochs: BTreeMap<CoreAddr, Epochs>,
    running: Vec<CoreAddr>,
    /// The groups that each core can hold.
    hosted: BTreeMap<CoreAddr, Vec<GroupId>>,
    /// All cores of one number hold the same groups.
    same_groups: bool,
    /// A reused buffer.
    entries: Vec<EntryId>,
}

impl Invariants {
    /// The checks for a new cluster with this layout.
    pub fn new(map: &ClusterMap) -> Self {
        let group = |id| Group::new(id, map.replicas(id));
        let groups: Vec<_> = (0..=map.shard_count()).map(GroupId::new).map(group).collect();
        let replicas = map.replicas(GroupId::new(0)).count();
        let same_groups = replicas == map.nodes().len();
        let (configurations, epochs, running, hosted, entries) = Default::default();
        let map = map.clone();
        Self { groups, configurations, epochs, running, hosted, same_groups, map, entries }
    }

    /// Checks core `at`, which has just been recovered from its disk.
    pub fn started(&mut self, at: CoreAddr, core: &Core) -> Result<(), Violation> {
        let shards = (*core.config().map).clone().grouped(false);
        self.hosted.insert(at, shards.groups_for(at).collect());
        self.stopped(at);
        ownership::check(&self.map, &shards, at)?;
        for (id, raft) in core.rafts() {
            ownership::check_replica(&core.config().map, at, id)?;
            raft.check_invariants();
            self.note_split(id, raft);
            let Some((group, replica_index)) = replica(&mut self.groups, id, at) else { continue };
            let log = Terms::new(raft.base(), raft.term_runs(), raft.last_index());
            new_entries(&Terms::default(), raft, &mut self.entries);
            let now = Seen::of(at, id, raft);
            group.start(replica_index, &now, log, &self.entries, raft.memberships())?;
        }
        for id in core.config().map.groups_for(at).filter(|&id| core.raft(id).is_none()) {
            let Some((group, replica_index)) = replica(&mut self.groups, id, at) else { continue };
            recovered::check_absent(group.disk(replica_index), at, id)?;
        }
        self.running.push(at);
        Ok(())
    }

    /// Notes that core `at` has stopped or crashed.
    pub fn stopped(&mut self, at: CoreAddr) {
        self.running.retain(|&other| other != at);
        self.epochs.remove(&at);
        for id in self.hosted.get(&at).cloned().unwrap_or_default() {
            if let Some((group, replica_index)) = replica(&mut self.groups, id, at) {
                group.stop(replica_index);
            }
        }
    }

    /// Checks core `at` after it was drained. Only what has changed is examined.
    pub fn observe(&mut self, at: CoreAddr, core: &Core) -> Result<(), Violation> {
        let limits =
            Limits::new(core.config(), self.same_groups && self.configuration().number <= 1);
        limits.check(at, &core.levels())?;
        unknown_values::check(at, core.overdue_value())?;
        applied_limits::check(at, core)?;
        if !self.running.contains(&at) {
            return self.started(at, core);
        }
        for id in core.config().map.groups_for(at) {
            core.raft(id).inspect(|raft| self.note_split(id, raft));
            let is_child = self.map.parent_of(id).is_some();
            let Some((group, replica_index)) = replica(&mut self.groups, id, at) else { continue };
            let Some(raft) = core.raft(id) else {
                let is_stuck = |it: CoreStats| it.dropped_disk + it.replicas_behind_split > 0;
                group.absent(replica_index, || is_stuck(core.stats()))?;
                continue;
            };
            let now = Seen::of(at, id, raft);
            match group.seen(replica_index) {
                Some(seen) if *seen == now => continue,
                Some(_) => {}
                None => {
                    ownership::check_replica(&core.config().map, at, id)?;
                    if is_child && (raft.remembers() || raft.last_index() > LogIndex::ZERO) {
                        group.split_off(replica_index, &now, raft)?;
                    } else {
                        if is_child && core.stats().replicas_behind_split > 0 {
                            // Its buckets were in the damaged log of the whole group.
                            group.disk(replica_index).forget();
                        }
                        group.create(replica_index, &now)?;
                    }
                }
            }
            limits.check_log((at, id), LogBytes::of(raft), || raft.unsettled_bytes())?;
            new_entries(group.log(replica_index), raft, &mut self.entries);
            group.look(replica_index, &now, &self.entries, raft.memberships())?;
            self.configurations.check_members((at, id), group.members().newest())?;
            let is_parent = !is_child && id != self.map.controller();
            if let Some(change) = group.members().newest_change().filter(|_| is_parent) {
                self.configurations.check_change((at, id), change)?;
            }
        }
        Ok(())
    }

    /// Begins the checks of all groups of a split, at the first sight of one of their replicas.
    fn note_split(&mut self, id: GroupId, raft: &Raft) {
        let parent = self.serving(id);
        if parent != id && raft.last_index() > LogIndex::ZERO {
            let first = self.groups[parent.get() as usize].members().at(raft.base().index).clone();
            for child in self.map.children_of(parent) {
                self.groups[child.get() as usize].begin(raft.base().index, first.clone());
            }
        }
    }

    /// The group that has the keys of a shard.
    pub fn serving(&self, shard: GroupId) -> GroupId {
        let is_split_off = self.groups.get(shard.get() as usize).is_none_or(Group::is_split_off);
        self.map.parent_of(shard).filter(|_| !is_split_off).unwrap_or(shard)
    }

    /// Checks the messages that core `at` has sent. The core must have been observed since.
    pub fn sent(
        &mut self,
        at: CoreAddr,
        sends: &[(CoreAddr, PeerMessage)],
    ) -> Result<(), Violation> {
        let epochs = self.epochs.entry(at).or_default();
        epochs.next_turn();
        let mut check = |epochs: &mut Epochs, id: GroupId, message: &Message| {
            epochs.message(id, message);
            self.groups.get_mut(id.get() as usize).map_or(Ok(()), |group| group.sent(at, message))
        };
        for (to, message) in sends {
            match message {
                PeerMessage::Raft { group, message } => check(epochs, *group, message)?,
                PeerMessage::Signals(signals) => {
                    for signal in Signal::all(signals.bytes()) {
                        match signal.to_message(at.node, to.node) {
                            Some((group, message)) => check(epochs, group, &message)?,
                            None => epochs.signal(at, to.node, signal)?,
                        }
                    }
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Checks the records that core `at` has appended. The core must have been observed since.
    pub fn written(&mut self, at: CoreAddr, records: &[Record]) -> Result<(), Violation> {
        for record in records {
            if let Record::Reset { group, hard_state, .. } = record
                && let Some((group, replica_index)) = replica(&mut self.groups, *group, at)
            {
                group.reset(replica_index, hard_state.term)?;
            }
        }
        Ok(())
    }

    /// Checks a configuration that core `at` reports as stored by the controller.
    pub fn configured(&mut self, at: CoreAddr, seen: &Arc<Configuration>) -> Result<(), Violation> {
        self.configurations.stored(at, seen)?;
        let mut ids = (0..=self.map.shard_count()).map(GroupId::new);
        ids.try_for_each(|id| self.configurations.check_members((at, id), self.membership(id)))
    }

    /// Checks a configuration that core `at` has acknowledged to an operator.
    pub fn acknowledged(&mut self, at: CoreAddr, asked: &Configuration) -> Result<(), Violation> {
        self.configurations.acknowledged(at, asked)
    }

    /// The newest configuration that anybody has seen.
    pub const fn configuration(&self) -> &Arc<Configuration> {
        self.configurations.newest()
    }

    /// The newest committed membership of a group.
    pub fn membership(&self, id: GroupId) -> &Membership {
        self.groups[self.serving(id).get() as usize].members().newest()
    }

    /// The highest commit index of any replica of a group.
    pub fn commit(&self, id: GroupId) -> LogIndex {
        self.groups[self.serving(id).get() as usize].members().commit()
    }

    /// Number of completed moves: times a group has reached other voters that a configuration
    /// wanted.
    pub fn moves_completed(&self) -> u64 {
        let moves = |(id, group): (u32, &Group)| {
            let is_goal = |it: &&Membership| {
                it.configuration == 0 || self.configurations.is_goal(GroupId::new(id), it)
            };
            let mut goals: Vec<_> = group.members().all().filter(is_goal).collect();
            goals.dedup_by(|a, b| a.voters == b.voters);
            (goals.len() as u64).saturating_sub(1)
        };
        (0..).zip(&self.groups).map(moves).sum()
    }

    /// Notes that these records, in log order, are now durable on the disk of `at`.
    pub fn durable(&mut self, at: CoreAddr, records: &[Record]) {
        for record in records {
            if let Some((group, replica_index)) = replica(&mut self.groups, record.group(), at) {
                group.disk(replica_index).write(record);
            }
        }
    }

    /// Notes an injected loss of these groups' data (a wiped, outdated or corrupt disk): their
    /// replicas know nothing, or are not checked.
    pub fn forgot(&mut self, at: CoreAddr, groups: &[GroupId]) {
        for &id in groups {
            if let Some((group, replica_index)) = replica(&mut self.groups, id, at) {
                group.disk(replica_index).forget();
            }
        }
    }

    /// Notes that divergence was injected into the replicas of a group.
    pub fn will_differ(&mut self, id: GroupId) {
        let whole = self.serving(id);
        let others = self.map.children_of(whole).filter(|&it| self.serving(it) == whole);
        for id in Vec::from_iter(others.chain([whole])) {
            self.groups.get_mut(id.get() as usize).map(Group::will_differ);
        }
    }

    /// Expensive checks, run periodically and at the end of a run: digests, every entry in memory,
    /// and the internal invariants of each replica.
    ///
    /// # Panics
    /// If a relation within one replica does not hold: [`Raft::check_invariants`].
    pub fn observe_deep(
        &mut self,
        cores: &mut dyn Iterator<Item = (CoreAddr, &Core)>,
    ) -> Result<(), Violation> {
        for (at, core) in cores {
            self.observe(at, core)?;
            for (id, raft) in core.rafts() {
                Raft::check_invariants(raft);
                let Some((group, _)) = replica(&mut self.groups, id, at) else { continue };
                new_entries(&Terms::default(), raft, &mut self.entries);
                group.look_again(&Seen::of(at, id, raft), &self.entries)?;
                if let Some(content) = core.content(id) {
                    group.content(at, content, core.config().map.is_whole())?;
                }
            }
        }
        Ok(())
    }
}

/// The replica of a group on the node of a core.
fn replica(groups: &mut [Group], id: GroupId, at: CoreAddr) -> Option<(&mut Group, usize)> {
    let group = groups.get_mut(id.get() as usize)?;
    let replica_index = group.replica_index(at.node);
    Some((group, replica_index))
}
