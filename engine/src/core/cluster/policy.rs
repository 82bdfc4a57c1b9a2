//! Runs the auto policy on the controller's leader: measures the silence of each node, and keeps
//! the decisions for the log.

use std::collections::BTreeMap;
use std::time::Duration;

use coracle_control::{ALIVE_SECONDS, Configuration, Decision, NodeState, Policy};
use coracle_raft::NodeId;

use crate::core::cluster::failover::Failover;
use crate::core::context::Context;
use crate::planted::{Bug, planted};
use crate::sorted::SortedMap;

/// The seconds of silence of each node that is not heard: the policy's timeout, or the least that
/// counts as not alive.
type Silences = BTreeMap<u32, u32>;

/// The volatile state of the policy. The next leader begins anew: before it led, it may have been
/// the one that was cut off.
#[derive(Debug, Default)]
pub(super) struct PolicyState {
    /// When each node was last known to run, by the boot clock.
    alive_at: SortedMap<NodeId, u64>,
    /// The last decision, behind the number of its configuration and its silences. Trying all
    /// remedies takes too long to be repeated in every interval.
    last: Option<((u64, Silences), Option<Decision>)>,
    /// The text of the change that is being stored.
    proposed: Option<String>,
}

impl PolicyState {
    /// Called in each tick in which this core does not lead the controller.
    pub(super) fn pause(&mut self) {
        self.alive_at.clear();
        self.last = None;
    }

    /// The next configuration that the policy wants.
    pub(super) fn decide(
        &mut self,
        ctx: &mut Context,
        failover: &Failover,
    ) -> Option<Configuration> {
        let map = &ctx.config.map;
        let silent_ms = self.measure(ctx, failover);
        let Policy::Auto { timeout_seconds } = map.configuration().policy else { return None };
        // The shortest timeout leaves no silence that is neither alive nor failed.
        if timeout_seconds <= ALIVE_SECONDS
            && silent_ms.iter().any(|it| it.1 < u64::from(ALIVE_SECONDS) * 1000)
        {
            return None;
        }
        let seconds = |ms| {
            if ms >= u64::from(timeout_seconds) * 1000 { timeout_seconds } else { ALIVE_SECONDS }
        };
        let inputs = (
            map.number(),
            silent_ms.into_iter().map(|(id, ms)| (id, seconds(ms))).collect::<Silences>(),
        );
        if self.last.as_ref().is_none_or(|last| last.0 != inputs) {
            let silence = |id| Duration::from_secs(inputs.1.get(&id).map_or(0, |&it| it.into()));
            let decision = map.configuration().decide(&silence).map(|it| guard_founding(ctx, it));
            if self.last.as_ref().is_none_or(|last| last.1 != decision) {
                ctx.outgoing.rare().policy_decision =
                    decision.as_ref().filter(|it| it.next.is_none()).map(|it| it.text.clone());
            }
            self.last = Some((inputs, decision));
        }
        let Decision { next, text, .. } = self.last.as_ref()?.1.as_ref()?;
        self.proposed = next.is_some().then(|| text.clone());
        next.clone()
    }

    /// Takes the outcome of any command of the controller's leader. A change whose outcome is not
    /// known may have been stored.
    pub(super) fn answered(&mut self, ctx: &mut Context, may_be_stored: bool) {
        if let Some(text) = self.proposed.take().filter(|_| may_be_stored) {
            ctx.outgoing.rare().policy_decision = Some(text);
        }
    }

    /// For how long each node has been silent, of those that no node hears now.
    fn measure(&mut self, ctx: &Context, failover: &Failover) -> Vec<(u32, u64)> {
        let (map, now) = (&ctx.config.map, ctx.clocks.boot_ms());
        let patience = 2 * u64::from(ctx.config.leads_interval_ticks);
        self.alive_at.retain(|&node, _| map.node(node).is_some());
        let mut silent = Vec::new();
        for node in map.nodes().iter().map(|node| node.id) {
            let link = ctx.peers.link(ctx.controller_at(node));
            let is_heard = link.is_none_or(|link| link.up && ctx.ticks - link.heard <= patience)
                || (failover.is_heard_by_others(ctx, node) && !planted(Bug::PolicyTrustsOneLink));
            let since = self.alive_at.get(&node).copied().filter(|_| !is_heard).unwrap_or(now);
            self.alive_at.insert(node, since);
            silent.extend((!is_heard).then_some((node.get(), now - since)));
        }
        silent
    }
}

/// Replaces a decision by which a single node gets company while it would found a second cluster.
fn guard_founding(ctx: &Context, decision: Decision) -> Decision {
    let nodes = ctx.config.map.configuration().nodes.values();
    let is_single = nodes.filter(|it| it.state == NodeState::Active).count() == 1;
    if !(ctx.config.founds_alone && is_single && decision.next.is_some()) {
        return decision;
    }
    let node = ctx.config.addr.node.get();
    let text = format!("adds no node until node {node} has `allow_founding = false`");
    Decision { next: None, text }
}
