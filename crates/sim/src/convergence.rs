//! Convergence of a healed cluster: all nodes follow the newest configuration, each group has
//! exactly the desired replicas, and those agree.

use std::time::Duration;

use coracle_control::{Configuration, FeatureLevel, Grouping};
use coracle_engine::{ClusterMap, Core};
use coracle_raft::{GroupId, Membership, NodeId};

use crate::event::Step;
use crate::plan::{MS, SECOND};
use crate::queue::Micros;
use crate::roster::{id_of, index_of};
use crate::run::overwrite_phantom_key;
use crate::world::World;

/// Time limit for the convergence of healed replicas.
const CONVERGENCE_MAX: Micros = 120 * SECOND;
/// Time after which an operator repairs a move that is stuck.
const REPAIR_AFTER: Micros = 20 * SECOND;

impl World {
    /// Runs until no command is pending and all replicas have applied the same entries.
    pub(crate) fn settle(&mut self) -> Step {
        let (end, repair_at) = (self.now + CONVERGENCE_MAX, self.now + REPAIR_AFTER);
        while let Some(what) = self.unfinished_change().or_else(|| self.disagreement()) {
            if self.now > end {
                let all: String = self
                    .groups()
                    .map(|group| format!("\n{group}:{}", self.status(group)))
                    .collect();
                return Err(self.failure("convergence", format!("{what}{all}")));
            }
            self.start_spares()?;
            self.remove_lost_node();
            if self.now > repair_at && self.is_move_undecided() {
                overwrite_phantom_key(self)?;
            }
            self.run_until(self.now + 50 * MS)?;
        }
        self.deep_check()
    }

    /// A node that has lost its disk, or got an old copy of it, must be refused and give up.
    pub(crate) fn expect_refusals(&mut self) -> Step {
        let end = self.now + CONVERGENCE_MAX;
        while let Some(node) = self.nodes_in_service().into_iter().find(|&node| {
            self.nodes[node].amnesiac
                && self.nodes[node].refused.is_none()
                && !self.is_removed(node)
        }) {
            if self.now > end {
                let text = format!("node {} may have forgotten promises, and runs on", node + 1);
                return Err(self.failure("amnesia", text));
            }
            self.start_spares()?;
            self.run_until(self.now + 50 * MS)?;
        }
        Ok(())
    }

    /// The replicas of a group, a line for each node.
    pub(crate) fn status(&self, group: GroupId) -> String {
        let line = |node: usize| {
            let Some(core) = self.core_with(node, group) else { return "down".to_owned() };
            let number = core.config().map.number();
            let Some((s, raft)) = core.group_status(group).zip(core.raft(group)) else {
                return format!("configuration {number}, no replica");
            };
            format!(
                "configuration {number}, {:?} term {} leader {:?} last {} commit {} applied {} \
                 base {}, {}{}",
                s.role,
                s.term,
                s.leader,
                s.last,
                s.commit,
                s.applied,
                s.base,
                crate::trace::members(raft.membership()),
                if raft.remembers() { "" } else { ", not filled" },
            )
        };
        let nodes = self.nodes_in_service().into_iter();
        nodes.map(|node| format!("\n  {}: {}", id_of(node), line(node))).collect()
    }

    /// The core of a running node on which a group would be.
    pub(crate) fn core_with(&self, node: usize, group: GroupId) -> Option<&Core> {
        let host = self.host_for(node, group);
        self.hosts[host].core.as_ref()
    }

    /// The shards and the controller.
    fn groups(&self) -> impl Iterator<Item = GroupId> {
        (0..=self.plan.groups).map(GroupId::new).filter(|&id| self.invariants.serving(id) == id)
    }

    fn whole_nodes(&self) -> impl Iterator<Item = usize> {
        (0..self.nodes.len()).filter(|&node| self.is_whole(node))
    }

