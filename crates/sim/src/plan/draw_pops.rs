//! Draws the plan for clients that pop with default settings.

use super::{MS, Plan, Profile};
use crate::queue::Micros;
use crate::rng::Rng;

impl Profile {
    /// The profile that gives a seed everything else.
    pub(crate) fn without_pops(self, seed: u64) -> Self {
        let bases = [
            Self::Moves,
            Self::Leases,
            Self::TransactionMoves,
            Self::Network,
            Self::Clocks,
            Self::Large,
            Self::Cores,
            Self::Sole,
        ];
        if self == Self::Pops { *Rng::new(seed, "pops").pick(&bases) } else { self }
    }
}

impl Plan {
    /// Adds such clients, if the profile has them.
    #[must_use]
    pub fn with_pops(mut self, profile: Profile) -> Self {
        self.has_pops = profile == Profile::Pops;
        if self.has_pops {
            self.load.flush = 0.0;
        }
        self
    }

    /// The time between two looks at holds. With the short one, partitions outlast the patience of
    /// leaders.
    pub(crate) const fn look_period(&self) -> Micros {
        if self.has_pops && self.seed.is_multiple_of(2) { 100 * MS } else { self.tick }
    }
}
