//! The leader's steps of `KV.BACKUP`: the pause of a cut, and the views that backups read
//! (`docs/internals/backups.md`).
//!
//! Every step is a linearizable read, and nothing of a backup is logged.

use std::ops::Range;

use coracle_raft::{LogIndex, Term};

use crate::Reply;
use crate::backup::bucket_view::{BucketView, Reading};
use crate::backup::view_head::{decode_ids, encode_ids, votes_of};
use crate::backup::wire::{integer, lost};
use crate::backup::{BucketHead, ShardClock, ViewHead};
use crate::command::backup::Step;
use crate::command::encoding::CommandView;
use crate::execute::read::PartialReply;
use crate::execute::values::Values;
use crate::group::Group;
use crate::group::backups::{Backups, View};
use crate::group::blocked::BlockedStep;
use crate::group::turn::{Turn, ValueWait};
use crate::planted::{Bug, planted};
use crate::request::Task;
use crate::store::{Bucket, DropQueue, LiveBytes};
use crate::values::located::Fetched;

/// Views of one group. A further one ends the one that has been unused for longest.
const VIEWS_MAX: usize = 8;
/// A view that nobody has used for so long is ended: it keeps old items and segments.
const UNUSED_MS_MAX: u64 = 30_000;

impl Group {
    pub(crate) const fn backups(&self) -> &Backups {
        &self.backups
    }

    /// Answers a confirmed step, or lets it wait. All buckets have applied up to `settled`.
    pub(in crate::group) fn serve_backup(
        &mut self,
        task: Task,
        settled: LogIndex,
        turn: &mut Turn<'_, '_>,
    ) {
        let command = task.command.clone();
        let view = command.view();
        let [first, second] = [0, 1].map(|n| view.number(n).cast_unsigned());
        let name = (Term::new(first), second);
        let found = self.backups.views.iter().position(|it| it.name == name);
        let (step, bucket_index) =
            (Step::from_flags(view.flags), self.store.index_of_slot(view.slot));
        let marks_suffice = planted(Bug::BackupWithoutSeal);
        let reply = match step.zip(bucket_index) {
            None => Reply::error("ERR malformed command"),
            _ if !self.leads() => lost("the shard has another leader"),
            _ if task.deadline <= turn.tick => lost("the shard has not answered in time"),
            Some((Step::Mark, _)) => {
                if !task.settled {
                    let ends_at_ms = turn.clocks.boot.saturating_add(first);
                    self.backups.pause.get_or_insert((turn.tick, ends_at_ms));
                    if settled < self.raft.last_index() {
                        return self.reads.settle(task, self.raft.last_index());
                    }
                }
                if marks_suffice {
                    self.resume_writes();
                }
                self.mark()
            }
            Some((Step::Seal, _)) if marks_suffice => {
                self.open_view(0..self.store.buckets().len(), turn)
            }
            Some((Step::Seal, _)) => self.seal((Term::new(first), LogIndex::new(second)), turn),
            Some((Step::Open, bucket_index)) if self.blocked.holds(bucket_index) => {
                return self.blocked.push(bucket_index, BlockedStep::Read(task));
            }
            Some((Step::Open, bucket_index)) => {
                self.open_view(bucket_index..bucket_index + 1, turn)
            }
            Some((Step::Read, bucket_index)) => {
                match self.read_page(found, bucket_index, &view, turn) {
                    Ok(reply) => reply,
                    Err(partial) => {
                        let count = self.reads.pipelined_count();
                        return turn.values_wanted.push(ValueWait::Task(task, partial, count));
                    }
                }
            }
            Some((Step::Keep, _)) => {
                found.inspect(|&found| self.backups.views[found].used_at_ms = turn.clocks.boot);
                Reply::count(self.store.totals().data)
            }
            Some((Step::Outcomes, _)) => {
                let Some(View { outcomes, .. }) = found.map(|it| &self.backups.views[it]) else {
                    return turn.out.reply(task.origin, lost("the view has ended"));
                };
                if outcomes.iter().any(|(_, outcome)| outcome.is_none()) {
                    return self.hold_read(task, turn);
                }
                let committed = outcomes.iter().filter(|(_, outcome)| *outcome == Some(true));
                Reply::Bulk(encode_ids(&Vec::from_iter(committed.map(|it| it.0))))
            }
            Some((Step::End, _)) => {
                self.end_views(|it| it.name == name, turn.drops);
                Reply::OK
            }
        };
        turn.out.reply(task.origin, reply);
    }

    /// Ends the pause of a cut, which then fails unless it is sealed before the next write.
    pub(crate) fn resume_writes(&mut self) {
        if self.backups.pause.take().is_some() {
            self.locks.release_commands();
        }
    }

    /// Ends a pause that has lasted too long, and views that nobody reads any more.
    pub(crate) fn tick_backups(
        &mut self,
        (tick, boot_ms): (u64, u64),
        pause_ticks_max: u64,
        drops: &mut DropQueue,
    ) {
        let (leads, term) = (self.leads(), self.raft.term());
        let is_over = |(began, ends_at_ms)| boot_ms >= ends_at_ms || tick > began + pause_ticks_max;
        if !leads || self.backups.pause.is_some_and(is_over) {
            self.resume_writes();
        }
        let is_unused = |view: &View| boot_ms.saturating_sub(view.used_at_ms) > UNUSED_MS_MAX;
        self.end_views(|view| !leads || view.name.0 != term || is_unused(view), drops);
    }

