//! Fills in the numbers of [`CoreStats`] and [`GroupStatus`].

use coracle_raft::GroupId;

use crate::api::stats::{CoreStats, GroupStatus};
use crate::core::Core;
use crate::group::Group;
use crate::snapshot::judgement::Standing;

impl Core {
    /// Counters and levels.
    pub fn stats(&self) -> CoreStats {
        let ctx = &self.ctx;
        let count = |f: &dyn Fn(&Group) -> u64| ctx.groups.shards().map(f).sum();
        CoreStats {
            groups: count(&|_| 1),
            leaders: count(&|group| u64::from(group.leads())),
            leaderless: count(&|group| u64::from(ctx.current_leader(group.id).is_none())),
            placed: count(&|group| {
                let preferred = ctx.config.map.preferred_leader(group.id);
                u64::from(ctx.current_leader(group.id) == Some(preferred))
            }),
            keys: self.keys_hosted(),
            keys_led: self.keys_led(),
            keys_with_expiry: count(&|group| group.store.keys_with_expiry()),
            keys_led_with_expiry: count(&|group| {
                if group.leads() { group.store.keys_with_expiry() } else { 0 }
            }),
            keys_expired: count(&|group| group.store.totals().expired),
            memory_bytes: ctx.memory_bytes(),
            value_cache_bytes: ctx.cache.bytes() as u64,
            live_bytes: ctx.live_bytes(),
            memory_budget_bytes: ctx.config.memory_budget_bytes as u64,
            uncommitted_bytes: ctx.tally.inflight_bytes as u64,
            proposals_open: count(&|group| group.pending_proposals() as u64),
            reads_open: ctx.groups.reads_open() as u64,
            forwards_open: self.forwards.len() as u64,
            parked: self.parked.len() as u64,
            committed: ctx.tally.committed,
            applied: ctx.tally.applied,
            applied_offset: count(&|group| group.applied().get()),
            reads_served: ctx.tally.reads_served,
            lost_proposals: ctx.tally.lost_proposals,
            uncertain: ctx.tally.uncertain,
            failed_loads: ctx.tally.failed_loads,
            checks: ctx.tally.checks,
            diverged: count(&|group| u64::from(group.checks.standing() == Standing::Diverged)),
            recalling: count(&|group| u64::from(!group.raft.remembers())),
            undecided: count(&|group| u64::from(group.checks.standing() == Standing::Undecided)),
            snapshot_buckets_spared: ctx.tally.buckets_spared,
            values_repaired: ctx.tally.values_repaired,
            repairs_open: self.value_repairs.len() as u64,
            fetches_open: self.entry_repairs.len() as u64,
            ..ctx.counters
        }
    }

    /// Status of one replica; `None` if there is none here.
    pub fn group_status(&self, group: GroupId) -> Option<GroupStatus> {
        let group = self.ctx.groups.get(group)?;
        Some(GroupStatus {
            group: group.id,
            role: group.raft.role(),
            term: group.raft.term(),
            leader: group.raft.leader(),
            commit: group.raft.commit(),
            applied: group.applied(),
            last: group.raft.last_index(),
            base: group.raft.base().index,
            keys: group.store.keys(),
            bytes: group.store.totals().data as u64,
            log_clock: group.store.clock().log,
            proposals_open: group.pending_proposals() as u64,
            reads_open: group.reads_open() as u64,
        })
    }
}
