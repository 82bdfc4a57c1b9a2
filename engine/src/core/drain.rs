//! A drain: commands begin, groups take their turns, and their records become one batch of the log.
//!
//! With eager commits, one command's end can begin the next, so that repeats in *laps*.

use std::mem;

use coracle_raft::{BatchSeq, Drain, GroupId, Role};

use crate::core::blocking::leader;
use crate::core::context::Context;
use crate::core::lookahead::Lookahead;
use crate::core::outgoing::hand_over;
use crate::core::space::log_release;
use crate::core::values::value_writer;
use crate::core::{Core, Scratch};
use crate::group::turn::{OpenBatch, Turn, WORK_PER_TURN};
use crate::store::Prefetch;
use crate::{Effects, LogWriter, ShortScripts};

/// Groups whose next entries are prefetched at once: the data must still be in the CPU cache when
/// the last of them applies its own.
const GROUPS_AHEAD: usize = 8;
/// Laps of one drain.
const LAPS_MAX: usize = 256;
/// No further lap begins after so many entries and reads, or so many bytes of entries and replies.
const LAPS_COMMANDS_MAX: u64 = 2048;
const LAPS_BYTES_MAX: usize = 1 << 20;

impl Core {
    /// Appends records to the log, and hands out what else is to be done. `effects` should be
    /// empty; it is appended to.
    ///
    /// A [`Drain::Urgent`] appends records too if it commits eagerly. They need not be written
    /// before the next full drain.
    pub fn drain(
        &mut self,
        mode: Drain,
        log: &mut dyn LogWriter,
        scripts: &mut dyn ShortScripts,
        effects: &mut Effects,
    ) {
        self.coordinator.begin_drain();
        self.ctx.out.copied = 0;
        self.release_withheld(effects);
        self.ctx.drop_flushed();
        if mode == Drain::All {
            value_writer::write_out(&mut self.ctx);
        }
        let mut batch = OpenBatch {
            log,
            number: self.ctx.next_batch,
            count: 0,
            newest_segment: self.ctx.newest_segment,
            next_checkpoint: self.checkpoints.newest + 1,
            has_many_shards: !self.ctx.config.map.is_whole(),
            groups: Vec::new(),
        };
        if mode == Drain::All && self.absent.has_unwritten() {
            self.absent.write(&mut batch, &mut effects.deleted);
        }
        if self.ctx.groups.are_eager {
            self.run_laps(mode, &mut batch, scripts, effects);
        } else {
            self.run_lap(mode, &mut batch, scripts, effects);
        }
        self.ctx.eager.has_unsealed &= mode == Drain::Urgent;
        if mode == Drain::All && !self.ctx.state.is_empty() {
            self.write_state(&mut batch);
        }
        if mode == Drain::All && self.splits_now() {
            self.apply_split();
            self.write_state(&mut batch);
        }
        self.ctx.newest_segment = batch.newest_segment;
        if mem::take(&mut self.blocking.has_kept_promise) {
            self.blocking.all_back_at = self.ctx.counters.commands + effects.replies.len() as u64;
        }
        if batch.count > 0 {
            assert!(effects.batch.is_none(), "the effects of the last drain are not executed");
            effects.batch = Some(batch.number);
            self.writing.push_back((batch.number, batch.groups));
            self.ctx.delays.write_began(self.ctx.clocks.boot_ms());
            self.ctx.next_batch = batch.number.next();
            self.ctx.counters.batches += 1;
            self.blocking.all_back_at = 0;
        }
        hand_over(&mut self.blocking.disconnects, &mut effects.disconnects);
        self.pipelines.hand_out(effects);
        self.feeds.hand_out(effects);
        self.coordinator.hand_out(effects);
        hand_over(&mut self.checkpoints.work, &mut effects.checkpoint);
        effects.values_from = self.checkpoints.values_from.take().or(effects.values_from);
        effects.scan = self.gc.wanted.take().or(effects.scan);
        if let Some(configuration) = self.controller.take_due() {
            effects.configuration = Some(configuration);
        }
        self.ctx.hand_out(effects);
        self.work_at_drain = self.ctx.tally.work;
    }

    /// Whether [`Core::drain`] in this mode would have something to hand out or to do.
    pub fn has_pending(&self, mode: Drain) -> bool {
        self.pipelines.are_ready()
            || self.blocking.has_unsent()
            || self.holds.has_unsent()
            || self.feeds.has_pending()
            || self.ctx.has_effects()
            || self.withheld.is_due(self.ctx.persisted_batch, self.ctx.ticks)
            || (mode == Drain::All && self.ctx.eager.has_unsealed)
            || self.coordinator.has_pending()
            || !self.checkpoints.work.is_empty()
            || self.checkpoints.values_from.is_some()
            || self.gc.wanted.is_some()
            || self.controller.is_due()
            || (mode == Drain::All && (!self.ctx.state.is_empty() || self.absent.has_unwritten()))
            || self.ctx.groups.need_turns(mode)
            || (mode == Drain::All && self.splits_now())
    }

