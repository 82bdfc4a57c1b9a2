//! The plan for collections. Only the profiles with collections draw it.

use std::fmt;

use super::{Plan, Profile};
use crate::rng::Rng;

/// Parameters of a run whose transactions are on collections.
#[derive(Clone, Copy, Debug)]
pub struct CollectionPlan {
    /// Size above which a leader does not send a collection to a coordinator on another node.
    pub fetch_bytes: Option<usize>,
}

impl Plan {
    /// Lets the clients with transactions use collections, if the profile has them.
    #[must_use]
    pub fn with_collections(mut self, profile: Profile) -> Self {
        if !profile.has_collections() {
            return self;
        }
        let mut rng = Rng::new(self.seed, "collections");
        let fetch_bytes = *rng.pick(&[None, None, Some(0), Some(150)]);
        self.collections = Some(CollectionPlan { fetch_bytes });
        self
    }

    /// Whether a node without a replica of a collection may refuse to coordinate a command on it.
    pub(crate) fn has_remote_collections(&self) -> bool {
        self.collections.is_some_and(|plan| plan.fetch_bytes.is_some())
    }
}

impl fmt::Display for CollectionPlan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("collections")?;
        self.fetch_bytes.iter().try_for_each(|bytes| write!(f, ", sent up to {bytes} bytes"))
    }
}
