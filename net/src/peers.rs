//! Stale disk detection: finds nodes that have lost their disk, or run on an old copy of it. Such a
//! node may have lost votes and acknowledged entries, and must not take part (Raft paper fig. 2,
//! persistent state).
//!
//! A node counts its starts and draws a random nonce for each. Its disk stores the latest starts
//! ([`StartHistory`]), and its hello carries them. Each core stores the last start that it has seen
//! of every other node ([`KnownPeers`]). A later hello of that node must include this start: an
//! empty disk has another id, and an old copy either lacks a start with that count or drew another
//! nonce for it. Counting alone would not be enough, since a copy that is started often enough
//! reaches any count.
//!
//! A node whose disk is lost permanently gets a new one that names the lost one. Such a node knows
//! that it has forgotten its promises and acts accordingly (`raft/src/recovery.rs`), so it is
//! admitted.
//!
//! A copy that has all starts is left to [`crate::rollback`]. Nodes that this core has never seen
//! are checked against the configuration ([`crate::admission`]).
//!
//! Not here: files and sockets. The caller makes [`KnownPeers`] durable.

use std::collections::BTreeMap;

use coracle_control::Configuration;
pub use coracle_control::Start;
use coracle_raft::NodeId;

use crate::planted::{Bug, planted};

/// Number of starts that a node remembers. A peer that has missed this many can no longer tell
/// whether the disk is the same one, and refuses the node.
pub const STARTS_MAX: usize = 1024;

/// Number of lost disks that one disk can replace.
pub const REPLACED_MAX: usize = 16;

/// The start history on a node's disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StartHistory {
    disk: u64,
    /// Ids of the lost disks that this one replaces.
    replaces: Vec<u64>,
    count: u64,
    /// Nonces of the latest starts, the newest last; never empty.
    nonces: Vec<u64>,
}

impl StartHistory {
    /// The first start on a new disk. `replaces` names the lost disks that it replaces: none for a
    /// new node, more than one if some peer has not seen the last of them. `disk` and `nonce` are
    /// random.
    pub fn new(disk: u64, replaces: Vec<u64>, nonce: u64) -> Self {
        Self { disk, replaces, count: 1, nonces: vec![nonce] }
    }

    /// Adds a start; its `nonce` is random.
    pub fn start(&mut self, nonce: u64) {
        self.count = self.count.saturating_add(1);
        if self.nonces.len() >= STARTS_MAX {
            self.nonces.remove(0);
        }
        self.nonces.push(nonce);
    }

    /// Builds the history from stored or received parts; `None` if they are inconsistent.
    pub fn from_parts(disk: u64, replaces: Vec<u64>, count: u64, nonces: Vec<u64>) -> Option<Self> {
        let plausible = (1..=STARTS_MAX).contains(&nonces.len())
            && nonces.len() as u64 <= count
            && replaces.len() <= REPLACED_MAX;
        plausible.then_some(Self { disk, replaces, count, nonces })
    }

    /// The disk's random id.
    pub const fn disk(&self) -> u64 {
        self.disk
    }

    /// Ids of the lost disks that this one replaces.
    pub fn replaces(&self) -> &[u64] {
        &self.replaces
    }

    /// Total number of starts on this disk.
    pub const fn count(&self) -> u64 {
        self.count
    }

    /// Nonces of the latest starts, the newest last.
    pub fn nonces(&self) -> &[u64] {
        &self.nonces
    }

    /// The newest start.
    pub fn last(&self) -> Start {
        let nonce = self.nonces.last().copied().unwrap_or_default();
        Start { disk: self.disk, count: self.count, nonce }
    }

    /// Checks that the disk of `node` remembers the start `known`, or replaces the disk on which it
    /// happened.
    ///
    /// # Errors
    /// The node must be refused.
    pub fn check(&self, node: NodeId, known: Start) -> Result<(), StaleDisk> {
        let is_accounted_for = self.replaces.contains(&known.disk) || self.remembers(&known);
        if is_accounted_for || planted(Bug::AmnesiacAdmitted) {
            Ok(())
        } else if known.disk == self.disk {
            Err(StaleDisk::OldCopy { node, known, found: self.count })
        } else {
            Err(StaleDisk::OtherDisk { node, known, found: self.disk })
        }
    }

    /// The refusal that follows if a configuration lists `node` with a disk that this one neither
    /// is nor replaces. Then the node was wiped, or the configuration is of another cluster.
    pub fn other_disk_in(&self, node: NodeId, configuration: &Configuration) -> Option<StaleDisk> {
        let listed = configuration.nodes.get(&node.get())?.start?;
        self.check(node, listed).err().filter(|_| listed.disk != self.disk)
    }

    /// Whether the disk would remember a start with this count. It forgets its oldest ones.
    pub(crate) const fn would_remember(&self, start: Start) -> bool {
        self.count.saturating_sub(start.count) < self.nonces.len() as u64
    }

    fn remembers(&self, start: &Start) -> bool {
        let Some(age) = self.count.checked_sub(start.count) else { return false };
        let nonce = usize::try_from(age).ok().and_then(|age| self.nonces.iter().nth_back(age));
        self.disk == start.disk && nonce == Some(&start.nonce)
    }
}

