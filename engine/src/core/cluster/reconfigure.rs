//! Creation and deletion of replicas as a core follows its configuration, see [`super`].

use coracle_control::{Configuration, CoreReport};
use coracle_raft::{Body, Conflict, GroupId, LogIndex, Message, NodeId, Raft, Term};

use crate::command::Command;
use crate::core::Core;
use crate::core::cluster::{controller, slowness};
use crate::core::control::message::Control;
use crate::core::reads::leases;
use crate::core::requests::deposed;
use crate::core::space::memory;
use crate::core::values::value_waiters;
use crate::group::{Group, GroupState};
use crate::planted::{Bug, planted};
use crate::request::Origin;
use crate::{CoreAddr, Reply, UpgradeConsent, WallMillis};

impl Core {
    /// Says whether this node lets the cluster raise its feature level by itself. Tell every core.
    pub const fn set_upgrade_consent(&mut self, consent: UpgradeConsent) {
        self.ctx.consent = consent;
    }

    /// The command that stores `next` in the controller, to be given as a client's request on the
    /// plain port. Its answer is OK, or null if another configuration of that number came first.
    ///
    /// # Errors
    /// The answer for the client, if `next` cannot follow the configuration of this core.
    pub fn store_configuration(
        &self,
        next: Configuration,
        at: WallMillis,
    ) -> Result<Command, Reply> {
        self.controller.store(&self.ctx, next, at)
    }

    /// Tells whether a first configuration would be that of a new cluster, which then
    /// [has standalone databases](Configuration::has_standalone_databases). A cluster of the first
    /// release also gets its first one when it is upgraded.
    pub const fn set_new_founder(&mut self, is_new: bool) {
        self.controller.is_new_founder = is_new;
    }

    /// The replicas and leaderships of this core. The driver adds the resources and the version.
    pub fn report(&self) -> CoreReport {
        let (ctx, groups) = (&self.ctx, self.ctx.groups.iter());
        let filling = groups.clone().filter(|group| !group.raft.remembers());
        let led = groups.clone().filter(|group| group.leads());
        CoreReport {
            keys: ctx.groups.shards().map(|group| group.store.keys()).sum(),
            data_bytes: ctx.groups.shards().map(|group| group.store.totals().data as u64).sum(),
            node: ctx.config.addr.node.get(),
            core: ctx.config.addr.core.0,
            configuration: ctx.config.map.number(),
            cluster_id: (ctx.config.map.number() > 0)
                .then(|| ctx.config.map.configuration().cluster_id),
            replicas: groups.map(|group| group.id.get()).collect(),
            filling: filling.map(|group| group.id.get()).collect(),
            stopped: self.unknown_entries().map(|(group, _)| group.get()).collect(),
            led: led.map(|group| self.moves.report(ctx, group)).collect(),
            ..CoreReport::default()
        }
    }

    /// The replicas here that have stopped before an entry that this version does not know, and the
    /// index of that entry. They store and vote, but apply and serve nothing.
    pub fn unknown_entries(&self) -> impl Iterator<Item = (GroupId, LogIndex)> {
        self.ctx.groups.iter().filter_map(|group| Some((group.id, group.unknown_entry()?)))
    }

    /// The [conflicts](coracle_raft::Raft::conflicts) that the replicas here have found.
    pub fn conflicts(&self) -> impl Iterator<Item = (GroupId, Conflict)> {
        let groups = self.ctx.groups.iter();
        groups.flat_map(|group| group.raft.conflicts().iter().map(|&it| (group.id, it)))
    }

    /// Whether no known node has led the controller for some election timeouts. Only then does a
    /// node believe strangers about the cluster's members: a controller with a majority has every
    /// true configuration, and a stranger's may be from before a restore.
    pub fn has_lost_controller(&self) -> bool {
        controller::has_lost_controller(&self.ctx)
    }

    /// The newest configuration that this node and all that it reaches follow. Only the core that
    /// would hold the controller knows it.
    pub fn configuration_of_all(&self) -> u64 {
        let reached = self.ctx.controller_cores().into_iter().filter(|&to| self.is_reachable(to));
        let numbers = reached.map(|to| self.controller.followed_by(to.node));
        numbers.fold(self.ctx.config.map.number(), u64::min)
    }

    /// The Unix time of the cluster's last backup in milliseconds, if it has had one. Only the core
    /// that would hold the controller knows it.
    pub const fn last_backup_ms(&self) -> Option<u64> {
        self.controller.last_backup_ms
    }

