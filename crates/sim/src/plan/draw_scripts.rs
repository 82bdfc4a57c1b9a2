//! Draws the plan for scripts that find their keys as they go.

use super::{Plan, Profile};
use crate::rng::Rng;

impl Profile {
    /// The profile that gives a seed everything else.
    pub(crate) fn without_walks(self, seed: u64) -> Self {
        if self != Self::Scripts {
            return self;
        }
        let others = [Self::Large, Self::Large, Self::Colocated, Self::CollectionMoves];
        *Rng::new(seed, "walks").pick(&[&[Self::TransactionMoves; 6][..], &others].concat())
    }
}

impl Plan {
    /// Adds such scripts, if the profile has them.
    #[must_use]
    pub fn with_walks(mut self, profile: Profile) -> Self {
        self.has_walks = profile == Profile::Scripts;
        self
    }
}
