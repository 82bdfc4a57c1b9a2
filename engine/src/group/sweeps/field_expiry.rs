//! When a leader removes the fields of hashes that are due (`docs/internals/field-expiry.md`).
//!
//! A *sweep* is a write like any other, on the keys that it names. So it gives them new versions,
//! conflicts with transactions, and respects their locks. It is appended ahead of each command that
//! finds a due field, and for all others in the background.
//!
//! If a command finds too many, the sweep removes a few and *hides* the rest. No entry may read the
//! rows of such a hash, so coordinators execute the writes on it.

use coracle_raft::LogPosition;

use crate::command::encoding::{CommandView, Op};
use crate::command::flags::HIDES;
use crate::command::step::StepLimits;
use crate::command::sweep::sweep_of;
use crate::execute::expiry_times::{ANY_TIME_MS, added_field_times, first_time, may_set_any};
use crate::execute::fetch::contested;
use crate::group::Group;
use crate::group::sweeps::{Rest, Sweep};
use crate::group::time::clocks::Clocks;
use crate::group::turn::Turn;
use crate::planted::{Bug, planted};
use crate::request::Task;
use crate::store::{Bucket, Collection, Item, LogClock};
use crate::{Reply, SlotId};

/// Bytes of keys after which a sweep takes no more.
const KEY_BYTES_MAX: usize = 256 << 10;
/// In the background a hash counts as so many fields at least. Its key is logged and looked up, so
/// at the pace of expired keys its sweeps would take all of a core.
const HASH_COST: usize = 4;
/// Groups that a core often leads.
const USUAL_GROUPS: usize = 64;

/// What the due fields of its keys mean for a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Clearance {
    /// It may be appended now.
    Clear,
    /// A sweep cannot be appended yet, or the store does not know of a time that has passed.
    Waits,
    /// It would see hidden fields.
    NeedsCoordinator,
}

/// The command for which a sweep is appended.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Cause {
    /// The batch that has latched a key may be the one that fetches it.
    Fetch,
    /// The last change of a locked hash must be the sweep that hides its fields.
    Lock,
    Other,
}

/// The key of a hash to sweep, and what the sweep leaves of its due fields.
type Chosen = (Box<[u8]>, Rest);

/// What the sweeps of a group may still do in a tick.
struct Room {
    /// Removals, counting [`HASH_COST`] for a hash at least.
    all: usize,
    /// Those in hashes with more.
    fields: usize,
    /// Due fields are left for the next tick.
    is_exhausted: bool,
}

/// Fields that the groups of a core remove in a tick while they are behind: half of its time.
fn core_fields_max() -> usize {
    StepLimits::current().piece_items.max(2 * HASH_COST)
}

/// Removals of a sweep that a command waits for: a millisecond or two.
fn awaited_removals_max() -> usize {
    (StepLimits::current().piece_items / 8).max(2)
}

impl Group {
    /// As leader: appends the sweeps that have to come before a write.
    #[inline(always)]
    pub(crate) fn sweep_before(&mut self, write: &CommandView<'_>, clocks: &Clocks) -> Clearance {
        if self.store.totals().timed_hashes == 0
            && !self.locks.has_releases()
            && !self.sweeps.has_unapplied_times()
        {
            return Clearance::Clear;
        }
        self.sweep_keys_of(write, self.now(clocks).wall())
    }

