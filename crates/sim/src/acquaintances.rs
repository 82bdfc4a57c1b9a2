//! The starts of peers that a core has learned from their hellos.

use std::collections::BTreeSet;

use coracle_net::peers::{KnownPeers, Start, StartHistory};
use coracle_net::rollback::{Inquiry, Witness};
use coracle_raft::NodeId;

/// One core's record of the other nodes' starts.
#[derive(Debug, Default)]
pub(crate) struct Acquaintances {
    pub(crate) book: KnownPeers,
    /// The durable part of `book`.
    pub(crate) durable: Vec<(NodeId, Start)>,
    /// A version of the book is being written.
    pub(crate) saving: bool,
    /// Its records count as durable at once.
    pub(crate) witness: Witness,
    pub(crate) inquiry: Option<Inquiry>,
    /// The hosts that the inquiry has reached.
    pub(crate) asked: BTreeSet<usize>,
}

impl Acquaintances {
    /// Resets the book to its durable part, as for a new process on the same disk.
    pub(crate) fn restart(&mut self) {
        self.book = KnownPeers::new(self.durable.iter().copied());
        self.saving = false;
    }

    /// Records where the log ended with the starts of `history`.
    pub(crate) fn end_starts(&mut self, history: &StartHistory, end: u64) {
        let mut records = self.witness.records().clone();
        records.end_starts(history, end);
        self.witness = Witness::new(records, &[], history);
    }

    /// The start of a node that is durably known.
    pub(crate) fn durably_known(&self, node: NodeId) -> Option<Start> {
        self.durable.iter().find(|(known, _)| *known == node).map(|(_, start)| *start)
    }
}
