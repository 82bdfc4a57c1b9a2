//! Loss of files: a core of the victim loses its log and keeps its checkpoints, or the reverse.

use std::collections::BTreeSet;

use coracle_engine::inspect;
use coracle_raft::Term;

use crate::event::{Event, Undo};
use crate::lifecycle::Crash;
use crate::plan::{Fault, MS, SECOND};
use crate::world::World;

impl World {
    /// Stops the victim, and removes all segments or all checkpoints of one core. Returns whether
    /// it did.
    pub(crate) fn lose_files(&mut self, fault: Fault) -> bool {
        let node = self.plan.victim as usize;
        let host =
            self.hosts_of(node).start + self.rng.below(self.plan.cores_of(node).into()) as usize;
        let has_checkpoint = self.hosts[host].disk.newest_checkpoint().is_some();
        if !self.nodes[node].up || !self.may_crash(node) || !has_checkpoint {
            return false;
        }
        self.crash(node, Crash::Power);
        let down = self.rng.between(MS, 200 * MS);
        self.plan_start(node, down);
        if !self.leaves_evidence(host, fault) {
            return false;
        }
        let state = &mut self.hosts[host];
        state.disk.remove_all(if fault == Fault::LostLog { ".seg" } else { ".ckp" });
        (state.has_lost_files, self.nodes[node].damaged) = (true, true);
        self.trace.node(self.now, state.addr, "Damage", fault.name().to_owned());
        // The start after the rebuild finds files of both incarnations.
        let again = self.now + down + self.rng.between(100 * MS, 2 * SECOND) / self.plan.haste;
        self.queue.push(again, Event::Undo(Undo::ReadAgain(node)));
        true
    }

    /// The settings of a core's driver. A victim that is to lose files writes checkpoints early, so
    /// that it has some while the others still have their logs from entry 1.
    pub(crate) fn driver_config(&self, host: usize) -> coracle_driver::Config {
        let mut disk = self.plan.disk.clone();
        let is_victim = self.node_of(host) == self.plan.victim as usize;
        if is_victim && self.plan.loses_files() && !self.hosts[host].has_lost_files {
            disk.checkpoint_period = 400 * MS;
        }
        disk.driver()
    }

    /// Whether the files that stay show every group of those that go. Without that, nothing tells
    /// a lost replica from a new one.
    fn leaves_evidence(&self, host: usize, fault: Fault) -> bool {
        let (disk, identity) = (self.hosts[host].disk.copy(), self.hosts[host].identity());
        let mut shown = BTreeSet::new();
        let read = coracle_wal::read_checkpoints(&disk, identity, &mut |section| {
            let at = inspect::about(section.bytes).filter(|at| at.term > Term::default());
            shown.extend(at.map(|_| section.group));
        });
        let log = coracle_wal::inspect(&disk, Some(identity), &mut |_, _| {});
        read.is_ok()
            && log.is_ok_and(|log| match fault {
                Fault::LostLog => log.groups.iter().all(|it| shown.contains(it)),
                // The log may be a new one, in which no write has become durable yet.
                _ => shown.iter().all(|it| log.groups.contains(it)),
            })
    }
}
