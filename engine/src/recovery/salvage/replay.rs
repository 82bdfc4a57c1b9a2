//! Applies the joined log of a shard to snapshots of its buckets, which may come from different
//! directories and entries.

use std::collections::{BTreeMap, BTreeSet};

use ahash::RandomState;
use coracle_raft::{EntryKind, GroupId, LogIndex, LogLocation, LogPosition, Payload};

use super::history::History;
use super::logs::{Logs, ReadRecord};
use crate::command::Command;
use crate::command::encoding::Op;
use crate::command::transaction_id::TransactionId;
use crate::command::two_phase;
use crate::events::EventList;
use crate::execute::log_command::LogCommand;
use crate::execute::values::Values;
use crate::group::apply::shares::shares;
use crate::group::time::{clock_with, is_stamped};
use crate::planted::{Bug, planted};
use crate::reply::ErrorKinds;
use crate::store::{DropQueue, Item, LogClock, Staged, Store, Value, ValueRef};
use crate::values::cache::Cache;
use crate::values::located::{Fetched, Wanted};
use crate::{ClusterMap, SlotId, execute};

/// The keys of a shard while its log is applied.
pub(super) struct Replay {
    group: GroupId,
    /// The group in whose records the values from before a split are.
    parent: GroupId,
    pub(super) store: Store,
    /// For each bucket, the directory to which the locations of its values refer.
    pub(super) sources: Vec<usize>,
    /// Keeps nothing.
    cache: Cache,
    /// The directories from which entries were applied.
    pub(super) used: BTreeSet<usize>,
    /// Entries that a bucket needs and no directory has: their number, the first and the last.
    pub(super) lost: Option<(u64, LogIndex, LogIndex)>,
    /// Some entry could not be read, needed or not.
    pub(super) has_gaps: bool,
    /// The first entry that this version does not understand.
    pub(super) unknown: Option<LogIndex>,
    is_whole: bool,
    /// Unix time of the last entry that has one.
    pub(super) time_ms: u64,
    /// The staged transactions that may lack pieces. They are aborted here whatever their outcome,
    /// so that no key is left half changed.
    pub(super) partial: BTreeSet<TransactionId>,
    /// For those that were first seen after a lost entry: the numbers of their pieces.
    counted: BTreeMap<TransactionId, BTreeSet<u32>>,
}

impl Replay {
    /// Empty buckets, whose values will be in `directory`.
    pub(super) fn new(group: GroupId, map: &ClusterMap, directory: usize) -> Self {
        let hasher = RandomState::with_seeds(1, 2, 3, 4);
        let store = Store::new(group, map, &hasher);
        Self {
            group,
            parent: map.parent_of(group).unwrap_or(group),
            sources: vec![directory; store.buckets().len()],
            store,
            cache: Cache::new(0, hasher),
            used: BTreeSet::new(),
            lost: None,
            has_gaps: false,
            unknown: None,
            is_whole: map.is_whole(),
            time_ms: 0,
            partial: BTreeSet::new(),
            counted: BTreeMap::new(),
        }
    }

    /// Applies the log to its end, and shows it to `history`, also where the buckets have it
    /// already. Returns the index after which it begins.
    pub(super) fn run(
        &mut self,
        logs: &Logs,
        history: &mut History,
        read: &mut ReadRecord<'_>,
    ) -> LogIndex {
        let buckets = self.store.buckets().iter();
        let mut bases: Vec<_> = buckets.map(|it| (it.base.index, it.base_clock)).collect();
        bases.sort_unstable_by_key(|&(index, _)| index);
        let (applied, mut bases) = (bases[0].0, bases.into_iter().peekable());
        let start = logs.reach(applied);
        history.note_tables(self.group, &self.store);
        let mut index = start.next();
        loop {
            // Entries that would have set the clock may be lost.
            while let Some((_, clock)) = bases.next_if(|&(base, _)| base < index) {
                self.store.set_clock(clock);
            }
            if index > logs.end.index {
                break;
            }
            let position = logs.position(index);
            let next = position.map_or_else(|| logs.resumes_after(index), |_| index.next());
            match position.and_then(|at| logs.read(at, None, read)) {
                Some((_, _, entry)) if entry.kind != EntryKind::Command => {}
                Some((directory, location, entry)) => {
                    let position = entry.position();
                    // The other shards of a whole group go on elsewhere.
                    let goes_on = |it: &Command| it.op() != Op::Split || !self.is_whole;
                    let Some(command) = Command::parse(entry.payload).filter(goes_on) else {
                        self.unknown = Some(index);
                        break;
                    };
                    history.note_entry(self.group, index, &command.view());
                    if index > applied {
                        self.used.insert(directory);
                        self.release_stale_locks(index, &command, history);
                        self.abort_if_partial(index, &command);
                        self.apply(position, &command, (directory, location), logs, read);
                    }
                    self.note_time(&command, index > applied);
                }
                None if index <= applied => self.has_gaps = true,
                None => {
                    let (count, first, _) = self.lost.unwrap_or((0, index, index));
                    self.doubt_staged(|base| base < next.prev());
                    self.lost = Some((count + next.since(index), first, next.prev()));
                    self.has_gaps = true;
                }
            }
            index = next;
        }
        self.time_ms = self.time_ms.max(self.store.clock().wall());
        history.note_tables(self.group, &self.store);
        history.note_votes(self.group, &self.store);
        start
    }