    /// Bytes of the old items that the views of backups keep.
    pub(crate) fn saved_for_backups(&self) -> usize {
        let buckets = self.backups.views.iter().flat_map(View::all_buckets);
        buckets.map(|(at, view)| view.saved_bytes(&self.store.buckets()[at])).sum()
    }

    /// Ends all views of backups, which begin again.
    pub(crate) fn end_backups(&mut self, drops: &mut DropQueue) {
        self.end_views(|_| true, drops);
    }

    fn mark(&self) -> Reply {
        let last_write = self.backups.last_write;
        if self.guards.may_be_partial_flush(last_write) && !planted(Bug::CutSplitsFlush) {
            return lost("a flush is in progress");
        }
        Reply::Array([self.raft.term().get(), last_write.get()].map(integer).into())
    }

    fn seal(&mut self, mark: (Term, LogIndex), turn: &mut Turn<'_, '_>) -> Reply {
        self.resume_writes();
        if mark.0 != self.raft.term() {
            lost("the shard has had an election")
        } else if mark.1 != self.backups.last_write && !planted(Bug::SealIgnoresWrites) {
            lost("the shard has resumed its writes before the others had paused")
        } else if !self.blocked.is_empty() {
            lost("a write waits for a value")
        } else {
            // A leader whose data differ stops serving the view once it learns of that.
            self.checks.schedule(turn.tick);
            self.open_view(0..self.store.buckets().len(), turn)
        }
    }

    fn open_view(&mut self, indexes: Range<usize>, turn: &mut Turn<'_, '_>) -> Reply {
        if indexes.clone().any(|bucket_index| self.missing().are_in(bucket_index)) {
            return lost("a value is being repaired");
        }
        if self.backups.views.len() >= VIEWS_MAX {
            let oldest = self.backups.views.iter().map(|it| (it.used_at_ms, it.name)).min();
            self.end_views(|view| Some((view.used_at_ms, view.name)) == oldest, turn.drops);
        }
        self.backups.opened += 1;
        let name = (self.raft.term(), self.backups.opened);
        let (index, clock) = (self.applied(), self.now(turn.clocks));
        let buckets = &self.store.buckets()[indexes.clone()];
        let decided = buckets.iter().flat_map(|it| it.transactions().committed());
        let head = ViewHead {
            name: (name.0.get(), name.1),
            index: index.get(),
            clock: ShardClock { log_ms: clock.log, ahead_ms: clock.ahead },
            buckets: buckets.iter().map(BucketHead::of).collect(),
            decided: decided.collect(),
            votes: buckets.iter().flat_map(votes_of).collect(),
        };
        let outcomes = head.undecided().map(|(txn_id, _)| (txn_id, None)).collect();
        let live = LiveBytes::sum(buckets.iter().map(|it| it.live()));
        let begin = |at| (at, self.store.change(at, |bucket| BucketView::new(bucket, index)));
        let (buckets, used_at_ms) = (indexes.map(begin).collect(), turn.clocks.boot);
        let (at, reading) = ((index, clock), None);
        self.backups.views.push(View { name, at, buckets, reading, live, outcomes, used_at_ms });
        head.to_reply()
    }

    fn read_page(
        &mut self,
        found: Option<usize>,
        bucket_index: usize,
        command: &CommandView<'_>,
        turn: &mut Turn<'_, '_>,
    ) -> Result<Reply, PartialReply> {
        let Some(view) = found.map(|found| &mut self.backups.views[found]) else {
            return Ok(lost(
                "the shard has another leader, its node was short of memory or disk space, or the \
                 view was not read for 30 s",
            ));
        };
        view.used_at_ms = turn.clocks.boot;
        let [page, since] = [2, 3].map(|n| command.number(n).cast_unsigned());
        let Some(committed) = decode_ids(command.arg(4)) else {
            return Ok(Reply::error("ERR malformed transaction ids"));
        };
        if let Some(unread) = view.buckets.iter().position(|it| it.0 == bucket_index) {
            if let Some(old) = view.reading.take() {
                self.store.change(old.bucket_index, |bucket| old.view().end(bucket, turn.drops));
            }
            let id = self.store.buckets()[bucket_index].id;
            let blank = (bucket_index, Bucket::new(id, turn.map, self.backups.hasher.clone()));
            let (_, unread) = view.buckets.swap_remove(unread);
            view.reading = Some(unread.read(blank, LogIndex::new(since), &committed));
        }
        let is_next = |it: &&mut Reading| {
            it.bucket_index == bucket_index && it.count.checked_sub(page).is_some_and(|it| it <= 1)
        };
        let Some(reading) = view.reading.as_mut().filter(is_next) else {
            return Ok(lost("that page is not the next one"));
        };
        let fetched = Fetched::new();
        let mut values = Values::of_replica(turn.cache, &self.raft, &fetched);
        let advance = |bucket: &mut Bucket| {
            reading.count > page || reading.advance(bucket, view.at, &mut values)
        };
        if !self.store.change(bucket_index, advance) {
            let name = view.name;
            self.end_views(|it| it.name == name, turn.drops);
            return Ok(lost("the shard was flushed, or has lost a value"));
        }
        turn.tally.work += values.work;
        reading.page(turn.pace.load(), &mut values)
    }

    fn end_views(&mut self, ends: impl Fn(&View) -> bool, drops: &mut DropQueue) {
        for view in self.backups.views.extract_if(.., |view| ends(view)) {
            for (bucket_index, view) in view.all_buckets() {
                self.store.change(bucket_index, |bucket| view.end(bucket, drops));
            }
        }
    }
}
