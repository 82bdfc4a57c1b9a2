//! Reads of locked keys wait for the outcome: the transaction may be committed already.
//!
//! A read waits only for the locks that were there when it was confirmed, so it cannot starve. A
//! later prepare was committed after the read had begun, and the read counts as before it. That
//! holds only while the read sees nothing newer: otherwise it waits for the later lock as well.

use coracle_raft::LogIndex;

use crate::SlotId;
use crate::command::encoding::Op;
use crate::group::turn::Turn;
use crate::group::{Committed, Group};
use crate::planted::{Bug, planted};
use crate::request::{Task, contended};
use crate::store::{Bucket, Lock, LogClock};

/// Times in a tick that a follower asks for the commit index on behalf of held reads.
const COMMIT_REQUESTS_MAX: u8 = 8;

impl Group {
    /// Whether a confirmed read has to wait for a transaction.
    pub(super) fn meets_lock(&self, task: &mut Task, now: LogClock) -> bool {
        // Locks are not on saved replies, and a probe names the version that it reads.
        if matches!(task.command.op(), Op::Recall | Op::Probe) || planted(Bug::ReadIgnoresLock) {
            return false;
        }
        if task.locks_up_to == LogIndex::ZERO {
            task.locks_up_to = self.applied;
        }
        let (view, mut up_to) = (task.command.view(), task.locks_up_to);
        if view.op.is_keyspace_wide() {
            let has_lock = |bucket: &Bucket| {
                let mut locks = bucket.transactions().locks();
                locks.any(|(key, lock)| lock.index <= up_to || is_expired(bucket, key, now))
            };
            return self.store.buckets().iter().any(has_lock);
        }
        // Another key may have been written after the commit, or have expired. A coordinator looks
        // again by itself.
        if view.op.is_multi_key() && view.op != Op::Fetch && up_to < self.applied {
            let item = |key| self.store.bucket(SlotId::of_key(key))?.get(key, now);
            let changed = |key| item(key).map_or(self.applied, |item| item.version);
            up_to = view.keys().map(changed).fold(up_to, LogIndex::max);
        }
        let holder = view.txn_id();
        view.keys().any(|key| {
            let Some(bucket) = self.store.bucket(SlotId::of_key(key)) else { return false };
            let lock = bucket.transactions().lock(key).filter(|lock| Some(lock.txn_id) != holder);
            // Its owner may be waiting for the locks of this fetch, which reports a conflict.
            let may_deadlock = |lock: &Lock| {
                holder.is_some()
                    && bucket.transactions().may_wait(*lock)
                    && !planted(Bug::FetchWaitsWithLocks)
            };
            let lock = lock.filter(|lock| !may_deadlock(lock));
            lock.is_some_and(|lock| lock.index <= up_to || is_expired(bucket, key, now))
        })
    }

    /// Whether held reads are to be served before the next entry is applied. If one lock followed
    /// another within a turn, a read that has to wait for later locks would never see free keys.
    pub(super) fn serves_reads_first(&self) -> bool {
        let is_prepare = |next: &Committed| {
            next.command
                .as_ref()
                .is_ok_and(|it| it.as_ref().is_some_and(|it| it.op() == Op::Prepare))
        };
        self.locks.has_reads_to_recheck()
            && self.queue.front().is_some_and(is_prepare)
            && !planted(Bug::LocksStarveReads)
    }

    /// Whether this follower should ask for a read index only to learn the commit index. It may
    /// have the outcome that its reads wait for, and would hear of that with the next heartbeat.
    #[inline]
    pub(super) fn wants_commit_index(&self) -> bool {
        self.locks.held_reads() > 0
            && self.locks.commit_requests < COMMIT_REQUESTS_MAX
            && self.raft.durable_index() > self.raft.commit()
            && self.raft.leader().is_some()
            && !self.leads()
            && !self.reads.awaits_index()
    }

    /// Keeps a confirmed read until the locks change, if it has time left.
    pub(super) fn hold_read(&mut self, task: Task, turn: &mut Turn<'_, '_>) {
        // The leader learns of the outcome first.
        if task.follower_ticks > 0 {
            return turn.out.retries.push(task);
        }
        // An earlier read of its pipeline that looked at its bucket again would get behind it.
        self.reads.note_executed(&task);
        if task.deadline <= turn.tick {
            return turn.out.reply(task.origin, contended());
        }
        self.locks.reads.push(task);
    }
}

/// Whether a locked key is past its time. No read can come before the transaction then: that may
/// have seen the key alive or missing, and the store does not know which.
fn is_expired(bucket: &Bucket, key: &[u8], now: LogClock) -> bool {
    bucket.peek(key).is_some_and(|item| item.is_expired(now))
}
