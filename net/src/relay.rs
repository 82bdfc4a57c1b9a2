//! The paths between cores that have no link (`docs/internals/links.md`).
//!
//! A core has links to its peer cores, with which it can share groups. One of those on each node is
//! its *relay*, which passes its messages on to the cores *behind* it, and the end of the link too.
//! So each pair of cores has one ordered path.

use coracle_engine::{ClusterMap, CoreAddr, CoreId, PeerMessage};
use coracle_raft::NodeId;

use crate::planted::{Bug, planted};

/// The relay of a core on a node.
pub fn relay_for(map: &ClusterMap, from: CoreAddr, node: NodeId) -> CoreAddr {
    CoreAddr { node, core: CoreId(from.core.0 % map.core_count_of(node)) }
}

/// The further cores that `from` reaches by its link to `to`: none unless that is its relay.
pub fn behind(map: &ClusterMap, from: CoreAddr, to: CoreAddr) -> impl Iterator<Item = CoreAddr> {
    let is_relay = relay_for(map, from, to.node) == to;
    map.cores_of(to.node).filter(move |&core| is_relay && !map.can_share_groups(from, core))
}

/// What a relay passes on.
#[derive(Clone, Debug, PartialEq)]
pub enum Relayed {
    /// Those of one frame.
    Messages(Vec<PeerMessage>),
    /// The link has ended, and messages may be lost with it.
    Loss,
}

/// What a core has to pass on to its siblings.
#[derive(Debug, Default)]
pub struct Relay(Vec<(CoreAddr, CoreId, Relayed)>);

impl Relay {
    /// Takes a frame for a sibling. Consensus relies on the handshake of the core that has the
    /// replica, so its messages are not passed on.
    pub fn pass(&mut self, from: CoreAddr, to: CoreId, mut messages: Vec<PeerMessage>) {
        messages.retain(|it| !matches!(it, PeerMessage::Raft { .. } | PeerMessage::Signals(_)));
        self.0.push((from, to, Relayed::Messages(messages)));
    }

    /// The link from a core to this one has ended.
    pub fn lose(&mut self, map: &ClusterMap, from: CoreAddr, me: CoreAddr) {
        for to in behind(map, from, me).filter(|_| !planted(Bug::RelayHidesLostLink)) {
            let at = if planted(Bug::LossNoticeOvertakesRelay) { 0 } else { self.0.len() };
            self.0.insert(at, (from, to.core, Relayed::Loss));
        }
    }

    /// Whether there is nothing to pass on.
    pub const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Takes all of it with its senders and receivers, in the order in which it must arrive.
    pub fn drain(&mut self) -> impl Iterator<Item = (CoreAddr, CoreId, Relayed)> {
        self.0.drain(..)
    }
}

#[cfg(test)]
mod tests {
    use coracle_control::{Change, Configuration, FeatureLevel, Node};

    use super::*;

    #[test]
    fn each_core_of_another_node_is_on_exactly_one_path() {
        for (own, cores) in (1..=12).flat_map(|own| (1..=12).map(move |other| (own, other))) {
            let first = Configuration::first([(1, Node::default())].into(), own, 64, 64);
            let first = Configuration { level: FeatureLevel::NEWEST, ..first };
            let both = first.changed(&Change::Register { id: 2, node: Node::default(), cores });
            let (map, other) = (ClusterMap::of(both.unwrap().into()), NodeId::new(2));
            for from in map.cores_of(NodeId::new(1)) {
                let links = map.cores_of(other).filter(|&to| map.can_share_groups(from, to));
                let mut reached: Vec<_> =
                    links.flat_map(|to| behind(&map, from, to).chain([to])).collect();
                reached.sort_unstable();
                assert!(reached.into_iter().eq(map.cores_of(other)), "{own} and {cores} cores");
            }
        }
    }
}
