//! Quorum checks: groups that have a quorum must make progress, and a leader that hears none steps
//! down within an election timeout (CheckQuorum, thesis §6.2).
//!
//! The invariants see one replica at a time; only the world knows which nodes can reach each other.

use std::collections::BTreeMap;

use coracle_raft::{GroupId, Membership, NodeId, Raft, Role};

use crate::event::{Event, Step};
use crate::plan::{MS, SECOND};
use crate::queue::Micros;
use crate::roster::index_of;
use crate::world::World;

/// Period of the check of leaders.
const EVERY: Micros = 100 * MS;
/// Two election timeouts, slow ticks, and answers that were on their way, several times over.
const PATIENCE: Micros = 4 * SECOND;

impl World {
    /// Checks all leaders, and schedules the next check.
    pub(crate) fn check_quorums(&mut self) -> Step {
        self.queue.push(self.now + EVERY, Event::CheckQuorum);
        self.sample_certainty();
        let mut without_quorum = BTreeMap::new();
        for host in 0..self.hosts.len() {
            let node = self.node_of(host);
            // Time stands still for those who are paused.
            if self.nodes[node].paused_until > self.now {
                continue;
            }
            let Some(core) = &self.hosts[host].core else { continue };
            for (group, raft) in core.rafts() {
                if raft.role() != Role::Leader || self.may_hear_a_quorum(node, raft.membership()) {
                    continue;
                }
                let since = self.without_quorum.get(&(host, group)).copied().unwrap_or(self.now);
                if self.now - since > PATIENCE {
                    let text = format!(
                        "{} has led {group} without a quorum for {} ms",
                        self.hosts[host].addr,
                        (self.now - since) / MS
                    );
                    return Err(self.failure("a leader without a quorum steps down", text));
                }
                without_quorum.insert((host, group), since);
            }
        }
        self.without_quorum = without_quorum;
        Ok(())
    }

    /// Whether enough voters are up and not cut off from this node.
    fn may_hear_a_quorum(&self, node: usize, membership: &Membership) -> bool {
        is_quorum(membership, |other| {
            other == node || (self.nodes[other].up && self.net.is_joined(node, other))
        })
    }

    /// Samples whether all groups have a working quorum now.
    pub(crate) fn sample_quorum_uptime(&mut self) {
        let mut groups = (0..self.plan.groups).map(GroupId::new);
        let is_up = groups.all(|group| self.has_working_quorum(group));
        self.quorum_uptime.sample(is_up && !self.plan.is_lull(self.now), self.now);
    }

    /// Whether a quorum runs undisturbed and reaches each other, of the committed membership and of
    /// each later one that some log holds.
    fn has_working_quorum(&self, group: GroupId) -> bool {
        let (committed, commit) =
            (self.invariants.membership(group), self.invariants.commit(group));
        let rafts =
            (0..self.nodes.len()).filter_map(|node| self.core_with(node, group)?.raft(group));
        let later = rafts.filter(|raft| raft.membership_index() > commit).map(Raft::membership);
        later.chain([committed]).all(|membership| {
            // With one of them in the middle: it can lead.
            membership.voters.iter().copied().map(index_of).any(|leader| {
                let works = |other| self.is_undisturbed(other) && self.net.reaches(leader, other);
                works(leader) && is_quorum(membership, works)
            })
        })
    }

    /// Whether no fault keeps a node from taking part.
    pub(crate) fn is_undisturbed(&self, node: usize) -> bool {
        let state = &self.nodes[node];
        let well = state.up && !state.damaged && state.paused_until <= self.now;
        let well = well && !self.is_recalling(node);
        well && !self.net.corrupting && !self.spells.keys().any(|&(_, victim)| victim == node)
    }
}

/// Whether the nodes that count are a majority of the voters, and of the outgoing ones.
pub(crate) fn is_quorum(membership: &Membership, counts: impl Fn(usize) -> bool) -> bool {
    let are_most = |voters: &[NodeId]| {
        2 * voters.iter().filter(|&&id| counts(index_of(id))).count() > voters.len()
    };
    are_most(&membership.voters) && (!membership.is_joint() || are_most(&membership.outgoing))
}
