//! A core as a relay for its siblings, and as the receiver of what they relay (`net::relay`).

use coracle_engine::{CoreAddr, CoreId, Input, PeerMessage};
use coracle_net::relay::{Relay, Relayed};
use coracle_ring::Ring;

use super::{Context, Peers};
use crate::broadcast;

impl Peers {
    /// What this core has to pass on.
    pub(crate) const fn relay(&mut self) -> &mut Relay {
        &mut self.relay
    }

    /// Takes what a sibling has passed on, unless this core would refuse a link from that node.
    pub(crate) fn take_relayed(&mut self, from: CoreAddr, it: Relayed, context: &mut Context<'_>) {
        let disk = self.known_starts.last_start(from.node).map_or(0, |start| start.disk);
        let is_refused = self.known_starts.witness.is_forked_from(from.node, disk)
            || self.stale_nodes.contains(&from.node);
        match it {
            Relayed::Messages(_) if is_refused => {}
            Relayed::Messages(all) => self.deliver(from, None, all, context),
            Relayed::Loss => context.core.handle(Input::PeerLost(from)),
        }
    }

    /// Reads no admitted link while a mailbox is full, which bounds what waits for it.
    pub(crate) fn set_paused(&mut self, is_paused: bool, ring: &mut Ring) {
        for link in self.in_links.iter_mut().flatten().filter(|link| link.from().is_some()) {
            match (std::mem::replace(&mut link.is_paused, is_paused), is_paused) {
                (false, true) => ring.pause_receive(link.socket),
                (true, false) => ring.receive(link.socket),
                _ => {}
            }
        }
    }

    /// Hands the messages of a frame to their sibling, or to the engine and the broadcast.
    #[inline]
    pub(super) fn deliver(
        &mut self,
        from: CoreAddr,
        sibling: Option<CoreId>,
        mut messages: Vec<PeerMessage>,
        context: &mut Context<'_>,
    ) {
        if let Some(to) = sibling {
            return self.relay.pass(from, to, messages);
        }
        let frames = messages.extract_if(.., |message| broadcast::is_frame(message));
        self.broadcasts.extend(frames.map(|frame| (from, frame)));
        context.core.handle_messages(from, messages);
    }
}