    #[inline(never)]
    fn sweep_keys_of(&mut self, write: &CommandView<'_>, now_ms: u64) -> Clearance {
        let cause = match write.op {
            // Its owner reads the keys next, and nothing is removed under its locks. The keys of
            // any other transaction have been read, and a sweep would only make it fail.
            Op::Prepare | Op::Stage if write.only_locks() => Cause::Lock,
            op if op.is_two_phase() => return Clearance::Clear,
            Op::Exec if planted(Bug::ExecSeesDueFields) => return Clearance::Clear,
            _ => Cause::Other,
        };
        if write.keys().any(|key| self.sweeps.unapplied_time(key).is_some_and(|it| it <= now_ms)) {
            return Clearance::Waits;
        }
        // Release 0.5.0 would read the hidden fields under its lock.
        let sees_hidden = || match cause {
            Cause::Lock => write.parts().any(|part| part.flags & HIDES == 0),
            _ => write.steps().any(|it| it.needs_rows()) && !planted(Bug::EntrySeesHiddenField),
        };
        let hides = |key| !self.is_one_sweep(key, self.due_time(key, now_ms));
        if write.keys().any(|key| hides(key) && self.holder(key).is_none()) && sees_hidden() {
            return if cause == Cause::Lock {
                Clearance::Waits
            } else {
                Clearance::NeedsCoordinator
            };
        }
        let mut are_swept = true;
        for key in write.keys() {
            are_swept &= self.holder(key).is_some() || self.sweep_key(key, now_ms, cause);
        }
        if are_swept { Clearance::Clear } else { Clearance::Waits }
    }

    /// As leader: notes the times of the write that it has just appended. Sweeps and clock entries
    /// go by the store, which has none of those times yet. So once one has passed, the writes on
    /// its key wait until the store has it.
    #[inline(never)]
    pub(crate) fn note_expiries(&mut self, write: &CommandView<'_>, clocks: &Clocks) {
        let last = LogPosition { term: self.raft.term(), index: self.raft.last_index() };
        let now_ms = self.now(clocks).wall();
        for step in write.steps().filter(|it| may_set_any(it) || it.op == Op::Splice) {
            let moved = step.renames().then(|| self.first_field_time(step.key())).flatten();
            let Some(first_ms) = first_time(&step, now_ms).into_iter().chain(moved).min() else {
                continue;
            };
            for key in step.keys().filter(|_| !planted(Bug::UnappliedExpiryIgnored)) {
                self.sweeps.note_time(key, last, first_ms);
            }
        }
    }

    /// After entries were applied: drops the times that the store has now, and releases waiters.
    #[inline]
    pub(in crate::group) fn update_unapplied_expiries(&mut self) {
        if self.sweeps.has_unapplied_times()
            && self.sweeps.drop_applied_times(self.settled_position())
        {
            self.locks.release_commands();
        }
    }

    /// The earliest time that the fields of a key have at the end of the log, or an earlier one.
    fn first_field_time(&self, key: &[u8]) -> Option<u64> {
        // The outcome of a transaction may still bring some.
        if self.newest_lock(key).is_some() {
            return Some(ANY_TIME_MS);
        }
        let stored = self.stored_rows(key).map(Collection::first_field_time);
        stored.into_iter().chain(self.sweeps.unapplied_time(key)).min()
    }

    /// Returns a confirmed read, unless it has to wait for the fields that were due when it was
    /// first looked at. A leader sweeps them.
    #[inline(never)]
    pub(in crate::group) fn pass_due_fields(
        &mut self,
        mut task: Task,
        now: LogClock,
        turn: &mut Turn<'_, '_>,
    ) -> Option<Task> {
        let view = task.command.view();
        let awaited = task.waits.as_ref().map_or(0, |it| it.fields_due_at);
        let is_first = awaited == 0 || planted(Bug::ReadTakesNewTime);
        let due_at = if is_first { now.wall() } else { awaited.min(now.wall()) };
        let names_version = matches!(view.op, Op::Probe | Op::Rows);
        let (mut due, mut is_in_doubt) = (Vec::new(), false);
        for key in
            view.keys().filter(|key| view.op != Op::Recall && self.has_due_fields(key, due_at))
        {
            let lock = self.store.lock(key).zip(view.txn_id());
            match lock {
                _ if names_version => is_in_doubt |= self.may_show_hidden_fields(key),
                Some((lock, own)) if lock.txn_id == own => {
                    is_in_doubt |= self.may_show_hidden_fields(key);
                }
                // Its owner may be waiting for the locks of this fetch, which reports a conflict.
                Some((lock, _)) if lock.may_wait && !planted(Bug::FetchWaitsForLockedSweep) => {}
                _ => due.push(key),
            }
        }
        if due.is_empty() && !is_in_doubt {
            return Some(task);
        } else if !self.leads() {
            turn.leave_to_leader(task);
        } else if is_in_doubt {
            // Either is a conflict, and the next attempt gets a sweep.
            turn.out.reply(task.origin, if names_version { Reply::Null } else { contested(&view) });
        } else {
            if self.knows_locks() {
                task.waits.get_or_insert_default().fields_due_at = due_at;
                let cause = if view.op == Op::Fetch { Cause::Fetch } else { Cause::Other };
                due.iter().for_each(|key| _ = self.sweep_key(key, now.wall(), cause));
            }
            self.hold_read(task, turn);
        }
        None
    }

