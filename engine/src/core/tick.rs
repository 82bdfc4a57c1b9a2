//! Periodic work of a core: Raft ticks, timeouts, expiry and maintenance.

use coracle_raft::{Drain, GroupId};

use crate::core::cluster::{quiescence, slowness};
use crate::core::leaders::time;
use crate::core::maintenance::backups;
use crate::core::reads::leases;
use crate::core::repair::{bucket_repair, consistency_check};
use crate::core::requests::leader_change;
use crate::core::space::{disk_space, memory};
use crate::core::upgrade;
use crate::core::{Core, outages};
use crate::group::turn::Waiter;
use crate::request::TaskOutcome;
use crate::{DiskSpace, WallMillis};

/// Ticks between two looks for keys that are due.
const EXPIRY_CHECK_TICKS: u64 = 4;

/// Ticks between two looks at a quiescent leader, for what is due by time alone: expiry, checks and
/// hand-overs. A multiple of their intervals.
const QUIESCENT_TICKS: u64 = 16;

impl Core {
    /// Takes readings of the monotonic boot clock and of the wall clock from one moment. On a node
    /// that is the whole cluster, the Unix time of all shards is then exactly that of the wall
    /// clock.
    ///
    /// It must precede the events that arrived before the clocks were read: leases are safe only if
    /// that was after the requests and messages that follow this call had arrived.
    #[inline]
    pub fn read_clocks(&mut self, boot_ms: u64, wall: WallMillis) {
        if self.ctx.clocks.read_both(boot_ms, wall) {
            time::mend_times(&mut self.ctx);
        }
    }

    pub(super) fn tick(&mut self, at: WallMillis) {
        self.ctx.ticks += 1;
        self.ctx.clocks.read(self.ctx.config.addr.node, at);
        self.pace.tick();
        self.ctx.read_rounds.tick();
        let due = self.ctx.groups.tick(self.ctx.ticks.is_multiple_of(QUIESCENT_TICKS));
        // Ahead of their ticks, which may have a heartbeat to send.
        if self.ctx.ticks.is_multiple_of(u64::from(self.ctx.config.heartbeat_ticks)) {
            self.ctx.delays.own.is_replaying = self.replay.is_long(&self.ctx.groups);
            slowness::tick_slowness(&mut self.ctx);
            quiescence::tick_quiescence(&mut self.ctx);
            self.ctx.read_rounds.repeat(&mut self.ctx.groups, self.ctx.outgoing.signals());
        }
        leases::tick_leases(&mut self.ctx);
        backups::tick_backups(&mut self.ctx, &due);
        let behind = due.iter().filter(|&&id| self.ctx.groups[id].is_behind_expiry()).count();
        for (i, &id) in due.iter().enumerate() {
            if let Some(&later) = due.get(i + 2) {
                self.ctx.groups[later].prefetch_for_turn();
            }
            self.tick_group(id, behind);
        }
        let ctx = &mut self.ctx;
        if ctx.ticks.is_multiple_of(u64::from(ctx.config.leads_interval_ticks)) {
            // Also of none: cores that have nothing to say to each other see that they are there.
            let led = ctx.groups.iter().filter(|group| group.leads());
            leader_change::announce(ctx, led.map(|group| (group.id, group.raft.term())).collect());
        }
        time::tick_times(ctx, &due);
        for task in ctx.reads.overdue(ctx.ticks) {
            ctx.out.reply(task.origin, TaskOutcome::given_up());
        }
        // Ahead of repairs, whose reads it would wait for.
        self.scrub.tick(ctx);
        self.value_repairs.tick(ctx);
        self.entry_repairs.tick(ctx);
        disk_space::tick_space(ctx);
        memory::tick_memory(ctx);
        upgrade::tick_consent(ctx);
        self.commit_marks.tick(ctx);
        self.keyspace.scans.tick(ctx);
        self.checkpoints.release_values(ctx);
        for group in self.parked.groups() {
            self.retry_parked(group);
        }
        self.pipelines.tick();
        outages::tick(&mut self.ctx);
        for step in self.keyspace.waits.tick(&self.ctx, |it| self.pipelines.is_leaving(it)) {
            self.advance_keyspace(step);
        }
        for step in self.keyspace.tick(&mut self.ctx) {
            self.advance_keyspace(step);
        }
        self.send_guard_requests();
        self.tick_blocking();
        self.tick_holds();
        self.event_source.tick(&mut self.ctx);
        self.feeds.tick();
        self.expire_forwards();
        self.tick_spanning_reads();
        self.tick_coordinator();
        self.tick_split();
        self.leaderships.demand.tick(&mut self.ctx);
        self.tick_controller();
        self.tick_documents();
        for task in self.rebuild.tick(&mut self.ctx) {
            self.route(task);
        }
        self.tick_failover();
        if self.ctx.ticks.is_multiple_of(QUIESCENT_TICKS) {
            self.stalls.look(&self.ctx, &due, self.coordinator.waiting_holders());
        }
    }

    fn tick_group(&mut self, id: GroupId, groups_behind_expiry: usize) {
        let ctx = &mut self.ctx;
        leases::keep_promise(ctx, id);
        slowness::allow_for_disks(ctx, id);
        let (now, config, drops) = (ctx.ticks, &ctx.config, &mut ctx.drops);
        let (out, tally) = (&mut ctx.out, &mut ctx.tally);
        let is_awake = ctx.groups.is_awake(id);
        let overdue = ctx.groups.change(id, |group| {
            if is_awake {
                group.raft.tick();
            }
            group.expire(now, out, tally);
            group.store.forget_finished();
            group.store.hand_over_garbage(drops);
            group.tick_snapshots(now, config, tally, drops);
            group.take_overdue_values(drops)
        });
        for wanted in overdue {
            ctx.reads.want(id, wanted, Waiter::Check);
        }
        let group = &mut ctx.groups[id];
        for (bucket, wanted) in group.blocked_wants() {
            if !self.value_repairs.waits(id, &wanted.key, Waiter::Bucket(bucket)) {
                ctx.reads.want_once(id, wanted, Waiter::Bucket(bucket));
            }
        }
        group.note_leading(now);
        let due = group.is_behind_expiry() || now.is_multiple_of(EXPIRY_CHECK_TICKS);
        if due && ctx.space < DiskSpace::Out {
            group.propose_due_expiry(&ctx.clocks, groups_behind_expiry);
        }
        self.leaderships.tick(id, ctx);
        disk_space::tick_shedding(ctx, id);
        bucket_repair::tick_bucket_repair(ctx, id, self.rebuild.awaits_snapshot(ctx, id));
        consistency_check::tick_checks(ctx, id);
        self.tick_guards(id);
        self.tick_locks(id);
        self.tick_membership(id);
        let ctx = &mut self.ctx;
        let group = &ctx.groups[id];
        if group.needs_turn(Drain::All)
            // Entries that could not be read back are asked for again.
            || group.has_unapplied()
            || group.has_leadership_changed()
        {
            ctx.groups.mark(id);
        }
    }
}
