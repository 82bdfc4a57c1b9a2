//! Draws the plan for disks that clients fill.

use super::{Plan, Profile};
use crate::rng::Rng;

impl Profile {
    /// The profile that gives a seed everything else.
    pub(crate) fn without_full_disks(self, seed: u64) -> Self {
        let bases = [Self::SoloPipelines, Self::CalmPipelines];
        if self == Self::Full { *Rng::new(seed, "full disks").pick(&bases) } else { self }
    }
}

impl Plan {
    /// Adds the phase in which the disks fill up, if the profile has it.
    #[must_use]
    pub fn with_full_disks(mut self, profile: Profile) -> Self {
        self.has_full_disks = profile == Profile::Full;
        if self.has_full_disks {
            // The allowance for the growth of a checkpoint must cover its whole blocks.
            self.disk.scale_down = 32;
        }
        self
    }
}
