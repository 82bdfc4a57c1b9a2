//! Draws the plan for redelivery and slow nodes.

use super::{Fault, Plan, Profile};
use crate::rng::Rng;

impl Profile {
    /// The profile that gives a seed everything else.
    pub(crate) fn without_failover(self, seed: u64) -> Self {
        let bases = [Self::Moves, Self::Moves, Self::Leases, Self::TransactionMoves];
        if self == Self::Failover { *Rng::new(seed, "failover").pick(&bases) } else { self }
    }
}

impl Plan {
    /// Adds workers and slow nodes, if the profile has them.
    #[must_use]
    pub fn with_failover(mut self, profile: Profile) -> Self {
        self.has_redelivery = profile == Profile::Failover;
        if self.has_redelivery {
            self.load.flush = 0.0;
            self.faults.extend([Fault::Kill, Fault::Stutter, Fault::Stutter]);
        }
        self
    }
}
