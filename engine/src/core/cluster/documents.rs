//! What a driver calls to keep a copy of a [`Document`]. Only the core that would hold the
//! controller knows them.

use coracle_raft::NodeId;

use crate::core::Core;
use crate::request::{Origin, not_configured};
use crate::{Document, Reply, StoredDocument};

impl Core {
    /// Says that the node has saved this version and uses it. Older ones are ignored.
    pub fn use_document(&mut self, document: Document, saved: &StoredDocument) {
        self.gossip[document as usize].on_saved(&mut self.ctx, saved);
    }

    /// A version that the controller had after this core's start; the first call asks for it. A
    /// node that uses this version has missed no change from before its start.
    pub const fn first_document_version(&mut self, document: Document) -> Option<u64> {
        self.gossip[document as usize].ask_first_version()
    }

    /// This node and those that it reaches, each with the version that it uses.
    pub fn document_versions(&self, document: Document) -> Vec<(NodeId, u64)> {
        let gossip = &self.gossip[document as usize];
        let nodes = self.ctx.config.map.nodes().iter().map(|node| node.id);
        let reached = nodes.filter(|&node| self.is_reachable(self.ctx.controller_at(node)));
        reached.map(|node| (node, gossip.version_of(&self.ctx, node))).collect()
    }

    /// The error for a command that needs a document, until the cluster has a configuration.
    #[inline]
    pub fn document_refusal(&self) -> Option<Reply> {
        (self.ctx.config.map.number() == 0).then(|| not_configured().into_reply())
    }

    pub(in crate::core) fn tick_documents(&mut self) {
        for document in Document::ALL {
            if let Some(command) = self.gossip[document as usize].tick(&mut self.ctx) {
                self.route(self.ctx.own_task(Origin::Gossip(document), command));
            }
        }
    }
}
