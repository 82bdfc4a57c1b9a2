//! The auto policy: replaces failed nodes and adds spares without an operator.

use std::time::Duration;

use crate::configuration::ALIVE_SECONDS;
use crate::cores::CoreCounts;
use crate::{Change, Configuration, NodeState, Policy, Role};

impl Configuration {
    /// The next configuration that the auto policy wants now, if any. `silence` returns the time
    /// since a node was last heard from.
    ///
    /// A live spare replaces a failed node. Without one, the other nodes take over if they are
    /// enough, and the failed node becomes a spare. While all active nodes are alive, live spares
    /// are added. Nothing happens while a set or the controller lacks a live majority: its
    /// members cannot change, and it needs the silent nodes back.
    pub fn by_policy(&self, silence: &dyn Fn(u32) -> Duration) -> Option<Self> {
        self.by_policy_on(&CoreCounts::new(), silence)
    }

    pub(crate) fn by_policy_on(
        &self,
        counts: &CoreCounts,
        silence: &dyn Fn(u32) -> Duration,
    ) -> Option<Self> {
        let Policy::Auto { timeout_seconds } = self.policy else { return None };
        let is_alive = |id: u32| silence(id).as_secs() < ALIVE_SECONDS.into();
        if !self.has_majorities(&is_alive) {
            return None;
        }
        let in_state = |state| self.nodes.keys().filter(move |id| self.nodes[id].state == state);
        let mut spares: Vec<u32> = in_state(NodeState::Spare).copied().collect();
        spares.retain(|&id| is_alive(id));
        let mut failed: Vec<u32> = in_state(NodeState::Active).copied().collect();
        failed.retain(|&id| !is_alive(id));
        if failed.is_empty() {
            spares.retain(|id| !self.has_manual_sets || self.nodes[id].role == Role::Ctrl);
            return self.changed_on(counts, &Change::Add(spares)).ok();
        }
        failed.retain(|&id| silence(id).as_secs() >= timeout_seconds.into());
        let attempt = |change| {
            self.changed_on(counts, &change).ok().filter(|it| self.gains_by(it, &is_alive))
        };
        for &old in &failed {
            let like = &self.nodes[&old];
            spares.sort_by_key(|id| {
                (self.nodes[id].role != like.role, self.nodes[id].zone != like.zone, *id)
            });
            if let Some(next) = spares.iter().find_map(|&new| attempt(Change::Replace { old, new }))
            {
                return Some(next);
            }
        }
        let mut next = attempt(Change::Drain(failed.clone()))?;
        for id in failed {
            next.nodes.get_mut(&id)?.state = NodeState::Spare;
        }
        Some(next)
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
}
