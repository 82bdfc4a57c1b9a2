//! Applies a group's committed entries: in order within each bucket, while buckets that wait for a
//! value let the others pass.

pub(crate) mod shares;

use std::collections::VecDeque;
use std::mem;

use coracle_raft::{LogIndex, LogLocation, LogPosition};

use crate::command::encoding::{CommandView, Op};
use crate::command::two_phase::{RECEIPTS, Vote};
use crate::command::{Command, client_id};
use crate::execute::log_command::LogCommand;
use crate::execute::values::{FOREIGN_SLOT, Values};
use crate::group::Group;
use crate::group::apply::shares::{Share, shares};
use crate::group::backlog::Committed;
use crate::group::blocked::missing_values::MissingValue;
use crate::group::blocked::{Arrived, BlockedStep};
use crate::group::time::{clock_with, is_stamped};
use crate::group::turn::{Tally, Turn, ValueWait, WORK_PER_TURN, Waiter};
use crate::planted::{Bug, planted};
use crate::reply::ErrorKinds;
use crate::request::{Origin, Outbox, Requester, TaskOutcome};
use crate::store::{DropQueue, LogClock, PREFETCHED_KEYS, Prefetch};
use crate::values::located::{Fetched, NOT_FETCHED, Wanted};
use crate::{Database, EventName, FeatureLevel, Reply, execute};

/// Entries applied by one group in one turn.
const APPLY_ENTRIES_PER_TURN: usize = 2048;
/// Bytes applied by one group in one turn.
const APPLY_BYTES_PER_TURN: usize = 8 << 20;

/// Why the outcome of a committed write is unknown.
pub(super) const HELD_BY_SNAPSHOT: &str = "a snapshot holds the result of the write";

impl Group {
    /// Applies a bounded number of committed entries.
    pub(crate) fn apply(&mut self, turn: &mut Turn<'_, '_>) {
        let (mut count, work_end) = (0, turn.tally.work + WORK_PER_TURN);
        let queued_bytes = self.backlog.queue_bytes();
        while count < APPLY_ENTRIES_PER_TURN
            && queued_bytes - self.backlog.queue_bytes() < APPLY_BYTES_PER_TURN
            && turn.tally.work < work_end
            && !turn.out.is_full()
            && self.can_apply()
            && !self.serves_reads_first()
        {
            // The first ones were looked for with those of other groups.
            if count > 0 && count % PREFETCHED_KEYS == 0 {
                let mut prefetch = Prefetch::default();
                self.prefetch_coming(&mut prefetch);
                prefetch.finish();
            }
            let Some(next) = self.backlog.pop() else { break };
            count += 1;
            self.journal.begin_entry(next.position);
            self.apply_entry(next, turn);
        }
        self.proposals.rewind();
        turn.tally.applied += count as u64;
        self.visits.count(|load| load.elements += turn.tally.work + WORK_PER_TURN - work_end);
        if count > 0 {
            self.backlog.forget_applied();
            self.raft.applied(self.applied());
            if let Some(purged) = self.compaction.purge_due(self.raft.base().index, self.applied())
            {
                self.raft.compact(purged);
            }
            self.reads.applied(self.applied());
        }
    }

    /// Whether the next committed entry may be applied.
    #[inline(always)]
    pub(crate) fn can_apply(&self) -> bool {
        let is_written = |next: &Committed| self.backlog.locations().get(next.position).is_some();
        !self.blocked.is_full()
            && self.backlog.queue().front().is_some_and(|next| {
                next.command.is_ok()
                    && is_written(next)
                    && !self.must_wait(next)
                    && !self.stops_at(next)
            })
    }

    /// Whether an entry concerns all buckets, and clients wait for what comes before it in some.
    #[inline(always)]
    fn must_wait(&self, next: &Committed) -> bool {
        let flushes_all =
            |it: &Command| it.op() == Op::Flush && it.view().flushed_database().is_none();
        !self.blocked.is_empty()
            && self.blocked.owe_replies()
            && matches!(&next.command, Ok(Some(command)) if flushes_all(command))
            && !planted(Bug::FlushOvertakes)
    }

    /// The index of a flush that waits for a blocked bucket, and will remove this key of it.
    pub(crate) fn waiting_flush(&self, bucket: usize, key: &[u8]) -> Option<LogIndex> {
        let of_all = self.backlog.queue().front().filter(|next| self.must_wait(next));
        let in_line = self.blocked.flush_of(bucket, Database::of_key(key));
        in_line.or(of_all.map(|next| next.position.index))
    }

