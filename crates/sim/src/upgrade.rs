//! Rolling upgrades from the last release. An old node runs the same code as a new one, but learns
//! of no level above its own.

use coracle_control::{Configuration, FeatureLevel};
use coracle_engine::{CheckpointWork, Input};

use crate::arrival::Arrival;
use crate::event::{Event, Step};
use crate::lifecycle::Crash;
use crate::plan::{Fault, MS};
use crate::world::World;

impl World {
    /// A step of a rolling upgrade. Where a disk is to be lost, the last step waits until that is
    /// replaced, or half of the time is over.
    pub(crate) fn upgrade_one(&mut self) {
        let mut old = self.nodes_in_service();
        old.retain(|&node| self.nodes[node].level < FeatureLevel::NEWEST);
        let waits = self.plan.faults.contains(&Fault::Wipe)
            && self.counters.disks_replaced == 0
            && self.now < self.plan.faulty / 2;
        if old.len() <= usize::from(waits) || !self.operators.rng.chance(0.15) {
            return;
        }
        let node = *self.operators.rng.pick(&old);
        if self.may_crash(node) {
            self.crash(node, Crash::Process);
            self.nodes[node].level = FeatureLevel::NEWEST;
            let down = self.operators.rng.wait(100 * MS);
            self.plan_start(node, down);
        }
    }

    /// Upgrades all nodes, and tells each of the others.
    pub(crate) fn upgrade(&mut self) {
        if self.nodes.iter().all(|node| node.level == FeatureLevel::NEWEST) {
            return;
        }
        self.nodes.iter_mut().for_each(|node| node.level = FeatureLevel::NEWEST);
        let count = self.hosts.len();
        for (sender, host) in (0..count).flat_map(|a| (0..count).map(move |b| (a, b))) {
            if self.node_of(sender) != self.node_of(host) {
                self.tell_level(sender, host);
            }
        }
    }

    /// Tells a core the level of another, as far as it knows levels.
    pub(crate) fn tell_level(&mut self, sender: usize, host: usize) {
        let level =
            self.nodes[self.node_of(host)].level.min(self.nodes[self.node_of(sender)].level);
        let (generation, soon) =
            (self.hosts[sender].generation, self.now + self.rng.between(50, 5 * MS));
        let arrival = Arrival::PeerSpeaks(Input::PeerLinked { to: self.hosts[host].addr, level });
        self.queue.push(soon, Event::Arrive { host: sender, generation, arrival });
    }

    /// Checks that a configuration's feature level is not above that of any of its nodes.
    pub(crate) fn check_level(&self, configuration: &Configuration) -> Step {
        let is_below = |id: &&u32| self.nodes[**id as usize - 1].level < configuration.level;
        configuration.nodes.keys().find(is_below).map_or(Ok(()), |id| {
            let text = format!("node {id} is below feature level {}", configuration.level);
            Err(self.failure("codec", text))
        })
    }

    /// Notes the resets and sections of a drain.
    pub(crate) fn note_incarnations(&mut self, host: usize, work: &[CheckpointWork]) -> Step {
        let Some(storage) = &mut self.hosts[host].storage else { return Ok(()) };
        let resets = std::mem::take(&mut storage.resets);
        let addr = self.hosts[host].addr;
        if self.is_amnesiac(addr) {
            return Ok(());
        }
        let checked = self.hosts[host].incarnations.drained(work, resets);
        checked.map_err(|text| self.failure("incarnations", format!("{addr}: {text}")))
    }
}
