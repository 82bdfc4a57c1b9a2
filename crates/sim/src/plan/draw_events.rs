//! Draws the plan for key events.

use super::{Fault, Plan, Profile};
use crate::rng::Rng;

impl Profile {
    /// The profile that gives a seed everything else.
    pub(crate) fn without_events(self, seed: u64) -> Self {
        let bases = [Self::Moves, Self::TransactionMoves, Self::CollectionMoves, Self::QueueMoves];
        if self == Self::Events { *Rng::new(seed, "events").pick(&bases) } else { self }
    }
}

impl Plan {
    /// Adds listeners, if the profile has them.
    #[must_use]
    pub fn with_events(mut self, profile: Profile) -> Self {
        self.has_events = profile == Profile::Events;
        if self.has_events {
            self.has_small_steps =
                self.transactions.is_some() && Rng::new(self.seed, "noted pieces").chance(0.25);
            // A flush would reset the counters, and a replica with a phantom key has other events.
            self.load.flush = 0.0;
            self.faults.retain(|&fault| fault != Fault::Stray);
            self.faults.push(Fault::Kill);
        }
        self
    }
}
