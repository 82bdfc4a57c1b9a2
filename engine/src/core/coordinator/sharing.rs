//! What a core has learned about its shared batches (`docs/internals/pipelines.md`).
//!
//! Their commands have nothing to do with each other, so a slow shard or a contended key must not
//! hold up all of them again and again.

use coracle_raft::GroupId;

use crate::sorted::SortedMap;

/// Ticks for which a batch waits for a shard, beyond twice what the last one needed.
const PATIENCE_TICKS: u64 = 4;
/// How long a slow shard or contention is remembered: a second, with the default tick.
const MEMORY_TICKS: u64 = 40;
/// Batches that must succeed to make up for one conflict.
const CONFLICT_COST: u32 = 10;
/// The same with up to so many groups.
const FEW_GROUPS_COST: u32 = 2;
const FEW_GROUPS: u32 = 3;
/// The debt with which the core counts as contended.
const DEBT_MAX: u32 = 2 * CONFLICT_COST;

#[derive(Debug, Default)]
pub(super) struct Sharing {
    /// Shards that were slow, each with the tick from which its commands join again.
    slow: SortedMap<GroupId, u64>,
    /// The longest wait of the last batch.
    waited_ticks: u64,
    /// Successes that are still owed for conflicts.
    debt: u32,
    contended_until: u64,
}

impl Sharing {
    pub(super) fn tick(&mut self, now: u64) {
        self.slow.retain(|_, until| now < *until);
    }

    /// With slow disks or distant nodes all shards are slow, and batches are needed most.
    pub(super) fn patience_ticks(&self) -> u64 {
        (PATIENCE_TICKS + 2 * self.waited_ticks).min(MEMORY_TICKS)
    }

    pub(super) const fn note_wait(&mut self, ticks: u64) {
        self.waited_ticks = ticks;
    }

    pub(super) fn is_slow(&self, group: GroupId) -> bool {
        self.slow.contains_key(&group)
    }

    pub(super) fn note_slow(&mut self, group: GroupId, now: u64) {
        self.slow.insert(group, now + MEMORY_TICKS);
    }

    /// A slow shard has answered, so many ticks after it was given up. A hiccup is soon forgiven.
    pub(super) fn note_late_answer(&mut self, group: GroupId, ticks: u64, now: u64) {
        if let Some(until) = self.slow.get_mut(&group) {
            *until = now + (4 * ticks).min(MEMORY_TICKS);
        }
    }

    pub(super) const fn note_success(&mut self) {
        self.debt = self.debt.saturating_sub(1);
    }

    /// To repeat a batch now and then costs less than a transaction for each of its runs. But with
    /// many groups there are many rivals, and for each conflict several batches have waited.
    pub(super) fn note_conflict(&mut self, group_count: u32, now: u64) {
        let cost = if group_count <= FEW_GROUPS { FEW_GROUPS_COST } else { CONFLICT_COST };
        self.debt = (self.debt + cost).min(DEBT_MAX);
        if self.debt == DEBT_MAX {
            self.contended_until = now + MEMORY_TICKS;
        }
    }

    pub(super) const fn is_contended(&self, now: u64) -> bool {
        now < self.contended_until
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether a core becomes contended if one of so many batches has a conflict.
    fn becomes_contended(group_count: u32, batches: u32) -> bool {
        let mut sharing = Sharing::default();
        for _ in 0..100 {
            (1..batches).for_each(|_| sharing.note_success());
            sharing.note_conflict(group_count, 0);
        }
        sharing.is_contended(0)
    }

    #[test]
    fn two_groups_bear_more_conflicts_than_many() {
        assert!(becomes_contended(2, 2) && !becomes_contended(2, 3));
        assert!(becomes_contended(64, 10) && !becomes_contended(64, 11));
    }
}
