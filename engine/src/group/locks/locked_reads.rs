//! Reads of locked keys wait for the outcome: the transaction may be committed already.
//!
//! A read waits only for the locks that were there when it was confirmed, so it cannot starve. A
//! later prepare was committed after the read had begun, and the read counts as before it. That
//! holds only while the read sees nothing newer: otherwise it waits for the later lock as well.

use coracle_raft::LogIndex;

use crate::SlotId;
use crate::command::encoding::Op;
use crate::execute::pushes::follows_stream;
use crate::group::Group;
use crate::group::backlog::Committed;
use crate::group::turn::Turn;
use crate::planted::{Bug, planted};
use crate::request::{Task, contended};
use crate::store::{Bucket, Lock, LogClock};

/// With more keys than this and no more locks, it is cheaper to go through the locks.
const MANY_KEYS: usize = 64;

impl Group {
    /// Whether a confirmed read has to wait for a transaction.
    pub(in crate::group) fn meets_lock(&self, task: &mut Task, now: LogClock) -> bool {
        // Locks are not on saved replies, and the other two name the version that they read.
        if matches!(task.command.op(), Op::Recall | Op::Probe | Op::Rows)
            || planted(Bug::ReadIgnoresLock)
            || (planted(Bug::SiblingIgnoresLock) && task.is_for_follower)
        {
            return false;
        }
        let waits = task.waits.get_or_insert_default();
        if waits.locks_up_to == LogIndex::ZERO {
            waits.locks_up_to = self.applied();
        }
        let (view, mut up_to) = (task.command.view(), waits.locks_up_to);
        if view.op.is_keyspace_wide() {
            let has_lock = |bucket: &Bucket| {
                bucket
                    .transactions()
                    .locks()
                    .any(|(key, lock)| stops(bucket, key, lock, up_to, now))
            };
            return self.store.buckets().iter().any(has_lock);
        }
        // Another key may have been written after the commit, or have expired. A coordinator looks
        // again by itself.
        if view.op.is_multi_key() && view.op != Op::Fetch && up_to < self.applied() {
            let item = |key| self.store.bucket(SlotId::of_key(key))?.get(key, now);
            let changed = |key| item(key).map_or(self.applied(), |item| item.version);
            up_to = view.keys().map(changed).fold(up_to, LogIndex::max);
        }
        let holder = view.txn_id();
        // A large script locks the few keys that it declares, and then fetches thousands.
        if holder.is_some() && view.arg_count() > MANY_KEYS {
            let mut locks = self.store.buckets().iter().flat_map(|it| it.transactions().locks());
            let are_own = locks.by_ref().take(MANY_KEYS).all(|it| Some(it.1.txn_id) == holder);
            if are_own && locks.next().is_none() {
                return false;
            }
        }
        view.keys().any(|key| {
            let Some(bucket) = self.store.bucket(SlotId::of_key(key)) else { return false };
            let lock = bucket.transactions().lock(key).filter(|lock| Some(lock.txn_id) != holder);
            // Its owner may be waiting for the locks of this fetch, which reports a conflict.
            let may_deadlock = |lock: &Lock| {
                holder.is_some() && lock.may_wait && !planted(Bug::FetchWaitsWithLocks)
            };
            // A committed transaction waits for nothing.
            let lock =
                lock.filter(|it| !may_deadlock(it) || bucket.transactions().is_applying(*it));
            lock.is_some_and(|lock| stops(bucket, key, lock, up_to, now))
        })
    }

    /// Whether held reads are to be served before the next entry is applied. If one lock followed
    /// another within a turn, a read that has to wait for later locks would never see free keys.
    pub(in crate::group) fn serves_reads_first(&self) -> bool {
        let is_prepare = |next: &Committed| {
            next.command.as_ref().is_ok_and(|it| {
                it.as_ref().is_some_and(|it| matches!(it.op(), Op::Prepare | Op::Stage))
            })
        };
        self.locks.has_reads_to_recheck()
            && self.backlog.queue().front().is_some_and(is_prepare)
            && !planted(Bug::LocksStarveReads)
    }

    /// Whether this follower should ask for a read index only to learn the commit index. It may
    /// have the outcome that its reads wait for, and would hear of that with the next heartbeat.
    #[inline]
    pub(in crate::group) fn wants_commit_index(&self) -> bool {
        self.locks.may_request_commit()
            && self.raft.durable_index() > self.raft.commit()
            && self.raft.leader().is_some()
            && !self.leads()
            && !self.reads.awaits_index()
    }

    /// Whether a read waits for locks, so that outcomes are not to be deferred.
    pub(crate) fn holds_urgent_read(&self) -> bool {
        self.locks.held_reads().iter().any(is_urgent)
    }

    /// Keeps a confirmed read until the locks change, if it has time left.
    pub(in crate::group) fn hold_read(&mut self, task: Task, turn: &mut Turn<'_, '_>) {
        // The leader learns of the outcome first.
        if task.follower_ticks > 0 {
            return turn.out.retries.push(task);
        }
        if is_urgent(&task) {
            turn.tally.deferrable_bytes = 0;
        }
        // An earlier read of its pipeline that looked at its bucket again would get behind it.
        self.reads.note_executed(&task);
        let is_nearly_late = (turn.tick + 1..=turn.tick + 2).contains(&task.deadline);
        // Only the leader knows whether the lock is of a long transaction, and worth more time.
        if is_nearly_late && !self.leads() {
            return turn.leave_to_leader(task);
        }
        if task.deadline <= turn.tick {
            return turn.out.reply(task.origin, contended());
        }
        self.locks.hold_read(task);
    }
}

/// Whether a read that was confirmed at `up_to` waits for a lock.
fn stops(bucket: &Bucket, key: &[u8], lock: Lock, up_to: LogIndex, now: LogClock) -> bool {
    lock.index <= up_to
        || (bucket.transactions().is_applying(lock) && !planted(Bug::OldReadPassesHalfKey))
        || is_expired(bucket, key, now)
}

/// Whether a locked key is past its time. No read can come before the transaction then: that may
/// have seen the key alive or missing, and the store does not know which.
fn is_expired(bucket: &Bucket, key: &[u8], now: LogClock) -> bool {
    bucket.peek(key).is_some_and(|item| item.has_ended(now))
}

/// A client that follows a stream waits for every outcome. Hurrying for it would cost each
/// transaction on that stream a third sync.
fn is_urgent(read: &Task) -> bool {
    !follows_stream(read.command.op())
}
