//! The wait of a starting node for the evidence of its peers.
//!
//! One peer that knows nothing is enough for a majority of three. So the node makes no link with
//! any peer until all have answered, are down, or have been silent for a while.

use std::collections::{BTreeMap, BTreeSet};

use coracle_engine::CoreAddr;

use crate::planted::{Bug, planted};

/// How far the inquiry of a core has got. That of a node is the least of its cores.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Standing {
    /// A peer knows a start that this disk has not had.
    Refused,
    /// Answers are missing.
    #[default]
    Asking,
    /// No peer has answered. The node serves what it can without them.
    Alone,
    /// No peer within reach knows anything against this disk.
    Cleared,
}

/// The answers that one core has got.
#[derive(Clone, Debug)]
pub struct Inquiry {
    /// Whether each peer objects. An objection outlasts the peer.
    answers: BTreeMap<CoreAddr, bool>,
    down: BTreeSet<CoreAddr>,
    ticks: u32,
    patience_ticks: u32,
}

impl Inquiry {
    /// How long a node waits for peers that neither answer nor refuse the connection.
    pub const PATIENCE_MS: u32 = 700;

    /// Begins an inquiry on a core with ticks of this length.
    pub fn new(tick_ms: u32) -> Self {
        // The first tick may come at once.
        let patience_ticks = Self::PATIENCE_MS.div_ceil(tick_ms.max(1)) + 1;
        Self { answers: BTreeMap::new(), down: BTreeSet::new(), ticks: 0, patience_ticks }
    }

    /// Counts a tick.
    pub const fn tick(&mut self) {
        self.ticks = self.ticks.saturating_add(1);
    }

    /// Records an answer. After the first one it returns `true`, and the caller dials all peers
    /// again: until then the fault may have been in this node's own network.
    pub fn answered(&mut self, peer: CoreAddr, objects: bool) -> bool {
        let is_first = self.answers.is_empty();
        if is_first {
            self.down.clear();
            self.ticks = 0;
        }
        self.answers.insert(peer, objects);
        is_first
    }

    /// Records that no address of a peer takes a connection.
    pub fn failed(&mut self, peer: CoreAddr) {
        self.down.insert(peer);
    }

    /// Whether a peer objects.
    pub fn is_refused_by(&self, peer: CoreAddr) -> bool {
        self.answers.get(&peer) == Some(&true)
    }

    /// The standing among these peers.
    pub fn standing(&self, mut peers: impl Iterator<Item = CoreAddr>) -> Standing {
        let is_awaited = |peer| !self.answers.contains_key(&peer) && !self.down.contains(&peer);
        if planted(Bug::VoteBeforeAnswers) {
            Standing::Cleared
        } else if self.answers.values().any(|&objects| objects) {
            Standing::Refused
        } else if self.ticks < self.patience_ticks && peers.any(is_awaited) {
            Standing::Asking
        } else if self.answers.is_empty() {
            Standing::Alone
        } else {
            Standing::Cleared
        }
    }
}
