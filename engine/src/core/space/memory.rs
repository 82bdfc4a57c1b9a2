//! Backpressure when the memory of a node, or that of a follower, is full.
//!
//! The cores of a node spend one [`MemoryBudget`]. Applying an entry never fails, so a full core
//! tells the peer cores, and their leaders refuse growth as if they were full.
//!
//! Workers add data before they can remove a job, and cannot be told from other clients. So their
//! producers are stopped earlier: long lists do not grow into the last part of the budget.
//! That helps only if their backlog is a large part of the data.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU64, AtomicUsize};

use coracle_raft::{GroupId, NodeId};

use crate::command::encoding::CommandView;
use crate::core::Core;
use crate::core::context::Context;
use crate::core::control::message::{Control, send_control};
use crate::core::memory_reports::MemoryLevel;
use crate::core::removed_jobs::RemovedJobs;
use crate::core::space::large_turns::LargeTurns;
use crate::core::space::reserve::reserve_bytes;
use crate::planted::{Bug, planted};
use crate::store::backlog::{Backlog, is_long_list};
use crate::{CoreAddr, SlotId};

/// A core publishes no smaller change, so that most turns write nothing that other CPUs read.
const PUBLISHED_STEP_BYTES: u64 = 16 << 10;
/// A follower counts as full until so many of its reports are missing.
const REPORTS_MISSED_MAX: u64 = 3;
/// The journals of a node take up to one of so many parts of the budget.
const JOURNAL_PARTS: u64 = 32;
/// The reserve applies if the backlog is at least one of so many parts of the budget.
const BACKLOG_PARTS: u64 = 8;
/// Blocked commands may take one of so many parts of the budget, beside what is free.
const BLOCKED_PARTS: u64 = 8;
/// Removed jobs are remembered for so long after a shortage.
const REMOVED_KEPT_MS: u64 = 60_000;

/// The memory for data that the cores of one node share, see [`Core::share_memory`]. Value caches
/// are no part of it.
#[derive(Debug)]
pub struct MemoryBudget {
    capacity_bytes: AtomicU64,
    used_bytes: AtomicU64,
    reserved_bytes: AtomicU64,
    replaying_cores: AtomicU64,
    backlog: [AtomicUsize; 4],
    removed: Arc<RemovedJobs>,
    large: Arc<LargeTurns>,
}

impl MemoryBudget {
    /// An unused budget.
    pub fn new(capacity_bytes: u64) -> Self {
        Self {
            capacity_bytes: AtomicU64::new(capacity_bytes),
            used_bytes: AtomicU64::new(0),
            reserved_bytes: AtomicU64::new(0),
            replaying_cores: AtomicU64::new(0),
            backlog: [const { AtomicUsize::new(0) }; 4],
            removed: Arc::default(),
            large: Arc::new(LargeTurns {
                room_bytes: [u64::MAX; 2].map(AtomicU64::new),
                next_ticket: AtomicU64::new(0),
                served_ticket: AtomicU64::new(0),
            }),
        }
    }

    /// The use from which all cores refuse commands that add data.
    pub fn capacity_bytes(&self) -> u64 {
        self.capacity_bytes.load(Relaxed)
    }

    /// Changes the capacity. It may be less than what is used.
    pub fn set_capacity_bytes(&self, bytes: u64) {
        self.capacity_bytes.store(bytes, Relaxed);
    }

    /// The data of all cores, to within 16 KiB for each.
    pub fn used_bytes(&self) -> u64 {
        self.used_bytes.load(Relaxed)
    }

    /// How much more data of any kind the cores would take with this capacity, on one of so many
    /// nodes; negative for an excess.
    pub fn room_bytes(&self, capacity_bytes: u64, node_count: usize) -> i64 {
        let backlog = Backlog(self.backlog.each_ref().map(|it| it.load(Relaxed)));
        let reserves = backlog.bytes(node_count) as u64 >= capacity_bytes / BACKLOG_PARTS;
        let reserve = if reserves { reserve_bytes(capacity_bytes) } else { 0 };
        (capacity_bytes - reserve).cast_signed() - self.used_bytes().cast_signed()
    }

