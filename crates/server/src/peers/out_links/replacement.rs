//! Replacement of an outbound link by a new connection, without losing a message. The old link
//! carries them until the new one is admitted, so one that is refused costs nothing.

use std::net::SocketAddr;

use coracle_net::frame;

use super::{DIAL_TICKS, Handshake, OutLink, OutLinks, State};

impl OutLinks {
    /// The links in use that were made before this generation of the security settings.
    pub(in crate::peers) fn outdated(&self, generation: u64) -> impl Iterator<Item = usize> {
        let is_outdated = move |&index: &usize| {
            let link = &self.links[index];
            matches!(link.state, State::Up { .. }) && link.generation < generation
        };
        self.by_address.values().copied().filter(is_outdated)
    }

    /// Whether a replacement is under way. There is one at a time.
    pub(in crate::peers) fn is_replacing(&self) -> bool {
        self.spare.is_some_and(|spare| !self.is_retired(spare))
    }

    /// Whether a link is not the one in use, but its successor or predecessor.
    pub(in crate::peers) fn is_spare(&self, index: usize) -> bool {
        self.spare == Some(index)
    }

    /// The successor or predecessor of a link in use, if it has one.
    pub(in crate::peers) fn spare_of(&self, index: usize) -> Option<usize> {
        let is_its = |&spare: &usize| spare != index && self.target(spare) == self.target(index);
        self.spare.filter(|_| self.is_replacing()).filter(is_its)
    }

    /// Whether the link that this one has replaced is still open. The other end reads nothing of
    /// this one until then, and a socket that stays full counts as broken.
    pub(super) fn has_predecessor(&self, index: usize) -> bool {
        self.spare_of(index).is_some_and(|spare| self.links[spare].is_admitted())
    }

    /// Begins to replace a link, if it is admitted. Returns the successor, and the
    /// address to dial for it.
    pub(in crate::peers) fn replace(&mut self, index: usize) -> Option<(usize, SocketAddr)> {
        assert!(!self.is_replacing(), "one replacement at a time");
        let old = &self.links[index];
        let address = old.addresses.current().filter(|_| old.is_admitted())?;
        let successor = OutLink {
            state: State::Dialling { socket: None, left_ticks: DIAL_TICKS },
            alternative: old.alternative.clone(),
            wait_ticks_max: old.wait_ticks_max,
            ..OutLink::new(old.to, old.addresses.clone())
        };
        let spare = *self.spare.get_or_insert(self.links.len());
        match self.links.get_mut(spare) {
            Some(retired) => *retired = successor,
            None => self.links.push(successor),
        }
        Some((spare, address))
    }

    /// Makes the spare link the one in use, if it is a successor that has sent its proof. The other
    /// end closes the old link when it has read all of it.
    pub(super) fn take_over(&mut self, spare: usize) {
        let successor = &mut self.links[spare];
        let State::Up { handshake: handshake @ Handshake::Proven, .. } = &mut successor.state
        else {
            return;
        };
        *handshake = Handshake::Admitted;
        let Some(in_use) = self.by_address.get_mut(&successor.to) else { return };
        tracing::debug!(target: "net", to = %successor.to, "peer link replaced");
        let old = std::mem::replace(in_use, spare);
        self.spare = Some(old);
        let old = &mut self.links[old];
        old.encode_messages(self.position);
        frame::encode_handover(&mut old.frame);
        old.queue_frame();
    }
}
