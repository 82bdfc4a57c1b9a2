//! Faults at the moment of a split, which random ones would rarely meet.

use crate::event::Event;
use crate::plan::{Fault, MS, SECOND};
use crate::world::World;

impl World {
    /// A core has just split. With real data its checkpoints take long, and until they are written
    /// its new groups depend on the files of the whole one.
    pub(crate) fn harm_splitter(&mut self, host: usize) {
        if !self.faulty || !self.plan.harms_splits {
            return;
        }
        let (node, rng) = (self.node_of(host), &mut self.operators.rng);
        let unsaved = rng.wait(2 * SECOND);
        self.hosts[host].checkpoints_from = self.plan.faulty.min(self.now + unsaved);
        if self.plan.faults.contains(&Fault::Kill) && rng.chance(0.5) {
            let fault = *rng.pick(&[Fault::Kill, Fault::PowerLoss, Fault::Blackout]);
            let at = self.now + rng.between(0, unsaved + 100 * MS);
            self.queue.push(at, Event::Strike(fault, node));
        }
    }
}
