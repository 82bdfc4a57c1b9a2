//! When a leader removes the fields of hashes that are due (`docs/internals/field-expiry.md`).
//!
//! A *sweep* is a write like any other, on the keys that it names. So it gives them new versions,
//! conflicts with transactions, and respects their locks. It is appended ahead of each command that
//! finds a due field, and for all others in the background.

use coracle_raft::LogPosition;

use crate::SlotId;
use crate::command::encoding::{CommandView, Op};
use crate::command::flags::splice;
use crate::command::step::StepLimits;
use crate::command::sweep::sweep_of;
use crate::group::Group;
use crate::group::clocks::Clocks;
use crate::group::sweep_state::Sweep;
use crate::planted::{Bug, planted};
use crate::request::Task;
use crate::store::collection::{added_rows, field_times};
use crate::store::{Bucket, Collection, Item, Kind, LogClock};

/// Bytes of keys after which a sweep takes no more.
const KEY_BYTES_MAX: usize = 256 << 10;
/// In the background a hash counts as so many fields at least. Its key is logged and looked up, so
/// at the pace of expired keys its sweeps would take all of a core.
const HASH_COST: usize = 4;

/// The key of a hash to sweep, and its [`Sweep::is_whole`].
type Chosen = (Box<[u8]>, bool);

impl Group {
    /// As leader: appends the sweeps that have to come before a write. Returns false if the write
    /// must wait for further ones.
    #[inline(always)]
    pub(crate) fn sweep_before(&mut self, write: &CommandView<'_>, clocks: &Clocks) -> bool {
        (self.store.totals().timed_hashes == 0 && !self.locks.has_releases())
            || self.sweep_keys_of(write, clocks)
    }

    #[inline(never)]
    fn sweep_keys_of(&mut self, write: &CommandView<'_>, clocks: &Clocks) -> bool {
        let now_ms = self.now(clocks).wall();
        match write.op {
            // Its owner reads the keys next, and nothing is removed under its locks. The keys of
            // any other transaction have been read, and a sweep would only make it fail.
            Op::Prepare | Op::Stage if write.only_locks() => {}
            op if op.is_two_phase() => return true,
            Op::Exec if planted(Bug::ExecSeesDueFields) => {
                return true;
            }
            _ => {}
        }
        let mut are_gone = true;
        for key in write.keys() {
            are_gone &= self.holder(key).is_some() || self.sweep_key(key, now_ms, false);
        }
        are_gone
    }

    /// Whether a read has to wait for fields that were due when it was first looked at. A leader
    /// sweeps them.
    #[inline(never)]
    pub(super) fn meets_due_fields(&mut self, task: &mut Task, now: LogClock) -> bool {
        let view = task.command.view();
        // The last two name the version that they read.
        if matches!(view.op, Op::Recall | Op::Probe | Op::Rows) {
            return false;
        }
        let is_first = task.fields_due_at == 0 || planted(Bug::ReadTakesNewTime);
        let due_at = if is_first { now.wall() } else { task.fields_due_at.min(now.wall()) };
        // No sweep passes a lock. One that may wait for the locks of this fetch is a conflict.
        let passes = |key| {
            self.store.lock(key).zip(view.txn_id()).is_some_and(|(lock, own)| {
                lock.txn_id == own || (lock.may_wait && !planted(Bug::FetchWaitsForLockedSweep))
            })
        };
        let due = view.keys().filter(|key| self.has_due_fields(key, due_at) && !passes(key));
        let due = Vec::from_iter(due);
        if self.leads() && self.knows_locks() {
            task.fields_due_at = due_at;
            // The batch that has latched a key may be the one that fetches it.
            due.iter().for_each(|key| _ = self.sweep_key(key, now.wall(), view.op == Op::Fetch));
        }
        !due.is_empty()
    }

    /// Whether a stored hash has a field whose time is not after `now_ms`.
    pub(super) fn has_due_fields(&self, key: &[u8], now_ms: u64) -> bool {
        self.stored(key).is_some_and(|item| item.has_due_fields(now_ms))
    }

    /// Whether any has.
    pub(crate) fn has_hashes_due(&self, now: LogClock) -> bool {
        self.store.totals().timed_hashes > 0
            && self.store.buckets().iter().any(|bucket| bucket.hashes_due(now).next().is_some())
    }

    /// Whether commands may be waiting for a hash that takes many sweeps.
    pub(super) fn is_sweeping_long(&self) -> bool {
        self.sweeps.pending.values().any(|it| !it.is_whole && self.is_pending(it.position))
    }

    /// As leader: sweeps about `room` fields that no command has asked for.
    pub(super) fn sweep_in_background(&mut self, now: LogClock, mut room: usize) -> bool {
        if self.is_pending(self.sweeps.background) {
            return false;
        }
        self.sweeps.is_behind = false;
        if self.store.totals().timed_hashes == 0 || !self.leads() || !self.knows_locks() {
            return false;
        }
        self.prune_sweeps();
        let last = self.raft.last_index();
        for index in 0..self.store.buckets().len() {
            let (hashes, count) = self.choose_hashes(&self.store.buckets()[index], now, room);
            if let Some(position) = self.propose_sweep_of(&hashes, now.wall(), count, false) {
                self.sweeps.background = position;
                room -= count;
            }
        }
        self.sweeps.is_behind = room == 0;
        self.raft.last_index() > last
    }

