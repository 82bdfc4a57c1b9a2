//! One Raft group on this core: its Raft state, its state machine, and its pending proposals and
//! reads.
//!
//! [`Group`] is made of parts with private fields, none of which knows it. A part's folder has its
//! state in `mod.rs`, and beside that the methods of `Group` that work on it.

pub(crate) mod apply;
pub(crate) mod backlog;
mod backups;
pub(crate) mod blocked;
pub(crate) mod checks;
mod compaction;
mod guards;
pub(crate) mod journal;
mod lifecycle;
pub(crate) mod locks;
pub(crate) mod polls;
mod prefetch;
pub(crate) mod proposals;
pub(crate) mod reads;
pub(crate) mod signal_queue;
pub(crate) mod snapshots;
pub(crate) mod split;
mod status;
pub(crate) mod sweeps;
pub(crate) mod time;
pub(crate) mod turn;
pub(crate) mod visits;

use ahash::RandomState;
use coracle_raft::{
    Drain, Entry, EntryKind, GroupId, HardState, LogIndex, LogPosition, ProposeError, Raft, Record,
    Role, Term,
};

use crate::command::Command;
use crate::command::two_phase::is_one_of_several;
use crate::group::backlog::entry_locations::EntryLocations;
use crate::group::backlog::{Backlog, UnknownEntry};
use crate::group::backups::Backups;
use crate::group::blocked::BlockedBuckets;
use crate::group::checks::Checks;
use crate::group::compaction::{Compaction, Files};
use crate::group::guards::Guards;
use crate::group::journal::Journal;
use crate::group::locks::Locks;
use crate::group::proposals::Proposals;
use crate::group::reads::WaitingReads;
use crate::group::snapshots::receiver::SnapshotReceiver;
use crate::group::snapshots::sender::SnapshotSender;
use crate::group::split::Whole;
use crate::group::sweeps::Sweeps;
use crate::group::time::LogTime;
use crate::group::turn::{OpenBatch, Tally, Turn};
use crate::group::visits::{Leadership, Visits};
use crate::planted::{Bug, planted};
use crate::request::{Outbox, Requester, Task, TaskOutcome};
use crate::snapshot::consistency_state::{ConsistencyState, Standing};
use crate::snapshot::state_queue::BucketSnapshots;
use crate::sorted::SortedSet;
use crate::store::Store;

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
    /// See `blocked::skipped_writes`.
    pub(crate) skipped: SortedSet<LogIndex>,
    pub(crate) whole: Option<Whole>,
}

/// One group's replica on this core.
pub(crate) struct Group {
    pub(crate) id: GroupId,
    pub(crate) raft: Raft,
    pub(crate) store: Store,
    visits: Visits,
    whole: Option<Whole>,

    // A write passes these in order.
    proposals: Proposals,
    backlog: Backlog,
    blocked: BlockedBuckets,
    journal: Journal,

    // Commands wait for these.
    reads: WaitingReads,
    locks: Locks,
    guards: Guards,
    backups: Backups,

    // Keys and fields expire by these.
    time: LogTime,
    sweeps: Sweeps,

    // These keep the replicas equal, and the log short.
    pub(crate) checks: Checks,
    pub(crate) compaction: Compaction,
    pub(crate) sender: SnapshotSender,
    pub(crate) receiver: SnapshotReceiver,
}

