//! Draws the plan for large commands.

use super::{Plan, Profile};
use crate::rng::Rng;

impl Profile {
    /// The profile that gives a seed everything but its small steps.
    pub(crate) fn without_small_steps(self, seed: u64) -> Self {
        if self != Self::Large {
            return self;
        }
        let (collections, backups) = (Self::CollectionMoves, Self::BackupMoves);
        let some = [collections, collections, collections, backups, backups, Self::QueueMoves];
        let others = [Self::TransactionMoves, Self::Pipelines, Self::CalmPipelines];
        *Rng::new(seed, "large").pick(&[&some[..], &others].concat())
    }
}

impl Plan {
    /// Shrinks the steps, if the profile does.
    #[must_use]
    pub const fn with_small_steps(mut self, profile: Profile) -> Self {
        self.has_small_steps = matches!(profile, Profile::Large);
        self
    }
}
