//! The reports of all nodes, and what follows from them: who runs, and who is on the wrong side of
//! a partition.

use std::collections::BTreeMap;

use coracle_raft::{GroupId, NodeId};

use crate::core::context::Context;
use crate::core::control::report::{Contact, Report};
use crate::planted::{Bug, planted};
use crate::{Database, Readiness};

/// Ticks in which every node that runs is heard.
pub(super) fn period(ctx: &Context) -> u64 {
    ctx.config.leads_interval_ticks.max(ctx.config.election_timeout_ticks).into()
}

/// Ticks after which silence counts. Within them, all nodes also notice that a leader is gone.
pub(super) fn patience(ctx: &Context) -> u64 {
    4 * period(ctx)
}

/// Ticks since the last message of another node.
pub(super) fn silence(ctx: &Context, node: NodeId) -> u64 {
    ctx.ticks - ctx.peers.link(ctx.controller_at(node)).map_or(0, |link| link.heard)
}

#[derive(Debug, Default)]
pub(super) struct Peer {
    /// The last one on its present link.
    pub(super) report: Option<Report>,
    /// [`Report::databases`] of the last one ever.
    pub(super) databases: u64,
    /// Its link had fallen silent before it ended.
    pub(super) has_timed_out: bool,
}

#[derive(Debug, Default)]
pub(super) struct Nodes {
    pub(super) own: Report,
    pub(super) peers: BTreeMap<NodeId, Peer>,
}

impl Nodes {
    /// Updates this node's contacts.
    pub(super) fn observe(&mut self, ctx: &Context) {
        let (map, me) = (&ctx.config.map, ctx.config.addr.node);
        self.peers.retain(|&node, _| map.node(node).is_some());
        self.own.contacts.clear();
        for node in map.nodes().iter().map(|it| it.id).filter(|&node| node != me) {
            let peer = self.peers.entry(node).or_default();
            let is_linked = ctx.peers.is_linked(ctx.controller_at(node));
            let contact = match &peer.report {
                _ if is_linked && silence(ctx, node) > patience(ctx) => Contact::Silent,
                Some(report) if report.can_be_master() => Contact::Fit,
                Some(_) => Contact::Heard,
                None if peer.has_timed_out => Contact::Silent,
                None => Contact::Ended,
            };
            peer.report.take_if(|_| contact == Contact::Silent);
            self.own.contacts.push((node, contact));
        }
    }

    /// This node and those that it hears.
    pub(super) fn reports(&self, ctx: &Context) -> impl Iterator<Item = (NodeId, &Report)> {
        let peers = self.peers.iter().filter_map(|(&node, it)| Some((node, it.report.as_ref()?)));
        peers.chain([(ctx.config.addr.node, &self.own)])
    }

    /// Whether a node is one of those.
    pub(super) fn hears(&self, ctx: &Context, node: NodeId) -> bool {
        self.reports(ctx).any(|it| it.0 == node)
    }

    /// A node's own word, or else that of those who hear it: one broken link loses no node.
    pub(super) fn contact(&self, ctx: &Context, node: NodeId) -> Contact {
        match self.own.contact(node) {
            _ if node == ctx.config.addr.node && self.own.can_be_master() => Contact::Fit,
            _ if node == ctx.config.addr.node => Contact::Heard,
            direct if direct >= Contact::Heard || planted(Bug::MasterLostWithOneLink) => direct,
            direct => self.reports(ctx).map(|it| it.1.contact(node)).fold(direct, Ord::max),
        }
    }

    /// The nodes with such a [`Self::contact`], by ascending id.
    pub(super) fn with(&self, ctx: &Context, is_wanted: fn(Contact) -> bool) -> Vec<NodeId> {
        let nodes = ctx.config.map.nodes().iter().map(|it| it.id);
        nodes.filter(|&it| is_wanted(self.contact(ctx, it))).collect()
    }

    /// The colocated databases that the clients of any node use.
    pub(super) fn databases(&self) -> u64 {
        self.peers.values().fold(self.own.databases, |all, peer| all | peer.databases)
    }

    /// Whether a ready peer reaches more leaders. That is never so for all nodes.
    pub(super) fn is_outreached(&self, ctx: &Context) -> bool {
        if planted(Bug::AnyMissingLeaderUnfits) {
            return self.own.reach < ctx.config.map.group_count().into();
        }
        let mut ready = self.reports(ctx).filter(|it| it.1.readiness == Readiness::Ready);
        ready.any(|(_, report)| report.reach > self.own.reach)
    }

    /// If silent nodes have the majority of some shard: whether clients are better off with them.
    /// The two sides of a split compute opposite answers, without a message between them.
    pub(super) fn loses_split(&self, ctx: &Context) -> Option<bool> {
        let silent = self.with(ctx, |it| it == Contact::Silent);
        if silent.is_empty() {
            return None;
        }
        let theirs = Some(self.merit(ctx, &silent)).filter(|&(_, shards, _)| shards > 0)?;
        Some(theirs > self.merit(ctx, &self.with(ctx, |it| it >= Contact::Heard)))
    }

    /// Whether these nodes can serve a colocated database in use, how many shards they can serve,
    /// and one of those, to break a tie.
    fn merit(&self, ctx: &Context, side: &[NodeId]) -> (bool, usize, Option<GroupId>) {
        let (map, used) = (&ctx.config.map, self.databases());
        let serves = |shard| {
            let here = map.replicas(shard).filter(|node| side.contains(node));
            2 * here.count() > map.replicas(shard).count()
        };
        let mut databases = Database::colocated().filter(|&it| used & bit_of(it) != 0);
        let shards = || ctx.shards().filter(|&shard| serves(shard));
        let serves_database = databases.any(|it| map.groups_of_database(it).all(serves));
        (serves_database, shards().count(), shards().next())
    }
}

/// The bit of a database in [`Report::databases`]; 0 for a sharded one.
pub(super) fn bit_of(database: Database) -> u64 {
    database.get().checked_sub(Database::COLOCATED.start).map_or(0, |number| 1 << number)
}
