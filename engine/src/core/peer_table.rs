//! The state of the other cores as this one sees it: links, feature levels, liveness, and the
//! last known leader of each group.

use ahash::RandomState;
use coracle_raft::{GroupId, NodeId, Term};
use hashbrown::HashMap;

use crate::{CoreAddr, CoreConfig, DiskSpace, FeatureLevel, UpgradeConsent};

/// The last known leader of a group.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct LeaderHint {
    /// The newest term heard of.
    pub(super) term: Term,
    /// Its leader; kept when it is lost, so that clients are shown every slot all the time.
    pub(super) last: Option<NodeId>,
    /// The tick in which the leader was last confirmed.
    pub(super) told_at: u64,
}

/// The state of the link to another core.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Link {
    /// A message has arrived since the link was made or lost.
    pub(super) up: bool,
    /// The tick of its last message.
    pub(super) heard: u64,
    /// The number of times that the link has broken.
    pub(super) losses: u32,
    /// The feature level of its version, which it announces with each new link.
    pub(super) level: Option<FeatureLevel>,
    /// Its last reported disk space level, and the tick of the report.
    pub(super) space: (DiskSpace, u64),
    /// The tick in which it last answered a ping.
    pub(super) pong: Option<u64>,
    /// Its last word about an upgrade on this link, and the tick of that.
    pub(super) consent: Option<(UpgradeConsent, u64)>,
}

/// The links of a core, and its leader hints.
pub(super) struct PeerTable {
    links: HashMap<CoreAddr, Link, RandomState>,
    /// Indexed by group id.
    hints: Vec<LeaderHint>,
    /// The peer cores that answer pings.
    answering: Vec<CoreAddr>,
}

impl PeerTable {
    /// All links are down, and no leader is known.
    pub(super) fn new(config: &CoreConfig, hasher: RandomState) -> Self {
        let mut links = HashMap::with_hasher(hasher);
        let others = config.map.cores().filter(|&other| other != config.addr);
        links.extend(others.map(|other| (other, Link::default())));
        // The shards and the controller.
        let hints = vec![LeaderHint::default(); config.map.shard_count() as usize + 1];
        Self { links, hints, answering: Vec::new() }
    }

    /// The seeded hasher of this core.
    pub(super) fn hasher(&self) -> &RandomState {
        self.links.hasher()
    }

    /// `None` for a core that is not in the cluster.
    #[inline]
    pub(super) fn link(&self, addr: CoreAddr) -> Option<&Link> {
        self.links.get(&addr)
    }

    pub(super) fn links(&self) -> impl Iterator<Item = (&CoreAddr, &Link)> {
        self.links.iter()
    }

    /// Whether the link to a core is up.
    #[inline]
    pub(super) fn is_linked(&self, addr: CoreAddr) -> bool {
        self.link(addr).is_some_and(|link| link.up)
    }

    /// The feature level that a core has announced last, if it has had a link.
    pub(super) fn level(&self, addr: CoreAddr) -> Option<FeatureLevel> {
        self.link(addr)?.level
    }

    /// Adds a core with this state, unless it is known.
    pub(super) fn add(&mut self, addr: CoreAddr, link: Link) {
        self.links.entry(addr).or_insert(link);
    }

    pub(super) fn remove(&mut self, addr: CoreAddr) {
        self.links.remove(&addr);
    }

    /// Records a message from a core. Returns [`Link::losses`], or `None` if the core is unknown.
    #[inline]
    pub(super) fn note_message(&mut self, from: CoreAddr, tick: u64) -> Option<u32> {
        let link = self.links.get_mut(&from)?;
        (link.up, link.heard) = (true, tick);
        Some(link.losses)
    }

    /// Records that a link broke. Returns false if the core is unknown.
    pub(super) fn note_loss(&mut self, addr: CoreAddr) -> bool {
        let Some(link) = self.links.get_mut(&addr) else { return false };
        (link.up, link.pong, link.losses) = (false, None, link.losses.wrapping_add(1));
        link.consent = None;
        true
    }

    pub(super) fn note_level(&mut self, addr: CoreAddr, level: FeatureLevel) {
        if let Some(link) = self.links.get_mut(&addr) {
            link.level = Some(level);
        }
    }

    pub(super) fn note_space(&mut self, from: CoreAddr, space: DiskSpace, tick: u64) {
        if let Some(link) = self.links.get_mut(&from) {
            link.space = (space, tick);
        }
    }

    pub(super) fn note_consent(&mut self, from: CoreAddr, consent: UpgradeConsent, tick: u64) {
        if let Some(link) = self.links.get_mut(&from) {
            link.consent = Some((consent, tick));
        }
    }

    pub(super) fn note_pong(&mut self, from: CoreAddr, tick: u64) {
        if let Some(link) = self.links.get_mut(&from) {
            link.pong = Some(tick);
        }
    }

    /// Counts as answering those of `cores` whose last pong is from tick `since` or later. Returns
    /// whether that changes the set.
    pub(super) fn update_answering(&mut self, cores: &[CoreAddr], since: u64) -> bool {
        let answers = |to: &&CoreAddr| self.links[*to].pong.is_some_and(|at| at >= since);
        let answering: Vec<_> = cores.iter().filter(answers).copied().collect();
        let has_changed = answering != self.answering;
        self.answering = answering;
        has_changed
    }

    /// The result of the last [`PeerTable::update_answering`] for a core.
    pub(super) fn is_answering(&self, at: CoreAddr) -> bool {
        self.answering.contains(&at)
    }

    /// Panics if the cluster has no such group.
    #[inline]
    pub(super) fn hint(&self, group: GroupId) -> &LeaderHint {
        &self.hints[group.get() as usize]
    }

    /// A group that begins now has not lacked a leader for long.
    pub(super) fn note_birth(&mut self, group: GroupId, now: u64) {
        self.hints[group.get() as usize].told_at = now;
    }

    /// `None` if the cluster has no such group.
    #[inline]
    pub(super) fn checked_hint(&self, group: GroupId) -> Option<&LeaderHint> {
        self.hints.get(group.get() as usize)
    }

    /// Records the leader of a group, unless a later term is known. Returns the term that was known
    /// before.
    pub(super) fn note_leader(
        &mut self,
        group: GroupId,
        term: Term,
        leader: NodeId,
        tick: u64,
    ) -> Term {
        let hint = &mut self.hints[group.get() as usize];
        let known = hint.term;
        if term >= known {
            *hint = LeaderHint { term, last: Some(leader), told_at: tick };
        }
        known
    }
}
