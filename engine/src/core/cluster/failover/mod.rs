//! Which nodes are fit for clients, and which of them Sentinels name as masters
//! (`docs/internals/sentinel.md`).
//!
//! The core that would hold the controller does this for its node. It sends its [`Report`] to each
//! node, when it changes and once per period. Nothing is stored.

mod api;
mod masters;
mod nodes;

use coracle_raft::NodeId;

use self::nodes::{Nodes, bit_of, patience, period, silence};
use crate::core::context::Context;
use crate::core::control::message::{Control, send_control};
use crate::core::control::report::{Appointment, Contact, Report};
use crate::planted::{Bug, planted};
use crate::{CoreAddr, FailoverInput, FailoverView, Master};

/// A core that has not run for this long was paused. The longest tick is 1 s.
const PAUSE_MS: u64 = 1500;
/// Ticks in which a former master answers its pops under way, before clients learn of the next.
const HANDOVER_TICKS: u64 = 4;

#[derive(Debug, Default)]
pub(in crate::core) struct Failover {
    /// Without it, this core takes no part.
    input: Option<FailoverInput>,
    nodes: Nodes,
    /// The last report that was sent to all.
    told: Report,
    /// The last tick at which this node lacked no leaders.
    served_at: u64,
    /// The last tick at which it had no appointment to make.
    settled_at: u64,
    /// Before this tick it may have missed an appointment, because it was paused or cut off.
    informed_from: u64,
    /// The tick at which the last handover ends.
    handed_over_at: u64,
    /// The boot clock at the last update.
    updated_ms: Option<u64>,
    view: FailoverView,
}

impl Failover {
    pub(super) fn on_report(&mut self, ctx: &mut Context, from: NodeId, report: Report) {
        let peer = self.nodes.peers.get(&from);
        if peer.and_then(|it| it.report.as_ref()) != Some(&report) {
            self.nodes.learn(&report.masters);
            let peer = self.nodes.peers.entry(from).or_default();
            (peer.databases, peer.report) = (report.databases, Some(report));
            ctx.outgoing.rare().has_failover_news = true;
            self.update(ctx);
        }
    }

    /// Called when a link that was up has ended. After a crash, the next master is thus appointed
    /// within a round trip.
    pub(super) fn link_lost(&mut self, ctx: &mut Context, to: CoreAddr) {
        if let Some(peer) = self.nodes.peers.get_mut(&to.node)
            && to == ctx.controller_at(to.node)
        {
            (peer.report, peer.has_timed_out) = (None, silence(ctx, to.node) > period(ctx));
            self.update(ctx);
        }
    }

    /// Sends the report to a core, if that takes part. Called for each new link too.
    pub(in crate::core) fn tell(&self, ctx: &mut Context, to: CoreAddr) {
        if self.input.is_some() && to == ctx.controller_at(to.node) {
            send_control(ctx, to, &Control::Failover(self.nodes.own.clone()));
        }
    }

    /// Whether a node says that it does not hear this one: their link works in one direction.
    pub(in crate::core) fn is_unheard_by(&self, ctx: &Context, node: NodeId) -> bool {
        let report = self.nodes.peers.get(&node).and_then(|it| it.report.as_ref());
        report.is_some_and(|it| it.contact(ctx.config.addr.node) == Contact::Silent)
    }

    /// Whether some other node, which this one hears, says that it hears a node.
    pub(super) fn is_heard_by_others(&self, ctx: &Context, node: NodeId) -> bool {
        let mut others = self.nodes.reports(ctx).filter(|it| it.0 != ctx.config.addr.node);
        others.any(|(_, report)| report.contact(node) >= Contact::Heard)
    }

    fn tell_all(&mut self, ctx: &mut Context) {
        self.told = self.nodes.own.clone();
        ctx.controller_cores().into_iter().for_each(|to| self.tell(ctx, to));
    }

    fn update(&mut self, ctx: &mut Context) {
        let Some(input) = &self.input else { return };
        let (nodes, now_ms) = (&mut self.nodes, ctx.clocks.boot_ms());
        nodes.observe(ctx);
        let loses_split = nodes.loses_split(ctx);
        nodes.own.databases = match loses_split {
            // Both sides must judge by what was known before, and so must a node that restarts.
            Some(_) => nodes.databases(),
            None => input.databases.iter().fold(0, |all, &it| all | bit_of(it)),
        };
        let is_cut_off = nodes.own.reach == 0 || loses_split == Some(true);
        let lacks_leaders = is_cut_off || nodes.is_outreached(ctx);
        if !lacks_leaders {
            self.served_at = ctx.ticks;
        }
        nodes.own.is_partitioned = ctx.ticks - self.served_at > patience(ctx);
        let was_paused = self.updated_ms.replace(now_ms).is_some_and(|it| now_ms > it + PAUSE_MS);
        // When a silence ends, old reports arrive first.
        if was_paused || loses_split == Some(true) || (is_cut_off && nodes.own.is_partitioned) {
            self.informed_from = ctx.ticks + period(ctx);
        }
        let guesses = planted(Bug::OldMasterNamed);
        if guesses && nodes.own.masters.is_empty() {
            nodes.own.masters.push(Appointment { epoch: 1, node: ctx.config.map.nodes()[0].id });
        }
        let is_informed = (!is_cut_off && ctx.ticks >= self.informed_from) || guesses;
        self.fill_vacancies(ctx, is_informed);
        if self.nodes.own != self.told {
            ctx.outgoing.rare().has_failover_news = true;
            self.tell_all(ctx);
        }
        let mut masters = self.view.masters.iter().zip(&self.nodes.own.masters);
        if masters.any(|(old, new)| old.node != new.node && self.nodes.hears(ctx, old.node)) {
            self.handed_over_at = ctx.ticks + HANDOVER_TICKS;
        }
        let view =
            self.view_now(ctx, lacks_leaders, is_informed && ctx.ticks >= self.handed_over_at);
        if view != self.view {
            ctx.outgoing.rare().has_failover_news = true;
        }
        self.view = view;
    }

    fn fill_vacancies(&mut self, ctx: &Context, is_informed: bool) {
        let vacancies = self.nodes.vacancies(ctx);
        if vacancies.is_empty() || !is_informed {
            self.settled_at = ctx.ticks;
        } else if self.nodes.knows_enough(ctx) || ctx.ticks - self.settled_at > patience(ctx) {
            vacancies.into_iter().for_each(|name| _ = self.nodes.appoint(ctx, name));
        }
    }

    fn view_now(&self, ctx: &Context, lacks_leaders: bool, may_name: bool) -> FailoverView {
        let nodes = &self.nodes;
        let master = |&Appointment { epoch, node }| Master {
            node,
            epoch,
            is_confirmed: may_name && nodes.confirms(ctx, node),
        };
        FailoverView {
            lacks_leaders,
            is_partitioned: nodes.own.is_partitioned,
            fit: nodes.with(ctx, |it| it == Contact::Fit),
            ended: nodes.with(ctx, |it| it == Contact::Ended),
            masters: nodes.own.masters.iter().map(master).collect(),
        }
    }
}
