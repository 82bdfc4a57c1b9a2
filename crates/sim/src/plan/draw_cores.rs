//! Draws the plan for nodes with different numbers of cores.

use super::{Fault, Plan, Profile};
use crate::rng::Rng;

const CORES_MAX: u16 = 4;

impl Profile {
    /// The profile that gives a seed everything else.
    pub(crate) fn without_core_counts(self, seed: u64) -> Self {
        let bases = [
            Self::Moves,
            Self::Moves,
            Self::Leases,
            Self::Leases,
            Self::SessionMoves,
            Self::TransactionMoves,
            Self::QueueMoves,
            Self::BackupMoves,
            Self::Failover,
            Self::Events,
            Self::Pipelines,
            Self::Pipelines,
            Self::Scripts,
            Self::Colocated,
        ];
        if self == Self::Cores { *Rng::new(seed, "core counts").pick(&bases) } else { self }
    }
}

impl Plan {
    /// Gives the spares their own numbers of cores, if the profile has that.
    #[must_use]
    pub fn with_core_counts(mut self, profile: Profile) -> Self {
        let Some(changes) = self.changes.as_mut().filter(|_| profile == Profile::Cores) else {
            return self;
        };
        let mut rng = Rng::new(self.seed, "cores of spares");
        changes.spares = changes.spares.clamp(2, 3);
        changes.early_spares = changes.spares;
        self.cores = *rng.pick(&[1, 2, 2, 3, 4]);
        let step = rng.between(1, 3) as u16;
        let count = |spare| (self.cores - 1 + step * spare) % CORES_MAX + 1;
        self.spare_cores = (1..=changes.spares as u16).map(count).collect();
        if self.groups < CORES_MAX.into() {
            self.groups = rng.between(CORES_MAX.into(), 6) as u32;
            self.buckets = (self.groups * rng.between(1, 3) as u32) as u16;
        }
        self.faults.extend([Fault::StalledLinks].repeat(1 + self.faults.len() / 4));
        self
    }

    /// The number of cores of the node with this index.
    pub(crate) fn cores_of(&self, node: usize) -> u16 {
        let spare = node.checked_sub(self.nodes as usize);
        spare.and_then(|at| self.spare_cores.get(at)).copied().unwrap_or(self.cores)
    }
}
