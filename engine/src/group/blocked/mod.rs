//! Buckets that wait for a value: a command that changes a value needs its old bytes, and they are
//! on the disk. What comes after it in the same bucket waits in line; all other buckets go on.

pub(crate) mod missing_values;
mod skipped_writes;

use std::collections::{BTreeSet, VecDeque};

use coracle_raft::{LogIndex, LogLocation, Payload};

use crate::command::Command;
use crate::command::forward_tag::ForwardTag;
use crate::group::blocked::missing_values::{MissingValue, MissingValues, needs_bytes};
use crate::request::{Requester, Task};
use crate::sorted::{SortedMap, SortedSet};
use crate::store::{DropQueue, LogClock, Store};
use crate::values::located::{Fetched, Wanted};
use crate::{Database, Reply};

/// Bytes of commands that may stand in line; more than that, and the group applies nothing until
/// the line is shorter.
pub(crate) const BLOCKED_BYTES_MAX: usize = 4 << 20;

/// An item in the queue of a blocked bucket.
#[derive(Debug)]
pub(crate) enum BlockedStep {
    /// A command of the log, and what the log clock showed `before` it and shows with it.
    Write {
        index: LogIndex,
        command: Command,
        location: Option<LogLocation>,
        before: LogClock,
        clock: LogClock,
        requester: Option<Requester>,
    },
    /// A clock entry.
    Sweep { index: LogIndex, clock: LogClock, max: usize },
    /// The flush of one database.
    Flush { index: LogIndex, clock: LogClock, database: Database },
    /// A receipt that an entry on several buckets leaves.
    Receipt { index: LogIndex, clock: LogClock, tag: ForwardTag, reply: Reply },
    /// A consistency check at this entry.
    Check { index: LogIndex },
    /// A read that must see what is before it.
    Read(Task),
}

impl BlockedStep {
    /// Whether it must not be skipped, see [`skipped_writes`]: other keys or the
    /// reply to a retry depend on it.
    pub(crate) fn must_keep_its_place(&self) -> bool {
        matches!(self, Self::Write { command, .. }
            if command.is_transaction() || changes_tables(command))
    }

    fn bytes(&self) -> usize {
        match self {
            Self::Write { command, .. } => size_of::<Self>() + command.payload().len(),
            Self::Sweep { .. }
            | Self::Flush { .. }
            | Self::Receipt { .. }
            | Self::Check { .. }
            | Self::Read(_) => size_of::<Self>(),
        }
    }
}

/// Whether a command leaves something that outlasts a flush.
fn changes_tables(command: &Command) -> bool {
    command.has_tag() || command.op().is_two_phase()
}

/// The line of one bucket; its first command waits for a value.
#[derive(Debug)]
struct Line {
    /// `None` if the bucket has gone on without that value, so that there is nothing to read.
    wanted: Option<Wanted>,
    /// Another replica has applied the command, and no longer has the bytes that it needs.
    needs_snapshot: bool,
    /// The value is lost for good.
    is_abandoned: bool,
    /// What is being read for it beside that.
    others: BTreeSet<LogLocation>,
    /// What has been read for it.
    fetched: Fetched,
    queue: VecDeque<BlockedStep>,
}

/// A value that was read for a bucket, with its location.
pub(crate) type Arrived = (LogLocation, Payload);

/// The buckets of one group that lack a value, by their index in its store. Such a bucket waits, or
/// goes on without the bytes, or skips the write.
///
/// Invariant: a line begins with a write. A bucket without a line and without a missing value is as
/// the applied entries have left it.
#[derive(Debug, Default)]
pub(crate) struct BlockedBuckets {
    lines: SortedMap<usize, Line>,
    /// Those of all lines.
    bytes: usize,
    /// Buckets that go on in the next turn.
    resumable: Vec<(usize, Option<Arrived>)>,
    missing: MissingValues,
    /// The writes that were [skipped](skipped_writes) before the last start.
    skipped: SortedSet<LogIndex>,
}

impl BlockedBuckets {
    pub(super) fn new(skipped: SortedSet<LogIndex>) -> Self {
        Self { skipped, ..Self::default() }
    }

    /// Whether no bucket waits.
    pub(crate) fn is_empty(&self) -> bool {
        self.lines.is_empty()
    }

    pub(crate) fn holds(&self, bucket: usize) -> bool {
        self.lines.contains_key(&bucket)
    }

    /// One of the waiting buckets.
    pub(crate) fn any(&self) -> Option<usize> {
        self.buckets().next()
    }

