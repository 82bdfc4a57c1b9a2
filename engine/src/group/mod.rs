//! One Raft group on this core: its Raft state, its state machine, and its pending proposals and
//! reads.

pub(crate) mod apply;
mod backup_state;
mod backups;
pub(crate) mod blocked_buckets;
mod check;
pub(crate) mod clocks;
mod compaction;
pub(crate) mod consistency;
mod deleted_queues;
pub(crate) mod entry_locations;
mod entry_writes;
mod fences;
pub(crate) mod field_expiry;
mod follower_reads;
pub(crate) mod glance;
mod guard_state;
mod guards;
pub(crate) mod held_buckets;
pub(crate) mod journal;
mod large_writes;
mod latches;
pub(crate) mod leadership;
pub(crate) mod leaps;
mod lifecycle;
mod load;
mod locked_reads;
pub(crate) mod locks;
mod log_release;
pub(crate) mod log_retention;
pub(crate) mod log_time;
pub(crate) mod long_transactions;
pub(crate) mod missing_values;
mod outcomes;
pub(crate) mod polls;
mod prefetch;
mod preview;
mod reads;
mod serve_reads;
pub(crate) mod shares;
pub(crate) mod signal_queue;
mod skipped_writes;
mod snapshot_receiver;
mod snapshot_sender;
mod snapshot_transfer;
pub(crate) mod stamps;
mod status;
mod sweep_state;
pub(crate) mod term_ends;
pub(crate) mod turn;
mod unapplied;
mod unapplied_expiry;
mod unapplied_keys;
pub(crate) mod unconfirmed;
mod unsynced;
mod waiting_reads;

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;

use ahash::RandomState;
use coracle_control::ShardLoad;
use coracle_raft::{
    BatchSeq, Drain, Entry, EntryKind, GroupId, HardState, LogIndex, LogLocation, LogPosition,
    Payload, ProposeError, Raft, Record, Role, Term,
};

use crate::command::Command;
use crate::command::encoding::Op;
use crate::group::backup_state::Backups;
use crate::group::blocked_buckets::BlockedBuckets;
use crate::group::compaction::Compaction;
use crate::group::consistency::Checks;
use crate::group::entry_locations::EntryLocations;
use crate::group::fences::Fences;
use crate::group::guard_state::Guards;
use crate::group::journal::Journal;
use crate::group::latches::Latches;
use crate::group::leadership::Leadership;
use crate::group::leaps::Leaps;
use crate::group::locks::Locks;
use crate::group::log_time::LogTime;
use crate::group::long_transactions::Renewals;
use crate::group::missing_values::MissingValues;
use crate::group::snapshot_receiver::SnapshotReceiver;
use crate::group::snapshot_sender::SnapshotSender;
use crate::group::sweep_state::Sweeps;
use crate::group::term_ends::TermEnds;
use crate::group::turn::{Tally, Turn};
use crate::group::unapplied_keys::UnappliedKeys;
use crate::group::waiting_reads::WaitingReads;
use crate::planted::{Bug, planted};
use crate::request::{Outbox, Requester, Task, TaskOutcome};
use crate::snapshot::consistency_state::{ConsistencyState, Standing};
use crate::snapshot::state_queue::BucketSnapshots;
use crate::sorted::SortedSet;
use crate::store::{DropQueue, Store};
use crate::values::located::Wanted;
use crate::{Database, FeatureLevel, Load, Reply};

/// Committed entries taken from consensus ahead of the state machine.
const QUEUE_BYTES_MAX: usize = 4 << 20;

/// A proposal of this core that is neither committed nor lost yet.
struct Pending {
    position: LogPosition,
    task: Task,
    /// Its answer is known at commit.
    early: bool,
    deadline: u64,
}

/// A committed entry, and the local client that waits for its result.
pub(crate) struct Committed {
    position: LogPosition,
    size_bytes: usize,
    /// `Ok(None)` for an entry of consensus itself; `Err` if the command is unknown.
    command: Result<Option<Command>, UnknownEntry>,
    requester: Option<Requester>,
    /// It came from another replica, and may not be readable at its location.
    is_fetched: bool,
}

/// An entry of the log is no command that this version understands, or has a key that this version
/// would take for one of another database. The replica stops before it: the others may have applied
/// it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct UnknownEntry;