    /// Whether other replicas may hide fields of this version of a hash, and this one does not know
    /// it because it has loaded the hash since. A sweep that this leader has appended is newer.
    fn may_show_hidden_fields(&self, key: &[u8]) -> bool {
        let base = self.store.bucket(SlotId::of_key(key)).map(|bucket| bucket.base.index);
        let is_old =
            |version| Some(version) <= base || self.raft.term_of(version) != Some(self.raft.term());
        self.stored(key).is_some_and(|it| is_old(it.version))
            && !planted(Bug::HidingOutlivesRestart)
    }

    /// See [`Item::has_due_fields`].
    pub(in crate::group) fn has_due_fields(&self, key: &[u8], now_ms: u64) -> bool {
        self.stored(key).is_some_and(|item| item.has_due_fields(now_ms))
    }

    /// Whether any hash has fields that are due.
    pub(crate) fn has_hashes_due(&self, now: LogClock) -> bool {
        self.store.totals().timed_hashes > 0
            && self.store.buckets().iter().any(|bucket| bucket.hashes_due(now).next().is_some())
    }

    /// As leader: sweeps about `all` fields that no command has asked for. `groups_behind` counts
    /// the groups of the core that have many of those.
    pub(in crate::group) fn sweep_in_background(
        &mut self,
        now: LogClock,
        all: usize,
        groups_behind: usize,
    ) -> bool {
        let settled = self.settled_position();
        let Some(was_behind) = self.sweeps.begin_background(settled) else { return false };
        if self.store.totals().timed_hashes == 0 || !self.leads() || !self.knows_locks() {
            return false;
        }
        self.sweeps.prune(settled);
        // Fields may come due in all groups at once. One hash is not to wait for half a tick.
        let sharers = if was_behind { groups_behind.max(2) } else { USUAL_GROUPS };
        let fields = core_fields_max().div_ceil(sharers);
        let (mut last, mut room) = (None, Room { all, fields, is_exhausted: false });
        for index in 0..self.store.buckets().len() {
            let before = room.all;
            let hashes = self.choose_hashes(&self.store.buckets()[index], now, &mut room);
            last = self.propose_sweep_of(&hashes, now.wall(), before - room.all, false).or(last);
        }
        self.sweeps.end_background(last, room.is_exhausted);
        last.is_some()
    }