    /// Says how much memory a large command may take if it begins now, and how much it could if no
    /// client held any. One runs at a time. Default: unlimited.
    pub fn set_workspace_bytes(&self, free: u64, max: u64) {
        let [now, at_most] = &self.large.room_bytes;
        now.store(free, Relaxed);
        at_most.store(max, Relaxed);
    }

    /// Whether a core runs a large command, or is about to.
    pub fn is_large_running(&self) -> bool {
        !self.large.serves(self.large.next_ticket.load(Relaxed))
    }
}

impl Core {
    /// Says by how many bytes the replies that `KEYS` commands are gathering may grow, and frees
    /// some of those that were given up. Returns the memory of both. Call it in every tick.
    pub fn share_keys_memory(&mut self, free_bytes: usize) -> usize {
        self.keyspace.share_memory(free_bytes)
    }

    /// Publishes this core's use of its node's memory, and takes what the other cores leave as its
    /// budget. Call it in every turn, always with the same `budget`, in place of
    /// [`Core::set_memory_budget`].
    pub fn share_memory(&mut self, budget: &MemoryBudget) {
        let (ctx, cached) = (&self.ctx, self.ctx.cache.bytes() as u64);
        let (used, reserved) =
            (ctx.memory_bytes() - cached, self.replica_admission.reserved_bytes(ctx));
        let (all, reserved_by_all) = (budget.used_bytes(), budget.reserved_bytes.load(Relaxed));
        let inputs =
            [used, cached, reserved, all, reserved_by_all, budget.capacity_bytes(), ctx.ticks];
        // Drivers call this twice in each turn, and most turns change no memory.
        let is_same = ctx.memory_reports.shared.is_some_and(|before| {
            before.iter().zip(&inputs).fold(0, |any, (old, new)| any | (old ^ new)) == 0
        });
        if !is_same || !self.replay.is_over() || budget.replaying_cores.load(Relaxed) > 0 {
            self.share_changed(budget, (used, cached, reserved));
            self.ctx.memory_reports.shared = Some(inputs);
        }
    }

    #[inline(never)]
    fn share_changed(&mut self, budget: &MemoryBudget, (used, cached, reserved): (u64, u64, u64)) {
        let reports = &mut self.ctx.memory_reports;
        if reports.capacity_bytes.replace(budget.capacity_bytes()).is_none() {
            reports.removed = Arc::clone(&budget.removed);
        }
        reports.reserved_elsewhere_bytes =
            publish(&budget.reserved_bytes, &mut reports.reserved_bytes, reserved);
        let others = publish(&budget.used_bytes, &mut reports.used_bytes, used);
        let others = if planted(Bug::FreeMemorySpentTwice) { 0 } else { others };
        self.set_memory_budget(
            budget.capacity_bytes().saturating_sub(others).saturating_add(cached),
        );
        let parts = JOURNAL_PARTS * u64::from(self.ctx.config.core_count());
        self.set_journal_bytes_max((budget.capacity_bytes() / parts) as usize);
        self.share_backlog(budget);
        report(&mut self.ctx, false);
        self.share_replay(budget);
        self.coordinator.large_turn().turns.get_or_insert_with(|| Arc::clone(&budget.large));
    }

    /// Once in a tick, so that most turns write nothing that other CPUs read.
    fn share_backlog(&mut self, budget: &MemoryBudget) {
        let Context { memory_reports: reports, groups, ticks, .. } = &mut self.ctx;
        if reports.backlog_elsewhere.1 != *ticks {
            let new = groups.totals().backlog;
            let old = std::mem::replace(&mut reports.backlog, new);
            let others = std::array::from_fn(|at| {
                budget.backlog[at].fetch_add(new.0[at].wrapping_sub(old.0[at]), Relaxed) - old.0[at]
            });
            reports.backlog_elsewhere = (Backlog(others), *ticks);
        }
    }

