//! Draws the plan for keys that cross the size limits.

use super::{Plan, Profile};

impl Profile {
    /// The profile that gives a seed everything else.
    pub(crate) fn without_limits(self) -> Self {
        if self == Self::Limits { Self::TransactionMoves } else { self }
    }
}

impl Plan {
    /// Adds growing keys, if the profile has them.
    #[must_use]
    pub fn with_limits(mut self, profile: Profile) -> Self {
        self.has_growing_keys = profile == Profile::Limits;
        if self.has_growing_keys {
            self.disk.segment_bytes = self.disk.segment_bytes.max(256 << 10);
            // The other clients expect no refusals.
            self.load.value_bytes_max = self.load.value_bytes_max.min(300);
        }
        self
    }

    /// Whether all size limits are divided by 512.
    pub(crate) fn has_tiny_limits(&self) -> bool {
        self.has_growing_keys || self.pipelines.is_some_and(|plan| plan.has_tiny_limits)
    }
}
