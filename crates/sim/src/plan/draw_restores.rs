//! Draws the plan for restored volumes.

use super::{Plan, Profile};

impl Profile {
    /// The profile that gives a seed everything else.
    pub(crate) fn without_restores(self) -> Self {
        if self == Self::Restores { Self::Moves } else { self }
    }
}

impl Plan {
    /// Adds restores, if the profile has them. A fifth of those runs mix numbers of cores.
    #[must_use]
    pub fn with_restores(mut self, profile: Profile) -> Self {
        self.has_restores = profile == Profile::Restores;
        let is_mixed = self.has_restores && self.seed.is_multiple_of(5);
        if is_mixed { self.with_core_counts(Profile::Cores) } else { self }
    }
}