    fn share_replay(&mut self, budget: &MemoryBudget) {
        let replays = self.replay.update(&self.ctx.groups, self.ctx.ticks);
        let cores = match (std::mem::replace(&mut self.replay.is_published, replays), replays) {
            (false, true) => budget.replaying_cores.fetch_add(1, Relaxed) + 1,
            (true, false) => budget.replaying_cores.fetch_sub(1, Relaxed) - 1,
            _ => budget.replaying_cores.load(Relaxed),
        };
        // The other half is for what the replay itself still adds.
        self.replay.goes_first = cores > 0 && budget.used_bytes() > budget.capacity_bytes() / 2;
    }

    /// Whether this core refuses data for lack of memory: all of it, or more jobs for long queues.
    pub fn is_memory_full(&self) -> bool {
        level(&self.ctx) >= MemoryLevel::Low
    }

    /// An estimate of the memory that a checkpoint needs: it copies one bucket at a time. This
    /// looks at every bucket.
    pub fn checkpoint_copy_bytes(&self) -> u64 {
        let buckets = self.ctx.groups.shards().flat_map(|group| group.store.buckets());
        buckets.map(|it| it.totals().checkpoint_copy_bytes() as u64).max().unwrap_or(0)
    }

    /// Changes the limit of the value cache. One call evicts only a few megabytes, so call it in
    /// every tick.
    pub fn resize_value_cache(&mut self, bytes_max: u64) {
        self.ctx.cache.resize(usize::try_from(bytes_max).unwrap_or(usize::MAX));
    }
}

/// Updates one term of a sum. Returns the sum of the others.
fn publish(sum: &AtomicU64, published: &mut u64, bytes: u64) -> u64 {
    if bytes.abs_diff(*published) >= PUBLISHED_STEP_BYTES {
        sum.fetch_add(bytes.wrapping_sub(*published), Relaxed);
        *published = bytes;
    }
    sum.load(Relaxed).saturating_sub(*published)
}

/// A node with a replica of the group that has no memory for more data; this one first.
pub(in crate::core) fn full_node(ctx: &Context, id: GroupId) -> Option<NodeId> {
    short_node(ctx, id, MemoryLevel::Full)
}

/// A node with a replica of the group whose reserve a write would use for a long list.
#[inline]
pub(in crate::core) fn reserving_node(
    ctx: &Context,
    id: GroupId,
    write: &CommandView<'_>,
) -> Option<NodeId> {
    let node = short_node(ctx, id, MemoryLevel::Low)?;
    let is_long = |key| {
        let item = ctx.groups[id].store.bucket(SlotId::of_key(key)).and_then(|it| it.peek(key));
        item.and_then(|item| item.value().collection()).is_some_and(is_long_list)
    };
    let is_exempt = write.allows_oom() || ctx.config.map.configuration().loading.is_some();
    (!is_exempt && write.pushed_keys().any(is_long)).then_some(node)
}

#[inline]
fn short_node(ctx: &Context, id: GroupId, at_least: MemoryLevel) -> Option<NodeId> {
    if level(ctx) >= at_least {
        return Some(ctx.config.addr.node);
    }
    let short = ctx.memory_reports.short_cores.iter().filter(|it| it.1 >= at_least);
    let hosts = short.filter(|&&(at, ..)| ctx.replica_at(id, at.node) == at);
    hosts.map(|(at, ..)| at.node).find(|&node| ctx.groups[id].has_member(node))
}

