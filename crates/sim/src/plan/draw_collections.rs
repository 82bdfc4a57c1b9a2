//! Draws the plan for collections.

use super::{CollectionPlan, Plan, Profile};
use crate::rng::Rng;

impl Plan {
    /// Lets the clients with transactions use collections, if the profile has them.
    #[must_use]
    pub fn with_collections(mut self, profile: Profile) -> Self {
        if !profile.has_collections() {
            return self;
        }
        let mut rng = Rng::new(self.seed, "collections");
        let fetch_bytes = *rng.pick(&[None, None, Some(0), Some(150)]);
        let (are_queues, have_field_times) = (profile.has_queues(), false);
        self.collections = Some(CollectionPlan { fetch_bytes, are_queues, have_field_times });
        self
    }
}