    fn disagreement(&self) -> Option<String> {
        if (0..self.clients.len()).any(|client| self.is_waiting(client))
            || self.pipelines.is_waiting()
        {
            return Some("clients still wait".to_owned());
        }
        let is_away = |&node: &usize| !self.nodes[node].up || self.is_recalling(node);
        if let Some(node) = self.whole_nodes().find(is_away) {
            return Some(format!("{} does not take part in full", id_of(node)));
        }
        let agrees = |group: GroupId| {
            let cores = self.whole_nodes().filter_map(|node| self.core_with(node, group));
            let mut replicas = cores.filter_map(|core| core.group_status(group));
            let Some(first) = replicas.next() else { return true };
            first.applied == first.last
                && replicas.all(|other| (other.applied, other.last) == (first.applied, first.last))
        };
        self.groups().find(|&group| !agrees(group)).map(|it| format!("replicas of {it} differ"))
    }

    fn unfinished_change(&self) -> Option<String> {
        self.plan.changes.as_ref()?;
        let newest = self.invariants.configuration();
        if newest.number == 0 {
            // It takes every founder to report its version.
            let is_possible = !(0..self.nodes.len()).any(|node| self.is_lost(node));
            return is_possible.then(|| "the cluster has no configuration".to_owned());
        }
        if newest.grouping == Grouping::Splitting {
            return Some("the groups do not split".to_owned());
        }
        let map = ClusterMap::of(newest.clone());
        let stored = self.whole_nodes().filter_map(|node| {
            let core = self.core_with(node, map.controller())?;
            let has_counter = core.version_of(map.controller(), b"{config}/clients").is_some();
            Some(core.content(map.controller())?.1.keys - u64::from(has_counter))
        });
        let is_ordered =
            self.hosts.iter().any(|host| host.askers.values().any(|asker| !asker.blocks));
        self.groups()
            .find_map(|group| self.misplacement(group, &map))
            .or_else(|| self.unsettled_node(newest))
            .or_else(|| {
                let is_due = newest.decide(&|_| Duration::ZERO).and_then(|it| it.next).is_some()
                    || newest.level < FeatureLevel::NEWEST;
                (is_ordered || is_due || stored.max() != Some(newest.number))
                    .then(|| format!("configuration {} is not the last", newest.number))
            })
    }

    fn misplacement(&self, group: GroupId, map: &ClusterMap) -> Option<String> {
        let found = self.invariants.membership(group);
        let desired = Membership::of_voters(map.replicas(group));
        if *found != (Membership { configuration: found.configuration, ..desired.clone() }) {
            let number = map.number();
            return Some(format!(
                "{group} is not on {:?} of configuration {number}",
                desired.voters
            ));
        }
        self.whole_nodes().find_map(|node| {
            let (id, raft) = (id_of(node), self.core_with(node, group)?.raft(group));
            match (desired.has(id), raft) {
                (false, None) => None,
                (false, Some(_)) => Some(format!("{id} keeps a replica of {group}")),
                (true, Some(raft)) if raft.remembers() => None,
                (true, _) => Some(format!("{id} lacks its replica of {group}")),
            }
        })
    }

    fn unsettled_node(&self, newest: &Configuration) -> Option<String> {
        if let Some(id) = newest.leaving().next() {
            return Some(format!("the leaving node {id} is not removed"));
        }
        let follows = |host: usize| {
            let core = self.hosts[host].core.as_ref();
            core.is_some_and(|core| core.config().map.number() == newest.number)
        };
        let mut listed = newest.nodes.keys().map(|&id| index_of(NodeId::new(id)));
        if let Some(node) = listed.find(|&it| !self.is_whole(it) || !self.hosts_of(it).all(follows))
        {
            return Some(format!(
                "{} does not follow configuration {}",
                id_of(node),
                newest.number
            ));
        }
        // Nobody dials a removed node, so it has to know somebody who is left.
        let can_learn = |node: usize| {
            let map = self.saved_layout(node);
            !self.is_lost(node) && map.nodes().iter().any(|it| self.is_whole(index_of(it.id)))
        };
        let mut nodes = self.nodes_in_service().into_iter();
        let node = nodes.find(|&node| self.is_removed(node) && can_learn(node))?;
        Some(format!("the removed node {} does not stop", node + 1))
    }
}
