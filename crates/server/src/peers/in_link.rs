//! The state of an inbound peer link, and the checks that admit the core at its other end.
//!
//! Not here: the frames of the handshake (`inbound`), and which disk a node must have
//! (`net::peers`).

use coracle_engine::{ClusterMap, CoreAddr, CoreId, FeatureLevel, PeerMessage};
use coracle_net::frame::{Challenge, Decoder, Hello, Proof};
use coracle_net::layout::{Difference, Layout};
use coracle_net::provenance::{Foreign, Provenance};
use coracle_net::rollback::Position;
use coracle_raft::NodeId;
use coracle_ring::SocketId;
use coracle_setup::config::Config;
use coracle_setup::password::PeerSecrets;

use crate::tls::Channel;

/// The receiving side of a connection that another core dialled.
pub(super) struct InLink {
    /// Its socket.
    pub(super) socket: SocketId,
    /// Its encryption, unless it carries plain text.
    pub(super) tls: Option<Box<Channel>>,
    /// How the peer has proven its secret, so that this can be checked against later ones.
    pub(super) proof: Option<(Challenge, Proof)>,
    /// The newest generation of the security settings that the link was checked against.
    pub(super) checked_generation: u64,
    /// The link replaces another one of the same peer, whose last messages come first.
    pub(super) is_successor: bool,
    /// Reassembles frames.
    pub(super) decoder: Decoder,
    /// Progress of the handshake.
    pub(super) stage: Stage,
    /// Ticks left to be admitted.
    pub(super) deadline_ticks: u32,
    /// What the peer's configuration says about this node.
    pub(super) provenance: Provenance,
    /// The last position of the peer on this link, once it is admitted.
    pub(super) heard: Option<Position>,
    /// Messages of a newcomer for this core or a sibling, which are processed when it is admitted.
    pub(super) held: Vec<(Option<CoreId>, PeerMessage)>,
    /// The feature level that the peer has stated in its hello.
    pub(super) level: FeatureLevel,
    /// It is not read, because a mailbox is full.
    pub(super) is_paused: bool,
}

/// Progress of a handshake.
pub(super) enum Stage {
    /// Nothing is known about the other end.
    Connected,
    /// The peer has named itself, and has to prove with this challenge that it belongs to the
    /// cluster.
    Claimed(Box<Hello>, Challenge),
    /// The peer has proven it, and has to show its layout.
    Proven(Box<Hello>),
    /// The configuration does not list the peer yet, so only configurations are taken from it.
    Newcomer(Box<Hello>),
    /// The peer waits until its start has answered at the node's own address and is recorded
    /// durably.
    Waiting(Box<Hello>),
    /// The peer is this core, and its messages are processed.
    Admitted(CoreAddr),
    /// The peer was removed. Only the last commands of its clients are processed.
    Departing(CoreAddr),
}

impl InLink {
    /// An answer to the peer, encrypted if the link is.
    pub(super) fn for_wire(&mut self, bytes: Vec<u8>) -> Vec<u8> {
        self.tls.as_mut().map(|tls| tls.encrypt(&bytes)).unwrap_or(bytes)
    }

    /// Whether the link waits for the handover of an older one from this core.
    pub(super) fn succeeds(&self, from: CoreAddr) -> bool {
        self.is_successor && matches!(&self.stage, Stage::Waiting(hello) if hello.from == from)
    }

    /// The position of the peer, if it has sent a new one.
    pub(super) fn take_position(&mut self) -> Option<Position> {
        let lsn = self.decoder.durable_lsn();
        let heard = self.heard.as_mut().filter(|heard| heard.lsn < lsn)?;
        heard.lsn = lsn;
        Some(*heard)
    }

    /// Whether the peer waits to be admitted.
    pub(super) const fn is_waiting(&self) -> bool {
        matches!(self.stage, Stage::Waiting(_))
    }

    /// The core at the other end, if its messages are processed.
    pub(super) const fn from(&self) -> Option<CoreAddr> {
        match self.stage {
            Stage::Admitted(from) | Stage::Departing(from) => Some(from),
            _ => None,
        }
    }
}

