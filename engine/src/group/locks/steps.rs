//! The leader's decision on a write, and the commands that wait for it.

use std::collections::BTreeSet;
use std::mem;

use coracle_raft::{EntryKind, LogIndex};

use crate::command::encoding::{CommandView, Op};
use crate::command::transaction_id::TransactionId;
use crate::command::two_phase::{AGAIN, Vote, WAITS};
use crate::command::{Command, absent_since};
use crate::execute::version;
use crate::group::Group;
use crate::group::locks::{Admission, Locks, is_behind};
use crate::group::time::clocks::Clocks;
use crate::planted::{Bug, planted};
use crate::request::Task;
use crate::store::{Bucket, Lock, LogClock};
use crate::{Reply, SlotId, Via};

/// Bytes of a bucket's transactions from which no more are prepared: they must fit in a snapshot.
const TABLE_BYTES_MAX: usize = 64 << 20;
/// How long after a transaction has begun the prepares of younger ones wait for its locks. They
/// have locks elsewhere meanwhile, so they must not wait for one that is in doubt.
const PRECEDENCE_MS: u64 = 250;
/// Memory that an empty table of claims may keep.
const CLAIMS_KEPT_BYTES: usize = 16 << 10;

impl Group {
    /// As leader: whether a write may be appended now.
    #[inline(always)]
    pub(crate) fn admit(&self, task: &Task, clocks: &Clocks) -> Admission {
        let is_known = self.knows_locks() || planted(Bug::NewLeaderWritesAtOnce);
        let is_paused = self.backups.is_paused() || self.is_closed();
        if !is_known || is_paused || self.holds_command_before(task) {
            return Admission::Waits;
        }
        if self.locks.latches.hold_up(&task.command.view())
            || self.guards.hold_up_write(&task.command)
        {
            return Admission::Waits;
        }
        let is_locked = match task.command.op() {
            Op::Apply | Op::Prepare | Op::Stage => {
                return self.vote(&task.command.view(), clocks);
            }
            _ if !self.has_locks() => false,
            _ if planted(Bug::WriteIgnoresLock) => false,
            Op::Flush => true,
            _ => task.command.view().keys().any(|key| self.holder(key).is_some()),
        };
        if is_locked { Admission::Waits } else { Admission::Free }
    }

