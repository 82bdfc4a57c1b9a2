//! Executes the reads of a group that are confirmed and whose entries are applied.

use std::mem;

use crate::SlotId;
use crate::command::Command;
use crate::command::encoding::Op;
use crate::execute::preview::Previews;
use crate::execute::read::{Occasion, ReadBlocked};
use crate::execute::values::Values;
use crate::execute::{read, scan};
use crate::group::Group;
use crate::group::blocked::BlockedStep;
use crate::group::turn::{Turn, ValueWait, WORK_PER_TURN};
use crate::planted::{Bug, planted};
use crate::request::{APPLIED, Origin, TaskOutcome};
use crate::values::located::Fetched;

impl Group {
    /// A bucket of a read in which commands wait.
    fn blocked_bucket(&self, read: &Command) -> Option<usize> {
        if self.blocked.is_empty() {
            return None;
        }
        let slots = std::iter::once(read.slot()).chain(read.view().keys().map(SlotId::of_key));
        let mut buckets = slots.filter_map(|slot| self.store.index_of_slot(slot));
        buckets.find(|&bucket| self.blocked.holds(bucket))
    }

    /// Answers the reads whose entries are applied.
    pub(crate) fn serve_reads(&mut self, turn: &mut Turn<'_, '_>) {
        let may_serve = self.may_serve();
        let settled = self.settled();
        self.reads.release_for_turn(settled);
        let work_end = turn.tally.work + WORK_PER_TURN;
        while !turn.out.is_full()
            && turn.tally.work < work_end
            && let Some(mut task) = self.reads.pop_ready()
        {
            let awaited_time = task.waits.as_mut().map_or(0, |it| mem::take(&mut it.awaited_time));
            if turn.out.room.is_recalled(&task.origin) {
                turn.out.answer(&task, TaskOutcome::NeedsRoom(0));
                continue;
            }
            // The read index of a later leader confirms nothing that was read here in that term.
            if task.origin.term().is_some_and(|term| self.leads_in() != Some(term))
                && !planted(Bug::ConfirmationOutlivesTerm)
            {
                turn.out.retries.push(task);
                continue;
            }
            // A follower has heard the time with its read index.
            let knows_time = || task.follower_ticks > 0 || self.can_stamp();
            if !may_serve || (task.command.asks_for_log_time() && !knows_time()) {
                turn.leave_to_leader(task);
                continue;
            }
            if self.awaits_time() && !task.command.is_local_fetch() {
                turn.out.retries.push(task);
                continue;
            }
            if task.command.op() == Op::Holders {
                turn.out.reply(task.origin, self.holders(task.command.view().number(0)));
                continue;
            }
            if task.command.op() == Op::Backup {
                self.serve_backup(task, settled, turn);
                continue;
            }
            if task.command.op() == Op::Guard {
                self.serve_guard(task, turn);
                continue;
            }
            if self.locks.has_read_before(&task) || self.guards.hold_up_read(&task.command) {
                self.hold_read(task, turn);
                continue;
            }
            let reads_all = matches!(task.command.op(), Op::Size | Op::RandomKey | Op::JournalEnd);
            if reads_all && !task.settled && settled < self.applied() {
                self.reads.settle(task, self.applied());
                continue;
            }
            if let Some(bucket) = self.blocked_bucket(&task.command).filter(|_| !reads_all) {
                match task.follower_ticks {
                    0 => self.blocked.push(bucket, BlockedStep::Read(task)),
                    _ => turn.out.retries.push(task),
                }
                continue;
            }
            // An earlier read of its pipeline may wait for a clock entry, and would see later data.
            if task.is_pipelined
                && let Some(index) = self.reads.awaited_clock(self.applied())
            {
                self.reads.wait_for_clock(task, index);
                continue;
            }
            // By the time that its clock entry is applied, another of its keys may be due.
            let now = match self.store.clock() {
                clock
                    if (1..=clock.log).contains(&awaited_time)
                        && !planted(Bug::ReadChasesClock) =>
                {
                    clock
                }
                _ => self.now(turn.clocks),
            };
            let mut previews = Previews::new();
            if self.store.totals().prepared > 0 && self.meets_lock(&mut task, now) {
                match self.previews(&task.command.view(), now, turn.commits) {
                    Some(all) => previews = all,
                    None => {
                        self.hold_read(task, turn);
                        continue;
                    }
                }
            }
            if self.store.totals().timed_hashes > 0 {
                let Some(clear) = self.pass_due_fields(task, now, turn) else { continue };
                task = clear;
            }
            if task.command.op() == Op::JournalEnd {
                turn.out.reply(task.origin, self.journal.end(settled).into_reply());
                continue;
            }
            let view = task.command.view();
            let is_local = match task.origin {
                Origin::Forwarded { from, .. } => from.node == self.raft.node(),
                _ => true,
            };
            let is_unsynced = self.shows_unsynced(&view);
            // A sibling fails with this core, and what it does with the keys waits for this log.
            let is_sibling = is_local && matches!(task.origin, Origin::Forwarded { .. });
            let is_tentative = is_unsynced && is_sibling && view.is_checked_later();
            if is_unsynced && !is_tentative {
                task.follows = APPLIED;
            }
            let fetched = Fetched::new();
            let mut values = Values::of_replica(turn.cache, &self.raft, &fetched);
            let read = if view.op.is_keyspace_wide() {
                scan::read(&self.store, |bucket| self.blocked.holds(bucket), &view, now)
            } else {
                let seed = turn.tally.reads_served ^ now.log.rotate_left(32);
                let is_tentative = is_tentative && !planted(Bug::TentativeFetchTrusted);
                let occasion = Occasion { now, seed, is_local, is_tentative, previews: &previews };
                read::read(&self.store, &mut values, &view, occasion)
            };
            // Otherwise the read is executed again. The controller's keys are no client's.
            if matches!(read, Ok(_) | Err(ReadBlocked::Cold(_))) && view.slot != SlotId::CONTROLLER
            {
                turn.tally.lookups += values.lookups;
            }
            turn.tally.work += values.work;
            self.count_reads(1, values.work);
            match read {
                Ok(reply) => {
                    self.reads.note_executed(&task);
                    turn.tally.reads_served += 1;
                    turn.out.deliver(&task, reply.into());
                }
                Err(ReadBlocked::Cold(partial)) => {
                    self.reads.note_executed(&task);
                    let count = self.reads.pipelined_count();
                    turn.values_wanted.push(ValueWait::Task(task, partial, count));
                }
                Err(ReadBlocked::Large) => {
                    turn.out.room.recall_lane(&task.origin);
                    turn.out.answer(&task, TaskOutcome::Large);
                }
                // The leader, or this replica once it has applied what is to come.
                Err(ReadBlocked::ValueMissing) => turn.leave_to_leader(task),
                Err(ReadBlocked::ClockBehind) => match self.propose_clock(now) {
                    Some(index) => {
                        task.waits.get_or_insert_default().awaited_time =
                            if awaited_time == 0 { now.log } else { awaited_time };
                        self.reads.wait_for_clock(task, index);
                    }
                    None => turn.leave_to_leader(task),
                },
            }
        }
    }
}
