//! The auto policy: replaces failed nodes, adds spares and repairs zones without an operator.
//!
//! It never removes a node, because silence is only an observation and a removal is final. It knows
//! no sizes: a node without room does not admit a replica, and the move waits.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::configuration::ALIVE_SECONDS;
use crate::{Change, Configuration, NodeState, Policy, Role};

/// What the auto policy does about the state of a cluster, and why.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decision {
    /// The next configuration; `None` if the policy waits.
    pub next: Option<Configuration>,
    /// The decision with its cause, for people. It may quote the names of zones.
    pub text: String,
}

impl Configuration {
    /// How many live spares the auto policy leaves in reserve.
    pub fn spares_kept(&self) -> u32 {
        self.spares_kept.unwrap_or(0)
    }

    /// Sets [`Self::spares_kept`].
    #[must_use]
    pub fn with_spares_kept(mut self, count: u32) -> Self {
        if count != self.spares_kept() {
            self.spares_kept = Some(count);
        }
        self
    }

    /// The spares that the policy has drained, and whose place no node has taken.
    pub fn vacancies(&self) -> impl Iterator<Item = u32> {
        self.vacancies.iter().flatten().copied()
    }

    /// Whether nodes take new replicas only while that leaves room for clients. Nobody has checked
    /// the sizes of the policy's moves, and those stay its own after the policy is switched off.
    pub fn moves_leave_room(&self) -> bool {
        self.policy != Policy::Manual || self.vacancies().next().is_some()
    }

    /// What the auto policy does now; `None` if nothing is to be done. `silence` returns the time
    /// since a node was last heard from, and only its order against [`ALIVE_SECONDS`] and the
    /// policy's timeout matters.
    ///
    /// The replicas of a failed node go to a spare of its zone, to the zone's other nodes, to any
    /// spare, or to all other nodes: to the first of these that adds no fatal zone. The failed node
    /// becomes a spare. While all active nodes are alive, spares are added and zones are repaired.
    pub fn decide(&self, silence: &dyn Fn(u32) -> Duration) -> Option<Decision> {
        let Policy::Auto { timeout_seconds } = self.policy else { return None };
        let is_alive = |id: u32| silence(id).as_secs() < ALIVE_SECONDS.into();
        let mut spares = Vec::from_iter(self.in_state(NodeState::Spare).filter(|&id| is_alive(id)));
        // Such a spare may be in any zone.
        let all_have_zones = self.in_state(NodeState::Active).all(|id| self.zone_of(id).is_some());
        let unplaced: Vec<u32> =
            spares.extract_if(.., |id| all_have_zones && self.zone_of(*id).is_none()).collect();
        let mut failed =
            Vec::from_iter(self.in_state(NodeState::Active).filter(|&id| !is_alive(id)));
        if failed.is_empty() {
            let unused = || wait(format!("leaves {} unused: no zone is set", nodes(&unplaced)));
            let unused = (!unplaced.is_empty()).then(unused);
            return self.add_spares(spares).or_else(|| self.repair_zones()).or(unused);
        }
        failed.retain(|&id| silence(id).as_secs() >= timeout_seconds.into());
        let cause = format!("nothing was heard from {} for {timeout_seconds} s", nodes(&failed));
        (!failed.is_empty()).then(|| self.take_over(&failed, spares, &is_alive, &cause))
    }

    /// The result of computing the sets anew, if that leaves fewer fatal zones.
    pub fn with_repaired_zones(&self) -> Option<Self> {
        let fatal = self.fatal_zones(|_| true);
        let change = Change::Replicas { factor: self.replication_factor, recompute: true };
        let next = (!fatal.is_empty() && !self.has_manual_sets).then(|| self.changed(&change))?;
        next.ok()
            .filter(|it| it.fatal_zones(|_| true).len() < fatal.len() && !it.adds_fatal_zone(self))
    }

    fn repair_zones(&self) -> Option<Decision> {
        let next = self.with_repaired_zones().filter(|next| self.gains_by(next, &|_| true))?;
        let fatal = zones(&self.fatal_zones(|_| true));
        let text = format!("spreads the replicas over the zones: a majority depends on {fatal}");
        Some(Decision { next: Some(next), text })
    }

    /// Those that take the place of a drained node come first, and need no reserve to be left.
    fn add_spares(&self, mut spares: Vec<u32>) -> Option<Decision> {
        spares.retain(|id| !self.has_manual_sets || self.nodes[id].role == Role::Ctrl);
        let mut added: Vec<u32> = spares.extract_if(.., |id| self.is_vacancy(*id)).collect();
        for vacancy in Vec::from_iter(self.vacancies().filter(|id| !added.contains(id))) {
            let at = spares.iter().position(|&id| self.zone_of(id) == self.zone_of(vacancy));
            added.extend(at.map(|at| spares.remove(at)));
        }
        added.extend(spares.into_iter().skip(self.spares_kept() as usize));
        added.sort_unstable();
        let (names, next) = (nodes(&added), self.changed(&Change::Add(added)).ok()?);
        // A cluster that grows from one or two zones has nothing to lose.
        Some(match self.safety(|_| true).zones_may_fail > 0 && next.adds_fatal_zone(self) {
            true => wait(format!("leaves {names} unused: {}", self.harm_of(&next))),
            false => {
                Decision { next: Some(next), text: format!("adds {names}: not needed as a spare") }
            }
        })
    }

