//! Balancing: spreads shards over given sets and the controller over nodes.

use std::collections::{BTreeMap, BTreeSet};

use crate::{Configuration, NodeState, Role};

impl Configuration {
    /// Makes the sets differ by at most one shard, as far as pins allow. A new set only receives
    /// shards, and if a set has gone from a balanced cluster, only its shards move.
    pub(crate) fn balance_shards(&mut self) {
        let mut held: BTreeMap<u32, BTreeSet<u32>> =
            self.sets.keys().map(|&set| (set, BTreeSet::new())).collect();
        let mut orphans = Vec::new();
        for (shard, set) in (0..).zip(&self.shards) {
            if let Some(shards) = held.get_mut(set) {
                shards.insert(shard);
            } else {
                self.pins.remove(&shard);
                orphans.push(shard);
            }
        }
        let mut orphans = orphans.into_iter();
        while let Some((_, smallest)) = held.iter().map(|(&set, its)| (its.len(), set)).min() {
            let Some(shard) = orphans.next().or_else(|| self.surplus(&held, smallest)) else {
                return;
            };
            let from = std::mem::replace(&mut self.shards[shard as usize], smallest);
            if let Some(shards) = held.get_mut(&from) {
                shards.remove(&shard);
            }
            held.entry(smallest).or_default().insert(shard);
        }
    }

    /// The shard that the largest set gives to `receiver`. A neighbour is preferred, because
    /// contiguous slot ranges keep the tables of clients short.
    fn surplus(&self, held: &BTreeMap<u32, BTreeSet<u32>>, receiver: u32) -> Option<u32> {
        let givers = held.values().filter(|shards| !shards.is_subset(&self.pins));
        let largest = givers.max_by_key(|shards| shards.len())?;
        if largest.len() <= held[&receiver].len() + 1 {
            return None;
        }
        let is_received = |shard: u32| self.shards.get(shard as usize) == Some(&receiver);
        let mut free = largest.iter().rev().copied().filter(|shard| !self.pins.contains(shard));
        let is_adjacent = |&it: &u32| is_received(it + 1) || is_received(it.wrapping_sub(1));
        free.clone().find(is_adjacent).or_else(|| free.next())
    }

    /// The size of the controller: five nodes, or seven beside seven replicas, if there are enough.
    /// Otherwise up to three.
    pub(crate) fn controller_count(&self) -> usize {
        let eligible = self.active_except(Role::Kv).len();
        let sizes = [self.controllers_needed().clamp(5, 7), 5, 3];
        sizes.into_iter().find(|&size| size <= eligible).unwrap_or(eligible)
    }

    /// Chooses the controller's nodes. Prefers those in a zone with fewer controllers, then
    /// dedicated nodes, then the current controllers. It takes fewer if that ends a fatal zone.
    pub(crate) fn choose_controllers(&mut self) {
        let (mut rest, most) = (self.active_except(Role::Kv), self.controller_count());
        let mut chosen = Vec::new();
        for _ in 0..most {
            chosen.extend(rest.iter().copied().min_by_key(|id| {
                let is_shared = self.nodes[id].role != Role::Ctrl;
                (self.in_zone_of(*id, &chosen), is_shared, !self.controllers.contains(id))
            }));
            rest.retain(|id| !chosen.contains(id));
        }
        let is_safe =
            |&size: &usize| self.safety_of(&chosen[..size], |_| true).fatal_zones.is_empty();
        let size = (self.controllers_needed()..=most).rev().step_by(2).find(is_safe);
        chosen.truncate(size.unwrap_or(most));
        chosen.sort_unstable();
        self.controllers = chosen;
    }

    /// The active nodes that have another role than `unfit`, in ascending order.
    pub(crate) fn active_except(&self, unfit: Role) -> Vec<u32> {
        let active = self.nodes.iter().filter(|(_, node)| node.state == NodeState::Active);
        active.filter(|(_, node)| node.role != unfit).map(|(&id, _)| id).collect()
    }

    /// How many of `others` share a node's zone. A node without a zone is its own failure domain.
    pub(crate) fn in_zone_of(&self, id: u32, others: &[u32]) -> usize {
        let zone = &self.nodes[&id].zone;
        others.iter().filter(|other| zone.is_some() && self.nodes[other].zone == *zone).count()
    }

    /// Number of shards that the configuration assigns to a node.
    pub fn replica_count(&self, id: u32) -> usize {
        (0..self.shards.len() as u32).filter(|&shard| self.replicas(shard).contains(&id)).count()
    }
}
