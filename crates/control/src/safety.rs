//! The measure of safety: how many nodes and zones may fail before a group has no majority.
//!
//! `ctl status`, plans, the console, the metrics, the policy and the steps of a move all use it.
//! They differ only in what they know about the health of each replica.

use std::collections::{BTreeMap, BTreeSet};

use crate::{Configuration, NodeState, may_fail};

/// The further failures that some groups survive.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Safety {
    /// How many more nodes may fail, whichever they are.
    pub nodes_may_fail: usize,
    /// How many whole zones may fail, whichever they are. It is 0 while a voter has no zone,
    /// because that one may be in any of them.
    pub zones_may_fail: usize,
    /// The zones whose loss alone would take a majority away.
    pub fatal_zones: BTreeSet<String>,
}

impl Safety {
    /// What both survive.
    #[must_use]
    pub fn and(mut self, other: Self) -> Self {
        self.nodes_may_fail = self.nodes_may_fail.min(other.nodes_may_fail);
        self.zones_may_fail = self.zones_may_fail.min(other.zones_may_fail);
        self.fatal_zones.extend(other.fatal_zones);
        self
    }
}

impl Configuration {
    /// The safety of a group with these voters, of which only the healthy ones store entries.
    pub fn safety_of(&self, voters: &[u32], is_healthy: impl Fn(u32) -> bool) -> Safety {
        let nodes_may_fail = may_fail(voters, &is_healthy);
        let mut by_zone = BTreeMap::<Option<&str>, usize>::new();
        for &id in voters.iter().filter(|&&id| is_healthy(id)) {
            *by_zone.entry(self.zone_of(id)).or_default() += 1;
        }
        let fatal = by_zone.iter().filter(|(_, count)| **count > nodes_may_fail);
        let fatal_zones = fatal.filter_map(|(zone, _)| zone.map(str::to_owned)).collect();
        let mut counts = Vec::from_iter(by_zone.values().copied());
        counts.sort_unstable();
        let survives =
            |&zones: &usize| counts.iter().rev().take(zones).sum::<usize>() <= nodes_may_fail;
        let most = if by_zone.contains_key(&None) { 0 } else { counts.len() };
        Safety { nodes_may_fail, zones_may_fail: (1..=most).filter(survives).count(), fatal_zones }
    }

    /// The safety of a shard, or of the controller, that has these voters now. A move may end at
    /// any moment, so the configured members must survive as much. No step between the two is worse
    /// than both, and a newcomer votes only once it is healthy.
    pub fn safety_on_the_way(
        &self,
        shard: u32,
        voters: &[u32],
        is_healthy: impl Fn(u32) -> bool,
    ) -> Safety {
        let later =
            self.safety_of(self.members(shard), |id| !voters.contains(&id) || is_healthy(id));
        self.safety_of(voters, is_healthy).and(later)
    }

    /// The zones whose loss leaves a shard or the controller without a majority, once all replicas
    /// are in place.
    pub fn fatal_zones(&self, is_healthy: impl Fn(u32) -> bool) -> BTreeSet<String> {
        self.safety(is_healthy).fatal_zones
    }

    /// The safety of all shards and the controller, once all replicas are in place.
    pub fn safety(&self, is_healthy: impl Fn(u32) -> bool) -> Safety {
        let shards = self.sets.iter().filter(|(set, _)| self.shards.contains(set));
        let each = shards.map(|(_, nodes)| self.safety_of(nodes, &is_healthy));
        each.fold(self.safety_of(&self.controllers, &is_healthy), Safety::and)
    }

    /// The nodes that are to hold a shard. The controller counts as the shard after the last one.
    pub fn members(&self, shard: u32) -> &[u32] {
        if shard as usize == self.shards.len() { &self.controllers } else { self.replicas(shard) }
    }

    /// The zone of a node, if it is known and has one.
    pub fn zone_of(&self, id: u32) -> Option<&str> {
        self.nodes.get(&id)?.zone.as_deref()
    }

    /// Whether any active node has a zone.
    pub fn has_zones(&self) -> bool {
        self.nodes.values().any(|node| node.state == NodeState::Active && node.zone.is_some())
    }

    /// Whether the layout alone, with all nodes healthy, has a fatal zone that `before` lacks.
    pub(crate) fn adds_fatal_zone(&self, before: &Self) -> bool {
        !self.fatal_zones(|_| true).is_subset(&before.fatal_zones(|_| true))
    }
}
