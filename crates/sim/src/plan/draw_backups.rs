//! Draws the plan for backups.

use super::{BackupPlan, MS, Plan, Profile};
use crate::rng::Rng;

impl Profile {
    /// The profile that gives a seed everything but its backups.
    pub(crate) fn without_backups(self, seed: u64) -> Self {
        let (strings, collections, queues) = match self {
            Self::Backups => (Self::Transactions, Self::Collections, Self::Queues),
            Self::BackupMoves => (Self::TransactionMoves, Self::CollectionMoves, Self::QueueMoves),
            _ => return self,
        };
        *Rng::new(seed, "backed up").pick(&[strings, strings, collections, collections, queues])
    }
}

impl Plan {
    /// Adds clients that make backups, if the profile has them.
    #[must_use]
    pub fn with_backups(mut self, profile: Profile) -> Self {
        if matches!(profile, Profile::Backups | Profile::BackupMoves) {
            let mut rng = Rng::new(self.seed, "backups");
            let (clients, every) = (*rng.pick(&[1, 1, 2]), *rng.pick(&[10, 30, 100]) * MS);
            // A backup can only be wrong about what changes near its cut.
            self.transactions.iter_mut().for_each(|plan| plan.think = plan.think.min(15 * MS));
            self.backups = Some(BackupPlan { clients, every });
        }
        self
    }
}
