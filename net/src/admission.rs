//! Admission control for peers: which nodes a core accepts under its configuration, and when a
//! refused node gives up.
//!
//! A configuration records one start of each node, so that a core recognizes a stale disk even if
//! it has never met that node.
//!
//! Not here: files, sockets, and the authentication of nodes (`node`).

use std::collections::BTreeSet;

use coracle_control::Configuration;
use coracle_engine::NodeInfo;
use coracle_raft::NodeId;

use crate::frame::RefusalKind;
use crate::peers::{KnownPeers, StaleDisk, Start, StartHistory, Verdict};
use crate::planted::{Bug, planted};

/// Why a node must not take part. Retrying does not help.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refused {
    /// The node was removed from the cluster and must stop permanently.
    #[error("node {} was removed from this cluster, and its id is never used again", .0.get())]
    Removed(NodeId),
    /// The node's disk is stale: it may have lost votes or acknowledged entries.
    #[error(transparent)]
    Disk(#[from] StaleDisk),
}

/// The nodes that refuse this one because of its disk.
#[derive(Clone, Debug, Default)]
pub struct Refusals(BTreeSet<NodeId>);

impl Refused {
    /// The kind of refusal to send to the node.
    pub const fn kind(&self) -> RefusalKind {
        match self {
            Self::Removed(_) => RefusalKind::Removed,
            Self::Disk(_) => RefusalKind::StaleDisk,
        }
    }
}

/// Whether a node may have joined in a configuration that is not known here yet. `nodes` are the
/// current ones. Only configurations are accepted from a newcomer, and its hello goes to [`admit`]
/// only once one of them lists it: until then there is nothing to check its disk against.
pub fn is_newcomer(node: NodeId, nodes: &[NodeInfo], configuration: &Configuration) -> bool {
    nodes.iter().all(|known| known.id != node) && !configuration.removed.contains(&node.get())
}

/// Checks a hello of `node`, whose disk has `start_history`, and records its start in `known`.
///
/// # Errors
/// The node must be refused; nothing is recorded.
pub fn admit(
    known: &mut KnownPeers,
    configuration: &Configuration,
    node: NodeId,
    start_history: &StartHistory,
) -> Result<Verdict, Refused> {
    if configuration.removed.contains(&node.get()) && !planted(Bug::RemovedIdAdmitted) {
        return Err(Refused::Removed(node));
    }
    let listed = configuration.nodes.get(&node.get()).and_then(|node| node.start);
    // A start that is older than the last one met may be too old for a healthy disk to remember.
    let is_newer = |listed: &Start| match known.last_start(node) {
        None => true,
        Some(met) if met.disk == listed.disk => met.count <= listed.count,
        // A disk that replaces none is the node's first, so any other came later.
        Some(met) => met.disk == start_history.disk() && start_history.replaces().is_empty(),
    };
    if let Some(listed) = listed.filter(is_newer)
        && !planted(Bug::StrangerUnchecked)
    {
        start_history.check(node, listed)?;
    }
    Ok(known.check(node, start_history)?)
}

impl Refusals {
    /// Records that `node` refuses this node.
    pub fn refused_by(&mut self, node: NodeId) {
        self.0.insert(node);
    }

    /// Records that `node` admits this node.
    pub fn admitted_by(&mut self, node: NodeId) {
        self.0.remove(&node);
    }

    /// Whether a majority of the current `nodes` other than `me` refuses this node.
    pub fn are_majority(
        &self,
        me: NodeId,
        nodes: &[NodeInfo],
        configuration: &Configuration,
    ) -> bool {
        let mut others: BTreeSet<_> = nodes.iter().map(|node| node.id).collect();
        if planted(Bug::RefusalsOfFounders) && configuration.number > 0 {
            others = configuration.founders.data.iter().copied().map(NodeId::new).collect();
        }
        others.remove(&me);
        2 * others.intersection(&self.0).count() > others.len()
    }
}

#[cfg(test)]
mod tests {
    use coracle_control::Node;

    use super::*;

    const NODE: NodeId = NodeId::new(3);

