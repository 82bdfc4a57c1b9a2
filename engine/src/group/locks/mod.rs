//! Lock checks at the leader: which writes it appends while transactions hold locks
//! (`docs/internals/transactions.md`).
//!
//! Plain writes and prepares are acknowledged at commit, before they are applied. So the leader
//! decides about them ahead of the log, by the locks that there will be at its end: those of the
//! store, and those that the entries on their way take and release.

mod latches;
mod locked_reads;
pub(crate) mod long_transactions;
mod preview;
mod steps;

use std::collections::{BTreeMap, VecDeque};

use ahash::RandomState;
use coracle_raft::{LogIndex, Term};
use hashbrown::HashMap;

use crate::Reply;
use crate::command::Command;
use crate::command::encoding::{CommandView, Op};
use crate::command::transaction_id::TransactionId;
use crate::command::two_phase::COMMIT;
use crate::group::locks::latches::Latches;
use crate::group::reads::WaitingReads;
use crate::planted::{Bug, planted};
use crate::request::Task;
use crate::sorted::SortedMap;
use crate::store::{Bucket, Lock, LockedKey};

/// Commits after which the versions of their previews still count.
const FINISHED_MAX: usize = 16;
/// Times in a tick that a follower asks for the commit index on behalf of held reads.
const COMMIT_REQUESTS_MAX: u8 = 8;

/// The leader's decision on a write.
pub(crate) enum Admission {
    Free,
    /// It is to be held, until the locks change, the barrier opens, or the pause of a backup ends.
    Waits,
    /// A coordinator gets this vote.
    Refused(Reply),
}

/// The locks that are not in the store yet, and the commands that wait for any.
#[derive(Debug)]
pub(crate) struct Locks {
    /// This replica leads in this term, and knows all locks of earlier ones.
    known_in: Option<Term>,
    /// The keys of prepares that are not applied. Nothing may depend on their order.
    claims: HashMap<LockedKey, Lock, RandomState>,
    /// Entries that release locks and are not applied. What is appended now finds those keys free.
    /// The first and the last of each transaction.
    releases: BTreeMap<TransactionId, (LogIndex, LogIndex)>,
    /// The indexes of prepare and outcome, for the last commits that this leader has applied.
    finished: VecDeque<(LogIndex, LogIndex)>,
    /// Writes, and reads behind them in their pipelines, in the order of their arrival.
    commands: Vec<Task>,
    /// Bytes of them.
    bytes: usize,
    /// Confirmed reads, in the order in which they were to be served.
    reads: Vec<Task>,
    /// Times that the leader was asked for its commit index in this tick, for their sake.
    commit_requests: u8,
    /// The store's locks have changed since the last turn.
    has_changed: bool,
    /// `commands` are to be looked at again.
    is_release_due: bool,
    latches: Latches,
    /// The transactions whose coordinators have said that they still work, and the tick of that.
    renewals: SortedMap<TransactionId, u64>,
}

impl Locks {
    pub(super) fn new(hasher: RandomState) -> Self {
        Self {
            known_in: None,
            claims: HashMap::with_hasher(hasher),
            releases: BTreeMap::new(),
            finished: VecDeque::new(),
            commands: Vec::new(),
            bytes: 0,
            reads: Vec::new(),
            commit_requests: 0,
            has_changed: false,
            is_release_due: false,
            latches: Latches::default(),
            renewals: SortedMap::new(),
        }
    }

    /// Records a two-phase commit entry that the leader has appended.
    pub(super) fn appended(&mut self, index: LogIndex, command: &Command) {
        let view = command.view();
        match (view.op, view.txn_id()) {
            (Op::Prepare, Some(_)) if planted(Bug::LockedWhenApplied) => {}
            (Op::Prepare | Op::Stage, Some(txn_id)) => {
                let lock = Lock::of(txn_id, index, &view);
                self.claims.reserve(view.arg_count());
                self.claims.extend(view.keys().map(|key| (key.into(), lock)));
            }
            (Op::Apply | Op::Finish, Some(txn_id)) => {
                self.releases.entry(txn_id).or_insert((index, index)).1 = index;
                self.release_commands();
            }
            _ => {}
        }
    }