    fn note_time(&mut self, command: &Command, is_applied: bool) {
        let view = command.view();
        match is_stamped(&view) {
            true if is_applied => self.time_ms = self.store.clock().wall(),
            false if view.at.0 > 0 => self.time_ms = view.at.0,
            _ => {}
        }
    }

    /// What `Group::apply_entry` does to keys, without clients and without waiting.
    fn apply(
        &mut self,
        at: LogPosition,
        command: &Command,
        (directory, location): (usize, LogLocation),
        logs: &Logs,
        read: &mut ReadRecord<'_>,
    ) {
        let (view, index, before) = (command.view(), at.index, self.store.clock());
        let (clock, buckets) = (clock_with(before, &view), 0..self.store.buckets().len());
        let (drops, events) = (&mut DropQueue::default(), &mut EventList::default());
        self.store.set_clock(clock);
        match (view.op, view.flushed_database()) {
            (Op::Clock, _) => {
                let max = view.sweep_limit();
                buckets.for_each(|it| self.store.sweep(it, index, clock, max, events));
            }
            (Op::Time, _) if clock.wall() < before.wall() => {
                buckets.for_each(|it| self.store.sweep(it, index, before, usize::MAX, events));
            }
            (Op::Time | Op::Check | Op::Split, _) => {}
            (Op::Flush, None) => self.store.flush(index, drops),
            (Op::Flush, Some(database)) => {
                buckets
                    .for_each(|it| self.store.flush_database(it, database, (index, clock), drops));
            }
            (op, _) if op.is_two_phase() && op != Op::Decide => self.apply_shares(index, command),
            _ => {
                let Some(bucket) = self.store.index_of_slot(view.slot) else { return };
                // Without a copy in the bucket's own directory, the value stays in memory.
                let location = match self.sources[bucket] {
                    source if source == directory => Some(location),
                    source => logs.read(at, Some(source), read).map(|(_, location, _)| location),
                };
                self.execute(bucket, index, command, location, read);
            }
        }
        self.store.hand_over_garbage(drops);
    }

    fn apply_shares(&mut self, index: LogIndex, command: &Command) {
        for share in shares(&self.store, command, std::iter::empty()) {
            self.execute(share.bucket, index, &share.command, None, &mut |_, _| None);
        }
    }

    /// Ends a transaction, as entries at `index` would.
    pub(super) fn finish(&mut self, index: LogIndex, txn_id: TransactionId, is_committed: bool) {
        let is_committed = is_committed && !self.is_partial(txn_id);
        self.apply_shares(index, &two_phase::finish(txn_id, txn_id.decider, is_committed));
        let pieces = self.staged().filter(|it| it.0 == txn_id).map(|it| it.1.pieces().count());
        for _ in 0..pieces.max().unwrap_or(0) {
            self.apply_shares(index, &two_phase::finish_piece(txn_id, txn_id.decider, u32::MAX));
        }
    }

    /// The share of each bucket in each staged transaction.
    fn staged(&self) -> impl Iterator<Item = (TransactionId, &Staged)> {
        let tables = self.store.buckets().iter().map(|it| it.transactions().staged());
        tables.flat_map(|table| table.iter().map(|(&txn_id, staged)| (txn_id, staged)))
    }

    /// Entries are missing. They may be pieces of the transactions that have no outcome yet, in the
    /// buckets whose snapshot `is_earlier`.
    pub(super) fn doubt_staged(&mut self, is_earlier: impl Fn(LogIndex) -> bool) {
        let ended: BTreeSet<_> =
            self.staged().filter(|it| !it.1.is_open()).map(|it| it.0).collect();
        let has_earlier = self.store.buckets().iter().any(|it| is_earlier(it.base.index));
        // An outcome comes after all pieces, but a bucket with a later snapshot knows it too soon.
        let is_known = |txn_id| ended.contains(txn_id) && !self.is_ahead(*txn_id, &is_earlier);
        let open: Vec<_> = self.staged().map(|it| it.0).collect();
        let doubted: Vec<_> =
            open.iter().filter(|it| has_earlier && !is_known(it)).copied().collect();
        self.partial.extend(doubted);
    }

