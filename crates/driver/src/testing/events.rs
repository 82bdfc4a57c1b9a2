//! The scheduled events of a test cluster: message deliveries and I/O completions.

use coracle_engine::{CoreAddr, Input, PeerMessage};

use crate::testing::Cluster;
use crate::testing::machine::Arrival;

/// An event that is scheduled for a later step.
pub(super) enum Event {
    /// A message between cores. `link` is the number of times that the link had been cut when it
    /// was sent.
    Message { from: CoreAddr, to: CoreAddr, link: u64, message: PeerMessage },
    /// An I/O or job completion for one generation of a process.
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
                match (arrival, &mut machine.delayed_reads) {
                    (Arrival::Written(id), _) if machine.is_frozen => machine.stalled.push_back(id),
                    (Arrival::Read(id), Some(delayed)) => delayed.push(id),
                    (arrival, _) => self.arrive(at, arrival),
                }
            }
        }
    }
}