/// The result of checking a hello whose sender may take part.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The start is recorded durably: messages of the node may be processed.
    Known,
    /// The start is recorded, but not durably yet: see [`KnownPeers::is_saved`].
    Unsaved,
}

/// Why a node's disk is refused as stale. The text is sent to that node and written to both logs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StaleDisk {
    /// The node has another disk than it had before.
    #[error(
        "node {}'s disk is not the one that this cluster knows: it is disk {found:016x}, \
         known is disk {:016x} since its start {}; it may have forgotten votes and acknowledged \
         writes, and must not take part; give it its own data directory back; if that is lost for \
         good, start it on an empty one with --replaces-disk {:016x}",
        node.get(), known.disk, known.count, known.disk
    )]
    OtherDisk {
        /// The node.
        node: NodeId,
        /// The node's last known start.
        known: Start,
        /// Id of the disk that the node has now.
        found: u64,
    },
    /// The node's disk is in an older state than it was before.
    #[error(
        "node {}'s disk is an old copy of the one that this cluster knows: it says that this \
         is start {found}, and knows nothing of start {} ({:016x}) that was met here; it may have \
         forgotten votes and acknowledged writes, and must not take part; give it its newest data \
         directory back; if that is lost for good, start it on an empty one with --replaces-disk \
         {:016x}",
        node.get(), known.count, known.nonce, known.disk
    )]
    OldCopy {
        /// The node.
        node: NodeId,
        /// The node's last known start.
        known: Start,
        /// The number of starts that the disk remembers now.
        found: u64,
    },
}

/// The last known start of each other node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KnownPeers {
    entries: BTreeMap<NodeId, Entry>,
    /// Counts changes.
    version: u64,
    /// The newest version that is durable.
    saved: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Entry {
    start: Start,
    version: u64,
}

impl KnownPeers {
    /// Restores the starts that were saved earlier.
    pub fn new(starts: impl IntoIterator<Item = (NodeId, Start)>) -> Self {
        let entry = |(node, start)| (node, Entry { start, version: 0 });
        Self { entries: starts.into_iter().map(entry).collect(), version: 0, saved: 0 }
    }

    /// Checks a hello of `node`, whose disk remembers `start_history`, and records its start.
    ///
    /// # Errors
    /// The node must be refused.
    pub fn check(
        &mut self,
        node: NodeId,
        start_history: &StartHistory,
    ) -> Result<Verdict, StaleDisk> {
        let start = start_history.last();
        match self.entries.get(&node) {
            Some(entry) if entry.start == start => {
                let is_saved = entry.version <= self.saved;
                return Ok(if is_saved { Verdict::Known } else { Verdict::Unsaved });
            }
            Some(entry) => start_history.check(node, entry.start)?,
            None => {}
        }
        self.version += 1;
        self.entries.insert(node, Entry { start, version: self.version });
        Ok(Verdict::Unsaved)
    }

    /// Counts a change of what the caller persists together with the starts. Hellos of `node` are
    /// [`Verdict::Unsaved`] until that is durable.
    pub fn amend(&mut self, node: NodeId) {
        self.version += 1;
        if let Some(entry) = self.entries.get_mut(&node) {
            entry.version = self.version;
        }
    }

    /// The last known start of every node, for the caller to persist.
    pub fn starts(&self) -> impl Iterator<Item = (NodeId, Start)> {
        self.entries.iter().map(|(&node, entry)| (node, entry.start))
    }

    /// The last known start of a node.
    pub fn last_start(&self, node: NodeId) -> Option<Start> {
        self.entries.get(&node).map(|entry| entry.start)
    }

    /// Number of changes so far.
    pub const fn version(&self) -> u64 {
        self.version
    }

    /// Whether everything is durable.
    pub const fn is_saved(&self) -> bool {
        self.saved == self.version
    }