    /// Whether a bucket has a transaction from a snapshot that is not earlier.
    fn is_ahead(&self, txn_id: TransactionId, is_earlier: impl Fn(LogIndex) -> bool) -> bool {
        let mut later = self.store.buckets().iter().filter(|it| !is_earlier(it.base.index));
        later.any(|it| it.transactions().staged().contains_key(&txn_id))
    }

    fn is_partial(&self, txn_id: TransactionId) -> bool {
        let has_gap = |numbers: &BTreeSet<u32>| numbers.last() != Some(&(numbers.len() as u32));
        (self.partial.contains(&txn_id) || self.counted.get(&txn_id).is_some_and(has_gap))
            && !planted(Bug::SalvageSkipsPiece)
    }

    /// Ahead of the outcome of a staged transaction.
    fn abort_if_partial(&mut self, index: LogIndex, command: &Command) {
        let view = command.view();
        match (view.op, view.txn_id()) {
            (Op::Stage, Some(txn_id)) if self.lost.is_some() => {
                self.counted.entry(txn_id).or_default().insert(view.piece());
            }
            (Op::Decide | Op::Finish, Some(txn_id)) if self.is_partial(txn_id) => {
                self.partial.insert(txn_id);
                self.apply_shares(index, &two_phase::finish(txn_id, txn_id.decider, false));
            }
            _ => {}
        }
    }

    /// No write passes a lock. If one seems to, a lost entry has released the lock; to commit that
    /// transaction in the end would undo the later write.
    fn release_stale_locks(&mut self, index: LogIndex, command: &Command, history: &mut History) {
        let Some((_, _, lost)) = self.lost else { return };
        let view = command.view();
        for key in view.keys() {
            if let Some(lock) = self.store.lock(key)
                && lock.index < lost
                && Some(lock.txn_id) != view.txn_id()
            {
                if !self.staged().any(|(id, it)| id == lock.txn_id && !it.is_open()) {
                    history.note_dropped(self.group, lock.txn_id);
                }
                self.finish(index, lock.txn_id, false);
            }
        }
    }

    fn execute(
        &mut self,
        bucket: usize,
        index: LogIndex,
        command: &Command,
        location: Option<LogLocation>,
        read: &mut ReadRecord<'_>,
    ) {
        let (view, payload, clock) = (command.view(), command.payload(), self.store.clock());
        let applied = LogCommand { view, payload, location, index, clock, needs_reply: false };
        let mut fetched = Fetched::new();
        loop {
            let values = &mut Values::new(&mut self.cache, None, &fetched);
            let kinds = &mut ErrorKinds::default();
            let Err(wanted) = execute::apply(&mut self.store, bucket, values, &applied, kinds)
            else {
                return;
            };
            for wanted @ Wanted { key, located, .. } in &wanted {
                match self.load(wanted, read) {
                    Some(payload) => drop(fetched.insert(located.location, payload)),
                    // As on a node, the command still changes length, version and checksum.
                    None => self.store.change(bucket, |bucket| {
                        bucket.update(key, |it| it.pair.set_value(Value::Missing(located.len)));
                    }),
                }
            }
        }
    }

    /// The payload of the record with a value.
    fn load(&self, wanted: &Wanted, read: &mut ReadRecord<'_>) -> Option<Payload> {
        let source = self.sources[self.store.index_of_slot(SlotId::of_key(&wanted.key))?];
        let is_own = |group| group == self.group || group == self.parent;
        let record = read(source, wanted.located.location)?;
        let payload = wanted.located.payload_in(&record, is_own)?;
        wanted.slice(payload).is_some().then(|| payload.clone())
    }

    /// The value of an item, in memory; `None` if it is unreadable.
    pub(super) fn value(&self, item: &Item, read: &mut ReadRecord<'_>) -> Option<Value> {
        Some(match item.value() {
            ValueRef::Memory(bytes) => Value::Memory(bytes.to_vec()),
            ValueRef::Collection(collection) => Value::Collection(collection.clone()),
            ValueRef::Log(located) => {
                let payload = self.load(&item.wanted(*located), read)?;
                Value::Memory(item.slice(&payload)?.bytes().to_vec())
            }
            ValueRef::Missing(_) => return None,
        })
    }

    pub(super) const fn clock(&self) -> LogClock {
        self.store.clock()
    }
}
