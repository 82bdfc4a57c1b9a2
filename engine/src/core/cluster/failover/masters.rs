//! Appoints the masters that Sentinels name.
//!
//! Every node serves all keys, so a wrong master costs a reconnection and no data. That needs no
//! consensus: the fit node with the lowest id appoints, and the highest epoch holds.

use std::cmp::Reverse;

use coracle_raft::NodeId;

use super::nodes::{Nodes, period, silence};
use crate::core::context::Context;
use crate::core::control::report::{Appointment, Contact, Report};
use crate::core::leaders::leadership::succession;
use crate::planted::{Bug, planted};
use crate::{Database, Readiness};

impl Nodes {
    /// Takes the newer appointments of another node.
    pub(super) fn learn(&mut self, theirs: &[Appointment]) {
        let known = &mut self.own.masters;
        known.iter_mut().zip(theirs).for_each(|(own, &their)| *own = their.max(*own));
        known.extend(theirs.iter().skip(known.len()));
    }

    /// The names, by their positions, for which this node has to appoint a master.
    pub(super) fn vacancies(&self, ctx: &Context) -> Vec<usize> {
        let fit = self.with(ctx, |it| it == Contact::Fit);
        if fit.first() != Some(&ctx.config.addr.node) && !appoints_itself() {
            return Vec::new();
        }
        let stays = |name, node| match planted(Bug::MasterReturns) {
            true => self.successor(ctx, name, None) == Some(node),
            false => fit.contains(&node),
        };
        let count = self.reports(ctx).map(|it| it.1.master_count).fold(0, Ord::max);
        let is_vacant =
            |&name: &usize| !self.own.masters.get(name).is_some_and(|it| stays(name, it.node));
        (0..count).filter(is_vacant).collect()
    }

    /// Whether waiting could not improve an appointment. A node that hears no majority may have
    /// lost only its own links, and the best first master may be the last node to start.
    pub(super) fn knows_enough(&self, ctx: &Context) -> bool {
        let heard = || self.own.contacts.iter().filter(|it| it.1 >= Contact::Heard);
        if !self.own.masters.is_empty() {
            return 2 * (heard().count() + 1) > ctx.config.map.nodes().len();
        }
        let is_ready = |it: &Report| it.readiness == Readiness::Ready && it.reach == self.own.reach;
        heard().count() == self.own.contacts.len() && self.reports(ctx).all(|it| is_ready(it.1))
    }

    /// Replaces the master of a name, or appoints that of the next one. Returns false if no other
    /// node is fit.
    pub(super) fn appoint(&mut self, ctx: &Context, name: usize) -> bool {
        let old = self.own.masters.get(name).copied();
        let Some(node) = self.successor(ctx, name, old.map(|it| it.node)) else { return false };
        match self.own.masters.get_mut(name) {
            Some(old) => *old = Appointment { epoch: old.epoch.saturating_add(1), node },
            None => self.own.masters.push(Appointment { epoch: 1, node }),
        }
        true
    }

    /// Whether a master is fit. When its link has just ended, peers that still say so are probably
    /// about to take that back.
    pub(super) fn confirms(&self, ctx: &Context, master: NodeId) -> bool {
        self.contact(ctx, master) == Contact::Fit
            && (self.hears(ctx, master) || silence(ctx, master) > period(ctx))
    }

    /// Names are spread over the nodes. The first goes to the node that will lead database 100,
    /// the second to that of database 101, and so on, which saves their clients a hop. A leader
    /// that follows the clients keeps them: a master moves only when it fails.
    fn successor(&self, ctx: &Context, name: usize, old: Option<NodeId>) -> Option<NodeId> {
        if appoints_itself() && old.is_some() {
            return Some(ctx.config.addr.node);
        }
        let map = &ctx.config.map;
        let shard = map.groups_of_database(Database::colocated().nth(name)?).next()?;
        let rank = |&(node, report): &(NodeId, &Report)| {
            let others = self.own.masters.iter().enumerate().filter(|it| it.0 != name);
            (
                Reverse((report.readiness, report.reach)),
                map.leaving().contains(&node),
                others.filter(|it| it.1.node == node && map.group_count() > 1).count(),
                map.preferred_leader(shard) != node && !map.follows_clients(shard),
                ctx.current_leader(shard) != Some(node),
                map.replicas(shard).all(|it| it != node),
                succession(ctx, shard, node),
            )
        };
        let fit = self.reports(ctx).filter(|it| Some(it.0) != old && it.1.can_be_master());
        fit.min_by_key(rank).map(|(node, _)| node)
    }
}

fn appoints_itself() -> bool {
    planted(Bug::EachNodeSucceeds)
}
