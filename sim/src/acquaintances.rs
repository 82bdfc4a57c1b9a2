//! The starts of peers that a core has learned from their hellos.

use coracle_net::peers::{KnownPeers, Start};
use coracle_raft::NodeId;

/// One core's record of the other nodes' starts.
#[derive(Debug, Default)]
pub(crate) struct Acquaintances {
    pub(crate) book: KnownPeers,
    /// The durable part of `book`.
    pub(crate) durable: Vec<(NodeId, Start)>,
    /// A version of the book is being written.
    pub(crate) saving: bool,
}

impl Acquaintances {
    /// Resets the book to its durable part, as for a new process on the same disk.
    pub(crate) fn restart(&mut self) {
        self.book = KnownPeers::new(self.durable.iter().copied());
        self.saving = false;
    }

    /// The start of a node that is durably known.
    pub(crate) fn durably_known(&self, node: NodeId) -> Option<Start> {
        self.durable.iter().find(|(known, _)| *known == node).map(|(_, start)| *start)
    }
}
