//! A node asks whether its links would be admitted, before it changes the configuration.
//!
//! The configuration cannot tell: peers record each start of a node, and a configuration has only
//! the starts before it was stored.

use std::collections::BTreeSet;

use coracle_engine::{ClusterMap, CoreAddr, CoreId, Reply};
use coracle_net::frame::{self, Challenge, FrameBuf, Hello, PROTOCOL};
use coracle_net::layout::Layout;
use coracle_net::peers::StartHistory;
use coracle_net::provenance::Provenance;
use coracle_raft::NodeId;

use super::contact::{Contact, Contacts, Failure, others};
use crate::config::Config;
use crate::fatal::{Exit, Fatal};

/// What this node would show in a handshake.
pub(super) struct DryRun<'a> {
    pub(super) config: &'a Config,
    pub(super) id: NodeId,
    pub(super) start_history: &'a StartHistory,
    pub(super) map: &'a ClusterMap,
    pub(super) contacts: &'a Contacts,
}

impl DryRun<'_> {
    /// Asks one node. A refusal is a lasting failure.
    pub(super) fn ask(&self, contact: &mut Contact) -> Result<(), Failure> {
        self.contacts.check_admission(contact)?;
        let peer = contact.info.get::<u32>("coracle_node").unwrap_or_default();
        let frames = self.frames(NodeId::new(peer));
        let Reply::Error(text) = contact.connection.call(&[b"KV.CONFIG", b"ADMITS", &frames])?
        else {
            return Ok(());
        };
        match text.split_once(' ') {
            Some(("REFUSED", why)) => {
                let what = format!("node {peer} would not admit this node");
                let fix = "correct that, and start this node again; the cluster is unchanged";
                Err(Fatal::new(Exit::WrongIdentity, what, why, fix).into())
            }
            _ => Err(Failure::Transient(text)),
        }
    }

    /// Asks all other nodes of the cluster that answer, because any one of them may have missed
    /// this node's last start. Returns the first refusal.
    pub(super) fn ask_all(&self) -> Option<Fatal> {
        let known = [self.map, &self.config.map].map(|map| others(map.nodes(), self.config));
        BTreeSet::from_iter(known.concat()).iter().find_map(|endpoint| {
            let mut contact = self.contacts.connect(endpoint).ok()?;
            // An old address may have gone to another cluster, which has no say.
            if contact.configuration().ok()?.cluster_id != self.map.configuration().cluster_id {
                return None;
            }
            match self.ask(&mut contact) {
                Err(Failure::Permanent(refusal)) => Some(refusal),
                _ => None,
            }
        })
    }

    fn frames(&self, peer: NodeId) -> Vec<u8> {
        let [from, to] = [self.id, peer].map(|node| CoreAddr { node, core: CoreId(0) });
        let (cluster_id, start_history) = (self.config.cluster_id(), self.start_history.clone());
        let hello = Hello { version: PROTOCOL, cluster_id, from, to, incarnations: start_history };
        // The proof grants nothing here, so its challenge need not be random.
        let proof = self.config.security.current().peer_secrets.prove(&Challenge::default());
        let mut frames = FrameBuf::new();
        frame::encode_hello(&hello, &mut frames);
        frame::encode_proof(&proof, &mut frames);
        frame::encode_provenance(&Provenance::of(self.map.configuration(), peer), &mut frames);
        frame::encode_layout(&Layout::of(self.map), &mut frames);
        frames.take_parts().flat_map(|part| part.bytes().to_vec()).collect()
    }
}
