//! The reads of one group, from their arrival until they may be executed (ReadIndex, thesis §6.4).
//!
//! The reads of a turn share one context, or wait for a round of their core. Once a quorum has
//! confirmed that, they wait until their read index is applied.

mod follower;
mod glance;
mod serve;
mod start;
pub(crate) mod unconfirmed;

use std::collections::{BTreeMap, VecDeque};
use std::mem;

use coracle_raft::LogIndex;

use crate::ReadMode;
use crate::group::turn::rewind;
use crate::planted::{Bug, planted};
use crate::request::Task;

/// How long a follower that was too slow leaves reads to its leader: half a second, with the
/// default tick.
const FORWARDING_TICKS: u64 = 20;
/// How long reads wait for the entries of a follower before it counts as far behind.
const LAG_TICKS_MAX: u64 = 20;

/// A read and the entry it must see whatever the read index is.
#[derive(Debug)]
struct Read {
    task: Task,
    floor: LogIndex,
    /// The round of the core that confirms it, while reads are shared.
    round: u64,
}

/// The reads of one group that have not been executed.
///
/// Invariant: a read that was added with a context or round leaves by [`Self::pop_ready`] only
/// after a quorum has confirmed that, and the group has applied its read index and its floor.
#[derive(Debug, Default)]
pub(super) struct WaitingReads {
    /// Arrived since the last context was made.
    open: Vec<Read>,
    /// Those in `open` wait for rounds of the core, and need no context.
    are_shared: bool,
    /// Asked for under a context, oldest first.
    waiting: VecDeque<(u64, Vec<Read>)>,
    /// Confirmed; ready once this index is applied.
    blocked: BTreeMap<LogIndex, Vec<Task>>,
    /// Confirmed; ready once no bucket waits with an entry up to this index.
    settling: BTreeMap<LogIndex, Vec<Task>>,
    /// They were ready, in this order, and are so again once `clock_entry` is applied.
    behind_clock: Vec<Task>,
    /// The number of reads in the five fields above.
    count: usize,
    /// Reads that become ready in the next turn, behind those that the turn itself releases.
    next_turn: Vec<Task>,
    ready: VecDeque<Task>,
    /// The clock entry that the first of `behind_clock` waits for.
    clock_entry: LogIndex,
    /// See [`Self::pipelined_count`].
    pipelined_count: u64,
    /// The tick before which this follower leaves reads to its leader, because it was too slow.
    forwards_until: u64,
    /// An index that reads have waited for at this follower, and the tick by which it is due.
    awaited: (LogIndex, u64),
}

impl WaitingReads {
    /// Adds a read that needs a context.
    pub(super) fn push(&mut self, task: Task, floor: LogIndex) {
        self.count += 1;
        self.are_shared = false;
        self.open.push(Read { task, floor, round: 0 });
    }

    /// Whether a read in a round of the core would overtake none.
    fn may_share(&self) -> bool {
        !self.awaits_index() && !self.is_open()
    }

