//! Reconfiguration of a test cluster, and the configurations that its nodes have saved.

use std::ops::Range;
use std::sync::Arc;

use coracle_control::{Change, Configuration, Grouping, Node};
use coracle_engine::testing::addr;
use coracle_engine::{
    ClusterMap, CoreAddr, CoreConfig, Document, Input, ReadMode, Reply, StoredDocument, Via,
};
use coracle_raft::{GroupId, NodeId};
use coracle_wal::Identity;

use crate::testing::Cluster;
use crate::testing::machine::Machine;

impl Cluster {
    /// Runs until there is a configuration, and returns the newest one that a node has saved.
    pub fn configuration(&mut self) -> Arc<Configuration> {
        assert!(self.run_until(20_000, |it| it.map.number() > 0), "there is no configuration");
        Arc::clone(self.map.configuration())
    }

    /// Asks a node to store a configuration, and waits for the answer.
    pub fn store(&mut self, node: u32, next: Configuration) -> Reply {
        let at = addr(node, 0);
        match self.core(at).store_configuration(next, self.wall()) {
            Ok(command) => {
                let tokens = self.submit_all(at, Via::Plain, ReadMode::Leader, None, vec![command]);
                self.wait(tokens[0])
            }
            Err(refusal) => refusal,
        }
    }

    /// Makes a change through a node, and runs until that node follows it.
    pub fn change(&mut self, node: u32, change: &Change) {
        self.configuration();
        let next = self.map.configuration().changed(change).expect("the change is possible");
        let number = next.number;
        let knows = |it: &Self, number| it.core(addr(node, 0)).config().map.number() >= number;
        assert!(self.run_until(20_000, |it| knows(it, number - 1)), "{node} stays behind");
        assert_eq!(self.store(node, next), Reply::OK, "{change:?}");
        assert!(self.run_until(20_000, |it| knows(it, number)), "{node} does not learn {number}");
    }

    /// Registers the next node through `via`, and starts it.
    pub fn add_spare(&mut self, via: u32) {
        self.add_spare_with(via, self.options.cores);
    }

    /// The same with its own number of cores.
    pub fn add_spare_with(&mut self, via: u32, cores: u16) {
        let id = self.options.nodes + 1;
        let (plain_port, core_port, peer_port) = (7000, 7100, 7200);
        let node =
            Node { host: format!("h{id}"), plain_port, core_port, peer_port, ..Node::default() };
        self.change(via, &Change::Register { id, node, cores });
        self.options.nodes = id;
        self.insert_machines(id);
        self.start(id);
    }

    /// Restarts a node on an empty disk that is marked as a replacement.
    pub fn replace_disk(&mut self, node: u32) {
        self.kill(node);
        let generation = self.machines[&addr(node, 0)].generation;
        self.insert_machines(node);
        for core in self.cores_of(node) {
            let machine = self.machine(addr(node, core));
            (machine.generation, machine.is_replacement) = (generation, true);
        }
        self.start(node);
    }

    /// Sets whether a node fails to save configurations and users, as on a full disk.
    pub fn block_configurations(&mut self, node: u32, is_blocked: bool) {
        self.machine(addr(node, 0)).saves_configurations = !is_blocked;
    }

    /// Whether all running cores hold exactly the replicas that they should, with those members.
    pub fn is_settled(&self) -> bool {
        let cores = self.machines.iter().filter_map(|(at, it)| Some((at, it.core()?)));
        cores.into_iter().all(|(at, core)| {
            let is_grouped = self.map.grouping() != Grouping::Splitting
                && core.config().map.is_whole() == self.map.is_whole();
            is_grouped
                && self.map.groups_for(*at).all(|group: GroupId| {
                    let mut desired: Vec<_> = self.map.replicas(group).collect();
                    desired.sort_unstable();
                    core.raft(group).map_or(!desired.contains(&at.node), |raft| {
                        let (is_member, members) = (desired.contains(&at.node), raft.membership());
                        let is_right = members.voters == desired && members.members() == desired;
                        is_member && is_right && raft.remembers() && raft.is_membership_settled()
                    })
                })
        })
    }

    /// Runs until [`Cluster::is_settled`].
    pub fn wait_for_moves(&mut self) {
        let is_settled = self.run_until(20_000, Self::is_settled);
        let reports = self.machines.values().filter_map(|it| Some(it.core()?.report()));
        assert!(is_settled, "moves do not end: {:?}", reports.collect::<Vec<_>>());
    }

    /// The users that a node has saved.
    pub fn users(&self, node: u32) -> &StoredDocument {
        &self.machines[&self.map.replica_at(self.map.controller(), NodeId::new(node))].users
    }

    /// Saves a document that a core has learned, if it is the users.
    pub(super) fn save_document(&mut self, at: CoreAddr, (kind, new): (Document, StoredDocument)) {
        let machine = self.machine(at);
        if kind == Document::Users && machine.saves_configurations {
            assert!(new.version >= machine.users.version, "{at} goes back to {new:?}");
            machine.users = new;
        }
    }

    pub(super) fn use_saved_users(&mut self, at: CoreAddr) {
        let Machine { process: Some(process), users, .. } = self.machine(at) else { return };
        process.core.use_document(Document::Users, users);
    }

    pub(super) fn cores_of(&self, node: u32) -> Range<u16> {
        0..self.map.core_count_of(NodeId::new(node))
    }

    pub(super) fn insert_machines(&mut self, node: u32) {
        for core in self.cores_of(node) {
            let identity = Identity { cluster: 1, node: NodeId::new(node), core: core.into() };
            self.machines.insert(addr(node, core), Machine::new(identity, self.map.clone()));
        }
    }

    /// Saves and applies a configuration that one of the node's cores has learned.
    pub(super) fn save_configuration(&mut self, node: u32, configuration: Arc<Configuration>) {
        if !self.machines[&addr(node, 0)].saves_configurations {
            return;
        }
        if configuration.removed.contains(&node) {
            return self.kill(node);
        }
        let map = ClusterMap::of(configuration);
        for core in self.cores_of(node) {
            self.machine(addr(node, core)).map = map.clone();
            // As on a node, the settings have their say in each layout.
            let mut config = CoreConfig::new(addr(node, core), map.clone());
            (self.configure)(&mut config);
            self.give(addr(node, core), Input::Layout(config.map));
        }
        if map.number() > self.map.number() {
            self.map = map;
        }
    }
}
