//! Draws the plan for pipelines in connection order.

use super::{Fault, MS, NetPlan, PipelinePlan, Plan, Profile};
use crate::rng::Rng;

/// The faults that a node without any other replica must survive.
const SOLO_FAULTS: &[Fault] = &[
    Fault::CrashLoop,
    Fault::DeathAtIo,
    Fault::Pause,
    Fault::StuckDisk,
    Fault::SlowDisk,
    Fault::FullDisk,
    Fault::WriteError,
    Fault::ReadError,
    Fault::SlowCore,
    Fault::ClockJump,
];

impl Profile {
    /// The profile that gives a seed everything but its pipelines.
    pub(crate) fn without_pipelines(self, seed: u64) -> Self {
        if !self.has_pipelines() {
            return self;
        }
        let (strings, mut rng) = (Self::TransactionMoves, Rng::new(seed, "pipelined"));
        *rng.pick(&[strings, strings, strings, Self::CollectionMoves, Self::QueueMoves])
    }
}

impl Plan {
    /// Adds clients in connection order, if the profile has them.
    #[must_use]
    pub fn with_pipelines(mut self, profile: Profile) -> Self {
        if !profile.has_pipelines() {
            return self;
        }
        let mut rng = Rng::new(self.seed, "pipelines");
        self.make_room_for_pipelines(&mut rng);
        let (is_calm, is_solo) =
            (profile == Profile::CalmPipelines, profile == Profile::SoloPipelines);
        if is_solo || (is_calm && rng.chance(0.2)) {
            self.make_solo(&mut rng);
        }
        if is_calm {
            self.make_calm();
        } else if rng.chance(0.2) {
            self.faults.extend([Fault::ShortMemory; 2]);
        }
        let is_steady = is_calm || rng.chance(if is_solo { 0.75 } else { 0.5 });
        let needs_spare = self.hits_victim();
        if let Some(changes) = self.changes.as_mut().filter(|_| is_steady) {
            (changes.spares, changes.early_spares) = (1, needs_spare.into());
        }
        let has_tiny_limits = self.collections.is_none() && rng.chance(0.2);
        if has_tiny_limits || (is_solo && rng.chance(0.7)) {
            (self.load.value_bytes_max, self.load.long_values) = (2400, 0.8);
        }
        // The writes of all pipelines may become one record, which must fit into a segment.
        self.disk.segment_bytes =
            if self.load.value_bytes_max > 300 { 256 << 10 } else { 128 << 10 };
        // A command on all shards needs a read of each at once, perhaps on one core.
        let fewest = self.groups.max(4) as usize;
        self.pipelines = Some(PipelinePlan {
            clients: rng.between(2, 5) as usize,
            every: *rng.pick(&[150, 250]) * MS,
            wave: *rng.pick(&[5, 20, 50]) * MS,
            threatened: if is_calm {
                0.0
            } else if is_solo {
                0.15
            } else {
                *rng.pick(&[0.1, 0.3, 0.6])
            },
            is_calm,
            is_steady,
            has_back_pressure: rng.chance(0.2),
            has_tiny_limits,
            has_careless_sessions: profile == Profile::SessionPipelines,
            deadline_ticks: rng.pick(&[None, Some(8), Some(20)]).filter(|_| !is_calm),
            waiting_max: rng.pick(&[None, None, None, Some(fewest), Some(16)]).filter(|_| !is_calm),
            batch_bytes: *rng.pick(&[4 << 10, 4 << 10, 32 << 10]),
            awaits_cleanup: rng.chance(0.15),
        });
        self
    }

    /// Gives pipelines more shards to cross, and most of the run's commands.
    fn make_room_for_pipelines(&mut self, rng: &mut Rng) {
        if self.nodes > 3 && rng.chance(0.6) {
            (self.nodes, self.victim) = (3, self.victim.min(3));
        }
        if let Some(changes) = &mut self.changes {
            changes.spares = changes.spares.min(2);
            (changes.early_spares, changes.every) =
                (changes.early_spares.min(2), 2 * changes.every);
        }
        self.cores = rng.between(1, 2) as u16;
        self.groups = self.groups.max(*rng.pick(&[1, 2, 2, 3, 3, 3, 3, 6]));
        self.buckets = self.groups as u16 * rng.between(2, 4) as u16;
        // A flush has a step in each shard, and each can fall anywhere in a pipeline.
        (self.load.flush, self.load.whole) = (0.0, 0.0);
        (self.load.clients, self.load.think) = (1, 150 * MS);
        self.load.value_bytes_max = *rng.pick(&[40, 300, 1200]);
        if let Some(plan) = &mut self.transactions {
            (plan.clients, plan.sessions, plan.think) = (2, plan.sessions.min(1), 150 * MS);
            (plan.script_time, plan.threatened) = (plan.script_time.min(2 * MS), 0.0);
        }
    }

    pub(super) fn make_solo(&mut self, rng: &mut Rng) {
        (self.nodes, self.victim, self.haste) = (1, 0, 20);
        // Each core needs several shards to overlap writes.
        self.groups = self.groups.max(2 * u32::from(self.cores));
        self.buckets = 2 * self.groups as u16;
        self.faults = SOLO_FAULTS.iter().copied().filter(|_| rng.chance(0.2)).collect();
        self.faults.push(*rng.pick(&[Fault::Kill, Fault::PowerLoss]));
        self.start_upgraded();
    }

    pub(super) fn make_calm(&mut self) {
        self.faults.clear();
        self.disk.hiccups = 0.0;
        let (spikes, loss, duplicates, reorder) = (0.0, 0.0, 0.0, 0.0);
        self.net = NetPlan { datagrams: false, spikes, loss, duplicates, reorder, ..self.net };
        self.leases.iter_mut().for_each(|leases| leases.impatience = 0.0);
        if let Some(changes) = &mut self.changes {
            (changes.aimed_faults, changes.laggard) = (0.0, None);
        }
        self.start_upgraded();
    }

    /// Clusters that may have small sets never begin with old nodes.
    const fn start_upgraded(&mut self) {
        if let Some(changes) = &mut self.changes {
            (changes.has_upgrade, changes.replicas_min) = (false, 1);
        }
    }
}