/// The recovered state of a group, apart from its Raft state.
pub(crate) struct GroupState {
    pub(crate) store: Store,
    pub(crate) entry_locations: EntryLocations,
    pub(crate) snapshots: Vec<BucketSnapshots>,
    /// It is new, or has forgotten what it promised: whatever the files say of its group is void.
    pub(crate) is_void: bool,
    /// The files may hold data of it that are not in `store`.
    pub(crate) has_remains: bool,
    /// The result of its last consistency check.
    pub(crate) consistency: ConsistencyState,
    /// See [`skipped_writes`].
    pub(crate) skipped: SortedSet<LogIndex>,
}

/// One group's replica on this core.
pub(crate) struct Group {
    pub(crate) id: GroupId,
    pub(crate) raft: Raft,
    pub(crate) store: Store,
    reads: WaitingReads,
    locks: Locks,
    latches: Latches,
    sweeps: Sweeps,
    guards: Guards,
    renewals: Renewals,
    leaps: Leaps,
    backups: Backups,
    fences: Fences,
    term_ends: TermEnds,
    /// The consistency checks.
    pub(crate) checks: Checks,
    /// Ordered by (term, index), which is also the order in which they were proposed.
    pending: VecDeque<Pending>,
    queue: VecDeque<Committed>,
    queue_bytes: usize,
    applied: LogIndex,
    /// The last entry that may have changed the expiry of any key.
    last_time_change: LogIndex,
    /// The newest batch of the log with records of its consensus.
    last_batch: BatchSeq,
    /// In a cell, because it is brought up to date when it is read.
    unapplied_keys: RefCell<UnappliedKeys>,
    journal: Journal,
    /// The log locations of the entries that are not applied.
    entry_locations: EntryLocations,
    /// Buckets that wait for a value.
    blocked: BlockedBuckets,
    /// Buckets that go on in the next turn, with the value that has come for them.
    unblocked_buckets: Vec<(usize, Option<(LogLocation, Payload)>)>,
    /// Buckets whose first command needs a value that is lost for good.
    abandoned_buckets: SortedSet<usize>,
    /// The writes that were skipped before the last start.
    skipped: SortedSet<LogIndex>,
    /// Values whose bytes are unknown here for now.
    missing: MissingValues,
    pub(crate) compaction: Compaction,
    pub(crate) sender: SnapshotSender,
    pub(crate) receiver: SnapshotReceiver,
    hasher: RandomState,
    /// No checkpoint with a lower number may hold it. `None` until a replica that is new or rebuilt
    /// knows its term and has appended its reset.
    first_checkpoint: Option<u64>,
    has_remains: bool,
    time: LogTime,
    /// The term in which this replica led at its last turn.
    led: Option<Term>,
    /// The last tick at which it did.
    led_at: Option<u64>,
    /// The leadership that was last reported to the core.
    seen: Leadership,
    /// The feature level was below 6 at its last turn, so its leader may be an earlier release.
    has_older_peers: bool,
    /// In a cell, because some reads only borrow the group.
    load: Cell<ShardLoad>,
    /// Whether it is in the core's list of groups to visit.
    dirty: bool,
}

impl Group {
    pub(crate) fn new(id: GroupId, mut raft: Raft, state: GroupState, hasher: RandomState) -> Self {
        let applied = raft.applied_index();
        let stamped_in = raft.term_of(applied).unwrap_or_default();
        let GroupState {
            store, entry_locations, snapshots, is_void, has_remains, consistency, ..
        } = state;
        if !state.skipped.is_empty() {
            raft.fill_learners_by_snapshot();
        }
        let mut term_ends = TermEnds::default();
        term_ends.skip_to(raft.term_of(applied).map(|term| LogPosition { term, index: applied }));
        let mut journal = Journal::default();
        journal.skip_to(store.buckets().iter().map(|it| it.base.index).fold(applied, Ord::max));
        let differs = consistency.standing != Standing::Agreed;
        Self {
            first_checkpoint: (!is_void).then_some(0),
            has_remains,
            compaction: Compaction::new(snapshots, differs),
            checks: Checks::resumed(raft.node(), consistency),
            entry_locations,
            blocked: BlockedBuckets::default(),
            unblocked_buckets: Vec::new(),
            abandoned_buckets: SortedSet::new(),
            skipped: state.skipped,
            missing: MissingValues::default(),
            sender: SnapshotSender::default(),
            receiver: SnapshotReceiver::new(id, hasher.clone()),
            locks: Locks::new(hasher.clone()),
            hasher,
            id,
            raft,
            store,
            reads: WaitingReads::default(),
            latches: Latches::default(),
            sweeps: Sweeps::default(),
            guards: Guards::default(),
            renewals: Renewals::default(),
            leaps: Leaps::default(),
            load: Cell::default(),
            backups: Backups::default(),
            fences: Fences::default(),
            term_ends,
            pending: VecDeque::new(),
            queue: VecDeque::new(),
            queue_bytes: 0,
            applied,
            last_time_change: LogIndex::ZERO,
            last_batch: BatchSeq::default(),
            unapplied_keys: RefCell::default(),
            journal,
            time: LogTime::new(stamped_in),
            led: None,
            led_at: None,
            seen: Leadership::default(),
            has_older_peers: true,
            dirty: false,
        }
    }