/// This core, and the cluster as its configuration describes it.
pub(super) struct LocalCore<'a> {
    pub(super) me: CoreAddr,
    pub(super) map: &'a ClusterMap,
    pub(super) cluster_id: u128,
    pub(super) cluster: &'a str,
}

impl LocalCore<'_> {
    /// Checks a hello, and the layout of its sender. The error is for the operators of both nodes.
    pub(super) fn check(&self, hello: &Hello, layout: &Layout) -> Result<(), String> {
        let Self { me, map, cluster, .. } = self;
        if hello.cluster_id != self.cluster_id {
            return Err(format!(
                "this is a node of the cluster {cluster:?}, you are of another: correct `cluster` \
                 or the addresses of the nodes in the configuration"
            ));
        }
        let differences = Layout::of(map).differences(layout);
        if !differences.is_empty() {
            return Err(mismatch(me.node, hello.from.node, &differences));
        }
        if hello.to != *me {
            return Err(misdirected(*me, hello.to));
        }
        // A node that is not listed may have joined.
        let is_possible = map.node(hello.from.node).is_none() || map.has_core(hello.from);
        if !is_possible || hello.from.node == me.node {
            return Err(format!("{} is not another core of this cluster", hello.from));
        }
        Ok(())
    }
}

/// Refuses a node whose version cannot work with this one in this cluster.
pub(super) fn check_level(
    peer: NodeId,
    level: FeatureLevel,
    config: &Config,
    map: &ClusterMap,
) -> Result<(), String> {
    const TOGETHER: &str = "stop all nodes, and upgrade them together";
    let needed = map.level();
    let why = if level < FeatureLevel::OLDEST {
        format!("is before 0.5.0, and cannot run beside this one: {TOGETHER}")
    } else if level < needed {
        format!("has feature level {level}, while the cluster uses level {needed}: upgrade it")
    } else if level == FeatureLevel::OLDEST && config.has_outdated_data(map) {
        // It would follow the lower level of the configuration, and drop this node's entries.
        format!("has not finished its upgrade to feature level {level}: {TOGETHER}")
    } else {
        return Ok(());
    };
    Err(format!("node {} runs an earlier version, which {why}", peer.get()))
}

/// The refusal of a proof that was made with none of these secrets.
pub(super) fn wrong_secret(secrets: &PeerSecrets) -> &'static str {
    match secrets.is_separate() {
        true => "the peer secret (`peer_secret_file`) is not ours",
        false => "the password (`requirepass_file`) is not ours",
    }
}

/// The refusal of a peer that is not of this node's cluster, or of its present history.
pub(super) fn foreign(me: NodeId, peer: NodeId, foreign: Foreign) -> String {
    let (me, peer) = (me.get(), peer.get());
    match foreign {
        Foreign::Cluster { .. } => format!(
            "nodes {peer} and {me} belong to different clusters of the same name ({foreign}): stop \
             the one that is left over, or correct the addresses of the nodes"
        ),
        Foreign::History(_) => format!(
            "node {peer} may be left over from an earlier cluster of this name, or from before a \
             restore: then stop it. Otherwise node {me} has lost data, for node {peer} finds: \
             {foreign}"
        ),
    }
}

/// How [`misdirected`] begins.
pub(super) const MISDIRECTED: &str = "this is ";

/// The refusal when `found` answers at the address of `wanted`.
pub(super) fn misdirected(found: CoreAddr, wanted: CoreAddr) -> String {
    format!(
        "{MISDIRECTED}{found}, not {wanted}: check the addresses of the nodes, and `id` in the \
         file of this one"
    )
}

/// The refusal of another layout: the same text on both nodes.
fn mismatch(here: NodeId, there: NodeId, differences: &[Difference]) -> String {
    let name = |difference: &Difference| {
        let mut values = [(here, &difference.here), (there, &difference.there)];
        values.sort_unstable_by_key(|(node, _)| *node);
        let [(one, its), (other, others)] = values;
        let setting = difference.setting;
        format!("`{setting}` is {its} on node {} and {others} on node {}", one.get(), other.get())
    };
    let differences: Vec<_> = differences.iter().map(name).collect();
    format!(
        "{}; all nodes of a cluster need the same, so these two do not talk to each other: correct \
         the configuration of the one that is wrong, and start it again",
        differences.join(", ")
    )
}

