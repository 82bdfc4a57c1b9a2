//! Draws the plan for commands that wait for each other.

use coracle_engine::Database;

use super::{MS, Plan, Profile, SECOND, WaitPlan};
use crate::queue::Micros;
use crate::rng::Rng;

impl Profile {
    /// The profile that gives a seed its cluster, its faults and its key sets.
    pub(crate) fn without_waits(self, seed: u64) -> Self {
        let bases = [Self::TransactionMoves, Self::CollectionMoves];
        if self == Self::Waits { *Rng::new(seed, "waiting").pick(&bases) } else { self }
    }
}

impl Plan {
    /// Adds listers, and a choice of all else that makes commands wait, if the profile has them.
    #[must_use]
    pub fn with_waits(mut self, profile: Profile) -> Self {
        if profile != Profile::Waits {
            return self;
        }
        let mut rng = Rng::new(self.seed, "waits");
        if rng.chance(0.4) {
            self = self.with_colocation(Profile::Colocated);
        }
        if rng.chance(0.4) {
            self = self.with_backups(Profile::BackupMoves);
        }
        (self.has_small_steps, self.has_walks) = (rng.chance(0.5), rng.chance(0.3));
        self.collections.iter_mut().for_each(|plan| plan.have_field_times = true);
        // It would remove the tokens.
        self.load.flush = *rng.pick(&[0.0, 0.0, 0.0, 0.03]);
        self.leave_time_to_spare();
        let is_calm = rng.chance(0.5);
        if is_calm {
            self.make_calm();
            (self.drift_ppm, self.leases) = (0, None);
            self.transactions.iter_mut().for_each(|plan| plan.threatened = 0.0);
        }
        if let Some(changes) = &mut self.changes {
            (changes.has_upgrade, changes.lull) = (false, None);
            if is_calm {
                (changes.early_spares, changes.grows_at) = (0, Some(Micros::MAX));
            }
        }
        // No key set has these. With three shards and nine buckets, 142 is in two shards.
        let mut database = |numbers: &[u8]| Database::numbered(*rng.pick(numbers));
        let databases = database(&[1, 1, 1, 142]).zip(database(&[2, 2, 100]));
        let (token_database, hash_database) = databases.expect("they exist");
        self.waits = Some(WaitPlan {
            clients: rng.between(3, 6) as u32,
            think: *rng.pick(&[10, 25, 60]) * MS,
            tokens: *rng.pick(&[1, 1, 2, 5]),
            token_database,
            hash_database,
            // With small steps most commands are large, and a core runs one of those at a time.
            wait_max: if self.has_small_steps { 8 } else { 2 } * SECOND,
            is_calm,
            are_evicted: !rng.chance(0.7),
        });
        self
    }

    /// A long wait must mean that something hangs, and not that the cluster is behind its load.
    /// Clients stay until that shows.
    fn leave_time_to_spare(&mut self) {
        (self.disk.hiccups, self.load.timeout) = (0.0, 12 * SECOND);
        (self.net.delay.1, self.disk.latency.1) =
            (self.net.delay.1.min(MS / 2), self.disk.latency.1.min(MS));
        // With a tiny budget for the log, backpressure delays every batch by 50 ms.
        (self.disk.log_segments, self.disk.scale_down) = (40, 32);
        self.disk.checkpoint_bytes = self.disk.checkpoint_bytes.max(256 << 10);
        if let Some(plan) = &mut self.transactions {
            (plan.clients, plan.sessions) = (plan.clients.min(3), plan.sessions.min(1));
            (plan.script_time, plan.think) =
                (plan.script_time.min(MS / 2), plan.think.max(15 * MS));
        }
        self.backups.iter_mut().for_each(|plan| (plan.clients, plan.every) = (1, 200 * MS));
    }
}