    /// All that wait.
    pub(crate) fn buckets(&self) -> impl Iterator<Item = usize> + use<'_> {
        self.lines.keys().copied()
    }

    /// The oldest entry that any bucket waits with.
    pub(crate) fn first(&self) -> Option<LogIndex> {
        self.lines.keys().filter_map(|&bucket| Some(self.waits_at(bucket)?.0)).min()
    }

    /// The entry that a bucket waits with, and what the log clock showed before it.
    pub(crate) fn waits_at(&self, bucket: usize) -> Option<(LogIndex, LogClock)> {
        match self.lines.get(&bucket)?.queue.front()? {
            BlockedStep::Write { index, before, .. } => Some((*index, *before)),
            _ => None,
        }
    }

    /// Whether a client, a session or a transaction waits for anything in any line.
    pub(crate) fn owe_replies(&self) -> bool {
        let waits = |step: &BlockedStep| match step {
            BlockedStep::Write { requester, command, .. } => {
                requester.is_some() || changes_tables(command) || command.view().has_forward_tag()
            }
            BlockedStep::Read(_) | BlockedStep::Receipt { .. } => true,
            BlockedStep::Sweep { .. } | BlockedStep::Flush { .. } | BlockedStep::Check { .. } => {
                false
            }
        };
        self.lines.values().any(|line| line.queue.iter().any(waits))
    }

    /// Whether a task of this core waits for the result of a write in any line.
    pub(crate) fn have_writers(&self) -> bool {
        let mut steps = self.lines.values().flat_map(|line| &line.queue);
        steps.any(|step| matches!(step, BlockedStep::Write { requester: Some(_), .. }))
    }

    /// The commands of the log that wait, each bucket's in their order.
    pub(crate) fn commands(&self) -> impl Iterator<Item = (LogIndex, &Command)> {
        self.lines.values().flat_map(|line| &line.queue).filter_map(|step| match step {
            BlockedStep::Write { index, command, .. } => Some((*index, command)),
            _ => None,
        })
    }

    pub(crate) const fn is_full(&self) -> bool {
        self.bytes >= BLOCKED_BYTES_MAX
    }

    /// Each blocked bucket with the value that it waits for.
    pub(crate) fn wanted(&self) -> impl Iterator<Item = (usize, &Wanted)> {
        self.lines.iter().filter_map(|(&bucket, line)| Some((bucket, line.wanted.as_ref()?)))
    }

    /// The value that a bucket waits for, and the index of the command that needs it.
    pub(crate) fn wanted_by(&self, bucket: usize) -> Option<(&Wanted, LogIndex)> {
        let line = self.lines.get(&bucket)?;
        match line.queue.front()? {
            BlockedStep::Write { index, .. } => Some((line.wanted.as_ref()?, *index)),
            _ => None,
        }
    }

    /// Whether a command in a bucket's line, up to the entry `last`, must not be applied without
    /// the bytes of this key.
    pub(crate) fn need_bytes(&self, bucket: usize, key: &[u8], last: LogIndex) -> bool {
        self.lines.get(&bucket).into_iter().flat_map(|line| &line.queue).any(|step| {
            matches!(step, BlockedStep::Write { index, command, .. }
                if *index <= last && needs_bytes(command, key))
        })
    }

    /// Lets a snapshot end the wait of a bucket, unless its value comes first.
    pub(crate) fn await_snapshot(&mut self, bucket: usize) {
        if let Some(line) = self.lines.get_mut(&bucket) {
            line.needs_snapshot = true;
        }
    }

    /// The entry that a snapshot of the bucket must cover, if it needs one.
    pub(crate) fn snapshot_needed(&self, bucket: usize) -> Option<LogIndex> {
        self.lines.get(&bucket).filter(|line| line.needs_snapshot)?;
        Some(self.waits_at(bucket)?.0)
    }

    /// The oldest such entry of all buckets.
    pub(crate) fn first_snapshot_needed(&self) -> Option<LogIndex> {
        self.lines.keys().filter_map(|&bucket| self.snapshot_needed(bucket)).min()
    }

    /// The first entry in the line of a bucket that flushes a database.
    pub(crate) fn flush_of(&self, bucket: usize, flushed: Database) -> Option<LogIndex> {
        self.lines.get(&bucket)?.queue.iter().find_map(|step| match *step {
            BlockedStep::Flush { index, database, .. } if database == flushed => Some(index),
            _ => None,
        })
    }

    /// The command that a bucket waits with.
    pub(crate) fn front(&self, bucket: usize) -> Option<&BlockedStep> {
        self.lines.get(&bucket)?.queue.front()
    }

    /// The oldest log location of a command that waits.
    pub(crate) fn oldest(&self) -> Option<LogLocation> {
        let first = |line: &Line| {
            line.queue.iter().find_map(|step| match step {
                BlockedStep::Write { location, .. } => *location,
                _ => None,
            })
        };
        self.lines.values().filter_map(first).min()
    }

    /// Puts something into the line of a bucket that waits already.
    pub(crate) fn push(&mut self, bucket: usize, step: BlockedStep) {
        self.bytes += step.bytes();
        let line = self.lines.get_mut(&bucket).expect("only of buckets that wait");
        line.queue.push_back(step);
    }

    /// Blocks a bucket: `first` needs `wanted` beside what is `fetched`, and `rest` is queued
    /// behind it. If nothing is wanted, it needs a snapshot.
    pub(crate) fn begin(
        &mut self,
        bucket: usize,
        mut wanted: Vec<Wanted>,
        fetched: Fetched,
        first: BlockedStep,
        mut rest: VecDeque<BlockedStep>,
    ) {
        let others = wanted.iter().map(|wanted| wanted.located.location);
        let mut others: BTreeSet<_> = others.collect();
        let (needs_snapshot, wanted) = (wanted.is_empty(), wanted.pop());
        if let Some(wanted) = &wanted {
            others.remove(&wanted.located.location);
        }
        rest.push_front(first);
        self.bytes += rest.iter().map(BlockedStep::bytes).sum::<usize>();
        let line =
            Line { wanted, needs_snapshot, is_abandoned: false, others, fetched, queue: rest };
        let old = self.lines.insert(bucket, line);
        assert!(old.is_none(), "a bucket waits for one value at a time");
    }

    /// Takes out the clients' commands whose deadline has come, reads first: what a write does
    /// comes to pass all the same, only its answer does not.
    pub(crate) fn overdue(&mut self, now: u64) -> (Vec<Task>, Vec<Requester>) {
        let (mut reads, mut writes) = (Vec::new(), Vec::new());
        for line in self.lines.values_mut() {
            line.queue.retain_mut(|step| match step {
                BlockedStep::Read(task) if task.deadline <= now => {
                    self.bytes -= size_of::<BlockedStep>();
                    reads.push(task.clone());
                    false
                }
                BlockedStep::Write { requester, .. } => {
                    writes.extend(requester.take_if(|it| it.deadline <= now));
                    true
                }
                _ => true,
            });
        }
        (reads, writes)
    }

    /// Lets a bucket go on in the next turn.
    pub(super) fn unblock(&mut self, bucket: usize, value: Option<Arrived>) {
        self.resumable.push((bucket, value));
    }

    /// Lets a bucket go on in the next turn, although its value will never come.
    pub(super) fn abandon(&mut self, bucket: usize) {
        self.lines.get_mut(&bucket).expect("only of buckets that wait").is_abandoned = true;
        self.unblock(bucket, None);
    }

    /// Lets a bucket go on in the next turn without the bytes of a value.
    pub(super) fn go_on_without(&mut self, missing: MissingValue, store: &mut Store) {
        self.unblock(missing.bucket, None);
        self.missing.add(missing, store);
    }

    pub(super) const fn can_resume(&self) -> bool {
        !self.resumable.is_empty()
    }

    pub(super) fn take_resumable(&mut self) -> Vec<(usize, Option<Arrived>)> {
        std::mem::take(&mut self.resumable)
    }

    /// Takes a value that was read for a bucket. Returns whether the bucket can resume.
    pub(super) fn arrived(&mut self, bucket: usize, (location, payload): Arrived) -> bool {
        let Some(line) = self.lines.get_mut(&bucket) else { return false };
        let is_new = line.fetched.insert(location, payload).is_none();
        let is_wanted = line.wanted.as_ref().is_some_and(|it| it.located.location == location);
        // Not while others are under way; nor for one that was asked for twice.
        !line.others.remove(&location) && (is_new || is_wanted)
    }

    /// Takes out the line of a bucket, with what was read for its first command, and whether the
    /// value that this waits for was [abandoned](Self::abandon).
    pub(super) fn resume(&mut self, bucket: usize) -> (VecDeque<BlockedStep>, Fetched, bool) {
        let Some(line) = self.lines.remove(&bucket) else { return Default::default() };
        self.bytes -= line.queue.iter().map(BlockedStep::bytes).sum::<usize>();
        (line.queue, line.fetched, line.is_abandoned)
    }

    /// Takes out the line of a bucket.
    pub(crate) fn end(&mut self, bucket: usize) -> VecDeque<BlockedStep> {
        self.resume(bucket).0
    }

    #[inline]
    pub(super) fn was_skipped(&self, index: LogIndex) -> bool {
        self.skipped.contains(&index)
    }

    pub(super) const fn missing(&self) -> &MissingValues {
        &self.missing
    }

    /// See [`MissingValues::fill`].
    pub(super) fn fill_missing(&mut self, bucket: usize, store: &mut Store) -> u64 {
        self.missing.fill(bucket, store)
    }

    /// See [`MissingValues::forget`].
    pub(super) fn forget_missing(&mut self, bucket: usize) {
        self.missing.forget(bucket);
    }

    /// See [`MissingValues::take_overdue`].
    pub(super) fn take_overdue_values(
        &mut self,
        applied: LogIndex,
        store: &mut Store,
        drops: &mut DropQueue,
    ) -> Vec<Wanted> {
        self.missing.take_overdue(applied, |it| self.lines.contains_key(&it), store, drops)
    }
}