    /// Whether nobody waits for the entries of the next batch. A driver may then postpone it for
    /// less than a write takes, so that they share the write of the next command.
    pub const fn may_defer_batch(&self) -> bool {
        let tally = &self.ctx.tally;
        tally.deferrable_bytes > 0 && tally.deferrable_bytes == tally.unbatched_bytes
    }

    /// Whether the next drain may do no more than end a transaction. A full one would write the
    /// outcome at once if it commits eagerly, so an urgent one should come first.
    pub fn may_end_transaction(&self) -> bool {
        let ctx = &self.ctx;
        ctx.groups.are_eager
            && ctx.tally.unbatched_bytes == 0
            && self.coordinator.awaits_votes()
            && (!ctx.out.outcomes.is_empty()
                || self.withheld.is_due(ctx.persisted_batch, ctx.ticks))
    }

    /// Whether a push and its pop were answered since the last batch, and not all clients that were
    /// answered with them are back. A driver may wait for a part of a write's time: otherwise the
    /// first one takes a write alone, and the others wait for two.
    pub const fn expects_commands(&self) -> bool {
        self.ctx.counters.commands < self.blocking.all_back_at
    }

    /// Runs laps until nothing follows, for a bounded amount of work.
    fn run_laps(
        &mut self,
        mode: Drain,
        batch: &mut OpenBatch<'_>,
        scripts: &mut dyn ShortScripts,
        effects: &mut Effects,
    ) {
        let commands = |ctx: &Context| ctx.tally.applied + ctx.tally.reads_served;
        let commands_end = commands(&self.ctx) + LAPS_COMMANDS_MAX;
        let bytes_end = self.ctx.eager.bytes() + LAPS_BYTES_MAX;
        let work_end = self.ctx.tally.work + WORK_PER_TURN;
        self.ctx.eager.is_collecting = true;
        for _ in 0..LAPS_MAX {
            self.run_lap(mode, batch, scripts, effects);
            let ctx = &self.ctx;
            let goes_on = self.pipelines.are_ready()
                || self.blocking.has_unsent()
                || self.coordinator.has_due()
                || !ctx.out.returned.is_empty()
                || ctx.groups.need_turns(Drain::Urgent);
            if !goes_on
                || commands(ctx) >= commands_end
                || ctx.eager.bytes() + ctx.out.copied >= bytes_end
                || ctx.tally.work >= work_end
                || self.coordinator.is_late()
            {
                break;
            }
        }
        self.ctx.eager.commit(&mut self.ctx.groups, batch);
    }

    fn run_lap(
        &mut self,
        mode: Drain,
        batch: &mut OpenBatch<'_>,
        scripts: &mut dyn ShortScripts,
        effects: &mut Effects,
    ) {
        if self.pipelines.are_ready() || self.ctx.out.has_returned() {
            self.advance_clients();
        }
        self.send_for_waiters();
        if self.holds.has_unsent() {
            self.send_hold_requests();
        }
        if self.feeds.are_due() {
            self.send_for_feeds();
        }
        self.begin_batches(scripts);
        if self.ctx.groups.are_eager {
            self.ctx.eager.commit(&mut self.ctx.groups, batch);
        } else if leader::answer_promised_polls(&mut self.ctx) {
            // The pops that this wakes get into the batch of their pushes.
            self.send_outcomes(effects);
        }
        if mode == Drain::All {
            (self.ctx.tally.unbatched_bytes, self.ctx.tally.deferrable_bytes) = (0, 0);
        }
        if self.ctx.groups.has_dirty(mode) {
            self.visit_all(mode, batch, effects);
        }
        self.ctx.eager.is_collecting = self.ctx.groups.are_eager;
        leader::answer_polls(&mut self.ctx);
        self.advance_shares();
        self.send_outcomes(effects);
        self.send_publications(effects);
    }

    /// Gives a turn to each group that may have work.
    fn visit_all(&mut self, mode: Drain, batch: &mut OpenBatch<'_>, effects: &mut Effects) {
        let mut visiting = mem::take(&mut self.scratch.visiting);
        self.ctx.groups.take_dirty(mode, &mut visiting);
        // The misses of a lone group overlap with no others.
        let prefetches = visiting.len() > 1;
        for &id in visiting.iter().take(GROUPS_AHEAD).filter(|_| prefetches) {
            self.ctx.groups[id].prefetch_for_turn();
        }
        for (i, &id) in visiting.iter().enumerate() {
            if i % GROUPS_AHEAD == 0 {
                self.look_ahead(&visiting[i..], mode, batch.log);
            }
            if let Some(&later) = visiting.get(i + GROUPS_AHEAD) {
                self.ctx.groups[later].prefetch_for_turn();
            }
            self.visit(id, mode, batch, effects);
        }
        visiting.clear();
        self.scratch.visiting = visiting;
    }

