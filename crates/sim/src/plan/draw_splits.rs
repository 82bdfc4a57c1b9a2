//! Draws the plan for clusters that begin with whole groups.

use crate::plan::{Fault, Plan, Profile};
use crate::rng::Rng;

impl Profile {
    /// The profile that gives a seed everything else.
    pub(crate) fn without_splits(self, seed: u64) -> Self {
        let bases = [
            Self::Moves,
            Self::Moves,
            Self::Moves,
            Self::Leases,
            Self::SessionMoves,
            Self::TransactionMoves,
            Self::TransactionMoves,
            Self::CollectionMoves,
            Self::QueueMoves,
            Self::BackupMoves,
            Self::Pipelines,
            Self::Pipelines,
            Self::Large,
            Self::Events,
            Self::Cores,
            Self::Scripts,
            Self::Sole,
            Self::Fields,
            Self::Waits,
            Self::Pops,
        ];
        if self == Self::Splits { *Rng::new(seed, "splits").pick(&bases) } else { self }
    }
}

impl Plan {
    /// Begins with whole groups, if the profile has that and the founders are few enough.
    #[must_use]
    pub fn with_split(mut self, profile: Profile) -> Self {
        let is_possible = profile == Profile::Splits && self.nodes <= 3;
        let Some(changes) = self.changes.as_mut().filter(|_| is_possible) else { return self };
        let mut rng = Rng::new(self.seed, "split");
        changes.has_upgrade = false;
        let aimed = *rng.pick(&[0.0, 0.03, 0.1]);
        if !self.faults.is_empty() {
            changes.aimed_faults = changes.aimed_faults.max(aimed);
        }
        // Some runs stay whole, unless their policy has other plans.
        self.splits_at = Some(rng.between(0, self.faulty * 9 / 8));
        if self.groups <= self.cores.into() {
            self.groups = 2 * u32::from(self.cores) + rng.below(2) as u32;
            self.buckets = 2 * self.groups as u16;
        }
        // Limits on waits rely on the pause.
        self.harms_splits =
            Rng::new(self.seed, "harm of splits").chance(0.5) && self.waits.is_none();
        // The log of a whole group is also the only snapshot of its children, so a lost entry can
        // cost a node its votes in them. That node would be a second victim.
        if self.hits_victim() {
            self.faults.retain(|&it| it != Fault::LostEntry);
        }
        if self.faults.contains(&Fault::Kill) {
            self.faults.push(Fault::PowerLoss);
        }
        self
    }
}
