//! Draws the plan for hashes whose fields expire.

use super::{Fault, Plan, Profile};
use crate::rng::Rng;

impl Profile {
    /// The profile that gives a seed everything else.
    pub(crate) fn without_field_times(self, seed: u64) -> Self {
        if self != Self::Fields {
            return self;
        }
        let others =
            [Self::BackupMoves, Self::Large, Self::Colocated, Self::Pipelines, Self::Events];
        *Rng::new(seed, "fields")
            .pick(&[&[Self::CollectionMoves; 3][..], &others, &[Self::Sole]].concat())
    }

    /// The profile that a seed of `whole` draws its clients from, in place of this one.
    pub(crate) fn with_hashes(self, whole: Self) -> Self {
        if whole == Self::Fields { Self::CollectionMoves } else { self }
    }
}

impl Plan {
    /// Makes all collections such hashes, and sets wall clocks, if the profile has them.
    #[must_use]
    pub fn with_field_times(mut self, profile: Profile) -> Self {
        if let Some(plan) = self.collections.as_mut().filter(|_| profile == Profile::Fields) {
            plan.have_field_times = true;
            self.faults.extend([Fault::ClockJump; 2]);
        }
        self
    }
}