    /// The number of backups that are held because keys were lost, as of the last backup. Only the
    /// replicas of the controller know it; other cores return 0.
    pub fn held_backups(&self) -> u8 {
        let group = self.ctx.groups.get(self.ctx.config.map.controller());
        group.and_then(|group| controller::last_backup(&group.store)).map_or(0, |it| it.1)
    }

    /// Whether shards are being copied to this core.
    pub fn is_filling_replicas(&self) -> bool {
        self.replica_admission.is_busy(self.ctx.ticks)
    }

    /// The voters of a group, as its replica here knows them, or else by the configuration.
    pub fn voters(&self, group: GroupId) -> Vec<NodeId> {
        let raft = self.ctx.groups.get(group).map(|group| &group.raft);
        match raft.filter(|raft| raft.remembers() && raft.leader().is_some()) {
            Some(raft) => raft.membership().voters.clone(),
            None => self.ctx.config.map.replicas(group).collect(),
        }
    }

    /// Steps a group with a Raft message, which may also create or delete its replica.
    pub(in crate::core) fn step(&mut self, id: GroupId, message: Message) {
        if !self.ctx.groups.contains(id) {
            let Some(raft) = self.absent.invited(&self.ctx, id, &message) else {
                self.ctx.counters.ignored_messages += 1;
                return;
            };
            self.create_replica(id, raft);
        }
        self.ctx.groups.wake(id);
        if deposed::must_wait(&self.ctx, id, &message) {
            return;
        }
        leases::guard_leases(&mut self.ctx, id, &message);
        let group = &mut self.ctx.groups[id];
        match message.body {
            Body::ReadIndex { context }
                if group.is_flushing() && !planted(Bug::ReadIndexPassesFlush) =>
            {
                group.raft.refuse_read_index(message.from, context);
            }
            _ => group.raft.step(message),
        }
        let group = &self.ctx.groups[id];
        match group.raft.removed_in().filter(|_| self.split.may_delete(&self.ctx, group)) {
            Some(term) => self.delete_replica(id, term),
            None => self.ctx.groups.mark_as_needed(id),
        }
    }

    pub(super) fn control(&mut self, from: CoreAddr, bytes: &[u8]) {
        let ctx = &mut self.ctx;
        match Control::parse(bytes) {
            Some(Control::Configuration(json))
                if ctx.config.map.node(from.node).is_some()
                    || controller::has_lost_controller(ctx) =>
            {
                self.controller.learn(ctx, &json);
            }
            _ if ctx.peers.link(from).is_none() => ctx.counters.ignored_messages += 1,
            Some(Control::Status { number, is_unborn }) => {
                self.controller.on_status(ctx, from, number, is_unborn);
            }
            Some(Control::Vacated { number, groups }) => {
                self.controller.on_vacated(ctx, number, &groups);
            }
            Some(Control::Poll(poll)) if ctx.is_replica(poll.group, from) => {
                self.replica_admission.answer(ctx, from, poll);
            }
            Some(Control::Fitness(fitness)) => self.moves.answered(ctx, from.node, fitness),
            Some(Control::TermEndWanted { group, term }) => {
                self.retired_term_ends.answer(ctx, from, group, term);
            }
            Some(Control::TermEnd { group, end }) => deposed::on_term_end(ctx, group, end),
            Some(Control::VerdictsWanted(holds)) => self.judge_holds(from, holds),
            Some(Control::Verdicts(holds)) => self.take_verdicts(from, &holds),
            Some(Control::LastBackup { unix_ms }) => self.controller.last_backup_ms = Some(unix_ms),
            Some(Control::Memory(level)) => memory::note_memory(ctx, from, level),
            Some(Control::ConditionWanted { sent_ms, finds_slow }) => {
                slowness::tell_condition(ctx, from, sent_ms, finds_slow);
            }
            Some(Control::Condition { sent_ms, condition }) => {
                ctx.delays.answered(from, sent_ms, condition, ctx.clocks.boot_ms());
            }
            Some(Control::Failover(report)) => self.failover.on_report(ctx, from.node, report),
            Some(Control::SplitStep(step)) => self.take_split_step(from, step),
            Some(Control::SplitState(state)) => self.controller.split.answered(from, state),
            Some(Control::Writes(counts)) => self.leaderships.demand.add(from.node, counts),
            Some(Control::Consent(consent)) => ctx.peers.note_consent(from, consent, ctx.ticks),
            Some(Control::DocumentVersion(document, version)) => {
                self.gossip[document as usize].on_version(ctx, from, version);
            }
            Some(Control::Document { document, cluster_id, stored }) => {
                self.gossip[document as usize].on_document(ctx, cluster_id, stored);
            }
            _ => ctx.counters.ignored_messages += 1,
        }
    }