/// The memory that the blocked commands of this core may take.
pub(in crate::core) fn blocked_bytes_max(ctx: &Context) -> usize {
    let free = (ctx.config.memory_budget_bytes as u64).saturating_sub(ctx.memory_bytes());
    let capacity = ctx.memory_reports.capacity_bytes;
    let of_node = capacity.map_or(0, |it| free.saturating_add(it / BLOCKED_PARTS));
    ctx.config.inflight_bytes_max.max((of_node / u64::from(ctx.config.core_count())) as usize)
}

/// The highest level of this core and its peers.
#[inline(always)]
pub(in crate::core) fn worst_level(ctx: &Context) -> MemoryLevel {
    ctx.memory_reports.short_cores.iter().map(|it| it.1).fold(level(ctx), Ord::max)
}

#[inline(always)]
fn level(ctx: &Context) -> MemoryLevel {
    let budget = ctx.config.memory_budget_bytes as u64;
    let capacity = ctx.memory_reports.capacity_bytes.unwrap_or(budget);
    let (reserve, large) = (reserve_bytes(capacity), capacity / BACKLOG_PARTS);
    match budget.saturating_sub(ctx.memory_bytes()) {
        0 => MemoryLevel::Full,
        free if free <= reserve && backlog_bytes(ctx) >= large => MemoryLevel::Low,
        free if free <= 2 * reserve && backlog_bytes(ctx) >= large / 2 => MemoryLevel::Near,
        _ => MemoryLevel::Ample,
    }
}

/// Of the whole node.
#[cold]
fn backlog_bytes(ctx: &Context) -> u64 {
    let mut backlog = ctx.memory_reports.backlog_elsewhere.0;
    backlog.exchange(Backlog::default(), ctx.groups.totals().backlog);
    backlog.bytes(ctx.config.map.nodes().len()) as u64
}

/// Repeats this core's report, and forgets those of silent nodes.
pub(in crate::core) fn tick_memory(ctx: &mut Context) {
    let (now, interval) = (ctx.ticks, u64::from(ctx.config.leads_interval_ticks));
    ctx.memory_reports.short_cores.retain(|&(.., tick)| {
        now - tick <= REPORTS_MISSED_MAX * interval || planted(Bug::DeadFollowerStaysFull)
    });
    let (worst, now_ms, reports) =
        (worst_level(ctx), ctx.clocks.boot_ms(), &mut ctx.memory_reports);
    if worst < MemoryLevel::Full {
        reports.overdraft_base = None;
    }
    if worst > MemoryLevel::Ample {
        reports.short_at_ms = Some(now_ms);
    } else if reports.short_at_ms.take_if(|at| *at + REMOVED_KEPT_MS < now_ms).is_some() {
        reports.removed.clear();
    }
    ctx.memory_reports.splits_strings = may_split_strings(ctx);
    report(ctx, now.is_multiple_of(interval));
}

/// Whether batches may split the strings that they edit. Those then stay in memory, so half of it
/// must be free: strings that need the disk must not fill a node.
fn may_split_strings(ctx: &Context) -> bool {
    let budget = ctx.config.memory_budget_bytes as u64;
    let free = budget.saturating_sub(ctx.memory_bytes());
    free >= ctx.memory_reports.capacity_bytes.unwrap_or(budget) / 2
        && worst_level(ctx) == MemoryLevel::Ample
}

/// Tells the peer cores of a change, and if it `repeats`, that memory is short.
fn report(ctx: &mut Context, repeats: bool) {
    let level = level(ctx);
    let is_due = level != ctx.memory_reports.level || (level > MemoryLevel::Ample && repeats);
    if is_due {
        ctx.memory_reports.level = level;
        for to in ctx.peer_cores() {
            send_control(ctx, to, &Control::Memory(level));
        }
    }
}

/// Records the level of a peer core.
pub(in crate::core) fn note_memory(ctx: &mut Context, at: CoreAddr, level: MemoryLevel) {
    let cores = &mut ctx.memory_reports.short_cores;
    cores.retain(|&(known, ..)| known != at);
    cores.extend((level > MemoryLevel::Ample).then_some((at, level, ctx.ticks)));
}
