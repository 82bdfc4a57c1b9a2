//! Forks: a node has taken part on an old copy of its disk, so two sets of nodes may each have
//! acknowledged writes that the other lacks. A core that finds one ends its links to the other
//! side, which keeps its data from being overwritten, and says so until an operator has decided.

use std::time::Instant;

use coracle_raft::{Conflict, ConflictKind, GroupId, NodeId};
use coracle_setup::fatal::Fatal;

use super::{Context, Peers};

/// Why there is no link across a fork.
pub(super) const FORKED: &str = "the two nodes are on different sides of a fork";

const ADVICE: &str = "each side may have the only copy of acknowledged writes: empty no data \
    directory, and follow docs/operations/volume-snapshots.md#a-fork";

impl Peers {
    /// Whether this core knows of a fork, and how many conflicts it has found since its start.
    pub(crate) fn forks(&self) -> (bool, u64) {
        (self.known_starts.witness.knows_fork(), self.conflicts.count)
    }

    /// Acts on the conflicts that replicas have found. Called at each tick.
    pub(crate) fn tick_conflicts(&mut self, context: &mut Context<'_>) -> Result<(), Fatal> {
        let new = self.conflicts.tick(context.core);
        new.into_iter().try_for_each(|(group, it)| self.found_conflict(group, it, context))
    }

    fn found_conflict(
        &mut self,
        group: GroupId,
        conflict: Conflict,
        context: &mut Context<'_>,
    ) -> Result<(), Fatal> {
        let Conflict { kind, node, index, .. } = conflict;
        let (core, group, index, peer) = (self.me.core.0, group.get(), index.get(), node.get());
        self.conflicts.count += 1;
        let what = match (kind, self.known_starts.last_start(node)) {
            (ConflictKind::FollowerForgot, _) => {
                tracing::error!(
                    target: "raft", core, group, index,
                    "conflict: node {peer} has lost entries that it had acknowledged, and gets \
                     them again; its volume was restored, or its disk loses writes"
                );
                return Ok(());
            }
            (ConflictKind::FollowerHasMore, Some(start)) => {
                self.known_starts.witness.fork_from(node, start.disk);
                "has committed entries that this leader lacks"
            }
            _ => {
                self.known_starts.witness.fence();
                "leads without entries that are committed here"
            }
        };
        tracing::error!(
            target: "raft", core, group, index,
            "conflict: the cluster has forked, for node {peer} {what}; {ADVICE}"
        );
        self.separate(node, context)
    }

    /// Acts on evidence of `peer` that contradicts the timeline of the node `copied`.
    pub(super) fn found_fork(
        &mut self,
        peer: NodeId,
        copied: NodeId,
        context: &mut Context<'_>,
    ) -> Result<(), Fatal> {
        self.conflicts.count += 1;
        tracing::error!(
            target: "net", core = self.me.core.0,
            "conflict: the cluster has forked, for this node and node {} have worked with \
             different copies of node {}'s disk; {ADVICE}",
            peer.get(), copied.get()
        );
        self.separate(peer, context)
    }

    /// Repeats at intervals why there is no link to a node.
    pub(super) fn report_fork(&mut self, peer: NodeId) {
        let text = format!("conflict with node {}: {FORKED}; {ADVICE}", peer.get());
        if self.refusals_received.is_due(&text, Instant::now()) {
            tracing::error!(target: "net", "{text}");
        }
    }

    /// Saves the fork that `peer` has shown, and closes all links to the other side.
    fn separate(&mut self, peer: NodeId, context: &mut Context<'_>) -> Result<(), Fatal> {
        let is_fenced = self.known_starts.witness.records().is_fenced;
        let is_meant = |node| is_fenced || node == peer;
        for index in 0..self.out_links.len() {
            if is_meant(self.out_links.target(index).node) {
                self.end_forked(index, context);
            }
        }
        self.close_inbound_of(is_meant, context);
        self.known_starts.save_fork(peer)
    }

    /// Closes an outbound link to the other side, if it is up.
    pub(super) fn end_forked(&mut self, index: usize, context: &mut Context<'_>) {
        if self.out_links.socket(index).is_some() {
            self.out_links.refused(index, FORKED);
            self.disconnect(index, FORKED, context);
        }
    }
}
