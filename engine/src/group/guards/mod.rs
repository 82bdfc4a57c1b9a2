//! The guards of a leader, and its barrier (`docs/internals/guards.md`).

mod steps;

use std::collections::{BTreeMap, VecDeque};

use coracle_raft::{LogIndex, Term};

use crate::Database;
use crate::command::Command;
use crate::command::encoding::{CommandView, Op};
use crate::command::guard::{GuardName, Note};
use crate::command::transaction_id::TransactionId;
use crate::execute::listings::Filter;
use crate::planted::{Bug, planted};
use crate::store::{Bucket, KeyChange, LogClock, Store};

/// Bytes of notes that a guard keeps for its core, and that all of a group do. One with more ends.
const NOTE_BYTES_MAX: usize = 8 << 20;
const ALL_NOTE_BYTES_MAX: usize = 32 << 20;

#[derive(Debug, Default)]
pub(super) struct Guards {
    /// They count only while this replica leads in this term.
    term: Option<Term>,
    all: BTreeMap<GuardName, Guard>,
    /// Guards that this replica has begun.
    begun: u32,
    /// Those that want the barrier. If it is closed, the first has it.
    line: VecDeque<GuardName>,
    /// `None` while it is open.
    barrier: Option<Box<Barrier>>,
    /// The commands that the last barrier has held have not been looked at yet.
    is_releasing: bool,
    /// The buckets record their changes.
    is_recording: bool,
}

#[derive(Debug, Default)]
struct Guard {
    instance: u64,
    filters: Vec<Command>,
    /// That of its newest request, and the tick at which that came.
    round: u64,
    asked_at: u64,
    changes: u64,
    /// Those that its core has not confirmed, and the bytes before them.
    notes: Vec<u8>,
    received: u64,
    /// The round in which it has opened the barrier, after a hold without a gap.
    held_until: u64,
}

/// Keeps new transactions out of the log, and during a hold also plain writes.
#[derive(Debug, Default)]
struct Barrier {
    closed_at: u64,
    own: Option<TransactionId>,
    /// Sorted.
    passing: Vec<TransactionId>,
    /// During a hold, the filters of its guard, and the end of the log when it began.
    hold: Option<(Vec<Command>, LogIndex)>,
}

impl Guards {
    #[inline]
    pub(super) fn hold_up_write(&self, write: &Command) -> bool {
        self.barrier.as_ref().is_some_and(|it| it.stops(&write.view()))
    }

    /// Whether a hold stops the plain writes on a key.
    pub(super) fn hold_up_key(&self, key: &[u8]) -> bool {
        self.barrier.as_ref().is_some_and(|it| cover(it.filters(), key))
    }

    /// Whether other shards may be flushed and this one not, or the reverse.
    #[inline]
    pub(super) fn is_flushing(&self) -> bool {
        self.barrier.as_ref().is_some_and(|it| is_flush(it.filters()))
    }

    /// Whether this entry may be a flush that other shards still lack.
    pub(super) fn may_be_partial_flush(&self, index: LogIndex) -> bool {
        let hold = self.barrier.as_ref().and_then(|it| it.hold.as_ref());
        hold.is_some_and(|(filters, end)| is_flush(filters) && index > *end)
    }

    /// Whether a read could show half of a flush.
    #[inline]
    pub(super) fn hold_up_read(&self, read: &Command) -> bool {
        self.barrier.as_ref().is_some_and(|it| it.stops_read(read))
    }

    pub(super) const fn is_idle(&self) -> bool {
        !self.is_recording
    }

    /// For how long the barrier has been closed.
    pub(super) fn barrier_ticks(&self, now: u64) -> u64 {
        self.barrier.as_ref().map_or(0, |barrier| now - barrier.closed_at)
    }

    /// Records that the commands which the last barrier has held were looked at.
    pub(super) const fn note_released(&mut self) {
        self.is_releasing = false;
    }

