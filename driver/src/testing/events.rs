//! What happens in a cluster when its time has come.

use coracle_engine::{CoreAddr, Input, PeerMessage};

use crate::testing::Cluster;
use crate::testing::machine::Arrival;

/// Something that is under way.
pub(super) enum Event {
    /// A message between cores, over the link that was cut so many times before.
    Message { from: CoreAddr, to: CoreAddr, link: u64, message: PeerMessage },
    /// The disk has done something for a process.
    Arrival { at: CoreAddr, generation: u64, arrival: Arrival },
}

impl Cluster {
    pub(super) fn happen(&mut self, event: Event) {
        match event {
            Event::Message { from, to, link, message } => {
                if self.link(from, to) == link {
                    self.give(to, Input::Peer { from, message });
                }
            }
            Event::Arrival { at, generation, arrival } => {
                let machine = self.machine(at);
                if machine.generation != generation || machine.process.is_none() {
                    return;
                }
                match arrival {
                    Arrival::Written(id) if machine.is_frozen => machine.stalled.push_back(id),
                    arrival => self.arrive(at, arrival),
                }
            }
        }
    }
}
