//! Cluster membership of nodes: they save configurations and follow them, spares start once they
//! are listed, and removed nodes stop.

use std::sync::Arc;

use coracle_control::Configuration;
use coracle_engine::{ClusterMap, Input};
use coracle_raft::{GroupId, NodeId};

use crate::arrival::Arrival;
use crate::event::{Event, Step};
use crate::host::Service;
use crate::lifecycle::Crash;
use crate::plan::{Fault, MS};
use crate::world::World;

/// The index of a node.
pub(crate) const fn index_of(id: NodeId) -> usize {
    id.get() as usize - 1
}

/// The id of a node.
pub(crate) const fn id_of(node: usize) -> NodeId {
    NodeId::new(node as u32 + 1)
}

impl World {
    pub(crate) fn is_in_service(&self, node: usize) -> bool {
        self.nodes[node].service == Service::Running
    }

    /// The nodes that run, or would be started again.
    pub(crate) fn nodes_in_service(&self) -> Vec<usize> {
        (0..self.nodes.len()).filter(|&node| self.is_in_service(node)).collect()
    }

    /// Whether the newest configuration has removed a node, which may not know that yet.
    pub(crate) fn is_removed(&self, node: usize) -> bool {
        self.invariants.configuration().removed.contains(&id_of(node).get())
    }

    /// The members of a group by its committed log.
    pub(crate) fn members(&self, group: GroupId) -> Vec<usize> {
        match self.invariants.membership(group) {
            first if first.configuration == 0 => self.map.replicas(group).map(index_of).collect(),
            later => later.members().into_iter().map(index_of).collect(),
        }
    }

    /// The layout that a node starts with.
    pub(crate) fn saved_layout(&self, node: usize) -> ClusterMap {
        self.nodes[node].configuration.clone().map_or_else(|| self.map.clone(), ClusterMap::of)
    }

    /// Traces and checks a configuration that a core reports as stored by the controller.
    pub(crate) fn saw_configuration(&mut self, host: usize, seen: &Arc<Configuration>) -> Step {
        let is_wrong = |&&id: &&u32| seen.cores_of(id) != self.plan.cores_of(id as usize - 1);
        if let Some(id) = seen.nodes.keys().chain(&seen.removed).find(is_wrong) {
            let text = format!("node {id} has {} in {}", seen.cores_of(*id), seen.number);
            return Err(self.failure("a node keeps its number of cores", text));
        }
        if seen.number > self.invariants.configuration().number {
            let Configuration { number, sets, shards, controllers, removed, .. } = &**seen;
            let leaving: Vec<u32> = seen.leaving().collect();
            let detail = format!(
                "{number}: shards {shards:?} of {sets:?}, controllers {controllers:?}, leaving \
                 {leaving:?}, removed {removed:?}"
            );
            self.trace.cluster(self.now, "Configuration", detail);
            self.count_change_of_factor(seen);
        }
        self.check_level(seen)?;
        let checked = self.invariants.configured(self.hosts[host].addr, seen);
        checked.map_err(|violation| self.violation(&violation))
    }

    fn count_change_of_factor(&mut self, next: &Configuration) {
        let (old, new) =
            (self.invariants.configuration().replication_factor, next.replication_factor);
        let voters = |group| self.invariants.membership(GroupId::new(group)).voters.len();
        let large = (0..self.plan.groups).filter(|&group| new < old && voters(group) >= 5).count();
        self.counters.factors_raised += u64::from(new > old);
        self.counters.large_groups_shrunk += large as u64;
    }

    /// Begins to save a configuration that a core has learned. A full disk may refuse.
    pub(crate) fn save_configuration(&mut self, host: usize, learned: Arc<Configuration>) -> Step {
        self.saw_configuration(host, &learned)?;
        let node = self.node_of(host);
        let is_full = self.faulty && self.spells.contains_key(&(Fault::FullDisk, node));
        let lags = self.plan.changes.as_ref().is_some_and(|changes| changes.laggard == Some(node));
        let (generation, arrival) =
            (self.hosts[host].generation, Arrival::ConfigurationSaved(learned));
        if lags && self.faulty {
            let late = self.now + self.operators.rng.wait(600 * MS);
            self.queue.push(late, Event::DiskDone { host, generation, arrival });
        } else if !is_full || self.operators.rng.chance(0.5) {
            self.plan_disk(host, arrival);
        }
        Ok(())
    }

    /// Handles a configuration that has become durable: each core of the node gets it after a
    /// delay.
    pub(crate) fn configuration_saved(&mut self, host: usize, saved: Arc<Configuration>) {
        let node = self.node_of(host);
        let state = &mut self.nodes[node];
        if state.configuration.as_ref().is_some_and(|known| known.number >= saved.number) {
            return;
        }
        state.configuration = Some(Arc::clone(&saved));
        self.trace.node(self.now, self.hosts[host].addr, "Saved", saved.number.to_string());
        if saved.removed.contains(&id_of(node).get()) {
            return self.retire(node, Service::Removed);
        }
        let map = Arc::new(ClusterMap::of(saved));
        for host in self.hosts_of(node) {
            let (generation, arrival) =
                (self.hosts[host].generation, Arrival::Layout(Arc::clone(&map)));
            let soon = self.now + self.operators.rng.wait(2 * MS);
            self.queue.push(soon, Event::Arrive { host, generation, arrival });
        }
    }

    pub(crate) fn take_layout(&mut self, host: usize, map: Arc<ClusterMap>) -> Step {
        if let Some(core) = &mut self.hosts[host].core {
            core.handle(Input::Layout(map));
        }
        self.review_links(host)
    }

    /// Starts the spares that have registered. None starts while a node has an outdated disk that
    /// the configuration does not expose: the spare could not detect it.
    pub(crate) fn start_spares(&mut self) -> Step {
        let newest = Arc::clone(self.invariants.configuration());
        let is_hidden = |(&id, listed): (&u32, &coracle_control::Node)| {
            let (node, state) = (id as usize - 1, &self.nodes[id as usize - 1]);
            let is_exposed = listed.start.is_some_and(|start| {
                Some(start.disk) == state.lost_disk && start.count > state.starts_kept
            });
            state.amnesiac && !is_exposed && !self.is_lost(node)
        };
        if newest.nodes.iter().any(is_hidden) {
            return Ok(());
        }
        for node in newest.nodes.keys().map(|&id| id as usize - 1) {
            if self.nodes[node].service == Service::Unlisted {
                self.nodes[node].service = Service::Running;
                self.open_hosts.extend(self.hosts_of(node));
                self.counters.nodes_added += 1;
                self.start_node(node)?;
            }
        }
        Ok(())
    }

    /// Gives the cluster's configuration to a node that is no founder and has an empty disk.
    pub(crate) fn fetch_configuration(&mut self, node: usize) {
        if node < self.plan.nodes as usize || self.nodes[node].configuration.is_some() {
            return;
        }
        self.nodes[node].configuration = Some(Arc::clone(self.invariants.configuration()));
        if self.is_removed(node) {
            self.retire(node, Service::Removed);
        }
    }

    /// Stops a node for good.
    pub(crate) fn retire(&mut self, node: usize, why: Service) {
        let hosts = self.hosts_of(node);
        self.trace.node(self.now, self.hosts[hosts.start].addr, "Retired", format!("{why:?}"));
        self.crash(node, if why == Service::Destroyed { Crash::Power } else { Crash::Process });
        self.nodes[node].service = why;
        self.open_hosts.retain(|host| !hosts.contains(host));
    }
}
