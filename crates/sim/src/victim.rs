//! The fault model for permanent damage. At any time one node, the victim, may lose anything. In
//! addition, each entry or value may be damaged on one other node.

use coracle_raft::GroupId;

use crate::host::Service;
use crate::world::World;

impl World {
    /// Destroys the victim, once the cluster is able to replace it.
    pub(crate) fn destroy(&mut self) -> bool {
        let node = self.plan.victim as usize;
        let is_possible = self.is_in_service(node) && self.invariants.configuration().number > 0;
        if is_possible {
            self.retire(node, Service::Destroyed);
        }
        is_possible
    }

    /// Once the victim is removed, the cluster can bear the loss of another node, unless damage
    /// elsewhere counts on that one.
    pub(crate) fn replace_victim(&mut self) {
        let victim = self.plan.victim as usize;
        let is_gone = !self.is_in_service(victim) || self.is_lost(victim);
        let mut hosts = self.hosts.iter();
        let has_damage = hosts.any(|host| host.values_damaged || host.bad_checkpoint.is_some());
        if self.is_removed(victim) && is_gone && !has_damage {
            self.plan.victim = *self.operators.rng.pick(&self.nodes_in_service()) as u32;
        }
    }

    /// The members of a group that no damage hits but that of single entries and values.
    pub(crate) fn safe_members(&self, group: GroupId) -> Vec<usize> {
        let victim = self.plan.hits_victim().then_some(self.plan.victim as usize);
        self.members(group).into_iter().filter(|&node| Some(node) != victim).collect()
    }

    /// Whether `node` may lose the entry or value with this hash; `has` tells who holds it durably.
    /// Where members change, any of them may be the one that stays, so all must hold it.
    pub(crate) fn may_lose_copy(
        &self,
        node: usize,
        (group, hash): (GroupId, usize),
        has: impl Fn(usize) -> bool,
    ) -> bool {
        let members = self.safe_members(group);
        let mut others = members.iter().copied().filter(|&other| other != node);
        match self.plan.changes {
            None => members[hash % members.len()] == node && others.any(has),
            Some(_) => {
                hash % self.nodes.len() == node && members.contains(&node) && others.all(has)
            }
        }
    }
}
