//! Runs the lease for a node: gives it the clock, the layout and the messages, and publishes its
//! results to all cores.

use std::sync::atomic::Ordering;

use coracle_engine::{ClusterMap, Core, CoreAddr, Document, FeatureLevel, PeerMessage};
use coracle_raft::{GroupId, NodeId};
use coracle_setup::config::Config;

use super::Copies;
use super::frame::Frame;
use super::lease::{Groups, Lease, Versions};
use crate::clock::boot_ms;
use crate::mutex::lock;

/// The state of the lease on the core that would hold the controller.
pub(crate) struct Keeper {
    lease: Lease,
    /// As the layout wants them, and the present voters of the controller.
    groups: Groups,
    /// What `groups` was made of.
    basis: Option<(u64, Vec<NodeId>)>,
    is_in_touch: bool,
    /// A message has changed what [`Self::renew`] would find.
    has_news: bool,
    /// Those for the asks of this turn.
    answers: Vec<(CoreAddr, PeerMessage)>,
}

impl Keeper {
    pub(crate) fn new(core: &Core, config: &Config) -> Self {
        let (values, me) = (config.values(), core.config().addr.node);
        let election_ms = u64::from(values.raft_election_ticks) * u64::from(values.raft_tick_ms);
        Self {
            lease: Lease::new(me, &nodes(&core.config().map), 2 * election_ms, boot_ms()),
            groups: Groups::new(),
            basis: None,
            is_in_touch: false,
            has_news: false,
            answers: Vec::new(),
        }
    }

    /// Takes a message if it concerns the lease. Returns whether it does.
    pub(crate) fn receive(
        &mut self,
        from: CoreAddr,
        message: &PeerMessage,
        copies: &Copies,
    ) -> bool {
        let Some(frame) = Frame::decode(message) else { return false };
        let (before, now_ms) = (self.lease.report_of(from.node), boot_ms());
        match frame {
            Frame::Ask(ask) => {
                let answer = self.lease.answer(from.node, &ask, now_ms);
                let frame = answer.map(|answer| Frame::Answer(answer, copies.pause.encode()));
                self.answers.extend(frame.map(|frame| (from, frame.encode())));
            }
            Frame::Answer(answer, pause) => {
                if self.lease.answered(from.node, &answer, now_ms) {
                    copies.pause.catch_up(&pause);
                    self.has_news |= copies.current_until_ms() <= now_ms;
                }
            }
        }
        self.has_news |= self.lease.report_of(from.node) != before;
        true
    }

    pub(crate) fn take_answers(&mut self) -> impl Iterator<Item = (CoreAddr, PeerMessage)> {
        self.answers.drain(..)
    }

    pub(crate) const fn has_news(&self) -> bool {
        self.has_news
    }

    /// Publishes the lease, and returns the ask for the other nodes if one is due. Called at each
    /// tick, and for news.
    pub(crate) fn renew(
        &mut self,
        core: &Core,
        copies: &Copies,
        is_tick: bool,
    ) -> Option<PeerMessage> {
        let (map, now_ms) = (&core.config().map, boot_ms());
        self.follow(core);
        self.lease.update(copies.used(), now_ms);
        // Nodes of a lower level give no grants.
        let is_needed = map.level() >= FeatureLevel::V8 && map.nodes().len() > 1;
        let (until_ms, held) = match is_needed {
            true => (self.lease.current_until_ms(&self.groups), self.lease.held(&self.groups)),
            false if self.lease.is_starting() => (0, used_by_reached(core)),
            false => (u64::MAX, used_by_reached(core)),
        };
        copies.current_until_ms.store(until_ms, Ordering::Release);
        *lock(&copies.held) = held;
        let is_in_touch = self.lease.is_in_touch(&self.groups, now_ms);
        copies.contacts.fetch_add((is_in_touch && !self.is_in_touch).into(), Ordering::Relaxed);
        (self.is_in_touch, self.has_news) = (is_in_touch, false);
        self.lease.ask(is_tick && until_ms <= now_ms, now_ms).map(|ask| Frame::Ask(ask).encode())
    }

    /// The cores that keep the leases of the other nodes.
    pub(crate) fn others(core: &Core) -> impl Iterator<Item = CoreAddr> {
        let (map, me) = (&core.config().map, core.config().addr.node);
        let others = map.nodes().iter().filter(move |node| node.id != me);
        others.map(move |node| map.replica_at(map.controller(), node.id))
    }

    fn follow(&mut self, core: &Core) {
        let map = &core.config().map;
        // A cluster that grows must not depend on nodes that do not vote yet.
        let basis = (map.number(), core.voters(map.controller()));
        if self.basis.as_ref() == Some(&basis) {
            return;
        }
        let wanted = (0..=map.shard_count()).map(|id| map.replicas(GroupId::new(id)).collect());
        let sorted = |mut members: Vec<NodeId>| {
            members.sort_unstable();
            members
        };
        let all = wanted.chain([basis.1.clone()]).filter(|members: &Vec<_>| !members.is_empty());
        self.groups = all.map(sorted).collect();
        self.lease.follow(&nodes(map));
        self.basis = Some(basis);
    }
}

/// What holds without leases. The broadcast of a pause has waited for the same nodes.
fn used_by_reached(core: &Core) -> Versions {
    let lowest = |it| core.document_versions(it).into_iter().map(|(_, used)| used).min();
    let [users, settings, libraries] = Document::ALL.map(|it| lowest(it).unwrap_or(0));
    Versions([users, settings, libraries, u64::MAX])
}

fn nodes(map: &ClusterMap) -> Vec<NodeId> {
    map.nodes().iter().map(|node| node.id).collect()
}