    /// Records that the result of [`Self::starts`] at `version` is durable.
    pub fn saved(&mut self, version: u64) {
        self.saved = self.saved.max(version.min(self.version));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODE: NodeId = NodeId::new(2);

    /// Disk 7 with starts that drew these numbers.
    fn start_history(nonces: &[u64]) -> StartHistory {
        StartHistory::from_parts(7, vec![], nonces.len() as u64, nonces.to_vec())
            .expect("plausible")
    }

    /// The newest of these starts of node 2 is known, durably.
    fn peers_knowing(start_history: &StartHistory) -> KnownPeers {
        KnownPeers::new([(NODE, start_history.last())])
    }

    #[test]
    fn a_start_is_known_once_it_is_saved() {
        let mut peers = KnownPeers::default();
        let first = StartHistory::new(7, vec![], 1);
        assert_eq!(peers.check(NODE, &first), Ok(Verdict::Unsaved));
        assert_eq!(
            peers.check(NODE, &first),
            Ok(Verdict::Unsaved),
            "another link of the same start"
        );
        let version = peers.version();
        assert_eq!(peers.check(NodeId::new(3), &first), Ok(Verdict::Unsaved));
        peers.saved(version);
        assert_eq!(peers.check(NODE, &first), Ok(Verdict::Known));
        assert_eq!(peers.check(NodeId::new(3), &first), Ok(Verdict::Unsaved), "written later");
        assert!(!peers.is_saved());
        peers.saved(peers.version());
        assert!(peers.is_saved());
        assert_eq!(KnownPeers::new(peers.starts()).check(NODE, &first), Ok(Verdict::Known));
    }

    #[test]
    fn later_starts_are_accepted_however_many_were_missed() {
        for missed in [0, 1, 5, STARTS_MAX - 2] {
            let mut later = StartHistory::new(7, vec![], 0);
            let mut peers = peers_knowing(&later);
            for nonce in 0..=missed {
                later.start(nonce as u64 + 100);
            }
            assert_eq!(peers.check(NODE, &later), Ok(Verdict::Unsaved), "{missed}");
            assert_eq!(peers.last_start(NODE), Some(later.last()));
        }
    }

    #[test]
    fn an_empty_disk_is_refused() {
        let known = start_history(&[1, 2]);
        let mut peers = peers_knowing(&known);
        let wiped = StartHistory::new(8, vec![], 3);
        let refusal = StaleDisk::OtherDisk { node: NODE, known: known.last(), found: 8 };
        assert_eq!(peers.check(NODE, &wiped), Err(refusal));
        let text = refusal.to_string();
        assert!(text.starts_with("node 2's disk is not the one that this cluster knows"), "{text}");
        assert_eq!(peers.last_start(NODE), Some(known.last()), "the refused start is not recorded");
        assert_eq!(peers.check(NODE, &known), Ok(Verdict::Known), "its own disk is back");
    }

    /// A new disk is accepted in place of the one that it names, and of no other. From then on the
    /// old one is refused.
    #[test]
    fn a_lost_disk_is_replaced_once() {
        let known = start_history(&[1, 2]);
        let mut peers = peers_knowing(&known);
        assert!(peers.check(NODE, &StartHistory::new(8, vec![6], 3)).is_err());
        let mut new = StartHistory::new(8, vec![7], 3);
        assert_eq!(peers.check(NODE, &new), Ok(Verdict::Unsaved));
        assert!(matches!(peers.check(NODE, &known), Err(StaleDisk::OtherDisk { .. })));
        let copy = new.clone();
        new.start(4);
        assert_eq!(peers.check(NODE, &new), Ok(Verdict::Unsaved));
        assert!(matches!(peers.check(NODE, &copy), Err(StaleDisk::OldCopy { .. })));
        // A third disk replaces the second, which is then refused as well.
        assert_eq!(peers.check(NODE, &StartHistory::new(9, vec![8], 5)), Ok(Verdict::Unsaved));
        assert!(matches!(peers.check(NODE, &new), Err(StaleDisk::OtherDisk { .. })));
        // A peer that has never seen the second disk still knows the first.
        let both = StartHistory::new(9, vec![7, 8], 5);
        assert_eq!(peers_knowing(&known).check(NODE, &both), Ok(Verdict::Unsaved));
        assert_eq!(peers_knowing(&new).check(NODE, &both), Ok(Verdict::Unsaved));
    }

    /// However often an old copy is started, it never gets the start that the peer knows.
    #[test]
    fn an_old_copy_never_catches_up() {
        let mut peers = peers_knowing(&start_history(&[1, 2, 3]));
        let mut copy = start_history(&[1]);
        for nonce in 10..2000 {
            let known = Start { disk: 7, count: 3, nonce: 3 };
            let found = copy.count();
            let refusal = StaleDisk::OldCopy { node: NODE, known, found };
            assert_eq!(peers.check(NODE, &copy), Err(refusal));
            copy.start(nonce);
        }
    }

    #[test]
    fn starts_alone_do_not_show_a_copy_that_has_all_of_them() {
        let mut copy = start_history(&[1, 2]);
        let mut peers = peers_knowing(&copy);
        copy.start(9);
        assert_eq!(peers.check(NODE, &copy), Ok(Verdict::Unsaved));
    }

    #[test]
    fn implausible_parts_are_refused() {
        let cases: [(u64, usize); 4] = [(0, 0), (5, 0), (1, 2), (1 << 40, STARTS_MAX + 1)];
        for (count, nonces) in cases {
            assert_eq!(
                StartHistory::from_parts(7, vec![], count, vec![0; nonces]),
                None,
                "{count} {nonces}"
            );
        }
        assert!(StartHistory::from_parts(7, vec![], u64::MAX, vec![0; STARTS_MAX]).is_some());
    }

    /// The rule exists to prevent what this bug does.
    #[cfg(feature = "planted")]
    #[test]
    fn a_planted_bug_lets_amnesiacs_in() {
        crate::planted::plant(Some(Bug::AmnesiacAdmitted));
        let result =
            peers_knowing(&start_history(&[1, 2])).check(NODE, &StartHistory::new(8, vec![], 3));
        crate::planted::plant(None);
        assert_eq!(result, Ok(Verdict::Unsaved));
    }
}
