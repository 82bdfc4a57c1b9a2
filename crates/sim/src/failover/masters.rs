//! The masters that Sentinels name: a healed cluster agrees on them, and one fault changes each at
//! most once.

use std::sync::Arc;
use std::time::Duration;

use coracle_engine::{FailoverView, Master};
use coracle_raft::{GroupId, NodeId};

use super::MASTERS;
use crate::event::Step;
use crate::lifecycle::Crash;
use crate::plan::{MS, SECOND};
use crate::queue::Micros;
use crate::report::Failure;
use crate::roster::{id_of, index_of};
use crate::world::World;

/// Time limit for an agreement.
const PATIENCE: Micros = 30 * SECOND;

impl World {
    pub(crate) fn expect_stable_masters(&mut self) -> Step {
        if !self.plan.has_redelivery {
            return Ok(());
        }
        // Links end for seconds after a power loss, and each of them would be a second fault.
        if self.crashes_noticed_at > self.now {
            self.run_until(self.crashes_noticed_at)?;
            self.settle()?;
        }
        let configuration = Arc::clone(self.invariants.configuration());
        let listed = configuration.nodes.keys();
        let all: Vec<_> = listed.map(|&id| index_of(NodeId::new(id))).collect();
        let before = self.agreed_masters(&all, &[])?;
        let victim = *self.rng.pick(&all);
        let silence =
            |id| Duration::from_micros(if id == id_of(victim).get() { PATIENCE } else { 0 });
        if configuration.decide(&silence).and_then(|it| it.next).is_some()
            || (0..self.plan.groups).any(|it| self.members(GroupId::new(it)).len() < 3)
        {
            return Ok(());
        }
        let others: Vec<_> = all.iter().copied().filter(|&node| node != victim).collect();
        let mut cuts = Vec::new();
        if self.rng.chance(0.5) {
            self.crash(victim, Crash::Process);
        } else {
            cuts.extend(others.iter().flat_map(|&other| [(victim, other), (other, victim)]));
        }
        self.agreed_masters(&others, &cuts)?;
        self.net.cuts().into_iter().for_each(|(from, to)| self.heal(from, to));
        self.start_node(victim)?;
        let after = self.agreed_masters(&all, &[])?;
        let changes = |old: &Master| u64::from(old.node == id_of(victim));
        if before.iter().zip(&after).any(|(old, new)| new.epoch != old.epoch + changes(old)) {
            let text = format!("a fault of {} has changed {before:?} to {after:?}", id_of(victim));
            return Err(self.failure("masters", text));
        }
        self.counters.masters_replaced += before.iter().map(changes).sum::<u64>();
        self.settle()
    }

    /// Runs until these nodes find each other fit, and no others, and name the same masters.
    fn agreed_masters(
        &mut self,
        nodes: &[usize],
        cuts: &[(usize, usize)],
    ) -> Result<Vec<Master>, Failure> {
        let (end, controller) = (self.now + PATIENCE, GroupId::new(self.plan.groups));
        let is_settled = |view: &FailoverView| {
            !view.lacks_leaders
                && view.fit.iter().copied().map(index_of).eq(nodes.iter().copied())
                && view.masters.iter().filter(|it| it.is_confirmed).count() == MASTERS
        };
        loop {
            let view = |&node| Some(self.core_with(node, controller)?.failover_view());
            let views: Vec<_> = nodes.iter().map(view).collect();
            if let Some(first) = views[0].filter(|it| is_settled(it))
                && views.iter().all(|it| *it == Some(first))
            {
                return Ok(first.masters.clone());
            }
            if self.now > end {
                return Err(self.failure("masters", format!("the nodes disagree: {views:?}")));
            }
            // Again and again, because the end of an earlier partition may still be scheduled.
            cuts.iter().for_each(|&(from, to)| self.net.cut(from, to));
            self.run_until(self.now + 50 * MS)?;
        }
    }
}