impl Group {
    pub(crate) fn new(id: GroupId, mut raft: Raft, state: GroupState, hasher: RandomState) -> Self {
        let GroupState { store, consistency, skipped, whole, .. } = state;
        let applied = raft.applied_index();
        let applied_term = raft.term_of(applied);
        if !skipped.is_empty() {
            raft.fill_learners_by_snapshot();
        }
        let mut journal = Journal::default();
        journal.skip_to(store.buckets().iter().map(|it| it.base.index).fold(applied, Ord::max));
        let differs = consistency.standing != Standing::Agreed;
        let files = match state.is_void {
            true => Files::Void { has_remains: state.has_remains },
            false => Files::Own { first_checkpoint: 0 },
        };
        let filling = Whole::filled_to(None);
        Self {
            whole: whole.map(|whole| if raft.remembers() { whole } else { filling }),
            visits: Visits::default(),
            proposals: Proposals::new(
                applied_term.map(|term| LogPosition { term, index: applied }),
            ),
            backlog: Backlog::new(applied, state.entry_locations, hasher.clone()),
            blocked: BlockedBuckets::new(skipped),
            journal,
            reads: WaitingReads::default(),
            locks: Locks::new(hasher.clone()),
            guards: Guards::default(),
            backups: Backups::new(hasher.clone()),
            time: LogTime::new(applied_term.unwrap_or_default()),
            sweeps: Sweeps::default(),
            checks: Checks::resumed(raft.node(), consistency),
            compaction: Compaction::new(state.snapshots, files, differs),
            sender: SnapshotSender::default(),
            receiver: SnapshotReceiver::new(id, hasher),
            id,
            raft,
            store,
        }
    }

    pub(crate) fn leadership(&self) -> Leadership {
        let (term, leader) = (self.raft.term(), self.raft.leader());
        // What is committed stays so.
        let is_settled = self.visits.seen().is_settled && self.visits.seen().term == term
            || self.raft.term_of(self.raft.commit()) == Some(term);
        Leadership { term, leader, here: self.leads(), is_settled }
    }

    /// Whether [`Self::take_leadership_change`] has something to report.
    pub(crate) fn has_leadership_changed(&self) -> bool {
        self.leadership() != self.visits.seen()
    }

    /// The leadership at the last call and now, if they differ.
    pub(crate) fn take_leadership_change(&mut self) -> Option<(Leadership, Leadership)> {
        let now = self.leadership();
        Some((self.visits.see(now)?, now))
    }

    /// Remembers this tick if the replica leads.
    pub(crate) fn note_leading(&mut self, now: u64) {
        if self.leads() {
            self.visits.note_leading(now);
        }
    }

    /// Notes whether the group is in the core's list to visit, and returns whether it was.
    pub(crate) const fn set_dirty(&mut self, dirty: bool) -> bool {
        self.visits.set_dirty(dirty)
    }

    /// Lets a confirmed read look at its keys again in the next turn.
    pub(crate) fn retry_read(&mut self, task: Task) {
        self.reads.push_for_next_turn(task);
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
        self.backlog.applied()
    }

    /// The index up to which all buckets have applied the log, also those that wait for a value.
    pub(crate) fn settled(&self) -> LogIndex {
        self.blocked.first().map_or(self.applied(), LogIndex::prev)
    }

    pub(crate) fn pending_proposals(&self) -> usize {
        self.proposals.len()
    }

    /// Whether a turn has something to do.
    pub(crate) fn needs_turn(&self, mode: Drain) -> bool {
        self.raft.needs_drain(mode)
            || self.can_apply()
            || self.reads.need_turn()
            || self.wants_commit_index()
            || self.blocked.can_resume()
            || self.sender.can_resume()
    }

    /// Proposes a write that was admitted.
    #[inline(always)]
    pub(crate) fn propose(
        &mut self,
        task: &Task,
        tally: &mut Tally,
    ) -> Result<LogPosition, ProposeError> {
        let command = &task.command;
        let position = self.raft.propose(command.for_log())?;
        if command.op().is_two_phase() {
            self.locks.appended(position.index, command);
        }
        self.proposals.appended(task, position.term, tally);
        Ok(position)
    }

    /// Keeps the task of that write until its entry is committed or lost.
    #[inline(always)]
    pub(crate) fn await_outcome(
        &mut self,
        position: LogPosition,
        task: Task,
        early: bool,
        deadline: u64,
    ) {
        self.proposals.push(position, task, early, deadline);
    }

    /// Proposes an entry of the group itself, for which nobody waits. `None` if that is refused.
    fn propose_own(&mut self, command: &Command) -> Option<LogPosition> {
        self.raft.propose(command.payload().clone()).ok()
    }