#[cfg(test)]
mod tests {
    use coracle_control::{Configuration, Node};
    use coracle_engine::testing::{addr, map_of};
    use coracle_net::frame::PROTOCOL;
    use coracle_net::peers::StartHistory;

    use super::*;

    fn hello(from: CoreAddr, to: CoreAddr) -> Hello {
        let start_history = StartHistory::new(1, vec![], 2);
        Hello { version: PROTOCOL, cluster_id: 7, from, to, incarnations: start_history }
    }

    /// A refusal names the first thing that has to be corrected.
    #[test]
    fn refusals_name_what_is_wrong() {
        let (map, other) = (map_of(3, 2, 64, 8), map_of(3, 2, 64, 4));
        let local = LocalCore { me: addr(1, 0), map: &map, cluster_id: 7, cluster: "orders" };
        let good = hello(addr(2, 1), addr(1, 0));
        let (same, different) = (Layout::of(&map), Layout::of(&other));
        assert_eq!(local.check(&good, &same), Ok(()));
        let stranger = Hello { cluster_id: 8, ..good.clone() };
        let cases = [
            (&stranger, &different, "of the cluster \"orders\""),
            (&good, &different, "`shard_count` is 8 on node 1 and 4 on node 2; all nodes"),
            (&hello(addr(2, 0), addr(3, 0)), &same, "this is n1/c0, not n3/c0"),
            (&hello(addr(2, 2), addr(1, 0)), &same, "n2/c2 is not another core"),
            (&hello(addr(1, 1), addr(1, 0)), &same, "n1/c1 is not another core"),
        ];
        for (hello, layout, why) in cases {
            let error = local.check(hello, layout).expect_err(why);
            assert!(error.contains(why), "{why}: {error}");
        }
    }

    #[test]
    fn only_versions_that_work_at_the_level_of_this_node_are_admitted() {
        let node = "--id 1 --cluster t --data-dir /d --node 1=h1:1/2/3 --node 2=h2:1/2/3";
        let config = coracle_setup::config::test_config(&format!("{node} --shard-count 64"));
        // The level of the configuration, that of the peer, and the advice.
        let cases = [
            (None, 6, Some("stop all nodes")),
            (None, 7, None),
            (Some(6), 6, Some("stop all nodes")),
            (Some(6), 7, Some("stop all nodes")),
            (Some(6), 8, None),
            (Some(7), 0, Some("stop all nodes")),
            (Some(7), 7, None),
            (Some(8), 7, Some("upgrade it")),
            (Some(8), 9, None),
        ];
        for (stored, peer, advice) in cases {
            let map = stored.map_or(config.map.clone(), |level| {
                let first = Configuration::first([(1, Node::default())].into(), 1, 64, 64);
                ClusterMap::of(Configuration { level: FeatureLevel::new(level), ..first }.into())
            });
            let refusal = check_level(NodeId::new(2), FeatureLevel::new(peer), &config, &map).err();
            assert_eq!(refusal.is_some(), advice.is_some(), "{stored:?} and {peer}: {refusal:?}");
            assert!(refusal.unwrap_or_default().contains(advice.unwrap_or_default()));
        }
    }

    /// Operators can search both logs for one text.
    #[test]
    fn both_nodes_log_the_same_text() {
        let maps = [map_of(3, 1, 64, 8), map_of(3, 2, 32, 8)];
        let texts = [(0, 1), (1, 0)].map(|(here, there)| {
            let (me, from) = (addr(here as u32 + 1, 0), addr(there as u32 + 1, 0));
            let local = LocalCore { me, map: &maps[here], cluster_id: 7, cluster: "c" };
            local.check(&hello(from, me), &Layout::of(&maps[there])).expect_err("they differ")
        });
        assert_eq!(texts[0], texts[1]);
        let both = "`cores` is 1 on node 1 and 2 on node 2, `bucket_count` is 64 on node 1 and 32";
        assert!(texts[0].starts_with(both), "{}", texts[0]);
    }
}
