//! Disk loss: the victim's disks are wiped or replaced by an old copy, and later by new ones.

use coracle_net::peers::{REPLACED_MAX, Start, StartHistory};
use coracle_net::rollback::Witness;

use crate::disk::SimDisk;
use crate::host::Copy;
use crate::incarnations::IncarnationModel;
use crate::lifecycle::Crash;
use crate::queue::Micros;
use crate::roster::id_of;
use crate::world::World;

impl World {
    /// Replaces the victim's disks by empty ones, if all others can find that out.
    pub(crate) fn wipe(&mut self, down: Micros) -> bool {
        let node = self.plan.victim as usize;
        let Some(start_history) = &self.nodes[node].start_history else { return false };
        let disk = start_history.disk();
        if !self.is_known_to_all(node, |start| start.disk == disk) {
            return false;
        }
        let cores =
            self.hosts_of(node).map(|_| (SimDisk::new(), Vec::new(), Witness::default())).collect();
        self.replace_disks(node, Copy { start_history: None, configuration: None, cores }, down)
    }

    /// Makes a copy of the victim's disks; with one at hand, puts it in their place, if all others
    /// can find that out.
    pub(crate) fn old_copy(&mut self, down: Micros) -> bool {
        let node = self.plan.victim as usize;
        if let Some(copy) = &self.nodes[node].copy {
            let count = copy.start_history.as_ref().map_or(0, StartHistory::count);
            let copy = copy.clone();
            let disk = self.nodes[node].start_history.as_ref().map(StartHistory::disk);
            return self.is_known_to_all(node, |s| Some(s.disk) == disk && s.count > count)
                && self.replace_disks(node, copy, down);
        }
        if self.nodes[node].damaged || !self.may_crash(node) {
            return false;
        }
        self.crash(node, Crash::Process);
        self.nodes[node].copy = Some(self.copy_disks(node));
        self.plan_start(node, down);
        true
    }

    pub(crate) fn copy_disks(&self, node: usize) -> Copy {
        let core = |host: usize| {
            let host = &self.hosts[host];
            (
                host.disk.copy(),
                host.acquaintances.durable.clone(),
                host.acquaintances.witness.clone(),
            )
        };
        let cores = self.hosts_of(node).map(core).collect();
        let state = &self.nodes[node];
        let (start_history, configuration) =
            (state.start_history.clone(), state.configuration.clone());
        Copy { start_history, configuration, cores }
    }

    /// Whether every core of every other node durably knows a start like this of the node: it has
    /// met that one, or none and its configuration lists that one.
    fn is_known_to_all(&self, node: usize, like: impl Fn(Start) -> bool) -> bool {
        let id = id_of(node);
        let others = self.nodes_in_service().into_iter().filter(|&other| other != node);
        others.flat_map(|other| self.hosts_of(other)).all(|host| {
            let saved = self.nodes[self.node_of(host)].configuration.as_ref();
            let listed = saved.and_then(|saved| saved.nodes.get(&id.get())?.start);
            self.hosts[host].acquaintances.durably_known(id).or(listed).is_some_and(&like)
        })
    }

    /// Whether the operator will give a node new disks once it is refused for good.
    pub(crate) fn gets_disks(&self, node: usize) -> bool {
        self.nodes[node].amnesiac && !self.is_restoring && !self.plan.seed.is_multiple_of(4)
    }

    fn replace_disks(&mut self, node: usize, disks: Copy, down: Micros) -> bool {
        let state = &self.nodes[node];
        if state.damaged || state.replaces.len() == REPLACED_MAX || !self.may_crash(node) {
            return false;
        }
        self.crash(node, Crash::Power);
        self.put_disks(node, disks);
        self.plan_start(node, down);
        true
    }

    /// Gives other disks to a node that is down.
    pub(crate) fn put_disks(&mut self, node: usize, disks: Copy) {
        for (host, (disk, durable, witness)) in self.hosts_of(node).zip(disks.cores) {
            let state = &mut self.hosts[host];
            (state.disk, state.acquaintances.durable) = (disk, durable);
            state.acquaintances.witness = witness;
            let addr = state.addr;
            let groups = self.groups_for(host);
            self.invariants.forgot(addr, &groups);
            self.trace.node(self.now, addr, "DiskReplaced", String::new());
        }
        let state = &mut self.nodes[node];
        state.lost_disk = state.start_history.as_ref().map(StartHistory::disk);
        state.starts_kept = disks.start_history.as_ref().map_or(0, StartHistory::count);
        (state.start_history, state.configuration) = (disks.start_history, disks.configuration);
        (state.damaged, state.amnesiac) = (true, true);
    }

    /// Gives a node that is refused for good new disks, and tells it which ones they replace, as an
    /// operator would. Returns whether this run has such an operator.
    pub(crate) fn replace_lost_disks(&mut self, node: usize) -> bool {
        if !self.gets_disks(node) {
            return false;
        }
        let state = &mut self.nodes[node];
        state.replaces.extend(state.lost_disk);
        state.configuration = None;
        (state.start_history, state.copy, state.refused) = (None, None, None);
        (state.damaged, state.amnesiac, state.refused_starts) = (false, false, 0);
        self.counters.disks_replaced += 1;
        for host in self.hosts_of(node) {
            let state = &mut self.hosts[host];
            (state.disk, state.acquaintances.durable) = (SimDisk::new(), Vec::new());
            state.acquaintances.witness = Witness::default();
            state.incarnations = IncarnationModel::default();
            let addr = state.addr;
            self.trace.node(self.now, addr, "DiskReplaced", "the node knows".to_owned());
        }
        true
    }

    /// Whether a node with a new or damaged disk does not take part in full yet.
    pub(crate) fn is_recalling(&self, node: usize) -> bool {
        let state = &self.nodes[node];
        let remembers = |host: usize| {
            let core = self.hosts[host].core.as_ref();
            core.is_some_and(|core| core.rafts().all(|(_, raft)| raft.remembers()))
        };
        let is_lost = state.amnesiac || state.refused.is_some();
        let may_have_forgotten = !state.replaces.is_empty() || state.damaged;
        may_have_forgotten && !is_lost && !self.hosts_of(node).all(remembers)
    }
}
