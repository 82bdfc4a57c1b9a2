//! What one core knows about its own log and those of its peers, and what follows from it.

use std::collections::{BTreeMap, BTreeSet};

use coracle_engine::CoreAddr;
use coracle_raft::NodeId;

use super::position::{Evidence, Position};
use super::timeline::Timeline;
use crate::admission::Refused;
use crate::peers::{StaleDisk, StartHistory};
use crate::planted::{Bug, planted};

/// Positions that are made durable, and shown to third nodes: what a log's trailer holds.
const POSITIONS_MAX: usize = 51;

/// The part of a [`Witness`] that changes only with starts and forks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Records {
    /// The core's own starts that have ended.
    pub ended: Timeline,
    /// The timelines that peers have shown when they were admitted.
    pub peers: BTreeMap<CoreAddr, Timeline>,
    /// The nodes on the other side of a fork, with their disks.
    pub forks: BTreeMap<NodeId, u64>,
    /// A leader lacks entries that are committed here, so all nodes count as the other side.
    pub is_fenced: bool,
}

/// What the evidence of a peer shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Finding {
    /// Nothing speaks against the link.
    Nothing,
    /// This core runs on an old copy, and its node must end.
    RolledBack {
        /// What the peer has heard from this core.
        heard: Position,
        /// Where that start ends on this disk.
        end: u64,
    },
    /// This node runs on an old copy, unless the peer is left over from before a restore.
    OtherStart,
    /// The two have worked with different copies of this node's disk. The records have changed.
    NewFork(NodeId),
    /// One of the two has found a fork before.
    Fork,
}

/// The knowledge of one core.
#[derive(Clone, Debug, Default)]
pub struct Witness {
    records: Records,
    /// With the start that runs.
    own: Timeline,
    /// In the order of [`rank`].
    heard: Vec<Position>,
    /// The peers whose last evidence named a fork.
    forked_from: BTreeSet<CoreAddr>,
}

impl Records {
    /// Records that the starts of `history` have ended at the LSN `end`, unless their ends are
    /// known. This must be durable before the log grows, or a copy would pass at its next start.
    pub fn end_starts(&mut self, history: &StartHistory, end: u64) {
        if planted(Bug::EndsForgotten) {
            self.ended = Timeline::default();
        }
        self.ended = self.ended.continued(history, end);
    }
}

impl Witness {
    /// Restores a core's knowledge. The last start of `history` is the one that runs.
    pub fn new(records: Records, trailer: &[u8], history: &StartHistory) -> Self {
        let own = records.ended.continued(history, Timeline::OPEN);
        let heard = Position::decode_all(trailer).unwrap_or_default();
        Self { records, own, heard, forked_from: BTreeSet::new() }
    }

    /// The records, for the caller to persist.
    pub const fn records(&self) -> &Records {
        &self.records
    }

    /// Replaces `bytes` by the positions, for the trailer of the log.
    pub fn trailer(&self, bytes: &mut Vec<u8>) {
        bytes.clear();
        self.heard.iter().take(POSITIONS_MAX).for_each(|position| position.encode(bytes));
    }

    /// The timeline to show in a handshake.
    pub fn timeline(&self) -> Timeline {
        self.own.shown()
    }

    /// Records a position that an admitted peer has sent. Returns whether it is new.
    pub fn hear(&mut self, position: Position) -> bool {
        let found = self.heard.binary_search_by_key(&rank(&position), rank);
        let Some(old) = found.ok().and_then(|at| self.heard.get_mut(at)) else {
            self.heard.insert(found.unwrap_or_else(|at| at), position);
            return true;
        };
        let is_new = old.start.disk != position.start.disk
            || (old.start.count, old.lsn) < (position.start.count, position.lsn);
        if is_new {
            *old = position;
        }
        is_new
    }

    /// Records that a peer on this disk is admitted, and the timeline that it has shown. Returns
    /// whether the records have changed.
    pub fn meet(&mut self, peer: CoreAddr, disk: u64, timeline: Option<Timeline>) -> bool {
        let Records { peers, forks, .. } = &mut self.records;
        // Whoever replaces a disk has decided against its side of a fork.
        let is_replaced = forks.get(&peer.node).is_some_and(|&forked| forked != disk);
        if is_replaced {
            forks.remove(&peer.node);
        }
        timeline.is_some_and(|new| peers.insert(peer, new.clone()) != Some(new)) || is_replaced
    }

    /// Forgets the nodes that were removed from the cluster.
    pub fn forget(&mut self, is_removed: impl Fn(NodeId) -> bool) {
        self.heard.retain(|position| !is_removed(position.core.node));
        self.records.peers.retain(|peer, _| !is_removed(peer.node));
        self.records.forks.retain(|&node, _| !is_removed(node));
        self.forked_from.retain(|peer| !is_removed(peer.node));
    }

    /// The answer to the hello of `peer`, which has these starts and would get this refusal.
    pub fn evidence(
        &self,
        peer: CoreAddr,
        history: &StartHistory,
        refusal: Option<Refused>,
    ) -> Evidence {
        let is_shown = |(at, it): &(usize, &Position)| *at < POSITIONS_MAX || it.core == peer;
        Evidence {
            positions: self.heard.iter().enumerate().filter(is_shown).map(|(_, it)| *it).collect(),
            knows_other_start: match refusal {
                Some(Refused::Disk(StaleDisk::OldCopy { known, .. })) => {
                    history.would_remember(known)
                }
                _ => false,
            },
            is_forked: self.is_forked_from(peer.node, history.disk()),
        }
    }

    /// Judges the evidence that this core, `me`, has got from `peer` on this disk.
    pub fn judge(
        &mut self,
        me: CoreAddr,
        peer: CoreAddr,
        disk: u64,
        evidence: &Evidence,
    ) -> Finding {
        let own = evidence.positions.iter().find(|position| position.core == me);
        if let Some((&heard, end)) = own.and_then(|it| Some((it, self.own.end_before(it)?))) {
            return Finding::RolledBack { heard, end };
        }
        if evidence.knows_other_start {
            return Finding::OtherStart;
        }
        self.forked_from.remove(&peer);
        self.forked_from.extend(evidence.is_forked.then_some(peer));
        if evidence.is_forked || self.is_forked_from(peer.node, disk) {
            return Finding::Fork;
        }
        let is_excluded = |position: &&Position| {
            let timeline = self.records.peers.get(&position.core);
            timeline.is_some_and(|it| it.excludes(position)) && !planted(Bug::ForkUnnoticed)
        };
        let Some(other) = evidence.positions.iter().find(is_excluded) else {
            return Finding::Nothing;
        };
        self.fork_from(peer.node, disk);
        Finding::NewFork(other.core.node)
    }

    /// Records that a node on this disk is on the other side of a fork.
    pub fn fork_from(&mut self, node: NodeId, disk: u64) {
        self.records.forks.insert(node, disk);
    }

    /// Sets [`Records::is_fenced`].
    pub const fn fence(&mut self) {
        self.records.is_fenced = true;
    }

    /// Whether this core must have no link with a node on this disk.
    pub fn is_forked_from(&self, node: NodeId, disk: u64) -> bool {
        self.records.is_fenced || self.records.forks.get(&node) == Some(&disk)
    }

    /// Whether this core or one of its peers has found a fork between them.
    pub fn knows_fork(&self) -> bool {
        self.records.is_fenced || !self.records.forks.is_empty() || !self.forked_from.is_empty()
    }
}

/// Low cores of all nodes come first, so that a full trailer has something of each node.
const fn rank(position: &Position) -> (u16, u32) {
    (position.core.core.0, position.core.node.get())
}