    fn note_bytes_max(&self) -> usize {
        let bytes: usize = self.all.values().map(|guard| guard.notes.len()).sum();
        match bytes > ALL_NOTE_BYTES_MAX {
            true => NOTE_BYTES_MAX.min(ALL_NOTE_BYTES_MAX / self.all.len()),
            false => NOTE_BYTES_MAX,
        }
    }

    /// Turns what the buckets have recorded into notes, and ends the guards that miss any.
    fn collect(&mut self, store: &mut Store) {
        let was_recording = std::mem::replace(&mut self.is_recording, !self.all.is_empty());
        for index in 0..store.buckets().len() {
            match store.take_key_changes(index, self.is_recording) {
                Some(mut changes) if !changes.is_empty() => {
                    let (bucket, clock) = (&store.buckets()[index], store.clock());
                    let bytes_max = self.note_bytes_max();
                    changes.retain(|change| !change.is_void(clock));
                    self.all.retain(|_, it| it.note(&changes, bucket, clock, bytes_max).is_some());
                }
                // A repair has replaced the bucket.
                None if was_recording => self.all.clear(),
                _ => {}
            }
        }
    }
}

impl Guard {
    /// Fails if the notes outgrow their limit, or a pattern takes too long.
    fn note(
        &mut self,
        changes: &[KeyChange],
        bucket: &Bucket,
        clock: LogClock,
        bytes_max: usize,
    ) -> Option<()> {
        for (position, command) in (0..).zip(&self.filters).filter(|it| it.1.op() != Op::Flush) {
            let filter = Filter::of(&command.view());
            for change in changes {
                let note = match change {
                    KeyChange::Flushed(database) if *database == filter.database => {
                        Note::Flush([bucket.slots().start, bucket.slots().end])
                    }
                    KeyChange::Written(key)
                    | KeyChange::Replaced(key, _)
                    | KeyChange::Expired(key)
                        if filter.covers(key)? =>
                    {
                        // Locked keys do not expire.
                        let item = match bucket.transactions().lock(key) {
                            Some(_) => bucket.peek(key),
                            None => bucket.get(key, clock),
                        };
                        Note::Key(Database::split(key).1, item.is_some_and(|it| filter.wants(it)))
                    }
                    _ => continue,
                };
                self.changes += u64::from(!matches!(change, KeyChange::Expired(_)));
                let is_missed =
                    planted(Bug::GuardMissesRemoval) && matches!(note, Note::Key(_, false));
                if command.op() == Op::Keys && !is_missed {
                    note.encode(position, &mut self.notes);
                }
                (self.notes.len() <= bytes_max).then_some(())?;
            }
        }
        Some(())
    }
}

impl Barrier {
    /// Whether a write must wait. Outcomes and flushes have no keys, and never do.
    #[cold]
    fn stops(&self, write: &CommandView<'_>) -> bool {
        match write.txn_id().filter(|_| matches!(write.op, Op::Prepare | Op::Stage | Op::Apply)) {
            Some(id) => !is_own(self.own, id) && self.passing.binary_search(&id).is_err(),
            None => write.keys().any(|key| cover(self.filters(), key)),
        }
    }

    #[cold]
    fn stops_read(&self, read: &Command) -> bool {
        let filters = self.filters();
        is_flush(filters) && (read.is_keyspace_wide() || read.keys().any(|key| cover(filters, key)))
    }

    fn filters(&self) -> &[Command] {
        self.hold.as_ref().map_or(&[], |(filters, _)| filters)
    }
}

/// An attempt chooses its deciding bucket after its hold has begun.
fn is_own(own: Option<TransactionId>, txn_id: TransactionId) -> bool {
    own.is_some_and(|own| TransactionId { decider: txn_id.decider, ..own } == txn_id)
}

fn is_flush(filters: &[Command]) -> bool {
    filters.first().is_some_and(|filter| filter.op() == Op::Flush)
}

/// Whether a key may match one of these filters.
fn cover(filters: &[Command], key: &[u8]) -> bool {
    filters.iter().map(Command::view).any(|view| match view.op {
        Op::Flush => view.flushed_database().is_none_or(|it| it == Database::of_key(key)),
        _ => Filter::of(&view).covers(key).unwrap_or(true),
    })
}
