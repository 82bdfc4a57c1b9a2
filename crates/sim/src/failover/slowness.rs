//! What a healed cluster must do when one node, or every disk, turns slow.

use coracle_raft::{GroupId, Role};

use super::jobs::QUEUES;
use crate::event::Step;
use crate::lifecycle::Crash;
use crate::plan::{Fault, MS, SECOND};
use crate::queue::Micros;
use crate::world::World;

/// Time limit for each demand. Another node may still be on probation.
const PATIENCE: Micros = 60 * SECOND;
/// Each operation of a slow disk takes longer than the shortest election timeout.
const SLOW_DISK: Micros = 650 * MS;

impl World {
    /// Makes one of the two demands, in some of the runs that can spare a node.
    pub(crate) fn expect_progress_when_slow(&mut self) -> Step {
        let needs_copies = [Fault::LostEntry, Fault::OldValue, Fault::Stray];
        let group = self.group_of(QUEUES[0].as_bytes());
        let is_possible = self.plan.has_redelivery
            // Those runs have election timeouts of a few ticks.
            && self.plan.leases.is_none()
            && !self.plan.hits_victim()
            && !self.plan.faults.iter().any(|fault| needs_copies.contains(fault))
            && (0..self.plan.groups).all(|it| self.members(GroupId::new(it)).len() >= 3);
        let Some(leader) = self.leader_of(group).filter(|_| is_possible) else { return Ok(()) };
        self.jobs.is_producing = true;
        match self.rng.chance(0.5) {
            true => self.expect_shedding(leader, group)?,
            false => self.expect_progress_on_slow_disks(leader)?,
        }
        self.jobs.is_producing = false;
        self.settle()
    }

    fn leader_of(&self, group: GroupId) -> Option<usize> {
        let group = self.invariants.serving(group);
        let role = |node| Some(self.core_with(node, group)?.raft(group)?.role());
        self.members(group).into_iter().find(|&node| role(node) == Some(Role::Leader))
    }

    /// A node that runs for a sixth of the time gives up its leadership.
    fn expect_shedding(&mut self, node: usize, group: GroupId) -> Step {
        let end = self.now + PATIENCE;
        while self.leader_of(group).is_none_or(|leader| leader == node) {
            if self.now > end {
                return Err(self.failure("slowness", format!("the slow node {} leads", node + 1)));
            }
            self.pause(node, self.now + 140 * MS);
            self.run_until(self.now + 170 * MS)?;
        }
        self.counters.slow_leaders_replaced += 1;
        Ok(())
    }

    /// Writes succeed while all disks are slow, also after a node is killed.
    fn expect_progress_on_slow_disks(&mut self, victim: usize) -> Step {
        self.least_disk_latency = SLOW_DISK;
        self.expect_pushes("all nodes run")?;
        self.crash(victim, Crash::Process);
        self.expect_pushes("a node is killed")?;
        self.least_disk_latency = 0;
        self.counters.slow_disks_survived += 1;
        self.start_node(victim)
    }

    fn expect_pushes(&mut self, when: &str) -> Step {
        let (end, wanted) = (self.now + PATIENCE, self.jobs.pushed.len() + 5);
        let has_leaders = |it: &Self| {
            (0..it.plan.groups).all(|group| it.leader_of(GroupId::new(group)).is_some())
        };
        while self.jobs.pushed.len() < wanted || !has_leaders(self) {
            if self.now > end {
                return Err(self.failure("slowness", format!("no progress on slow disks: {when}")));
            }
            self.run_until(self.now + 100 * MS)?;
        }
        Ok(())
    }
}