    pub(crate) fn leadership(&self) -> Leadership {
        let (term, leader) = (self.raft.term(), self.raft.leader());
        // What is committed stays so.
        let is_settled = self.seen.is_settled && self.seen.term == term
            || self.raft.term_of(self.raft.commit()) == Some(term);
        Leadership { term, leader, here: self.leads(), is_settled }
    }

    /// Whether [`Self::take_leadership_change`] has something to report.
    pub(crate) fn has_leadership_changed(&self) -> bool {
        self.leadership() != self.seen
    }

    /// The leadership at the last call and now, if they differ.
    pub(crate) fn take_leadership_change(&mut self) -> Option<(Leadership, Leadership)> {
        let now = self.leadership();
        (now != self.seen).then(|| (std::mem::replace(&mut self.seen, now), now))
    }

    /// Remembers this tick if the replica leads.
    pub(crate) fn note_leading(&mut self, now: u64) {
        if self.leads() {
            self.led_at = Some(now);
        }
    }

    /// Notes whether the group is in the core's list to visit, and returns whether it was.
    pub(crate) const fn set_dirty(&mut self, dirty: bool) -> bool {
        std::mem::replace(&mut self.dirty, dirty)
    }

    /// Lets a bucket go on in the next turn, with the value that has come for it.
    pub(crate) fn unblock(&mut self, bucket_index: usize, value: Option<(LogLocation, Payload)>) {
        self.unblocked_buckets.push((bucket_index, value));
    }

    /// Lets a confirmed read look at its keys again in the next turn.
    pub(crate) fn retry_read(&mut self, task: Task) {
        self.reads.push_for_next_turn(task);
    }

    /// Values that are to be asked for once more, see [`MissingValues::take_overdue`].
    pub(crate) fn take_overdue_values(&mut self, drops: &mut DropQueue) -> Vec<Wanted> {
        self.missing.take_overdue(self.applied, &self.blocked, &mut self.store, drops)
    }

    pub(crate) fn leads(&self) -> bool {
        self.raft.role() == Role::Leader
    }

    /// The term in which this replica leads, if it does.
    pub(crate) fn leads_in(&self) -> Option<Term> {
        self.leads().then(|| self.raft.term())
    }

    /// The applied index.
    pub(crate) const fn applied(&self) -> LogIndex {
        self.applied
    }

    /// The index up to which all buckets have applied the log, also those that wait for a value.
    pub(crate) fn settled(&self) -> LogIndex {
        self.blocked.first().map_or(self.applied, LogIndex::prev)
    }

    /// Whether a bucket that came from a snapshot holds more than has been applied.
    #[cfg(any(test, feature = "testing"))]
    pub(crate) fn is_ahead(&self) -> bool {
        self.store.buckets().iter().any(|bucket| bucket.base.index > self.applied)
    }

    pub(crate) fn pending_proposals(&self) -> usize {
        self.pending.len()
    }

    /// Whether a turn has something to do.
    pub(crate) fn needs_turn(&self, mode: Drain) -> bool {
        self.raft.needs_drain(mode)
            || self.can_apply()
            || self.reads.need_turn()
            || self.wants_commit_index()
            || !self.unblocked_buckets.is_empty()
            || self.sender.can_resume()
    }

    /// Whether an entry concerns all buckets, and clients wait for what comes before it in some.
    fn must_wait(&self, next: &Committed) -> bool {
        let flushes_all =
            |it: &Command| it.op() == Op::Flush && it.view().flushed_database().is_none();
        !self.blocked.is_empty()
            && self.blocked.owe_replies()
            && matches!(&next.command, Ok(Some(command)) if flushes_all(command))
            && !planted(Bug::FlushOvertakes)
    }

    /// The index of a flush that waits for a blocked bucket, and will remove this key of it.
    pub(crate) fn waiting_flush(&self, bucket: usize, key: &[u8]) -> Option<LogIndex> {
        let of_all = self.queue.front().filter(|next| self.must_wait(next));
        let in_line = self.blocked.flush_of(bucket, Database::of_key(key));
        in_line.or(of_all.map(|next| next.position.index))
    }

