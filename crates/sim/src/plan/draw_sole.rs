//! Draws the plan for sole replicas, which commit eagerly.

use super::{Fault, MS, Plan, Profile};
use crate::rng::Rng;

impl Profile {
    /// The profile that gives a seed everything else.
    pub(crate) fn without_sole_replicas(self, seed: u64) -> Self {
        let others = [
            Self::SessionMoves,
            Self::TransactionMoves,
            Self::CollectionMoves,
            Self::QueueMoves,
            Self::BackupMoves,
            Self::Events,
            Self::Scripts,
            Self::Colocated,
            Self::Moves,
        ];
        let bases = [&[Self::SoloPipelines; 3][..], &others].concat();
        if self == Self::Sole { *Rng::new(seed, "sole").pick(&bases) } else { self }
    }
}

impl Plan {
    /// Begins with one node that often loses power, if the profile has that.
    #[must_use]
    pub fn with_sole_replicas(mut self, profile: Profile) -> Self {
        if profile != Profile::Sole {
            return self;
        }
        let mut rng = Rng::new(self.seed, "sole replicas");
        if self.nodes > 1 || self.pipelines.is_none() {
            self.cores = rng.between(1, 2) as u16;
            self.make_solo(&mut rng);
        }
        self.faults.extend([Fault::PowerLoss, Fault::DeathAtIo]);
        // Clients must often meet entries that are not durable.
        self.disk.latency.1 = *rng.pick(&[2, 10, 30]) * MS;
        if self.disk.latency.1 > 2 * MS {
            // A hiccup multiplies it, beyond the time that a run has to recover.
            self.disk.hiccups = 0.0;
        }
        self.pipelines.iter_mut().for_each(|plan| (plan.is_steady, plan.is_calm) = (false, false));
        self.sessions.iter_mut().for_each(|plan| plan.is_steady = false);
        if let Some(changes) = &mut self.changes {
            let grows = rng.chance(0.4);
            (changes.spares, changes.early_spares) = if grows { (2, 2) } else { (1, 0) };
            changes.grows_at = Some(rng.between(0, self.faulty * 2 / 3));
            (changes.every, changes.laggard, changes.lull) = (100 * MS, None, None);
        }
        self
    }
}