    fn disk(disk: u64, replaces: &[u64], nonces: &[u64]) -> StartHistory {
        StartHistory::from_parts(disk, replaces.to_vec(), nonces.len() as u64, nonces.to_vec())
            .expect("plausible")
    }

    /// Founded by nodes 1 to 3; now of nodes 3 to 6, all listed with this start.
    fn listing(start: Option<Start>) -> (Configuration, Vec<NodeInfo>) {
        let node = |id| (id, Node { start, ..Node::default() });
        let first = Configuration::first((1..=3).map(node).collect(), 1, 1, 1);
        let info = |id| NodeInfo {
            id: NodeId::new(id),
            host: String::new(),
            plain_port: 1,
            core_port: 2,
            peer_port: 3,
        };
        let nodes = (3..=6).map(node).collect();
        (Configuration { nodes, removed: [1, 2].into(), ..first }, (3..=6).map(info).collect())
    }

    #[test]
    fn a_disk_is_checked_against_the_newest_start_met_or_listed() {
        let (old, new) = (&disk(7, &[], &[1]), &disk(7, &[], &[1, 2]));
        let (copy, later) = (&disk(7, &[], &[1, 9]), &disk(7, &[], &[1, 2, 3]));
        let (second, third) = (&disk(8, &[7], &[4]), &disk(9, &[8], &[5]));
        let cases = [
            ("never met, listed start", None, new, new, true),
            ("never met, later start", None, new, later, true),
            ("never met, old copy", None, new, copy, false),
            ("never met, wiped", None, new, &disk(8, &[], &[4]), false),
            ("never met, replacement", None, new, second, true),
            ("met before the copy was made", Some(old), new, copy, false),
            ("met after the listed start", Some(new), old, copy, false),
            ("met on a disk that was replaced since", Some(old), second, new, false),
            ("replaced twice since it was listed", Some(second), old, third, true),
        ];
        for (name, met, listed, hello, is_admitted) in cases {
            let mut known = KnownPeers::new(met.map(|met| (NODE, met.last())));
            let result = admit(&mut known, &listing(Some(listed.last())).0, NODE, hello);
            let want = if is_admitted { Ok(Verdict::Unsaved) } else { Err(RefusalKind::StaleDisk) };
            assert_eq!(result.map_err(|refused| refused.kind()), want, "{name}");
            assert_eq!(known.last_start(NODE) == Some(hello.last()), is_admitted, "{name}");
        }
    }

    #[test]
    fn a_removed_id_is_refused_and_no_newcomer() {
        let ((configuration, nodes), removed) = (listing(None), NodeId::new(2));
        let hello = disk(7, &[], &[1]);
        let result = admit(&mut KnownPeers::default(), &configuration, removed, &hello);
        assert_eq!(result, Err(Refused::Removed(removed)));
        let are_new = [2, 3, 7].map(|id| is_newcomer(NodeId::new(id), &nodes, &configuration));
        assert_eq!(are_new, [false, false, true]);
    }

    #[test]
    fn only_refusals_of_current_nodes_count() {
        let ((configuration, nodes), mut refusals) = (listing(None), Refusals::default());
        for (node, is_majority) in [(1, false), (2, false), (4, false), (5, true)] {
            refusals.refused_by(NodeId::new(node));
            assert_eq!(refusals.are_majority(NODE, &nodes, &configuration), is_majority, "{node}");
        }
        refusals.admitted_by(NodeId::new(4));
        assert!(!refusals.are_majority(NODE, &nodes, &configuration));
    }

    #[cfg(feature = "planted")]
    #[test]
    fn each_planted_bug_fails_its_test() {
        let cases: [(Bug, fn()); 3] = [
            (Bug::StrangerUnchecked, a_disk_is_checked_against_the_newest_start_met_or_listed),
            (Bug::RemovedIdAdmitted, a_removed_id_is_refused_and_no_newcomer),
            (Bug::RefusalsOfFounders, only_refusals_of_current_nodes_count),
        ];
        for (bug, test) in cases {
            crate::planted::plant(Some(bug));
            let result = std::panic::catch_unwind(test);
            crate::planted::plant(None);
            assert!(result.is_err(), "{bug:?}");
        }
    }
}