    /// Prefetches the groups that are visited next, takes what is committed in them, and looks for
    /// its keys.
    fn look_ahead(&mut self, next: &[GroupId], mode: Drain, log: &dyn LogWriter) {
        let next = &next[..next.len().min(GROUPS_AHEAD)];
        let Context { groups, out, tally, .. } = &mut self.ctx;
        if next.len() > 1 {
            next.iter().for_each(|&id| groups[id].prefetch_queues());
            if mode == Drain::All && next.iter().any(|&id| groups[id].raft.needs_drain(mode)) {
                log.prefetch(next);
            }
            next.iter().for_each(|&id| groups[id].prefetch_payloads());
        }
        for &id in next {
            groups[id].take_committed(out, tally);
        }
        let mut prefetch = Prefetch::default();
        next.iter().for_each(|&id| groups[id].prefetch_coming(&mut prefetch));
        prefetch.finish();
    }

    /// Gives one group its turn.
    fn visit(
        &mut self,
        id: GroupId,
        mode: Drain,
        batch: &mut OpenBatch<'_>,
        effects: &mut Effects,
    ) {
        let group = &mut self.ctx.groups[id];
        group.set_dirty(false);
        // Ahead of its turn, in which consensus forgets entries that are applied.
        if let Some((before, leadership)) = group.take_leadership_change() {
            self.ctx.read_rounds.next_epoch();
            leader::release_polls(&mut self.ctx, id);
            self.ctx.groups.change_reads(id, |it| it.give_up_follower_reads(&mut self.ctx.out));
            self.leadership_changed(id, before, leadership, effects);
        }
        let could_stamp = self.ctx.groups[id].can_stamp();
        let Context {
            groups,
            clocks,
            out,
            outgoing,
            tally,
            polls,
            cache,
            state,
            drops,
            config,
            ticks,
            ..
        } = &mut self.ctx;
        let Scratch { ready, read_context, values_wanted, events, .. } = &mut self.scratch;
        let mut turn = Turn {
            mode,
            log: batch,
            clocks,
            ready,
            contexts: read_context,
            effects,
            out,
            signals: outgoing.signals(),
            tally,
            polls,
            cache,
            values_wanted,
            events,
            state,
            drops,
            pace: &mut self.pace,
            map: &config.map,
            commits: self.coordinator.undelivered_commits(),
            tick: *ticks,
        };
        groups.change(id, |group| group.turn(&mut turn));
        let has_time_now = !could_stamp && groups[id].can_stamp();
        if !values_wanted.is_empty() {
            self.ctx.reads.want_all(id, values_wanted);
        }
        self.event_source.after_turn(&mut self.ctx, id);
        if self.ctx.groups[id].has_commands_to_release() {
            self.release_held(id);
        }
        if has_time_now {
            // Those with times to live have waited for it.
            self.retry_parked(id);
        }
        let group = &self.ctx.groups[id];
        if group.has_pieces_to_finish() {
            self.coordinator.note_finishing(id);
        }
        if group.needs_turn(Drain::Urgent) {
            self.ctx.groups.mark(id);
        } else if group.raft.needs_drain(Drain::All) {
            self.ctx.groups.mark_for_batch(id);
        }
    }

    /// Adds what waits for the next batch beside the entries of groups.
    fn write_state(&mut self, batch: &mut OpenBatch<'_>) {
        let writes = self.ctx.state.has_records() || batch.count > 0;
        // What holds nothing new waits for the batches before it.
        let last = BatchSeq::new(batch.number.get() - 1);
        let number = if writes { batch.number } else { last };
        let relocated = self.ctx.state.flush(number, &mut |record| batch.append(record));
        for (relocation, location) in relocated {
            if let Some(value) = value_writer::relocated(&mut self.ctx, relocation, location) {
                self.value_repairs.relocated(&mut self.ctx, value);
            }
        }
        if !writes && self.writing.is_empty() {
            log_release::state_persisted(&mut self.ctx, last);
        }
    }

    pub(super) fn persisted(&mut self, batch: BatchSeq) {
        self.ctx.persisted_batch = self.ctx.persisted_batch.max(batch);
        self.checkpoints.settle(&self.ctx);
        self.absent.persisted(batch);
        self.ctx.eager.persisted(batch);
        while let Some((number, groups)) = self.writing.pop_front_if(|(it, _)| *it <= batch) {
            self.ctx.delays.write_ended(self.ctx.clocks.boot_ms());
            let mut coming = groups.iter().copied();
            let first = [coming.next(), coming.next()];
            let mut ahead = Lookahead::new(&self.ctx.groups, first);
            for &id in &groups {
                let Context { groups, outgoing, config, .. } = &mut self.ctx;
                ahead.advance(groups, coming.next());
                let raft = &mut groups[id].raft;
                let was_eager = raft.has_unsynced_commits();
                raft.persisted(number);
                if was_eager {
                    // Only now may the applied entries leave memory.
                    raft.applied(raft.applied_index());
                }
                // That is all that a follower has to do, so it needs no turn.
                if raft.role() == Role::Follower {
                    raft.take_messages().for_each(|it| outgoing.send_raft(&config.map, id, it));
                }
                groups.mark_as_needed(id);
            }
        }
        log_release::state_persisted(&mut self.ctx, batch);
    }
}