    /// Proposes a write, and keeps its task until the entry is committed or lost.
    #[inline(always)]
    #[expect(clippy::result_large_err, reason = "it hands the task back")]
    pub(crate) fn propose(
        &mut self,
        task: Task,
        early: bool,
        deadline: u64,
        tally: &mut Tally,
    ) -> Result<(), (Task, ProposeError)> {
        match self.raft.propose(task.command.payload().clone()) {
            Ok(position) => {
                if task.command.op().is_two_phase() {
                    self.locks.appended(position.index, &task.command);
                }
                self.fence(&task.command);
                tally.inflight_bytes += task.size_bytes();
                tally.unbatched_bytes += task.command.payload().len();
                self.pending.push_back(Pending { position, task, early, deadline });
                Ok(())
            }
            Err(error) => Err((task, error)),
        }
    }

    /// Times out proposals and reads.
    pub(crate) fn expire(&mut self, now: u64, out: &mut Outbox, tally: &mut Tally) {
        self.latches.expire(now);
        let deposed = planted(Bug::DeposedLeaderRetries) && !self.leads();
        while self.pending.front().is_some_and(|pending| pending.deadline <= now || deposed) {
            let Some(Pending { task, .. }) = self.pending.pop_front() else { break };
            tally.inflight_bytes -= task.size_bytes();
            if deposed || planted(Bug::TimedOutWriteRetried) {
                out.retries.push(task);
                continue;
            }
            tally.uncertain += 1;
            out.reply(task.origin, TaskOutcome::unknown("no majority confirmed the write in time"));
        }
        if !self.blocked.is_empty() {
            let (reads, writes) = self.blocked.overdue(now);
            for task in reads {
                out.reply(task.origin, TaskOutcome::given_up());
            }
            for Requester { origin, .. } in writes {
                tally.uncertain += 1;
                out.reply(origin, TaskOutcome::unknown("the value could not be read in time"));
            }
        }
        if self.reads.len() > 0 {
            for task in self.reads.overdue(now) {
                out.reply(task.origin, TaskOutcome::given_up());
            }
            out.retries.extend(self.reads.stalled_at_follower(now));
            if !self.leads() {
                out.retries.extend(self.reads.left_to_leader(self.applied, now));
            }
        }
    }

    /// Retries the reads that are pipelined behind proposals of a term in which this replica does
    /// not lead any more.
    fn retry_pipelined_reads(&mut self, turn: &mut Turn<'_, '_>) {
        let led = self.leads_in();
        if led != self.led {
            self.led = led;
            turn.out.retries.extend(self.reads.leadership_changed());
            turn.out.retries.extend(self.locks.leadership_changed());
        }
    }

    /// One turn: submits reads, drains Raft, applies committed entries, and replies.
    pub(crate) fn turn(&mut self, turn: &mut Turn<'_, '_>) {
        self.has_older_peers = turn.log.level < FeatureLevel::V6;
        self.retry_pipelined_reads(turn);
        let wants_commit_index = self.wants_commit_index();
        self.locks.commit_requests += u8::from(wants_commit_index);
        if self.reads.is_open() || wants_commit_index {
            *turn.contexts += u64::from(!planted(Bug::ReadContextReused));
            self.reads.submit(*turn.contexts);
            self.raft.read_index(*turn.contexts);
        }
        self.raft.drain(turn.mode, turn.log.number, turn.ready);
        self.hand_out(turn);
        if !self.unblocked_buckets.is_empty() {
            self.resume_buckets(turn);
        }
        if !self.queue.is_empty() {
            self.apply(turn);
        }
        self.store.hand_over_garbage(turn.drops);
        self.take_over_time(turn.clocks);
        self.update_locks();
        self.update_unapplied_expiries();
        if self.reads.may_be_ready() {
            self.serve_reads(turn);
        }
    }

