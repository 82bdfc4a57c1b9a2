//! The plan for reconfiguration. It is drawn from a random stream of its own, so the rest of a plan
//! is the same with and without changes.

use std::fmt;

use coracle_control::FeatureLevel;

use super::{Fault, MS, Plan, Profile};
use crate::queue::Micros;
use crate::rng::Rng;

/// Parameters of the operators' configuration changes.
#[derive(Clone, Debug)]
pub struct ChangePlan {
    /// Nodes that may join the founders.
    pub spares: u32,
    /// Number of spares that register as soon as they can.
    pub early_spares: u32,
    /// Mean time between two changes, outside of storms.
    pub every: Micros,
    /// The fewest replicas that a group may be given.
    pub replicas_min: usize,
    /// Operators name sets, by `join` and `leave`.
    pub has_manual_sets: bool,
    /// Operators turn the auto policy on and off.
    pub has_policy: bool,
    /// Operators change the replication factor, and return to computed sets.
    pub has_factors: bool,
    /// The founders begin with the last release.
    pub has_upgrade: bool,
    /// The index of a node that takes long to save configurations, and so leads by old ones.
    pub laggard: Option<usize>,
    /// Clients work and rest in turns of this length, so that groups become quiescent.
    pub lull: Option<Micros>,
    /// Share of the steps of moves that a fault follows at once.
    pub aimed_faults: f64,
    /// If given, operators only add all spares, from this time on.
    pub grows_at: Option<Micros>,
}

impl Plan {
    /// Lets the cluster change: always in [`Profile::Moves`], and in most other runs with faults.
    #[must_use]
    pub fn with_changes(mut self, profile: Profile) -> Self {
        let mut rng = Rng::new(self.seed, "changes");
        let needs_controller =
            profile.is_condensed() || profile.has_sessions() || profile.has_transactions();
        if profile == Profile::Calm || (rng.chance(0.25) && !needs_controller) {
            return self;
        }
        if rng.chance(0.15) {
            self.faults.push(Fault::Destroy);
        }
        let has = |kinds: &[Fault]| kinds.iter().any(|kind| self.faults.contains(kind));
        let needs_copies =
            self.hits_victim() || has(&[Fault::OldValue, Fault::LostEntry, Fault::Stray]);
        let spares = rng.between(1, if self.nodes > 3 { 2 } else { 4 }) as u32;
        let mut changes = ChangePlan {
            spares,
            early_spares: rng.between(1, spares.into()) as u32,
            every: *rng.pick(&[100, 250, 600]) * MS,
            replicas_min: if !needs_copies && rng.chance(0.7) { 1 } else { 3 },
            has_manual_sets: rng.chance(0.6),
            has_policy: rng.chance(0.25),
            has_factors: profile == Profile::Replicas,
            has_upgrade: rng.chance(if has(&[Fault::Wipe]) { 0.25 } else { 0.1 }),
            laggard: rng.chance(0.4).then(|| rng.below((self.nodes + 1).into()) as usize),
            aimed_faults: *rng.pick(&[0.0, 0.03, 0.1]),
            grows_at: None,
            lull: rng.chance(0.4).then(|| rng.between(500, 3000) * MS),
        };
        if changes.has_factors {
            // Spares take much of a short run to come, so most clusters begin large.
            self.nodes = self.nodes.max(*rng.pick(&[3, 5, 5, 5, 6, 7]));
            changes.spares = if self.nodes == 3 { 3 } else { 1 };
            changes.every = changes.every.min(250 * MS);
            (changes.early_spares, changes.replicas_min) = (changes.spares, 3);
        }
        if changes.replicas_min == 1 && !changes.has_upgrade && rng.chance(0.2) {
            (self.nodes, self.victim) = (1, 0);
        } else if !changes.has_upgrade && rng.chance(0.3) {
            self.victim = self.nodes;
        }
        if profile.is_condensed() {
            self.condense(&mut rng);
        }
        Self { changes: Some(changes), ..self }
    }

    /// The founders and the spares.
    pub fn all_nodes(&self) -> u32 {
        self.nodes + self.changes.as_ref().map_or(0, |changes| changes.spares)
    }

    /// The feature level of a node at its first start.
    pub(crate) fn first_level(&self, node: u32) -> FeatureLevel {
        let has_upgrade = self.changes.as_ref().is_some_and(|changes| changes.has_upgrade);
        if has_upgrade && node < self.nodes { FeatureLevel::OLDEST } else { FeatureLevel::NEWEST }
    }

    /// Whether clients rest at this time.
    pub(crate) fn is_lull(&self, now: Micros) -> bool {
        let lull = self.changes.as_ref().and_then(|changes| changes.lull);
        now < self.faulty && lull.is_some_and(|length| now / length % 2 == 1)
    }

    /// Condenses a run: fewer commands, which are most of its cost, and more of all else per
    /// second.
    fn condense(&mut self, rng: &mut Rng) {
        self.load.clients = self.load.clients / 4 + 1;
        self.load.think = self.load.think / 2 + 25 * MS;
        let (value_bytes, segment_bytes) =
            *rng.pick(&[(90, 64 << 10), (300, 128 << 10), (300, 128 << 10), (6000, 512 << 10)]);
        self.load.value_bytes_max = self.load.value_bytes_max.min(value_bytes);
        self.disk.segment_bytes = self.disk.segment_bytes.min(segment_bytes);
        self.disk.log_segments = self.disk.log_segments.min(rng.between(4, 12));
        self.disk.checkpoint_bytes /= 4;
        self.disk.checkpoint_period /= 2;
        // What follows the loss of a disk takes long, so it has to come early.
        let losses =
            [Fault::Wipe, Fault::OldCopy].into_iter().filter(|it| self.faults.contains(it));
        self.faults.extend(losses.collect::<Vec<_>>().repeat(3));
        self.haste = 3;
        self.fault_every = self.fault_every / 4 + 200 * MS;
    }
}

impl fmt::Display for ChangePlan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} spares, changes every {} ms", self.spares, self.every / MS)?;
        let traits = [
            (self.replicas_min < 3, "small sets"),
            (self.has_manual_sets, "manual sets"),
            (self.has_policy, "auto policy"),
            (self.has_factors, "replication factors"),
            (self.has_upgrade, "upgrade"),
            (self.lull.is_some(), "lulls"),
            (self.grows_at.is_some() && self.early_spares > 0, "growth"),
        ];
        traits.iter().filter(|(is_on, _)| *is_on).try_for_each(|(_, name)| write!(f, ", {name}"))
    }
}