    /// Notes an outcome that is about to be applied to a bucket.
    pub(super) fn note_finish(
        &mut self,
        bucket: &Bucket,
        finish: &CommandView<'_>,
        index: LogIndex,
    ) {
        let txn_id = (self.known_in.is_some() && finish.flags & COMMIT != 0)
            .then(|| finish.txn_id())
            .flatten();
        let Some(prepared) = txn_id.and_then(|it| bucket.transactions().prepared().get(&it)) else {
            return;
        };
        if self.finished.front() != Some(&(prepared.index, index)) {
            self.finished.truncate(FINISHED_MAX - 1);
            self.finished.push_front((prepared.index, index));
        }
    }

    /// Whether a key with the version `stored` is what a preview with the version `wanted` showed.
    fn was_previewed(&self, wanted: i64, stored: i64) -> bool {
        let index = |version: i64| LogIndex::new(version.cast_unsigned());
        self.finished.contains(&(index(wanted), index(stored)))
    }

    /// The entry that releases the locks of a transaction, if just one is on its way.
    fn only_release(&self, txn_id: TransactionId) -> Option<LogIndex> {
        self.releases.get(&txn_id).filter(|(first, last)| first == last).map(|it| it.0)
    }

    /// Has the commands that wait looked at again.
    pub(super) const fn release_commands(&mut self) {
        self.is_release_due = !self.commands.is_empty();
    }

    /// Has all commands and reads that wait looked at again.
    pub(super) fn release_all(&mut self, reads: &mut WaitingReads) {
        self.release_commands();
        reads.prepend_ready(self.reads.drain(..));
    }

    pub(super) const fn latches(&self) -> &Latches {
        &self.latches
    }

    pub(super) fn expire_latches(&mut self, now: u64) {
        self.latches.expire(now);
    }

    pub(super) const fn note_change(&mut self) {
        self.has_changed = true;
    }

    /// Handles a leader change, after which this replica's entries may be overwritten. Returns the
    /// reads that are pipelined behind them.
    pub(super) fn leadership_changed(&mut self) -> impl Iterator<Item = Task> {
        (self.known_in, self.has_changed) = (None, true);
        self.claims.clear();
        self.releases.clear();
        self.reads.extract_if(.., |task| task.is_pipelined)
    }

    /// The transactions whose prepares are not applied, once for each key.
    pub(super) fn claimants(&self) -> impl Iterator<Item = TransactionId> {
        self.claims.values().map(|lock| lock.txn_id)
    }

    /// Whether outcomes are on their way, whose keys count as free already.
    pub(super) fn has_releases(&self) -> bool {
        !self.releases.is_empty()
    }

    pub(super) fn hold_read(&mut self, task: Task) {
        self.reads.push(task);
    }

    pub(super) fn held_reads(&self) -> &[Task] {
        &self.reads
    }

    /// Whether reads wait, for which a follower may still ask for the commit index in this tick.
    const fn may_request_commit(&self) -> bool {
        !self.reads.is_empty() && self.commit_requests < COMMIT_REQUESTS_MAX
    }

    pub(super) const fn note_commit_request(&mut self) {
        self.commit_requests += 1;
    }

    const fn has_reads_to_recheck(&self) -> bool {
        self.has_changed && !self.reads.is_empty()
    }

    pub(super) const fn holds_any(&self) -> bool {
        !self.commands.is_empty() || !self.reads.is_empty()
    }

    pub(super) fn take_all(&mut self) -> impl Iterator<Item = Task> {
        self.commands.drain(..).chain(self.reads.drain(..))
    }

    /// Takes out the commands and reads that `leaves` selects.
    pub(super) fn extract(&mut self, mut leaves: impl FnMut(&mut Task) -> bool) -> Vec<Task> {
        let mut left: Vec<_> = self.commands.extract_if(.., &mut leaves).collect();
        self.bytes -= left.iter().map(Task::size_bytes).sum::<usize>();
        left.extend(self.reads.extract_if(.., leaves));
        left
    }

    /// Whether a read must wait because one before it in its pipeline does.
    pub(super) fn has_read_before(&self, task: &Task) -> bool {
        is_behind(task, &self.reads)
    }

    /// The keys of a staged transaction are free only when their pieces are applied.
    fn is_released(&self, lock: Lock) -> bool {
        (lock.piece == 0 || planted(Bug::StagedKeysFreedEarly))
            && self.releases.get(&lock.txn_id).is_some_and(|&(_, last)| last > lock.index)
    }
}

fn is_behind(task: &Task, held: &[Task]) -> bool {
    task.is_pipelined && held.iter().rev().any(|other| other.origin.shares_pipeline(&task.origin))
}
