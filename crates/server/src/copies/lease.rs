//! The lease on a node's copies, as a pure state machine. All times are of the boot clock.
//!
//! In: the versions that the node uses, the asks and answers of other nodes. Out: answers, until
//! when the copies are current, and the versions below which no node serves any more.
//!
//! - An answer is a *grant*: a node that has its versions may count on it for one lease, from when
//!   it asked. A node's copies are current while it has grants of a majority of one group.
//! - A version is *settled* at a node that uses it, once each other node has reported that version
//!   or holds no older grant of this one.
//! - It *holds* once it is settled at a member of every such majority.
//!
//! `docs/internals/copies.md` has the proof.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use coracle_raft::NodeId;

/// How long a starting node waits to hear from all others.
const START_MS: u64 = 1000;
/// The bounds of a lease.
const LEASE_MS_MIN: u64 = 1000;
const LEASE_MS_MAX: u64 = 3000;
/// Asks within one lease.
const RENEWALS: u64 = 5;
/// Grants of different versions that are kept for one node.
const GRANTS_MAX: usize = 16;

/// The versions of the users, settings and libraries, and of the pause.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Versions(pub(super) [u64; 4]);

impl Versions {
    const MAX: Self = Self([u64::MAX; 4]);

    fn covers(self, other: Self) -> bool {
        self.lower(other) == other
    }

    fn lower(self, other: Self) -> Self {
        Self(std::array::from_fn(|at| self.0[at].min(other.0[at])))
    }

    fn higher(self, other: Self) -> Self {
        Self(std::array::from_fn(|at| self.0[at].max(other.0[at])))
    }
}

