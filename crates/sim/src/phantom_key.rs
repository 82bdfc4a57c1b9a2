//! Injects replica divergence: a key in the memory of one replica that no log entry has written, as
//! after a bug or bad memory. The consistency check must find it, and the replica that holds it
//! must not serve it.

use coracle_engine::Core;
use coracle_raft::GroupId;

use crate::plan::{MS, SECOND};
use crate::queue::Micros;
use crate::report::Failure;
use crate::world::World;

/// No client writes or reads it. It begins like the keys that clients let expire, so that a list
/// of all keys may show it as long as nobody knows better.
pub(crate) const KEY: &[u8] = b"xstray";

/// Time limit for healthy replicas to finish a consistency check that was requested.
const COMPARED_MAX: Micros = 20 * SECOND;

impl World {
    /// The group that has the key now.
    fn phantom_group(&self) -> Option<GroupId> {
        self.phantom_key.map(|_| self.invariants.serving(self.group_of(KEY)))
    }

    /// Lets the phantom key appear at a node, once per run.
    ///
    /// Damage of the victim's log shows at a time that nobody chooses, so it cannot wait for
    /// [`Self::may_lose_victim`], and such runs get no key.
    pub(crate) fn insert_phantom_key(&mut self, node: usize) -> bool {
        if self.phantom_key.is_some() || self.plan.damages_victims_log() {
            return false;
        }
        for host in self.hosts_of(node) {
            let group = self.hosts[host].core.as_mut().and_then(|core| core.stray(KEY));
            if let Some(group) = group {
                self.phantom_key = Some(group);
                self.invariants.will_differ(group);
                return true;
            }
        }
        false
    }

    /// A diverged replica gives no snapshot, so its group cannot bear the loss of another one. The
    /// victim may be lost if it alone has the key, which may also come after the loss.
    pub(crate) fn may_lose_victim(&self) -> bool {
        let Some(group) = self.phantom_group() else { return true };
        let is_clean =
            |core: &Core| core.version_of(group, KEY).is_none() && !core.has_diverged(group);
        let mut others = self.nodes_in_service();
        others.retain(|&node| node != self.plan.victim as usize);
        others.into_iter().all(|node| self.core_with(node, group).is_some_and(is_clean))
    }

    /// Whether a move waits because replicas differ and no majority says who is right.
    pub(crate) fn is_move_undecided(&self) -> bool {
        let Some(group) = self.phantom_group() else { return false };
        let differs = |core: &Core| core.stats().undecided + core.stats().diverged > 0;
        let mut cores = self.members(group).into_iter().filter_map(|it| self.core_with(it, group));
        cores.any(differs)
    }

    /// The node that holds the phantom key while all other replicas of its group do not, after all
    /// of them had time to find that out.
    pub(crate) fn lone_holder(&mut self) -> Result<Option<usize>, Failure> {
        let Some(group) = self.phantom_group() else { return Ok(None) };
        let end = self.now + COMPARED_MAX;
        while self.now < end {
            let Some(holders) = self.holders(group) else { return Ok(None) };
            let &[holder] = &holders[..] else { return Ok(None) };
            if self.is_found(holder, group) {
                return Ok(Some(holder));
            }
            for host in 0..self.hosts.len() {
                if let Some(core) = &mut self.hosts[host].core {
                    core.check_soon();
                }
            }
            self.run_until(self.now + 200 * MS)?;
        }
        let text = format!("nobody finds that replicas of {group} differ");
        Err(self.failure("divergence", text))
    }

    /// The nodes that hold the phantom key, if all replicas take part.
    fn holders(&self, group: GroupId) -> Option<Vec<usize>> {
        let replicas = self.members(group);
        // Of two that differ, neither is the majority.
        if replicas.len() < 3 {
            return None;
        }
        let mut holders = Vec::new();
        for node in replicas {
            let host = self.host_for(node, group);
            let core = self.hosts[host].core.as_ref()?;
            core.group_status(group)?;
            if core.version_of(group, KEY).is_some() {
                holders.push(node);
            }
        }
        Some(holders)
    }

    /// Whether a replica knows that it has diverged.
    fn is_found(&self, node: usize, group: GroupId) -> bool {
        let host = self.host_for(node, group);
        let core = self.hosts[host].core.as_ref();
        core.is_some_and(|core| core.has_diverged(group))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::{Fault, Plan, Profile};
    use crate::trace::Trace;

    fn world() -> World {
        let plan = Plan::draw(1, Profile::Calm, 1);
        let trace = Trace::new(plan.nodes, None);
        World::new(plan, trace).expect("an empty cluster starts")
    }

    #[test]
    fn the_holder_of_a_phantom_key_is_found() {
        let mut world = world();
        world.run_until(3 * SECOND).expect("nothing is wrong");
        assert_eq!(world.lone_holder().expect("no difference"), None);
        assert!(world.insert_phantom_key(1));
        assert!(!world.insert_phantom_key(2), "once");
        assert_eq!(world.lone_holder().expect("found"), Some(1));
    }

    #[test]
    fn a_node_is_lost_only_if_no_other_has_the_key() {
        for (holder, may_lose) in [(0, true), (1, false)] {
            let mut world = world();
            world.run_until(3 * SECOND).expect("nothing is wrong");
            world.plan.victim = 0;
            world.plan.faults.push(Fault::Destroy);
            assert!(world.insert_phantom_key(holder));
            assert_eq!(world.may_lose_victim(), may_lose);
        }
    }

    #[test]
    fn no_key_appears_where_a_log_may_be_damaged() {
        let mut world = world();
        world.run_until(3 * SECOND).expect("nothing is wrong");
        world.plan.faults.push(Fault::BitRot);
        assert!(!world.insert_phantom_key(1));
    }

    /// The same check without leave to differ.
    #[test]
    fn a_difference_that_nobody_made_is_a_failure() {
        let mut world = world();
        world.run_until(3 * SECOND).expect("nothing is wrong");
        assert!(world.insert_phantom_key(1));
        world.phantom_key = None;
        let failure = world.run_until(10 * SECOND).expect_err("replicas differ");
        assert_eq!(failure.kind, "equal digests at equal applied index");
    }
}