    /// Moves what consensus wants done into the core's effects.
    fn hand_out(&mut self, turn: &mut Turn<'_, '_>) {
        let (group, ready) = (self.id, &mut *turn.ready);
        if let Some(hard_state) = ready.hard_state.take() {
            self.join_batch(turn.log);
            // Until then it stays: if a majority is lost, it may be all that is left.
            if self.first_checkpoint.is_none() && hard_state != HardState::FORGOTTEN {
                self.first_checkpoint = Some(turn.log.next_checkpoint);
                turn.log.reset(group, hard_state);
            } else {
                turn.log.append(&Record::HardState { group, hard_state });
            }
        }
        if !ready.entries.is_empty() {
            ready.entries.drain(..).for_each(|entry| self.write_entry(entry, turn.log));
        }
        if !ready.messages.is_empty() {
            for message in ready.messages.drain(..) {
                turn.signals.send(turn.map, group, message, &mut turn.effects.sends);
            }
        }
        if ready.has_other_work() || self.sender.can_resume() {
            self.hand_out_rest(turn);
        }
    }

    /// Loads, reads and snapshots, which turns for writes do not have.
    #[inline(never)]
    fn hand_out_rest(&mut self, turn: &mut Turn<'_, '_>) {
        let (group, ready) = (self.id, &mut *turn.ready);
        for load in ready.loads.drain(..) {
            let load =
                Load { group, first: load.first, last: load.last, bytes_max: load.bytes_max };
            turn.effects.loads.push(load);
        }
        for read in ready.reads.drain(..) {
            match read.index {
                Some(index) => self.reads.confirmed(read.context, index, self.applied),
                None => turn.out.retries.extend(self.reads.refused(read.context)),
            }
        }
        self.transfer_snapshots(turn);
    }

    /// Takes committed entries in order, and answers the writes whose reply is known at commit.
    pub(crate) fn take_committed(&mut self, out: &mut Outbox, tally: &mut Tally) {
        while self.queue_bytes < QUEUE_BYTES_MAX
            && let Some(entry) = self.raft.next_committed_entry(QUEUE_BYTES_MAX - self.queue_bytes)
        {
            self.committed(entry, false, out, tally);
        }
    }

    /// Takes older entries that were read from the disk, or fetched from another replica.
    pub(crate) fn loaded(
        &mut self,
        first: LogIndex,
        entries: Result<Vec<Entry>, String>,
        is_fetched: bool,
        out: &mut Outbox,
        tally: &mut Tally,
    ) {
        for entry in self.raft.entries_loaded(first, entries) {
            self.committed(entry, is_fetched, out, tally);
        }
    }

    #[inline(always)]
    fn committed(&mut self, entry: Entry, is_fetched: bool, out: &mut Outbox, tally: &mut Tally) {
        tally.committed += 1;
        let (position, size_bytes) = (entry.position(), entry.size_bytes());
        if self.pending.front().is_some_and(|it| it.position.term < position.term) {
            self.retry_lost(position, out, tally);
        }
        let own = self.pending.front().filter(|it| it.position <= position);
        self.queue_bytes += size_bytes;
        self.compaction.committed(&entry);
        self.term_ends.committed(position, self.raft.term());
        let command = match entry.kind {
            EntryKind::Command => {
                let (buckets, is_mixed) = (self.store.bucket_count(), self.has_older_peers);
                let is_clear =
                    |it: &Command| !is_mixed || it.view().reserved_key(buckets).is_none();
                let command = match own {
                    Some(Pending { task, position: own, .. }) if *own == position => {
                        Some(task.command.as_logged(entry.payload))
                    }
                    _ => Command::parse(entry.payload),
                };
                command.filter(is_clear).map(Some).ok_or(UnknownEntry)
            }
            _ => Ok(None),
        };
        let mut requester = None;
        if let Some(Pending { position: own, task, early, .. }) = own {
            assert_eq!(own.index, position.index, "entries are resolved in order, none is left");
            tally.inflight_bytes -= task.size_bytes();
            match early {
                true => out.reply(task.origin, Reply::OK),
                false => requester = Some(task.requester()),
            }
            self.pending.pop_front();
        }
        self.queue.push_back(Committed { position, size_bytes, command, requester, is_fetched });
    }

    /// Retries the proposals of earlier terms than that of a committed entry.
    ///
    /// Terms never fall along a log: once an entry of a newer term is committed here, no entry
    /// of an older term can ever stand at this index or after it.
    #[cold]
    fn retry_lost(&mut self, committed: LogPosition, out: &mut Outbox, tally: &mut Tally) {
        let is_lost = |Pending { position, .. }: &mut Pending| {
            position.term < committed.term
                && !(planted(Bug::ProposalMatchedByIndex) && position.index == committed.index)
        };
        while let Some(Pending { task, .. }) = self.pending.pop_front_if(is_lost) {
            tally.inflight_bytes -= task.size_bytes();
            tally.lost_proposals += 1;
            out.retries.push(task);
        }
    }
}