/// What a node says of itself in each message.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Report {
    pub(super) used: Versions,
    pub(super) settled: Versions,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Ask {
    pub(super) asked_ms: u64,
    pub(super) lease_ms: u64,
    pub(super) report: Report,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Answer {
    /// As in the ask.
    pub(super) asked_ms: u64,
    /// False from a node that has just started, and may have forgotten what it had.
    pub(super) is_grant: bool,
    pub(super) report: Report,
}

#[derive(Clone, Copy)]
struct Grant {
    versions: Versions,
    until_ms: u64,
}

#[derive(Default)]
struct Peer {
    report: Report,
    /// The grants that it may hold, oldest first.
    given: VecDeque<Grant>,
    /// Its grant for versions that this node does not have yet.
    offered: Option<Grant>,
    granted_until_ms: u64,
    /// The same for any answer; 0 before the first.
    heard_until_ms: u64,
}

/// The members of each group. Groups with the same members are there once.
pub(super) type Groups = BTreeSet<Vec<NodeId>>;

/// One node's part in the protocol.
pub(super) struct Lease {
    me: NodeId,
    lease_ms: u64,
    started_ms: u64,
    is_starting: bool,
    peers: BTreeMap<NodeId, Peer>,
    own: Report,
    /// The last ask.
    told: Report,
    ask_at_ms: u64,
}

impl Lease {
    /// Asks for leases of about `wanted_ms`.
    pub(super) fn new(me: NodeId, nodes: &[NodeId], wanted_ms: u64, now_ms: u64) -> Self {
        let mut lease = Self {
            me,
            lease_ms: wanted_ms.clamp(LEASE_MS_MIN, LEASE_MS_MAX),
            started_ms: now_ms,
            is_starting: true,
            peers: BTreeMap::new(),
            own: Report::default(),
            told: Report::default(),
            ask_at_ms: 0,
        };
        lease.follow(nodes);
        // The last process may have given any grant.
        let until_ms = now_ms + outwaited_ms(lease.lease_ms);
        let inherited = Grant { versions: Versions::default(), until_ms };
        lease.peers.values_mut().for_each(|peer| peer.given.push_back(inherited));
        lease
    }

    /// Sets the nodes of the cluster.
    pub(super) fn follow(&mut self, nodes: &[NodeId]) {
        self.peers.retain(|node, _| nodes.contains(node));
        for &node in nodes.iter().filter(|&&node| node != self.me) {
            self.peers.entry(node).or_default();
        }
    }

    /// Takes the versions that the node uses now.
    pub(super) fn update(&mut self, used: Versions, now_ms: u64) {
        let (mut settled, mut has_all) = (used, true);
        for peer in self.peers.values_mut() {
            while peer.given.pop_front_if(|grant| grant.until_ms <= now_ms).is_some() {}
            if let Some(oldest) = peer.given.front() {
                settled = settled.lower(oldest.versions.higher(peer.report.used));
            }
            if let Some(grant) = peer.offered.take_if(|grant| used.covers(grant.versions)) {
                peer.granted_until_ms = peer.granted_until_ms.max(grant.until_ms);
            }
            has_all &= peer.heard_until_ms > 0 && used.covers(peer.report.used);
        }
        self.own = Report { used, settled };
        self.is_starting &= !has_all && now_ms < self.started_ms + START_MS;
    }

    /// The ask for all other nodes, if one is due.
    pub(super) fn ask(&mut self, is_urgent: bool, now_ms: u64) -> Option<Ask> {
        if !is_urgent && self.told == self.own && now_ms < self.ask_at_ms {
            return None;
        }
        (self.told, self.ask_at_ms) = (self.own, now_ms + self.lease_ms / RENEWALS);
        Some(Ask { asked_ms: now_ms, lease_ms: self.lease_ms, report: self.own })
    }

    /// `None` for a node that is not in the cluster.
    pub(super) fn answer(&mut self, from: NodeId, ask: &Ask, now_ms: u64) -> Option<Answer> {
        let peer = self.peers.get_mut(&from)?;
        peer.report = ask.report;
        let versions = self.own.used;
        let until_ms = now_ms + outwaited_ms(ask.lease_ms.min(LEASE_MS_MAX));
        let is_full = peer.given.len() == GRANTS_MAX;
        match peer.given.back_mut() {
            _ if self.is_starting => {}
            Some(last) if is_full || last.versions == versions => {
                last.until_ms = last.until_ms.max(until_ms);
            }
            _ => peer.given.push_back(Grant { versions, until_ms }),
        }
        Some(Answer { asked_ms: ask.asked_ms, is_grant: !self.is_starting, report: self.own })
    }

    /// Takes an answer. Returns false if it says nothing about the present.
    pub(super) fn answered(&mut self, from: NodeId, answer: &Answer, now_ms: u64) -> bool {
        let is_ours = (self.started_ms..=now_ms).contains(&answer.asked_ms);
        let until_ms = answer.asked_ms.saturating_add(self.lease_ms);
        let Some(peer) = self.peers.get_mut(&from).filter(|_| is_ours && now_ms < until_ms) else {
            return false;
        };
        (peer.report, peer.heard_until_ms) = (answer.report, peer.heard_until_ms.max(until_ms));
        let grant = Grant { versions: answer.report.used, until_ms };
        if answer.is_grant && self.own.used.covers(grant.versions) {
            peer.granted_until_ms = peer.granted_until_ms.max(until_ms);
        } else if answer.is_grant && peer.offered.is_none_or(|older| older.until_ms <= now_ms) {
            // The older one stays, or a node would never catch up with a series of changes.
            peer.offered = Some(grant);
        }
        true
    }

    /// Whether the node has only just started, and has not heard from all others.
    pub(super) const fn is_starting(&self) -> bool {
        self.is_starting
    }

    /// What a node has said last.
    pub(super) fn report_of(&self, node: NodeId) -> Report {
        match self.peers.get(&node) {
            Some(peer) => peer.report,
            None if node == self.me => self.own,
            None => Report::default(),
        }
    }

    /// Until when the node may serve by its copies.
    pub(super) fn current_until_ms(&self, groups: &Groups) -> u64 {
        if self.is_starting { 0 } else { self.of_majority(groups, |peer| peer.granted_until_ms) }
    }

    /// Whether a majority of a group answers, with grants or not.
    pub(super) fn is_in_touch(&self, groups: &Groups, now_ms: u64) -> bool {
        now_ms < self.of_majority(groups, |peer| peer.heard_until_ms)
    }

    /// The versions below which no node serves any more.
    pub(super) fn held(&self, groups: &Groups) -> Versions {
        let of_group = |members: &Vec<NodeId>| {
            Versions(std::array::from_fn(|at| {
                let settled = members.iter().map(|&node| self.report_of(node).settled.0[at]);
                // So many members have one in common with every majority.
                nth_highest(settled, members.len().div_ceil(2))
            }))
        };
        groups.iter().map(of_group).fold(Versions::MAX, Versions::lower)
    }

    /// The latest time that a majority of any group reaches. This node agrees with itself.
    fn of_majority(&self, groups: &Groups, until_ms: fn(&Peer) -> u64) -> u64 {
        let of_node = |node: &NodeId| match *node == self.me {
            true => u64::MAX,
            false => self.peers.get(node).map_or(0, until_ms),
        };
        let of_group = |it: &Vec<NodeId>| nth_highest(it.iter().map(of_node), it.len() / 2 + 1);
        groups.iter().map(of_group).max().unwrap_or(0)
    }
}

/// How long a lease can last by the clock of another node. Each may be off by a tenth.
const fn outwaited_ms(lease_ms: u64) -> u64 {
    lease_ms + lease_ms / 4
}

/// Counts from 1.
fn nth_highest(values: impl Iterator<Item = u64>, count: usize) -> u64 {
    let mut values: Vec<_> = values.collect();
    values.sort_unstable();
    values.iter().rev().nth(count.saturating_sub(1)).copied().unwrap_or(0)
}