    fn take_over(
        &self,
        failed: &[u32],
        spares: Vec<u32>,
        is_alive: &dyn Fn(u32) -> bool,
        cause: &str,
    ) -> Decision {
        if !self.has_majorities(is_alive) {
            return wait(format!("waits: {cause}, and without a majority no replica can move"));
        }
        let mut obstacle = "there is no spare, and the other nodes are too few".to_owned();
        for change in self.remedies(failed, spares, is_alive) {
            let Ok(next) = self.changed(&change) else { continue };
            if !self.gains_by(&next, is_alive) {
                continue;
            } else if next.adds_fatal_zone(self) {
                obstacle = format!("on other nodes, {}", self.harm_of(&next));
                continue;
            }
            let (next, action) = match change {
                Change::Replace { old, new } => {
                    (next.with_spares(&[old], false), format!("replaces node {old} by node {new}"))
                }
                Change::Drain(ids) => {
                    (next.with_spares(&ids, true), format!("drains {}", nodes(&ids)))
                }
                _ => unreachable!("there is no other remedy"),
            };
            return Decision { next: Some(next), text: format!("{action}: {cause}") };
        }
        wait(format!("waits: {cause}, but {obstacle}"))
    }

    /// The changes that could restore the replicas of failed nodes, the best first.
    fn remedies(
        &self,
        failed: &[u32],
        mut spares: Vec<u32>,
        is_alive: &dyn Fn(u32) -> bool,
    ) -> Vec<Change> {
        let mut remedies = Vec::new();
        for &old in failed {
            let is_near = |id: &u32| self.zone_of(*id) == self.zone_of(old);
            spares.sort_by_key(|id| (self.nodes[id].role != self.nodes[&old].role, *id));
            let (near, far): (Vec<u32>, Vec<u32>) = spares.iter().partition(|id| is_near(id));
            let by = |new| Change::Replace { old, new };
            remedies.extend(near.into_iter().map(by));
            let mut others = self.in_state(NodeState::Active).filter(is_near);
            if self.zone_of(old).is_some() && others.any(is_alive) {
                remedies.push(Change::Drain(failed.iter().copied().filter(is_near).collect()));
            }
            remedies.extend(far.into_iter().map(by));
        }
        remedies.push(Change::Drain(failed.to_vec()));
        remedies
    }

    /// Makes spares of nodes that the policy has taken out of use.
    fn with_spares(mut self, ids: &[u32], are_vacancies: bool) -> Self {
        for (_, node) in self.nodes.iter_mut().filter(|(id, _)| ids.contains(id)) {
            node.state = NodeState::Spare;
        }
        if are_vacancies {
            self.vacancies.get_or_insert_default().extend(ids);
        }
        self
    }

    /// Gives each of the `added` nodes that is no vacancy itself the place of one in its zone.
    pub(crate) fn fill_vacancies(&mut self, added: &[u32]) {
        let newcomers = Vec::from_iter(added.iter().copied().filter(|&id| !self.is_vacancy(id)));
        for id in newcomers {
            let is_spare = |it: &u32| self.nodes[it].state == NodeState::Spare;
            let is_near = |it: &u32| self.zone_of(*it) == self.zone_of(id);
            let filled = self.vacancies().filter(is_spare).find(is_near);
            if let (Some(filled), Some(vacancies)) = (filled, &mut self.vacancies) {
                vacancies.remove(&filled);
            }
        }
    }

    fn is_vacancy(&self, id: u32) -> bool {
        self.vacancies().any(|it| it == id)
    }

    fn has_majorities(&self, is_alive: &dyn Fn(u32) -> bool) -> bool {
        let mut groups = self.sets.values().chain([&self.controllers]);
        groups.all(|ids| 2 * ids.iter().filter(|&&id| is_alive(id)).count() > ids.len())
    }

    /// Whether `next` keeps the number of replicas, and creates them only on live nodes. The
    /// controller may shrink as long as it survives as many failures as the shards.
    fn gains_by(&self, next: &Self, is_alive: &dyn Fn(u32) -> bool) -> bool {
        let can_move =
            |old: &[u32], new: &[u32]| new.iter().all(|id| old.contains(id) || is_alive(*id));
        let is_kept = |shard| {
            let (old, new) = (self.replicas(shard), next.replicas(shard));
            new.len() >= old.len() && can_move(old, new)
        };
        (0..self.shards.len() as u32).all(is_kept)
            && next.controllers.len() >= self.controllers.len().min(self.controllers_needed())
            && can_move(&self.controllers, &next.controllers)
            && next.has_majorities(is_alive)
    }

    fn in_state(&self, state: NodeState) -> impl Iterator<Item = u32> {
        self.nodes.iter().filter(move |(_, node)| node.state == state).map(|(&id, _)| id)
    }

    fn harm_of(&self, next: &Self) -> String {
        let added = &next.fatal_zones(|_| true) - &self.fatal_zones(|_| true);
        format!("a majority would depend on {}", zones(&added))
    }
}

const fn wait(text: String) -> Decision {
    Decision { next: None, text }
}

fn nodes(ids: &[u32]) -> String {
    let list = Vec::from_iter(ids.iter().map(u32::to_string)).join(", ");
    format!("node{} {list}", if ids.len() == 1 { "" } else { "s" })
}

fn zones(names: &BTreeSet<String>) -> String {
    let list = Vec::from_iter(names.iter().map(String::as_str)).join(", ");
    format!("zone{} {list}", if names.len() == 1 { "" } else { "s" })
}
