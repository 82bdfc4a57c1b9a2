//! Cluster identity checks: whether a peer belongs to this node's cluster and to its current
//! history.
//!
//! A name and a list of founders do not identify a cluster, because people reuse templates and
//! addresses. The random id in its configurations does. A cluster that was restored from a backup
//! shares that id with the nodes that ran after the backup, but their configurations list starts of
//! the restored nodes that these have never had.

use coracle_control::Configuration;
use coracle_raft::NodeId;

use crate::peers::{StaleDisk, Start, StartHistory};

/// What the configuration of one node says about its cluster and about another node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Provenance {
    /// The random id of the cluster; `None` before its first configuration.
    pub cluster_id: Option<u32>,
    /// The start that the configuration lists for the other node.
    pub start: Option<Start>,
}

/// Why a node or a configuration is rejected as foreign.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Foreign {
    /// It belongs to another cluster.
    #[error("the two clusters have the ids {theirs} and {ours}")]
    Cluster {
        /// The other cluster's id.
        theirs: u32,
        /// The id in this node's configuration.
        ours: u32,
    },
    /// It lists a start of this node that this node's disk has never had. Either that disk is
    /// stale, or the other node is left over from an earlier cluster or from before a restore.
    #[error(transparent)]
    History(StaleDisk),
}

impl Provenance {
    /// The provenance to send to `node` under this configuration.
    pub fn of(configuration: &Configuration, node: NodeId) -> Self {
        Self {
            cluster_id: (configuration.number > 0).then_some(configuration.cluster_id),
            start: configuration.nodes.get(&node.get()).and_then(|node| node.start),
        }
    }

    /// Checks a received provenance against the starts and the configuration of this node, `me`.
    ///
    /// # Errors
    /// The first mismatch. A mismatch of disks comes first, because it tells an operator most.
    pub fn check(
        &self,
        me: NodeId,
        starts: &StartHistory,
        own: &Configuration,
    ) -> Result<(), Foreign> {
        let is_proof = |stale: &StaleDisk| match stale {
            // Of two replacements in a row, a configuration may have missed the first.
            StaleDisk::OtherDisk { .. } => starts.replaces().is_empty(),
            StaleDisk::OldCopy { known, .. } => starts.would_remember(*known),
        };
        let stale = self.start.and_then(|start| starts.check(me, start).err());
        if let Some(stale) = stale.filter(is_proof) {
            return Err(Foreign::History(stale));
        }
        match self.cluster_id {
            Some(theirs) if own.number > 0 && theirs != own.cluster_id => {
                Err(Foreign::Cluster { theirs, ours: own.cluster_id })
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::frame::{Decoder, FrameBuf, Incoming, encode_provenance};

    #[test]
    fn only_this_cluster_and_starts_of_this_disk_pass() {
        let disk = |replaces: &[u64], count, nonces: &[u64]| {
            StartHistory::from_parts(7, replaces.to_vec(), count, nonces.to_vec()).unwrap()
        };
        let (plain, old, replacement) =
            (disk(&[], 2, &[11, 12]), disk(&[], 9, &[18, 19]), disk(&[6], 1, &[11]));
        let start = |disk, count, nonce| Some(Start { disk, count, nonce });
        let cases = [
            ("nothing known", None, None, &plain, "ok"),
            ("an earlier start", Some(5), start(7, 1, 11), &plain, "ok"),
            ("another cluster", Some(4), None, &plain, "the ids 4 and 5"),
            ("another disk", Some(4), start(6, 1, 11), &plain, "not the one"),
            ("a start after the backup", Some(5), start(7, 3, 13), &plain, "old copy"),
            ("as many starts since the restore", Some(5), start(7, 2, 99), &plain, "old copy"),
            ("more starts since the restore", Some(5), start(7, 1, 99), &plain, "old copy"),
            ("a forgotten start", Some(5), start(7, 7, 17), &old, "ok"),
            ("replaced twice", Some(5), start(5, 1, 1), &replacement, "ok"),
        ];
        let own = Configuration { number: 1, cluster_id: 5, ..Configuration::default() };
        for (name, cluster_id, start, starts, want) in cases {
            let provenance = Provenance { cluster_id, start };
            let checked = provenance.check(NodeId::new(1), starts, &own);
            let got = checked.map_or_else(|foreign| foreign.to_string(), |()| "ok".to_owned());
            assert!(got.contains(want), "{name}: {got}");

            let (mut frame, mut decoder) = (FrameBuf::new(), Decoder::new());
            encode_provenance(&provenance, &mut frame);
            frame.parts().iter().for_each(|part| decoder.push(part.bytes()));
            assert_eq!(decoder.next(), Ok(Some(Incoming::Provenance(provenance))), "{name}");
        }
    }

    #[test]
    fn the_frame_does_not_change() {
        let start = Some(Start { disk: 1, count: 2, nonce: 3 });
        let mut frame = FrameBuf::new();
        encode_provenance(&Provenance { cluster_id: Some(4), start }, &mut frame);
        let bytes: Vec<u8> = frame.parts().iter().flat_map(|part| part.bytes().to_vec()).collect();
        assert_eq!(bytes[4..16], [1, 0, 9, 0, 32, 0, 0, 0, 0, 0, 0, 0]);
        assert_eq!(bytes[32..], [1, 2, 3, 4 | 1 << 32].map(u64::to_le_bytes).concat());
    }
}
