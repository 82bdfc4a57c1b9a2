//! Under contention, the shared batches of all cores take turns (`docs/internals/pipelines.md`).
//!
//! Each first waits for the *turnstile*, an ordinary lock on a fixed name. Its holder meets no
//! other such batch, so it can wait for its keys in all shards at once. It may deadlock with an
//! attempt that locks shard by shard, and then gives up as for a slow shard.

use crate::command::two_phase;
use crate::core::coordinator::attempt::{Attempt, Work};
use crate::core::coordinator::plan::Plan;
use crate::core::coordinator::stages::Stage;
use crate::execute::fetch::Need;
use crate::planted::{Bug, planted};
use crate::{ClusterMap, SlotId};

/// Nothing is written to it. A client that has such a key only waits for the lock.
const TURNSTILE: &[u8] = b"\0coracle turnstile";

impl Attempt {
    pub(super) fn needs_turnstile(&self, work: &mut Work<'_>) -> bool {
        let group = || work.ctx.config.map.group_of_slot(SlotId::of_key(TURNSTILE));
        self.is_shared
            && work.queues.sharing.is_contended(work.ctx.ticks)
            && !work.queues.sharing.is_slow(group())
            && !planted(Bug::TurnstileSkipped)
    }

    /// Only the first prepare in a shard can wait, so the keys there are locked with it.
    pub(super) fn turnstile_plan(&self, map: &ClusterMap) -> Plan<'_> {
        let group_of = |key| map.group_of_slot(SlotId::of_key(key));
        let (group, mut plan) = (group_of(TURNSTILE), Plan::default());
        let keys = self.batch.iter().flat_map(|it| it.task.command.keys());
        keys.filter(|key| group_of(key) == group).for_each(|key| plan.add(key, Need::Metadata));
        // It sorts before most keys, so its bucket decides, and frees it without a further entry.
        plan.add(TURNSTILE, Need::Metadata);
        plan
    }

    /// Keeps plain writes from the keys that the batch is about to fetch.
    pub(super) fn lock_all_at_once(&mut self, work: &mut Work<'_>) {
        let mut plan = self.declared();
        plan.add(TURNSTILE, Need::Metadata);
        let locks = plan.into_shards(&work.ctx.config.map);
        self.stage = Stage::LockingAtOnce;
        for shard in &locks {
            let parts: Vec<_> = shard.keys.iter().map(|key| two_phase::lock(key)).collect();
            self.prepare(two_phase::WAITS, &parts, work);
        }
        self.locks = locks;
    }
}
