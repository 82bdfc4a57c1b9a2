//! Draws the plan for colocated databases.

use super::{Plan, Profile};
use crate::rng::Rng;

impl Profile {
    /// The profile that gives a seed everything but its databases.
    pub(crate) fn without_colocation(self, seed: u64) -> Self {
        if self != Self::Colocated {
            return self;
        }
        let (strings, queues) = (Self::TransactionMoves, Self::QueueMoves);
        let some = [strings, strings, queues, queues, Self::CollectionMoves, Self::BackupMoves];
        let others = [Self::Pipelines, Self::Pipelines, Self::CalmPipelines, Self::Large];
        *Rng::new(seed, "colocated").pick(&[&some[..], &others].concat())
    }
}

impl Plan {
    /// Puts most key sets into colocated databases, if the profile does.
    #[must_use]
    pub fn with_colocation(mut self, profile: Profile) -> Self {
        self.has_colocation = profile == Profile::Colocated;
        // With a power of two, no database would have two buckets, or two shards.
        if self.has_colocation && Rng::new(self.seed, "split").chance(0.6) {
            (self.groups, self.buckets) = (3, 9);
        }
        self
    }
}