    /// Whether a context is not answered yet.
    pub(super) fn awaits_index(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Adds a read that is served at `index`, once a round of the core is confirmed.
    fn push_shared(&mut self, task: Task, index: LogIndex, round: u64) {
        self.count += 1;
        self.are_shared = true;
        self.open.push(Read { task, floor: index, round });
    }

    fn awaited_round(&self) -> Option<u64> {
        self.open.first().filter(|_| self.are_shared).map(|read| read.round)
    }

    /// As [`Self::confirmed`], for all rounds of the core up to `round`.
    fn round_confirmed(&mut self, round: u64, index: LogIndex, applied: LogIndex) {
        if !self.are_shared {
            return;
        }
        let mut open = mem::take(&mut self.open);
        let count = open.partition_point(|read| read.round <= round);
        for Read { task, floor, .. } in open.drain(..count) {
            self.ready_at(task, floor.max(index), applied);
        }
        self.open = open;
    }

    /// Adds a read whose sender has it confirmed later. It is served at `index`.
    fn push_unconfirmed(&mut self, task: Task, index: LogIndex, applied: LogIndex) {
        self.count += 1;
        self.ready_at(task, index, applied);
    }

    /// Holds a confirmed read until the clock entry at `index` is applied, or an earlier one that
    /// other reads wait for. It may then have to wait again.
    fn wait_for_clock(&mut self, task: Task, index: LogIndex) {
        self.count += 1;
        if self.behind_clock.is_empty() {
            self.clock_entry = index;
        }
        self.behind_clock.push(task);
    }

    /// The clock entry that earlier reads wait for, if it is not applied yet.
    fn awaited_clock(&self, applied: LogIndex) -> Option<LogIndex> {
        Some(self.clock_entry).filter(|&entry| entry > applied)
    }

    /// Holds a read of all buckets, confirmed already, until they have done what is up to `index`.
    pub(super) fn settle(&mut self, task: Task, index: LogIndex) {
        self.count += 1;
        let task = Task { settled: true, ..task };
        self.settling.entry(index).or_default().push(task);
    }

    /// Whether reads wait for a context.
    pub(super) fn is_open(&self) -> bool {
        !self.open.is_empty() && !self.are_shared
    }

    /// Puts everything open under `context`.
    pub(super) fn submit(&mut self, context: u64) {
        self.waiting.push_back((context, mem::take(&mut self.open)));
    }

    /// Records that a quorum has confirmed `context` at `index`.
    pub(super) fn confirmed(&mut self, context: u64, index: LogIndex, applied: LogIndex) {
        for Read { task, floor, .. } in self.take(context) {
            self.ready_at(task, index.max(floor), applied);
        }
    }

    /// Removes the reads of a `context` that cannot be confirmed any more: they must start again.
    pub(super) fn refused(&mut self, context: u64) -> Vec<Task> {
        let reads = self.take(context);
        self.count -= reads.len();
        reads.into_iter().map(|read| read.task).collect()
    }

    /// Releases the reads that waited for entries up to `applied`.
    pub(super) fn applied(&mut self, applied: LogIndex) {
        if !self.behind_clock.is_empty() && self.clock_entry <= applied {
            // Later reads of their pipelines may have waited for the same entry, or one before it.
            let tasks = mem::take(&mut self.behind_clock);
            self.count -= tasks.len();
            self.prepend_ready(tasks.into_iter());
        }
        self.count -= release(&mut self.blocked, applied, &mut self.ready);
    }

    /// Takes back a read that was ready before, and has waited in the line of its bucket.
    pub(super) fn push_ready(&mut self, task: Task) {
        self.ready.push_back(task);
    }

    /// Takes back reads that have waited for locks or the clock. They are older than all others.
    pub(super) fn prepend_ready(&mut self, tasks: impl DoubleEndedIterator<Item = Task>) {
        tasks.rev().for_each(|task| self.ready.push_front(task));
    }

    /// Adds a read that was ready before, or needs no confirmation, for the next turn.
    pub(super) fn push_for_next_turn(&mut self, task: Task) {
        self.next_turn.push(task);
    }

    /// Whether the next turn has a context to make or a read to execute.
    pub(super) fn need_turn(&self) -> bool {
        self.is_open() || !self.next_turn.is_empty() || !self.ready.is_empty()
    }

    /// Whether a read is ready, or may be after [`Self::release_for_turn`].
    pub(super) fn may_be_ready(&self) -> bool {
        !self.ready.is_empty() || !self.next_turn.is_empty() || !self.settling.is_empty()
    }

    /// Releases the reads that waited for this turn, or for all buckets to get to `settled`.
    fn release_for_turn(&mut self, settled: LogIndex) {
        self.ready.extend(self.next_turn.drain(..));
        self.count -= release(&mut self.settling, settled, &mut self.ready);
    }

    /// The reads that [`Self::pop_ready`] returns next.
    pub(super) const fn ready(&self) -> &VecDeque<Task> {
        &self.ready
    }

    /// The oldest read that may be executed.
    #[inline]
    fn pop_ready(&mut self) -> Option<Task> {
        let task = self.ready.pop_front();
        rewind(&mut self.ready);
        task
    }

    /// Records that a read has looked at its keys.
    pub(super) fn note_executed(&mut self, task: &Task) {
        self.pipelined_count += u64::from(task.is_pipelined);
    }

    /// How many pipelined reads have looked at their keys. If it has grown since an earlier read
    /// looked, that one must not look again: it could see newer data than its successor did.
    pub(super) const fn pipelined_count(&self) -> u64 {
        self.pipelined_count
    }

    /// Takes out the reads whose deadline has come. A leader whose quorum answers, but cannot
    /// write, confirms none for as long as that lasts.
    pub(super) fn overdue(&mut self, now: u64) -> Vec<Task> {
        self.extract(|task| task.deadline <= now)
    }

    /// Takes out the pipelined reads when this replica begins or ceases to lead: other entries may
    /// replace those that they are behind. Reads that wait for rounds of the core get a context.
    pub(super) fn leadership_changed(&mut self) -> Vec<Task> {
        self.blocked.entry(self.clock_entry).or_default().append(&mut self.behind_clock);
        (self.clock_entry, self.are_shared) = (LogIndex::ZERO, false);
        self.extract(|task| task.is_pipelined)
    }

    /// Takes out all reads, the ready ones first.
    pub(super) fn take_all(&mut self) -> Vec<Task> {
        let mut all = Vec::from(mem::take(&mut self.ready));
        all.append(&mut self.next_turn);
        all.extend(self.extract(|_| true));
        all
    }

    /// Whether this follower may confirm a read that begins at `tick` in one exchange.
    fn allow_follower_read(&self, tick: u64) -> bool {
        self.forwards_until <= tick && self.may_share()
    }

    /// Leaves reads to the leader for a while.
    const fn pause_follower_reads(&mut self, now: u64) {
        self.forwards_until = now + FORWARDING_TICKS;
    }

    /// Takes out the reads of a follower that have waited for too long, and pauses follower reads
    /// if there are any. Called once per tick.
    pub(super) fn stalled_at_follower(&mut self, now: u64) -> Vec<Task> {
        let stalled = self.extract(|task| {
            let left = task.follower_ticks;
            task.follower_ticks = left.saturating_sub(1);
            left == 1
        });
        if !stalled.is_empty() {
            self.pause_follower_reads(now);
        }
        stalled
    }

    /// Whether this follower still lacks entries that reads have waited for in vain.
    fn is_far_behind(&self, applied: LogIndex, now: u64) -> bool {
        applied < self.awaited.0 && self.awaited.1 <= now
    }

    /// Takes out the reads that any replica may serve, if this follower is far behind. Called once
    /// per tick.
    pub(super) fn left_to_leader(&mut self, applied: LogIndex, now: u64) -> Vec<Task> {
        if self.is_far_behind(applied, now) {
            return self.extract(|task| task.read_mode == ReadMode::AnyReplica);
        }
        if applied >= self.awaited.0
            && let Some((&index, _)) = self.blocked.last_key_value()
        {
            self.awaited = (index, now + LAG_TICKS_MAX);
        }
        Vec::new()
    }

    /// Takes out all reads that a follower was to confirm in one exchange.
    fn of_follower(&mut self) -> Vec<Task> {
        self.extract(|task| task.follower_ticks > 0)
    }

    /// Reads that wait for a quorum or for an index.
    pub(super) const fn len(&self) -> usize {
        self.count
    }

    fn ready_at(&mut self, task: Task, needed: LogIndex, applied: LogIndex) {
        if needed <= applied || planted(Bug::ReadBeforeApplied) {
            self.count -= 1;
            self.ready.push_back(task);
        } else {
            self.blocked.entry(needed).or_default().push(task);
        }
    }

    pub(super) fn extract(&mut self, wanted: impl Fn(&mut Task) -> bool) -> Vec<Task> {
        let mut found = Vec::new();
        let contexts = self.waiting.iter_mut().map(|(_, reads)| reads);
        for reads in std::iter::once(&mut self.open).chain(contexts) {
            found.extend(reads.extract_if(.., |read| wanted(&mut read.task)).map(|read| read.task));
        }
        found.extend(self.behind_clock.extract_if(.., |task| wanted(task)));
        for held in [&mut self.blocked, &mut self.settling] {
            held.retain(|_, tasks| {
                found.extend(tasks.extract_if(.., |task| wanted(task)));
                !tasks.is_empty()
            });
        }
        self.count -= found.len();
        found
    }

    fn take(&mut self, context: u64) -> Vec<Read> {
        // Answers come in the order of contexts, or nearly so.
        let position = self.waiting.iter().position(|(waiting, _)| *waiting == context);
        position.and_then(|it| self.waiting.remove(it)).map_or_else(Vec::new, |(_, reads)| reads)
    }
}

/// Moves the reads that are held for an index up to `index`; how many.
fn release(
    held: &mut BTreeMap<LogIndex, Vec<Task>>,
    index: LogIndex,
    ready: &mut VecDeque<Task>,
) -> usize {
    let before = ready.len();
    while held.first_key_value().is_some_and(|(&first, _)| first <= index) {
        ready.extend(held.pop_first().into_iter().flat_map(|(_, tasks)| tasks));
    }
    ready.len() - before
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::encoding::{Header, Op};
    use crate::request::Origin;
    use crate::{SlotId, WallMillis};

    const NONE: [u64; 0] = [];

    /// A read that is known by its deadline.
    fn read(deadline: u64) -> Task {
        let command = Header::new(Op::Get, SlotId::of_key(b"k"), WallMillis(0)).encode(&[b"k"]);
        Task::new(Origin::Controller, command, WallMillis(0), deadline)
    }

    const fn at(index: u64) -> LogIndex {
        LogIndex::new(index)
    }

    fn names(tasks: impl IntoIterator<Item = Task>) -> Vec<u64> {
        tasks.into_iter().map(|task| task.deadline).collect()
    }

    fn served(reads: &mut WaitingReads, settled: u64) -> Vec<u64> {
        reads.release_for_turn(at(settled));
        names(std::iter::from_fn(|| reads.pop_ready()))
    }

    #[test]
    fn a_read_waits_for_its_quorum_its_read_index_and_its_floor() {
        let mut reads = WaitingReads::default();
        reads.push(read(1), LogIndex::ZERO);
        reads.push(read(2), at(9));
        reads.submit(70);
        reads.push(read(3), LogIndex::ZERO);
        reads.submit(71);
        reads.applied(at(4));
        assert_eq!(served(&mut reads, 4), NONE, "nothing is confirmed");

        reads.confirmed(70, at(5), at(4));
        assert_eq!(served(&mut reads, 4), NONE, "the read index is not applied");
        reads.applied(at(8));
        assert_eq!(served(&mut reads, 8), [1]);
        reads.applied(at(9));
        assert_eq!(served(&mut reads, 9), [2]);

        assert_eq!((reads.len(), names(reads.refused(71))), (1, vec![3]));
        assert_eq!(reads.len(), 0);
    }

    #[test]
    fn a_round_confirms_only_reads_that_came_before_it() {
        let mut reads = WaitingReads::default();
        (1..=3).for_each(|round| reads.push_shared(read(round), at(5), round));
        assert!(!reads.need_turn(), "they need no context");
        reads.round_confirmed(2, LogIndex::ZERO, at(5));
        assert_eq!((served(&mut reads, 5), reads.awaited_round()), (vec![1, 2], Some(3)));
    }

    #[test]
    fn after_a_change_of_leadership_no_round_confirms_and_pipelined_reads_are_retried() {
        let mut reads = WaitingReads::default();
        reads.push_shared(read(1), at(5), 1);
        reads.wait_for_clock(Task { is_pipelined: true, ..read(2) }, at(6));
        assert_eq!((reads.awaited_clock(at(5)), reads.awaited_clock(at(6))), (Some(at(6)), None));

        assert_eq!(names(reads.leadership_changed()), [2]);
        reads.round_confirmed(1, LogIndex::ZERO, at(5));
        assert_eq!((served(&mut reads, 5), reads.awaited_clock(at(5))), (vec![], None));
        assert!(reads.is_open(), "the other read gets a context");
    }

    #[test]
    fn reads_that_waited_for_locks_come_first_and_those_of_all_buckets_wait_for_the_slowest() {
        let mut reads = WaitingReads::default();
        reads.settle(read(5), at(7));
        reads.push_for_next_turn(read(4));
        reads.push_ready(read(3));
        reads.prepend_ready([read(1), read(2)].into_iter());
        assert_eq!(served(&mut reads, 6), [1, 2, 3, 4]);
        assert_eq!(served(&mut reads, 7), [5]);
    }

    /// `colocated 2 67000015`: the others have the end of the log as their floor.
    #[test]
    fn a_read_that_waits_for_the_clock_stays_ahead_of_later_ones() {
        let mut reads = WaitingReads::default();
        reads.push_unconfirmed(read(3), at(6), at(5));
        reads.push_unconfirmed(read(4), at(7), at(5));
        reads.wait_for_clock(read(1), at(7));
        reads.wait_for_clock(read(2), at(8));
        (6..=8).for_each(|index| reads.applied(at(index)));
        assert_eq!((served(&mut reads, 8), reads.len()), (vec![1, 2, 3, 4], 0));
    }

    #[test]
    fn a_stalled_follower_leaves_reads_to_its_leader_for_a_while() {
        let mut reads = WaitingReads::default();
        reads.push_shared(Task { follower_ticks: 2, ..read(1) }, LogIndex::ZERO, 1);
        assert_eq!(names(reads.stalled_at_follower(10)), NONE);
        assert_eq!(names(reads.stalled_at_follower(11)), [1]);
        let allowed = [10, 11].map(|tick| reads.allow_follower_read(tick + FORWARDING_TICKS));
        assert_eq!(allowed, [false, true]);
    }

    #[test]
    fn no_read_is_left_behind_at_a_deadline_or_at_the_end() {
        let mut reads = WaitingReads::default();
        reads.push(read(1), LogIndex::ZERO);
        reads.submit(70);
        reads.push(read(2), LogIndex::ZERO);
        reads.wait_for_clock(read(3), at(9));
        reads.settle(read(4), at(9));
        reads.push_for_next_turn(read(5));
        reads.push_ready(read(6));
        assert_eq!(names(reads.overdue(1)), [1]);
        assert_eq!(names(reads.take_all()), [6, 5, 2, 3, 4]);
        assert!(reads.len() == 0 && !reads.need_turn() && !reads.may_be_ready());
    }
}