    /// Adds the next commands for the store.
    #[inline]
    pub(crate) fn prefetch_coming<'a>(&'a self, prefetch: &mut Prefetch<'a>) {
        for next in first_of(self.backlog.queue()) {
            if let Ok(Some(command)) = &next.command {
                prefetch.add(&self.store, command);
            }
        }
        first_of(self.reads.ready()).for_each(|task| prefetch.add(&self.store, &task.command));
    }

    fn apply_entry(&mut self, entry: Committed, turn: &mut Turn<'_, '_>) {
        let Committed { position, command, requester, is_fetched, .. } = entry;
        let LogPosition { term, index } = position;
        let Some(command) = command.expect("a replica stops before an unknown entry") else {
            return;
        };
        let view = command.view();
        // The checkpoints of earlier levels have no locations of parts.
        let may_locate = || !view.has_parts() || turn.map.level() >= FeatureLevel::V8;
        let location =
            self.backlog.locations().get(position).filter(|_| !is_fetched && may_locate());
        let before = self.store.clock();
        let mut clock = clock_with(before, &view);
        if planted(Bug::ExpiryByWallClock) {
            clock = clock.at(turn.clocks.own());
        }
        self.store.set_clock(clock);
        if let Some(tag) = view.forward_tag() {
            turn.tally.highest_tag = turn.tally.highest_tag.max(tag.number);
        }
        if is_stamped(&view) {
            self.time.note_stamp(term);
        }
        if !matches!(view.op, Op::Clock | Op::Time | Op::Check | Op::Split) {
            self.backups.note_write(index);
            let bytes = command.payload().len() as u64;
            self.visits.count(|it| (it.entries, it.bytes) = (it.entries + 1, it.bytes + bytes));
        }
        match view.op {
            Op::Clock => return self.sweep(index, clock, view.sweep_limit(), turn),
            Op::Time => {
                self.time.note_change(index);
                // Where the wall clock goes back, what is dead must not live again.
                if clock.wall() < before.wall() {
                    self.sweep(index, before, usize::MAX, turn);
                }
                return;
            }
            Op::Flush => {
                turn.polls.note_flush(self.id);
                turn.events.push(EventName::Flush, &[]);
                self.record_events(index, turn);
                match view.flushed_database() {
                    Some(database) => self.flush_database(index, clock, database, turn),
                    None => self.flush(index, turn),
                }
                if let Some(requester) = requester {
                    turn.out.reply(requester.origin, Reply::OK);
                }
                return self.leave_receipts(&view, index, clock, turn);
            }
            Op::Check => return self.check_applied(index, turn),
            // The core has split the group by now, or this replica has never been whole.
            Op::Split => return,
            _ => {}
        }
        if view.op.is_two_phase() && view.op != Op::Decide {
            let mut requester = requester;
            for Share { bucket, command, start } in
                shares(&self.store, &command, self.blocked.buckets())
            {
                let voter = requester.take_if(|_| command.view().is_final_prepare());
                let at = (index, location.zip(start).map(|(entry, start)| entry.part(start)));
                self.write_in_order(bucket, command, at, [before, clock], voter, turn);
            }
            // All others were answered at commit.
            if let Some(requester) = requester {
                let lacks_witness = view.is_final_prepare();
                let vote = if lacks_witness { Vote::Late { floor: 0 } } else { Vote::Yes };
                turn.out.reply(requester.origin, vote.into_reply());
            }
            return self.leave_receipts(&view, index, clock, turn);
        }
        let Some(bucket) = self.store.index_of_slot(view.slot) else {
            if let Some(requester) = requester {
                turn.out.reply(requester.origin, Reply::error(FOREIGN_SLOT));
            }
            return;
        };
        self.write_in_order(bucket, command, (index, location), [before, clock], requester, turn);
    }

    /// Executes a write, unless it must wait for a value, or behind one that does.
    #[inline(always)]
    fn write_in_order(
        &mut self,
        bucket: usize,
        command: Command,
        (index, location): (LogIndex, Option<LogLocation>),
        [before, clock]: [LogClock; 2],
        requester: Option<Requester>,
        turn: &mut Turn<'_, '_>,
    ) {
        let step =
            |command| BlockedStep::Write { index, command, location, before, clock, requester };
        if self.must_queue(bucket) {
            return self.blocked.push(bucket, step(command));
        }
        let (view, payload, needs_reply) = (command.view(), command.payload(), requester.is_some());
        let write = LogCommand { view, payload, location, index, clock, needs_reply };
        let result = self.write(bucket, (&command, write), requester.as_ref(), &NOT_FETCHED, turn);
        if let Err(wanted) = result {
            self.block(bucket, wanted, Fetched::new(), step(command), VecDeque::new(), turn);
        }
    }

    #[inline]
    fn must_queue(&self, bucket: usize) -> bool {
        self.blocked.holds(bucket) && !planted(Bug::StalledBucketOvertaken)
    }

    /// A forwarded entry on several buckets has its receipt in the bucket of its slot, and so has
    /// each delegation in it.
    fn leave_receipts(
        &mut self,
        view: &CommandView<'_>,
        index: LogIndex,
        clock: LogClock,
        turn: &mut Turn<'_, '_>,
    ) {
        if !view.has_forward_tag() && view.flags & RECEIPTS == 0 {
            return;
        }
        let own = view.forward_tag().map(|tag| (view.slot, tag, Reply::OK));
        let others = view.receipts().map(|(slot, tag, it)| (slot, tag, Reply::Bulk(it.to_vec())));
        for (slot, tag, reply) in own.into_iter().chain(others) {
            turn.tally.highest_tag = turn.tally.highest_tag.max(tag.number);
            if let Some(bucket) = self.store.index_of_slot(slot) {
                let step = BlockedStep::Receipt { index, clock, tag, reply };
                self.execute_in_order(bucket, step, turn);
            }
        }
    }

    /// Does a step that is no write, unless it must wait behind one.
    fn execute_in_order(&mut self, bucket: usize, step: BlockedStep, turn: &mut Turn<'_, '_>) {
        match self.must_queue(bucket) {
            true => self.blocked.push(bucket, step),
            false => self.execute_other(bucket, &step, turn),
        }
    }

    /// Removes up to `max` keys that are due from every bucket.
    #[cold]
    fn sweep(&mut self, index: LogIndex, clock: LogClock, max: usize, turn: &mut Turn<'_, '_>) {
        for bucket in 0..self.store.buckets().len() {
            self.execute_in_order(bucket, BlockedStep::Sweep { index, clock, max }, turn);
        }
        self.time.set_behind_expiry(self.store.buckets_due(clock) > 0);
    }

    /// Forgets all keys. What waits in its bucket comes before this and leaves nothing behind; no
    /// client waits for what it would answer, see [`Group::can_apply`].
    #[cold]
    fn flush(&mut self, index: LogIndex, turn: &mut Turn<'_, '_>) {
        while let Some(bucket) = self.blocked.any() {
            self.journal.skip_to(index);
            for step in self.blocked.end(bucket) {
                if let BlockedStep::Check { index } = step {
                    self.checks.leave_out(index, bucket);
                }
            }
        }
        self.store.flush(index, turn.drops);
        for bucket in 0..self.store.buckets().len() {
            self.bucket_changed(bucket, turn.tally);
        }
    }

    /// Forgets the keys of one database. What waits in a bucket may concern another one, so there
    /// the flush waits in line, and later reads behind it.
    #[cold]
    fn flush_database(
        &mut self,
        index: LogIndex,
        clock: LogClock,
        database: Database,
        turn: &mut Turn<'_, '_>,
    ) {
        for bucket in 0..self.store.buckets().len() {
            self.execute_in_order(bucket, BlockedStep::Flush { index, clock, database }, turn);
        }
    }

    /// Does what is next in a bucket's line. The error has the values that it lacks, or none if
    /// they cannot be read any more.
    fn execute(
        &mut self,
        bucket: usize,
        step: &BlockedStep,
        fetched: &Fetched,
        turn: &mut Turn<'_, '_>,
    ) -> Result<(), Vec<Wanted>> {
        let &BlockedStep::Write { index, ref command, location, clock, ref requester, .. } = step
        else {
            self.execute_other(bucket, step, turn);
            return Ok(());
        };
        let (view, payload, needs_reply) = (command.view(), command.payload(), requester.is_some());
        let write = LogCommand { view, payload, location, index, clock, needs_reply };
        self.write(bucket, (command, write), requester.as_ref(), fetched, turn)
    }

    /// The same for a write.
    fn write(
        &mut self,
        bucket: usize,
        (command, applied): (&Command, LogCommand<'_>),
        requester: Option<&Requester>,
        fetched: &Fetched,
        turn: &mut Turn<'_, '_>,
    ) -> Result<(), Vec<Wanted>> {
        let LogCommand { ref view, index, .. } = applied;
        if self.blocked.was_skipped(index) {
            self.leave_no_receipt(bucket, command);
            self.bucket_changed(bucket, turn.tally);
            return Ok(());
        } else if self.missing().hold_up(bucket, command) {
            return Err(Vec::new());
        }
        let mut values = Values::of_replica(turn.cache, &self.raft, fetched);
        let mut kinds = ErrorKinds::default();
        if view.op.is_two_phase() {
            values.log_base = self.compaction.purged().max(self.raft.base().index);
            if view.op == Op::Finish {
                self.locks.note_finish(&self.store.buckets()[bucket], view, index);
            }
        }
        turn.polls.note_write(&self.store.buckets()[bucket], view);
        mem::swap(&mut values.events, turn.events);
        let result = execute::apply(&mut self.store, bucket, &mut values, &applied, &mut kinds);
        mem::swap(&mut values.events, turn.events);
        #[cfg(any(test, feature = "testing"))]
        if values.has_met_limit {
            turn.tally.entry_at_limit = Some((self.id, index));
        }
        let Values { work, lookups, .. } = values;
        self.record_events(index, turn);
        let reply = result?;
        turn.tally.work += work;
        if view.op.is_two_phase() || view.op.is_sweep() {
            self.locks.note_change();
            self.backups.note_outcomes(&self.store.buckets()[bucket]);
        }
        if let Some(requester) = requester {
            turn.tally.lookups += lookups;
            self.answer(requester.origin, view.op, reply, &kinds, turn);
        }
        self.bucket_changed(bucket, turn.tally);
        Ok(())
    }

    /// Does a step that is no write, and therefore lacks no value.
    #[inline(never)]
    fn execute_other(&mut self, bucket: usize, step: &BlockedStep, turn: &mut Turn<'_, '_>) {
        match *step {
            BlockedStep::Write { .. } => unreachable!("a write may have to wait"),
            BlockedStep::Sweep { index, clock, max } => {
                self.store.sweep(bucket, index, clock, max, turn.events);
                self.record_events(index, turn);
            }
            BlockedStep::Flush { index, clock, database } => {
                self.store.flush_database(bucket, database, (index, clock), turn.drops);
            }
            BlockedStep::Receipt { index, clock, tag, ref reply } => {
                self.store.change(bucket, |bucket| {
                    if index > bucket.base.index {
                        bucket.change_tables(|tables| tables.receipts.save(tag, reply, clock.log));
                    }
                });
            }
            BlockedStep::Check { index } => self.check_reached(index, bucket, turn),
            BlockedStep::Read(ref task) => self.reads.push_ready(task.clone()),
        }
        self.bucket_changed(bucket, turn.tally);
    }

    /// Moves the events that an entry has made so far into the journal.
    #[inline(always)]
    fn record_events(&mut self, index: LogIndex, turn: &mut Turn<'_, '_>) {
        #[cfg(any(test, feature = "testing"))]
        crate::events::tap::note(self.id, index, turn.events);
        if !turn.events.is_empty() && (!planted(Bug::OnlyLeadersRecord) || self.leads()) {
            match turn.events.has_parts() {
                true => self.journal.record_parts(index, turn.events, turn.tick),
                false => self.journal.record(index, 0, turn.events.bytes(), turn.tick),
            }
        }
        turn.events.clear();
    }

    /// Something was applied in a bucket, which may lack the bytes of values.
    #[inline(always)]
    fn bucket_changed(&mut self, bucket: usize, tally: &mut Tally) {
        self.store.date_removals(bucket, self.applied());
        if !self.missing().is_empty() {
            tally.values_repaired += self.blocked.fill_missing(bucket, &mut self.store);
        }
    }

    /// A write is applied, with this result: if this replica holds what it should.
    fn answer(
        &self,
        origin: Origin,
        op: Op,
        reply: Reply,
        kinds: &ErrorKinds,
        turn: &mut Turn<'_, '_>,
    ) {
        let reply = match (op, reply) {
            (Op::NewClient, Reply::Integer(count)) => {
                let id = client_id(turn.map.configuration().cluster_id, count.cast_unsigned());
                Reply::Integer(id.cast_signed())
            }
            (_, reply) => reply,
        };
        if self.may_serve() {
            turn.out.reply(origin, TaskOutcome::applied(reply, kinds));
        } else {
            let why = "this replica's data differ from those of the others";
            turn.tally.reply_unknown(turn.out, origin, why);
        }
    }

    #[cold]
    fn block(
        &mut self,
        bucket: usize,
        wanted: Vec<Wanted>,
        fetched: Fetched,
        first: BlockedStep,
        rest: VecDeque<BlockedStep>,
        turn: &mut Turn<'_, '_>,
    ) {
        let waiter = Waiter::Bucket(bucket);
        let asked = wanted.iter().map(|wanted| ValueWait::Other(waiter, wanted.clone()));
        turn.values_wanted.extend(asked);
        self.blocked.begin(bucket, wanted, fetched, first, rest);
    }

    /// Resumes the buckets whose values have been read.
    pub(crate) fn resume_buckets(&mut self, turn: &mut Turn<'_, '_>) {
        for (bucket, arrived) in self.blocked.take_resumable() {
            if arrived.is_some_and(|value| !self.blocked.arrived(bucket, value)) {
                continue;
            }
            self.backlog.forget_keys();
            let (mut line, mut fetched, mut gives_up) = self.blocked.resume(bucket);
            if let Some(first) = line.front_mut().filter(|_| gives_up) {
                first.abandon(turn);
            }
            while let Some(first) = line.pop_front() {
                if let Err(wanted) = self.execute(bucket, &first, &fetched, turn) {
                    if !gives_up || !self.may_skip(&first) {
                        self.block(bucket, wanted, fetched, first, line, turn);
                        break;
                    }
                    self.skip(bucket, &first, turn);
                }
                gives_up = false;
                fetched.clear();
            }
        }
    }

    /// Lets a bucket go on in the next turn, with the value that has come for it.
    pub(crate) fn unblock(&mut self, bucket: usize, value: Option<Arrived>) {
        self.blocked.unblock(bucket, value);
    }

    /// Missing values that are to be asked for once more.
    pub(crate) fn take_overdue_values(&mut self, drops: &mut DropQueue) -> Vec<Wanted> {
        self.blocked.take_overdue_values(self.applied(), &mut self.store, drops)
    }

    /// Goes on without the bytes of a value that a bucket waits for, see
    /// [`crate::group::blocked::missing_values`].
    pub(crate) fn apply_without_value(&mut self, missing: MissingValue) {
        self.blocked.go_on_without(missing, &mut self.store);
    }

    /// See [`crate::group::blocked::BlockedBuckets::await_snapshot`].
    pub(crate) fn await_snapshot(&mut self, bucket: usize) {
        self.blocked.await_snapshot(bucket);
    }

    /// Drops the queue of a bucket that was replaced by a snapshot with all its effects.
    pub(crate) fn drop_line(&mut self, bucket: usize, out: &mut Outbox, tally: &mut Tally) {
        for step in self.blocked.end(bucket) {
            match step {
                BlockedStep::Write { requester: Some(requester), .. } => {
                    tally.reply_unknown(out, requester.origin, HELD_BY_SNAPSHOT);
                }
                BlockedStep::Read(task) => self.reads.push_for_next_turn(task),
                BlockedStep::Check { index } => self.checks.leave_out(index, bucket),
                BlockedStep::Write { requester: None, .. }
                | BlockedStep::Sweep { .. }
                | BlockedStep::Receipt { .. }
                | BlockedStep::Flush { .. } => {}
            }
        }
    }

    /// Asks again for the values that buckets wait for.
    pub(crate) fn blocked_wants(&self) -> Vec<(usize, Wanted)> {
        self.blocked.wanted().map(|(bucket, wanted)| (bucket, wanted.clone())).collect()
    }
}

/// As many as are prefetched. For the usual few this is cheaper than the queue's iterator.
fn first_of<T>(queue: &VecDeque<T>) -> impl Iterator<Item = &T> {
    (0..queue.len().min(PREFETCHED_KEYS)).map(|at| &queue[at])
}

impl BlockedStep {
    /// Tells the client of a write that its outcome is unknown.
    fn abandon(&mut self, turn: &mut Turn<'_, '_>) {
        if let Self::Write { requester, .. } = self
            && let Some(requester) = requester.take()
        {
            let why = "its old value cannot be read, and there is no other replica";
            turn.tally.reply_unknown(turn.out, requester.origin, why);
        }
    }
}