    /// Due hashes that nothing else uses, and their removals.
    fn choose_hashes(&self, bucket: &Bucket, now: LogClock, room: usize) -> (Vec<Chosen>, usize) {
        let (mut hashes, mut count, mut bytes) = (Vec::new(), 0, 0);
        let is_free = |key: &&[u8]| {
            (self.holder(key).is_none() || planted(Bug::SweepIgnoresLock))
                && !self.latches.has(key)
                && !self.guards.hold_up_key(key)
                && !self.sweeps.pending.contains_key(*key)
        };
        for key in bucket.hashes_due(now).filter(is_free) {
            if count == room || bytes >= KEY_BYTES_MAX {
                break;
            }
            let removals = self.removals(key, now.wall()).max(HASH_COST);
            hashes.push((key.into(), count + removals <= room));
            (count, bytes) = (room.min(count + removals), bytes + key.len());
        }
        (hashes, count)
    }

    /// Appends a sweep of one key if it needs one. Returns whether no due field is left at the end
    /// of the log.
    fn sweep_key(&mut self, key: &[u8], now_ms: u64, passes_latches: bool) -> bool {
        let due = self.count_due(key, now_ms);
        if due == 0 {
            return true;
        } else if self.holder(key).is_some() {
            return false;
        }
        self.prune_sweeps();
        match self.sweeps.pending.get(key) {
            Some(sweep) if !sweep.is_whole => return false,
            Some(sweep) if self.count_due(key, sweep.time_ms) == due => return true,
            _ => {}
        }
        let room = StepLimits::current().piece_items.max(1) * 2;
        let is_whole = due <= room || self.removals(key, now_ms) <= room;
        self.propose_sweep_of(&[(key.into(), is_whole)], now_ms, room, passes_latches).is_some()
            && is_whole
    }

    /// The removals that a sweep needs for a key, as its handler counts them, or more.
    fn removals(&self, key: &[u8], now_ms: u64) -> usize {
        let (due, rows) = (self.count_due(key, now_ms), self.stored_rows(key));
        let is_all = rows.is_some_and(|it| it.field_count() == due)
            && self.newest_lock(key).is_none()
            && !self.unapplied_may_change(key);
        if is_all { 1 } else { due }
    }

    /// The due fields of a key. Those that a transaction is about to add count too: its client may
    /// have had its reply long ago.
    fn count_due(&self, key: &[u8], now_ms: u64) -> usize {
        let stored = self.stored_rows(key).map_or(0, |rows| rows.due_fields(now_ms).len());
        let prepared = || {
            let transactions = self.store.bucket(SlotId::of_key(key))?.transactions();
            transactions.prepared().get(&transactions.lock(key)?.txn_id)
        };
        let Some(prepared) = self.has_locks().then(prepared).flatten() else { return stored };
        let is_of_hash = |part: &CommandView<'_>| {
            part.op == Op::Splice
                && part.flags & splice::KIND == Kind::Hash as u8
                && part.key() == key
        };
        let splices = prepared.command.view().parts().filter(is_of_hash);
        let times =
            splices.flat_map(|it| added_rows(it.arg(1))).filter_map(field_times::split_by_time);
        stored + times.filter(|&(at_ms, _)| at_ms <= now_ms).count()
    }

    fn propose_sweep_of(
        &mut self,
        hashes: &[Chosen],
        time_ms: u64,
        count: usize,
        passes_latches: bool,
    ) -> Option<LogPosition> {
        let command = sweep_of(time_ms, count, hashes.iter().map(|it| &*it.0))?;
        if self.backups.is_paused()
            || (planted(Bug::HoldStopsSweep) && self.guards.hold_up_write(&command))
            || (!passes_latches && self.latches.hold_up(&command.view()))
        {
            return None;
        }
        let position = self.raft.propose(command.payload().clone()).ok()?;
        let sweeps = hashes
            .iter()
            .map(|(key, is_whole)| (key.clone(), Sweep { position, time_ms, is_whole: *is_whole }));
        self.sweeps.pending.extend(sweeps);
        Some(position)
    }

    fn prune_sweeps(&mut self) {
        let now = LogPosition { term: self.raft.term(), index: self.settled() };
        if std::mem::replace(&mut self.sweeps.pruned_at, now) != now {
            self.sweeps.pending.retain(|_, it| is_after(it.position, now));
        }
    }

    fn is_pending(&self, position: LogPosition) -> bool {
        is_after(position, LogPosition { term: self.raft.term(), index: self.settled() })
    }

    fn stored(&self, key: &[u8]) -> Option<&Item> {
        let slot = SlotId::of_key(key);
        let bucket = self.store.bucket(slot).filter(|it| it.totals().timed_hashes > 0)?;
        bucket.get_in(slot, key, self.store.clock())
    }

    fn stored_rows(&self, key: &[u8]) -> Option<&Collection> {
        self.stored(key)?.value().collection().filter(|it| it.has_field_times())
    }
}

fn is_after(position: LogPosition, other: LogPosition) -> bool {
    position.term == other.term && position.index > other.index
}