    /// Adds to the [latches](crate::group::locks::latches) of an attempt.
    pub(crate) fn latch<'a>(
        &mut self,
        attempt: u64,
        keys: impl Iterator<Item = &'a [u8]>,
        now: u64,
    ) {
        self.locks.latches.add(attempt, keys, now);
    }

    /// Ends them. The writes that wait go on behind the next proposal, or with the next turn.
    pub(crate) fn unlatch(&mut self, attempt: u64) {
        self.locks.latches.remove(attempt);
        self.locks.release_commands();
    }

    /// Whether any key is locked, or is about to be.
    #[inline]
    pub(crate) fn has_locks(&self) -> bool {
        self.store.totals().prepared > 0 || !self.locks.claims.is_empty()
    }

    /// Whether this replica leads, and has applied all locks of earlier terms.
    pub(crate) fn knows_locks(&self) -> bool {
        self.locks.known_in == Some(self.raft.term())
    }

    fn vote(&self, view: &CommandView<'_>, clocks: &Clocks) -> Admission {
        let (own, mut floor, now) = (view.txn_id(), 0, self.now(clocks));
        let is_piece = view.op == Op::Stage;
        let is_first = match is_piece {
            true => view.piece() == 1,
            false => view.op == Op::Prepare && view.flags & AGAIN == 0,
        };
        let is_flush = |task: &Task| task.command.op() == Op::Flush;
        // New locks must not keep a flush waiting for ever.
        let mut must_wait = is_first && self.locks.commands.iter().any(is_flush);
        // Without locks, an entry that takes none has nothing to ask of its keys.
        let are_asked = is_first || self.has_locks();
        let mut is_behind_older = false;
        for part in are_asked.then(|| view.parts()).into_iter().flatten() {
            for key in part.own_keys() {
                let table = self.store.bucket(part.slot_of(key)).map(Bucket::transactions);
                let lock = self.locks.claims.get(key).copied().or_else(|| table?.lock(key));
                match lock.filter(|&it| !self.locks.is_released(it) && Some(it.txn_id) != own) {
                    Some(lock) if is_first && !is_piece && precedes(lock, own, clocks) => {
                        is_behind_older = true;
                    }
                    other => must_wait |= other.is_some(),
                }
                if let Some(table) = table.filter(|_| is_first && !is_piece) {
                    floor = floor.max(table.floor());
                    must_wait |= table.bytes() > TABLE_BYTES_MAX;
                }
            }
        }
        if let Some(own) = own.filter(|_| is_piece && is_first) {
            floor = self.store.bucket(own.decider).map_or(0, |it| it.transactions().floor());
        }
        let is_late = own.is_some_and(|own| own.number <= floor);
        let may_wait = own.is_none() || ((is_first || is_piece) && view.flags & WAITS != 0);
        if !is_late && if must_wait { may_wait } else { is_behind_older } {
            Admission::Waits
        } else if must_wait || is_late || !self.conditions_hold(view, now) {
            Admission::Refused(Vote::No { floor }.into_reply())
        } else {
            Admission::Free
        }
    }

    /// The newest lock of a key, also if an entry on its way releases it.
    pub(in crate::group) fn newest_lock(&self, key: &[u8]) -> Option<Lock> {
        let lock = || self.locks.claims.get(key).copied().or_else(|| self.store.lock(key));
        self.has_locks().then(lock).flatten()
    }

    /// The transaction that has a key at the end of the log.
    pub(in crate::group) fn holder(&self, key: &[u8]) -> Option<TransactionId> {
        self.newest_lock(key).filter(|&lock| !self.locks.is_released(lock)).map(|lock| lock.txn_id)
    }

    /// Whether the keys of a transaction certainly have, at the end of the log, the versions that
    /// it asks for.
    fn conditions_hold(&self, view: &CommandView<'_>, now: LogClock) -> bool {
        let own = view.txn_id();
        view.parts()
            .filter(|part| part.op == Op::Unchanged)
            .all(|it| self.condition_holds(&it, own, now))
    }

    fn condition_holds(
        &self,
        condition: &CommandView<'_>,
        own: Option<TransactionId>,
        now: LogClock,
    ) -> bool {
        let (key, wanted) = (condition.key(), condition.number(1));
        let Some(index) = self.store.index_of_slot(condition.slot) else { return false };
        let (bucket, lock) = (&self.store.buckets()[index], self.newest_lock(key));
        let is_own = lock.is_some_and(|lock| Some(lock.txn_id) == own);
        // It was locked before it was read. Whoever would see it expire waits for the outcome.
        let is_kept = is_own && lock.is_some_and(|lock| lock.piece == 0);
        // A listing may have missed such a hash, although no sweep has changed its version.
        if self.store.totals().timed_hashes > 0
            && !is_kept
            && bucket.get_in(condition.slot, key, now).is_some_and(|it| it.has_ended(now))
            && !planted(Bug::ConditionIgnoresEndedHash)
        {
            return false;
        }
        if lock.is_some() && !is_own {
            let preview = self.preview(key, bucket, now, &BTreeSet::new());
            return !self.blocked.holds(index) && preview.is_some_and(|it| it.version() == wanted);
        }
        let item = match is_kept && wanted > 0 && !planted(Bug::ExpiryFailsLockHolder) {
            true => bucket.peek_in(condition.slot, key),
            false => bucket.get_in(condition.slot, key, now),
        };
        let is_absent = |since| item.is_none() && bucket.removal(key).get() <= since;
        if version(item) != wanted
            && !absent_since(wanted).is_some_and(is_absent)
            && !self.locks.was_previewed(wanted, version(item))
        {
            return false;
        }
        match lock.map(|lock| (lock, bucket.transactions().lock(key))) {
            // No write on it was appended since this entry, which is applied.
            Some((lock, stored)) if stored == Some(lock) && !self.locks.is_released(lock) => true,
            _ if self.blocked.holds(index) => false,
            Some((Lock { piece: 0, .. }, _)) => false,
            // An earlier piece of the same transaction, applied or not.
            Some((lock, Some(stored))) => stored.txn_id == lock.txn_id,
            _ => !self.unapplied_may_change(key) || planted(Bug::ConditionIgnoresLog),
        }
    }

    /// The saved reply of a write's session, by the entries that are applied here.
    pub(crate) fn saved_reply(&self, command: &Command) -> Option<Reply> {
        let (tag, fingerprint) = command.view().tag()?;
        self.store.bucket(command.slot())?.sessions().recall(tag, fingerprint)
    }

    /// Whether an entry that is not applied yet may save a reply for this write of a session.
    pub(crate) fn may_save_reply(&self, command: &Command) -> bool {
        let Some((own, _)) = command.view().tag() else { return false };
        let is_attempt = |index| {
            let Some(entry) = self.raft.recent_entry(LogIndex::new(index)) else { return true };
            let command = (entry.kind == EntryKind::Command).then(|| entry.payload.bytes());
            let tag = command.and_then(CommandView::parse).and_then(|view| view.tag());
            tag.is_some_and(|(tag, _)| (tag.client, tag.number) == (own.client, own.number))
        };
        self.store.index_of_slot(command.slot()).is_some_and(|bucket| self.blocked.holds(bucket))
            || (self.applied().next().get()..=self.raft.last_index().get()).any(is_attempt)
    }

    /// After entries were applied: drops the claims that the store knows now, and releases waiters.
    #[inline]
    pub(in crate::group) fn update_locks(&mut self) {
        if self.locks.known_in.is_none() && self.leads() && self.knows_the_past() {
            (self.locks.known_in, self.locks.has_changed) = (Some(self.raft.term()), true);
            let locks = |it: &Command| matches!(it.op(), Op::Prepare | Op::Stage);
            let waiting = self.blocked.commands().filter(|(_, it)| locks(it));
            waiting.for_each(|(index, prepare)| self.locks.appended(index, prepare));
        }
        if self.locks.has_changed {
            self.settle_locks();
        }
    }

    fn settle_locks(&mut self) {
        let applied = self.applied();
        let Self { locks, blocked, store, reads, .. } = self;
        let waits = |key: &[u8], index: LogIndex| {
            let bucket = store.index_of_slot(SlotId::of_key(key));
            bucket.and_then(|bucket| blocked.waits_at(bucket)).is_some_and(|(at, _)| at <= index)
        };
        locks.claims.retain(|key, lock| {
            lock.index > applied || (!blocked.is_empty() && waits(key, lock.index))
        });
        if locks.claims.is_empty() && locks.claims.allocation_size() > CLAIMS_KEPT_BYTES {
            locks.claims.shrink_to_fit();
        }
        // In a bucket that waits, the lock then counts for longer than it must.
        locks.releases.retain(|_, (_, last)| *last > applied);
        locks.has_changed = false;
        locks.release_all(reads);
    }

    /// Has the next turn look at all that waits, if anything does. Returns whether it does.
    pub(crate) const fn recheck_held(&mut self) -> bool {
        self.locks.has_changed |= self.locks.holds_any();
        self.locks.commit_requests = 0;
        self.locks.holds_any()
    }

    /// Moves the deadline to `now` for all that wait for these transactions, but not for the
    /// clients of a core's port.
    pub(crate) fn end_waits_for(&mut self, txn_ids: &[TransactionId], now: u64) {
        let Self { locks: Locks { commands, reads, .. }, store, .. } = self;
        let is_locked =
            |key: &[u8]| store.lock(key).is_some_and(|lock| txn_ids.contains(&lock.txn_id));
        for task in commands.iter_mut().chain(reads).filter(|task| task.via == Via::Plain) {
            let view = task.command.view();
            if view.op.is_keyspace_wide() || view.keys().any(is_locked) {
                task.deadline = task.deadline.min(now);
            }
        }
    }

    /// Whether a command must wait because one before it in its pipeline does.
    pub(crate) fn holds_command_before(&self, task: &Task) -> bool {
        is_behind(task, &self.locks.commands)
    }

    pub(crate) fn hold(&mut self, task: Task) {
        self.locks.bytes += task.size_bytes();
        self.locks.commands.push(task);
    }

    /// How many commands are held, and their bytes.
    pub(crate) const fn held(&self) -> (usize, usize) {
        (self.locks.commands.len(), self.locks.bytes)
    }

    pub(crate) const fn has_commands_to_release(&self) -> bool {
        self.locks.is_release_due
    }

    /// Takes out all held commands. Those that must still wait come back, in the same order.
    pub(crate) fn take_held(&mut self) -> Vec<Task> {
        (self.locks.bytes, self.locks.is_release_due) = (0, false);
        self.guards.note_released();
        mem::take(&mut self.locks.commands)
    }
}

/// Whether a prepare may wait for a lock, whatever it holds in other shards. The owner then waits
/// only for still older ones, so there is no deadlock.
fn precedes(lock: Lock, own: Option<TransactionId>, clocks: &Clocks) -> bool {
    (Some(lock.txn_id) < own || planted(Bug::OlderPrepareWaits))
        && (lock.piece == 0 && !lock.may_wait)
        && lock.txn_id.began_ms().abs_diff(clocks.wall()) <= PRECEDENCE_MS
        && !planted(Bug::YoungerPrepareRefused)
}