    /// Times out proposals and reads.
    pub(crate) fn expire(&mut self, now: u64, out: &mut Outbox, tally: &mut Tally) {
        self.locks.expire_latches(now);
        self.proposals.expire(now, self.leads(), out, tally);
        if !self.blocked.is_empty() {
            let (reads, writes) = self.blocked.overdue(now);
            for task in reads {
                out.reply(task.origin, TaskOutcome::given_up());
            }
            for Requester { origin, .. } in writes {
                tally.reply_unknown(out, origin, "the value could not be read in time");
            }
        }
        if self.reads.len() > 0 {
            for task in self.reads.overdue(now) {
                out.reply(task.origin, TaskOutcome::given_up());
            }
            out.retries.extend(self.reads.stalled_at_follower(now));
            if !self.leads() {
                out.retries.extend(self.reads.left_to_leader(self.applied(), now));
            }
        }
    }

    /// One turn: submits reads, drains Raft, applies committed entries, and replies.
    pub(crate) fn turn(&mut self, turn: &mut Turn<'_, '_>) {
        if self.visits.begin_turn(self.leads_in()) {
            // Other entries may replace those that pipelined reads are behind.
            turn.out.retries.extend(self.reads.leadership_changed());
            turn.out.retries.extend(self.locks.leadership_changed());
        }
        let wants_commit_index = self.wants_commit_index();
        if wants_commit_index {
            self.locks.note_commit_request();
        }
        if self.reads.is_open() || wants_commit_index {
            *turn.contexts += u64::from(!planted(Bug::ReadContextReused));
            self.reads.submit(*turn.contexts);
            self.raft.read_index(*turn.contexts);
        }
        self.raft.drain(turn.mode, turn.log.number, turn.ready);
        self.hand_out(turn);
        if self.blocked.can_resume() {
            self.resume_buckets(turn);
        }
        if !self.backlog.queue().is_empty() {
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
            self.visits.join_batch(group, turn.log);
            self.note_filling(hard_state);
            // The old files stay until the replica knows its term: if a majority is lost, they may
            // be all that is left.
            if hard_state != HardState::FORGOTTEN
                && self.compaction.take_over_files(turn.log.next_checkpoint)
            {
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

    /// Adds a new entry to the batch of the core.
    #[inline(always)]
    pub(crate) fn write_entry(&mut self, entry: Entry, batch: &mut OpenBatch<'_>) {
        if batch.has_many_shards
            && entry.kind == EntryKind::Command
            && is_one_of_several(entry.payload.bytes())
            && !self.is_sole_voter()
        {
            batch.log.expect_records();
        }
        self.visits.join_batch(self.id, batch);
        let position = entry.position();
        let location = batch.append(&Record::Entry { group: self.id, entry });
        self.backlog.written(position, location);
    }

    /// Loads, reads and snapshots, which turns for writes do not have.
    #[inline(never)]
    fn hand_out_rest(&mut self, turn: &mut Turn<'_, '_>) {
        let (group, ready) = (self.id, &mut *turn.ready);
        turn.effects.loads.extend(ready.loads.drain(..).map(|range| (group, range)));
        for read in ready.reads.drain(..) {
            match read.index {
                Some(index) => self.reads.confirmed(read.context, index, self.applied()),
                None => turn.out.retries.extend(self.reads.refused(read.context)),
            }
        }
        self.transfer_snapshots(turn);
    }

    /// Takes committed entries in order, and answers the writes whose reply is known at commit.
    pub(crate) fn take_committed(&mut self, out: &mut Outbox, tally: &mut Tally) {
        while let Some(room) = self.backlog.room()
            && let Some(entry) = self.raft.next_committed_entry(room)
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
        self.compaction.retention().committed(&entry);
        let mut next = self.proposals.committed(entry, is_fetched, self.raft.term(), out, tally);
        let is_reserved =
            |it: &Command| it.view().reserved_key(self.store.bucket_count()).is_some();
        // A replica that was behind at an upgrade gets entries that its start has not checked.
        let is_old = next.position.term < self.raft.term();
        if is_old && matches!(&next.command, Ok(Some(it)) if is_reserved(it)) {
            next.command = Err(UnknownEntry);
        }
        self.backlog.push(next);
    }
}