    /// Deletes the replica that was no member any more while the split still needed its log.
    pub(super) fn delete_parent_if_removed(&mut self) {
        let ctx = &self.ctx;
        let parent = ctx.config.map.parent_on(ctx.config.addr).and_then(|id| ctx.groups.get(id));
        if let Some(group) = parent.filter(|it| self.split.may_delete(ctx, it))
            && let Some(term) = group.raft.removed_in()
        {
            self.delete_replica(group.id, term);
        }
    }

    pub(in crate::core) fn tick_controller(&mut self) {
        let id = self.ctx.config.map.controller();
        if self.absent.is_unfounded(id) {
            let is_unborn = self.controller.is_unborn(&self.ctx);
            if let Some(raft) = self.absent.found_controller(&self.ctx, is_unborn) {
                self.create_replica(id, raft);
            }
        }
        if let Some(command) = self.controller.tick(&mut self.ctx, &self.failover) {
            self.route(self.ctx.own_task(Origin::Controller, command));
        }
    }

    /// A replica that may be no member asks the leader that announces itself.
    pub(in crate::core) fn tick_membership(&mut self, id: GroupId) {
        let ctx = &mut self.ctx;
        self.moves.tick(id, ctx);
        if !ctx.ticks.is_multiple_of(u64::from(ctx.config.heartbeat_ticks)) {
            return;
        }
        deposed::ask_for_term_end(ctx, id);
        let group = &ctx.groups[id];
        let is_in_doubt = group.raft.leader().is_none() || (!group.votes() && !ctx.is_desired(id));
        let leader = ctx.peers.hint(id).last;
        if let Some(leader) = leader.filter(|_| is_in_doubt) {
            ctx.groups[id].raft.ask_membership(leader);
        }
    }

    /// Adapts the core to a new layout.
    pub(super) fn follow_configuration(&mut self) {
        self.controller.layout_replaced(&mut self.ctx);
        self.ctx.update_signal_readers();
        self.ctx.read_rounds.follow(&self.ctx.config.map);
        self.ctx.groups.ids().into_iter().for_each(|id| self.ctx.groups.mark(id));
        for (id, raft) in self.absent.take_doubtful(&self.ctx) {
            self.create_replica(id, raft);
        }
        if planted(Bug::DeletedByConfiguration) {
            for id in self.ctx.groups.ids() {
                if !self.ctx.is_desired(id) {
                    self.delete_replica(id, self.ctx.groups[id].raft.term());
                }
            }
        }
    }

    fn create_replica(&mut self, id: GroupId, raft: Raft) {
        let ctx = &mut self.ctx;
        let hasher = ctx.peers.hasher().clone();
        // Only a founder of the controller has had no predecessor for certain.
        let is_void = !raft.remembers();
        let state = GroupState { is_void, ..GroupState::empty(id, &ctx.config.map, &hasher) };
        ctx.groups.insert(Group::new(id, raft, state, hasher));
        self.gc.groups_changed();
    }

    /// Every part lets go of the group, so that nothing that is under way meets its next replica.
    fn delete_replica(&mut self, id: GroupId, term: Term) {
        let ctx = &mut self.ctx;
        self.checkpoints.forget(ctx, id);
        self.entry_repairs.forget(id);
        self.rebuild.forget(ctx, id);
        let mut waiters = self.value_repairs.forget(id);
        waiters.extend(ctx.reads.forget(id));
        self.value_lending.forget(&waiters);
        value_waiters::read_elsewhere(ctx, id, &waiters);
        ctx.state.forget(id);
        ctx.outgoing.forget(id);
        self.writing.iter_mut().for_each(|(_, groups)| groups.retain(|&group| group != id));
        self.gc.groups_changed();
        ctx.read_rounds.next_epoch();
        let group = ctx.groups.remove(id);
        let leader = group.seen_leadership().leader.map(|node| ctx.replica_at(id, node));
        ctx.promises.carry_over(id, leader);
        self.keyspace.scans.replica_deleted(&group);
        self.retired_term_ends.keep(&group);
        group.close(&mut ctx.out, &mut ctx.tally, &mut ctx.drops);
        self.absent.removed(id, term);
    }
}