    /// Due hashes that nothing else uses. Only the last may keep due fields. They are hidden, or
    /// a read at an earlier time, as after clocks were set back, would show only some of them.
    fn choose_hashes(&self, bucket: &Bucket, now: LogClock, room: &mut Room) -> Vec<Chosen> {
        let (mut hashes, mut bytes) = (Vec::new(), 0);
        let is_free = |key: &[u8]| {
            (self.holder(key).is_none() || planted(Bug::SweepIgnoresLock))
                && !self.locks.latches().has(key)
                && !self.guards.hold_up_key(key)
                && self.sweeps.pending(key).is_none()
        };
        for key in bucket.hashes_due(now) {
            if !is_free(key) {
                room.is_exhausted |= self.stored(key).is_some_and(|it| it.hidden_until() != 0);
                continue;
            }
            let removals = self.removals(key, now.wall());
            let mut taken = removals.max(HASH_COST).min(room.all);
            if removals > HASH_COST {
                taken = taken.min(room.fields);
                room.fields -= taken;
            }
            (room.all, bytes) = (room.all - taken, bytes + key.len());
            let rest = if removals <= taken { Rest::Nothing } else { Rest::Hidden };
            let noted = if planted(Bug::SweepLeavesRestVisible) { Rest::Nothing } else { rest };
            hashes.extend((taken > 0).then(|| (key.into(), noted)));
            if rest == Rest::Hidden || bytes >= KEY_BYTES_MAX {
                room.is_exhausted = true;
                break;
            }
        }
        hashes
    }

    /// Appends a sweep of one key if it needs one. Returns whether all its due fields are removed
    /// or hidden at the end of the log.
    fn sweep_key(&mut self, key: &[u8], now_ms: u64, cause: Cause) -> bool {
        let time_ms = self.due_time(key, now_ms);
        let due = self.count_due(key, time_ms);
        if due == 0 {
            return true;
        } else if self.holder(key).is_some() {
            return false;
        }
        self.sweeps.prune(self.settled_position());
        let (rest, count) = match self.is_one_sweep(key, time_ms) {
            true => (Rest::Nothing, awaited_removals_max()),
            false => (Rest::Hidden, awaited_removals_max().div_ceil(4)),
        };
        let suffices = |sweep: &Sweep| {
            (sweep.rest == Rest::Nothing || (sweep.rest == rest && cause != Cause::Lock))
                && self.count_due(key, sweep.time_ms) == due
        };
        let passes_latches = cause == Cause::Fetch;
        self.sweeps.pending(key).is_some_and(suffices)
            || self
                .propose_sweep_of(&[(key.into(), rest)], time_ms, count, passes_latches)
                .is_some()
    }

    /// The time up to which the fields of a key count as due. Hidden ones do after the clocks were
    /// set back too.
    fn due_time(&self, key: &[u8], now_ms: u64) -> u64 {
        self.stored(key).map_or(0, Item::hidden_until).max(now_ms)
    }

    /// Whether one sweep can remove all due fields of a key.
    fn is_one_sweep(&self, key: &[u8], now_ms: u64) -> bool {
        self.count_due(key, now_ms) <= awaited_removals_max() || self.removals(key, now_ms) == 1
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
        let parts = prepared.command.view().parts();
        let splices = parts.filter(|part| part.op == Op::Splice && part.key() == key);
        stored + splices.flat_map(|it| added_field_times(&it)).filter(|&it| it <= now_ms).count()
    }

    fn propose_sweep_of(
        &mut self,
        hashes: &[Chosen],
        time_ms: u64,
        count: usize,
        passes_latches: bool,
    ) -> Option<LogPosition> {
        let flags = if matches!(hashes, [.., (_, Rest::Hidden)]) { HIDES } else { 0 };
        let command = sweep_of(time_ms, (count, flags), hashes.iter().map(|it| &*it.0))?;
        if self.backups.is_paused()
            || (planted(Bug::HoldStopsSweep) && self.guards.hold_up_write(&command))
            || (!passes_latches && self.locks.latches().hold_up(&command.view()))
        {
            return None;
        }
        let position = self.propose_own(&command)?;
        for (key, rest) in hashes {
            self.sweeps.appended(key.clone(), Sweep { position, time_ms, rest: *rest });
        }
        Some(position)
    }

    /// See [`Sweeps`](crate::group::sweeps::Sweeps).
    fn settled_position(&self) -> LogPosition {
        LogPosition { term: self.raft.term(), index: self.settled() }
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
