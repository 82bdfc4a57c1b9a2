//! Leader leases: the settings and clocks of nodes, and the safety checks (thesis §6.4.1).
//!
//! A history shows a lease that lasts too long only if a client reads in just that moment. So the
//! leaders are inspected directly, including paused ones.

use coracle_engine::{Core, CoreAddr, CoreConfig, LEASE_DRIFT_PERCENT, PROMISE_MS, PeerMessage};
use coracle_raft::{Body, GroupId, Role, Term};

use crate::event::Step;
use crate::plan::{Fault, LeasePlan, MS, Plan, Profile};
use crate::queue::Micros;
use crate::rng::Rng;
use crate::world::World;

/// The lease settings of one process.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LeaseSetup {
    pub(crate) is_on: bool,
    is_impatient: bool,
    /// The value of its boot clock at the beginning of the run.
    pub(crate) boot_offset_ms: u64,
    ended_at: Micros,
}

impl LeaseSetup {
    pub(crate) const fn configure(self, config: &mut CoreConfig) {
        config.has_leases = self.is_on;
        if self.is_impatient {
            (config.election_timeout_ticks, config.heartbeat_ticks) = (6, 2);
        }
    }

    pub(crate) const fn end(&mut self, now: Micros) {
        self.ended_at = now;
    }
}

impl Plan {
    /// Turns leases on, if that is the profile.
    #[must_use]
    pub fn with_leases(mut self, profile: Profile) -> Self {
        let mut rng = Rng::new(self.seed, "leases");
        let is_optional = matches!(
            profile,
            Profile::TransactionMoves
                | Profile::CollectionMoves
                | Profile::QueueMoves
                | Profile::Replicas
        );
        if profile != Profile::Leases && !(is_optional && rng.chance(0.2)) {
            return self;
        }
        let most = LEASE_DRIFT_PERCENT * 10_000;
        self.drift_ppm = *rng.pick(&[1000, most, most]);
        let threats = [Fault::Pause, Fault::SlowNet, Fault::OneWay, Fault::Churn, Fault::CrashLoop];
        self.faults.extend([Fault::Nap, *rng.pick(&threats)]);
        if let Some(changes) = &mut self.changes {
            // Moves end terms, and with them leases.
            changes.every *= *rng.pick(&[1, 5]);
        }
        self.leases = Some(LeasePlan {
            share: *rng.pick(&[1.0, 1.0, 0.7]),
            impatience: *rng.pick(&[0.0, 0.5, 1.0]),
        });
        self
    }
}

impl World {
    /// Draws the settings and the clock of a node that starts.
    pub(crate) fn set_up_leases(&mut self, node: usize) {
        let Some(plan) = self.plan.leases else { return };
        let (state, rng) = (&mut self.nodes[node], &mut self.rng);
        if state.leases.is_none() {
            // Clocks at the limits are the ones that matter.
            state.drift_ppm = self.plan.drift_ppm.cast_signed() * *rng.pick(&[-1, 0, 1]);
        }
        // A real node that has had leases waits so long before it starts without them.
        let is_bound = |last: LeaseSetup| last.is_on && self.now < last.ended_at + PROMISE_MS * MS;
        state.leases = Some(LeaseSetup {
            is_on: state.leases.is_some_and(is_bound) || rng.chance(plan.share),
            is_impatient: rng.chance(plan.impatience),
            boot_offset_ms: rng.below(1 << 32),
            ended_at: self.now,
        });
    }

    /// Checks the lease invariants after a turn of `host`, which sends `sends`.
    pub(crate) fn check_leases(&self, host: usize, sends: &[(CoreAddr, PeerMessage)]) -> Step {
        if self.plan.leases.is_none() {
            return Ok(());
        }
        if let Some(core) = &self.hosts[host].core {
            self.check_elections(core, self.nodes[self.node_of(host)].boot(self.now), sends)?;
        }
        for leader in self.cores_with_clocks() {
            let mut led = leader.0.rafts().filter(|(_, raft)| raft.role() == Role::Leader);
            led.try_for_each(|(group, raft)| self.check_lease(leader, group, raft.term()))?;
        }
        Ok(())
    }

    /// Checks the starts of elections, because few are over before the old leader hears of them.
    fn check_elections(&self, core: &Core, now: u64, sends: &[(CoreAddr, PeerMessage)]) -> Step {
        let at = core.config().addr;
        for (group, raft) in core.rafts() {
            if raft.role() == Role::PreCandidate && core.is_bound(group, now) {
                let text = format!("{at} campaigns in {group} against its promise");
                return Err(self.failure("a promise is kept", text));
            }
        }
        for (to, sent) in sends {
            if let PeerMessage::Raft { group, message } = sent
                && matches!(message.body, Body::TimeoutNow)
                && core.has_lease(*group, now)
            {
                let text = format!("{at} tells {to} to campaign in {group}, and keeps its lease");
                return Err(self.failure("a transfer ends the lease", text));
            }
        }
        Ok(())
    }

    /// Compares a leader with the other replicas of its group.
    fn check_lease(&self, (leader, now): (&Core, u64), group: GroupId, term: Term) -> Step {
        let at = leader.config().addr;
        for (core, its_now) in self.cores_with_clocks() {
            let (other, Some(raft)) = (core.config().addr, core.raft(group)) else { continue };
            if raft.role() == Role::Leader && raft.term() > term && leader.has_lease(group, now) {
                let text = format!("{at} has a lease for {group} in {term}, but {other} leads");
                return Err(self.failure("a lease ends before the next leader", text));
            }
            let is_free = raft.remembers() && !core.is_bound(group, its_now);
            if is_free && leader.relies_on(other.node, group, now) {
                let text = format!("{at} relies on {other} in {group}, which is free to vote");
                return Err(self.failure("a promise outlasts its lease", text));
            }
        }
        Ok(())
    }

    /// The running cores that have their own disks, and what their boot clocks show.
    fn cores_with_clocks(&self) -> impl Iterator<Item = (&Core, u64)> {
        self.hosts.iter().enumerate().filter_map(|(host, state)| {
            let node = &self.nodes[self.node_of(host)];
            Some((state.core.as_ref().filter(|_| !node.amnesiac)?, node.boot(self.now)))
        })
    }
}
