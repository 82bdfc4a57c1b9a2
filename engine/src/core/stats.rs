//! Fills in the numbers of [`CoreStats`] and [`GroupStatus`].

use std::collections::BTreeMap;

use coracle_control::{CoreLoad, ShardLoad};
use coracle_raft::{GroupId, LogIndex};

use crate::Database;
use crate::api::stats::{CoreStats, DatabaseStats, GroupStatus, ShardKeys};
use crate::core::Core;
use crate::core::space::log_release;
use crate::store::Totals;

use crate::snapshot::consistency_state::Standing;

impl Core {
    /// The counters and gauges of this core.
    pub fn stats(&self) -> CoreStats {
        let ctx = &self.ctx;
        let shards = ctx.memos.stats.get(&ctx.groups, || self.shard_stats());
        CoreStats {
            groups: shards.groups,
            leaders: shards.leaders,
            leaderless: shards.leaderless,
            placed: shards.placed,
            keys: shards.keys,
            keys_led: shards.keys_led,
            sessions: shards.sessions,
            receipt_bytes: shards.receipt_bytes,
            session_bytes: shards.session_bytes,
            transactions_prepared: ctx.groups.totals().prepared as u64,
            transactions_decided: shards.transactions_decided,
            keys_with_expiry: shards.keys_with_expiry,
            keys_led_with_expiry: shards.keys_led_with_expiry,
            keys_expired: shards.keys_expired,
            memory_bytes: ctx.memory_bytes(),
            value_cache_bytes: ctx.cache.bytes() as u64,
            live_bytes: log_release::live_bytes(ctx),
            memory_budget_bytes: ctx.config.memory_budget_bytes as u64,
            uncommitted_bytes: ctx.inflight_bytes() as u64,
            proposals_open: shards.proposals_open,
            reads_open: ctx.groups.reads_open() as u64,
            forwards_open: self.forwards.len() as u64,
            parked: self.parked.len() as u64,
            blocked_clients: self.blocking.blocked() as u64,
            committed: ctx.tally.committed,
            applied: ctx.tally.applied,
            applied_offset: shards.applied_offset,
            reads_served: ctx.tally.reads_served,
            lost_proposals: ctx.tally.lost_proposals,
            uncertain: ctx.tally.uncertain,
            failed_loads: ctx.tally.failed_loads,
            checks: ctx.tally.checks,
            diverged: shards.diverged,
            recalling: shards.recalling,
            undecided: shards.undecided,
            snapshot_buckets_spared: ctx.tally.buckets_spared,
            values_repaired: ctx.tally.values_repaired,
            repairs_open: self.value_repairs.len() as u64,
            fetches_open: self.entry_repairs.len() as u64,
            large_commands: ctx.tally.large_commands,
            lookups: ctx.tally.lookups,
            redelivery: self.holds.counts(),
            ..ctx.counters
        }
    }

    /// The sums over the shards here.
    fn shard_stats(&self) -> CoreStats {
        let (ctx, mut sum) = (&self.ctx, CoreStats::default());
        for group in ctx.groups.shards() {
            let (leader, leads) = (ctx.current_leader(group.id), u64::from(group.leads()));
            let (keys, expiring) = (group.store.keys(), group.store.totals().expiring as u64);
            sum.groups += 1;
            sum.leaders += leads;
            sum.leaderless += u64::from(leader.is_none());
            sum.placed +=
                u64::from(leader.is_some_and(|it| ctx.config.map.is_placed(group.id, it)));
            sum.keys += keys;
            sum.keys_led += leads * keys;
            let has_tables = group.store.totals().tables > 0;
            for bucket in group.store.buckets().iter().take_while(|_| has_tables) {
                sum.sessions += bucket.sessions().len() as u64;
                sum.session_bytes += bucket.sessions().bytes() as u64;
                sum.receipt_bytes += bucket.tables().receipts.bytes() as u64;
                sum.transactions_decided += bucket.transactions().decided().len() as u64;
            }
            sum.keys_with_expiry += expiring;
            sum.keys_led_with_expiry += leads * expiring;
            sum.keys_expired += group.store.totals().expired;
            sum.proposals_open += group.pending_proposals() as u64;
            sum.applied_offset += group.applied().get();
            sum.diverged += u64::from(group.checks.standing() == Standing::Diverged);
            sum.undecided += u64::from(group.checks.standing() == Standing::Undecided);
            sum.recalling += u64::from(!group.raft.remembers());
        }
        sum
    }

    /// The work of this core and of its replicas. The driver adds the times.
    pub fn load(&self) -> CoreLoad {
        let (mut load, shards) = (CoreLoad::default(), self.ctx.groups.shards());
        load.commands = self.ctx.counters.commands;
        load.shards = shards.map(|group| (group.id.get(), group.load())).collect();
        load.shards.retain(|_, load| *load != ShardLoad::default());
        load
    }

    /// The keys of the databases of either kind that are in use here.
    pub fn keys_by_database(&self) -> BTreeMap<Database, DatabaseStats> {
        let (mut all, mut first) = (BTreeMap::<_, DatabaseStats>::new(), None);
        for group in self.ctx.groups.shards() {
            let leads = u64::from(group.leads());
            let add = |sum: &mut DatabaseStats, totals: Totals| {
                let (keys, expiring) = (totals.keys as u64, totals.expiring as u64);
                sum.keys += keys;
                sum.keys_with_expiry += expiring;
                sum.keys_led += leads * keys;
                sum.keys_led_with_expiry += leads * expiring;
            };
            // Each tick asks, and most clusters have only database 0.
            if group.store.totals().databases == 0 {
                add(first.get_or_insert_default(), *group.store.totals());
                continue;
            }
            for (database, totals) in group.store.totals_by_database() {
                match database {
                    Database::FIRST => add(first.get_or_insert_default(), totals),
                    other => add(all.entry(other).or_default(), totals),
                }
            }
        }
        all.extend(first.map(|first| (Database::FIRST, first)));
        all
    }

    /// The keys in each replica of a shard here.
    pub fn keys_by_shard(&self) -> impl Iterator<Item = ShardKeys> {
        self.ctx.groups.shards().map(|group| {
            let (raft, store) = (&group.raft, &group.store);
            let committed = match group.leads_in() {
                None => LogIndex::default(),
                Some(term) if raft.term_of(raft.commit()) == Some(term) => raft.commit(),
                // A new leader does not know yet which entries its predecessor has committed.
                Some(_) => raft.last_index(),
            };
            // A transaction is acknowledged before all its shards have the outcome.
            let buckets = store.buckets().iter().take_while(|_| store.totals().prepared > 0);
            let locked = buckets.map(|it| it.transactions()).flat_map(|it| {
                let prepared = it.prepared().values().map(|it| it.index);
                prepared.chain(it.staged().values().map(|it| it.index))
            });
            let settled = locked.map(LogIndex::prev).fold(group.settled(), Ord::min);
            let all = store.totals_by_database();
            let databases =
                all.iter().map(|(&number, it)| (number, it.keys as u64, it.expiring as u64));
            ShardKeys { shard: group.id, committed, settled, databases: databases.collect() }
        })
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
