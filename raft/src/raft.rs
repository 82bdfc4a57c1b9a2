//! The `Raft` state machine: a replica's state, message dispatch, and draining of its output.

use std::collections::{BTreeMap, VecDeque};

use crate::catch_up::CatchUp;
use crate::followers::Followers;
use crate::log::Log;
use crate::planted::{Bug, planted};
use crate::progress::Progress;
use crate::read::Reads;
use crate::recovery::DurableState;
use crate::rng::Rng;
use crate::role::Role;
use crate::{
    BatchSeq, Body, Config, Conflict, Drain, Entry, EntryKind, HardState, LogIndex, LogPosition,
    Membership, Message, NodeId, Payload, ProposeError, Ready, Recovered, Term, queue_ends,
};

/// Upper bound on terms and indexes. Counting never reaches it, so larger values are invalid.
pub(crate) const NUMBER_MAX: u64 = u64::MAX / 2;

/// Placeholder for the batch of the next full drain, which has no number yet.
const NEXT_BATCH: BatchSeq = BatchSeq::new(u64::MAX);

/// The state that must be durable before a message is sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Needs {
    /// The term and vote.
    HardState,
    /// Term, vote, and every entry of the log.
    Log,
}

/// An action that is held back until a batch is durable.
#[derive(Debug)]
enum Held {
    Message(Message),
    /// The candidate's vote for itself, in this term.
    SelfVote(Term),
}

/// Pending membership queries, and the answer that this replica has been removed.
#[derive(Debug, Default)]
pub(crate) struct MembershipQueries {
    /// Id of this replica's pending query. Any message from a leader cancels it: the replica may be
    /// a member again. That does not matter to one that is giving up.
    pub(crate) asked: Option<u64>,
    /// This replica stores no entries, and its query asks whether it may be deleted.
    pub(crate) is_giving_up: bool,
    /// The term in which a leader confirmed that the group does not need this replica.
    pub(crate) removed_in: Option<Term>,
    /// Leader only: each sender's query id, and the entry that must commit before the answer.
    pub(crate) open: BTreeMap<NodeId, (u64, LogIndex)>,
}

/// One replica of one group. See the crate's documentation for the driver's contract.
#[derive(Debug)]
pub struct Raft {
    pub(crate) config: Config,
    pub(crate) log: Log,
    pub(crate) role: Role,
    pub(crate) term: Term,
    pub(crate) vote: Option<NodeId>,
    pub(crate) leader: Option<NodeId>,
    /// Ticks since the start.
    pub(crate) now: u64,
    /// Tick at which a leader was last heard from, a vote given, or a campaign started.
    pub(crate) heard_at: u64,
    pub(crate) timeout_ticks: u32,
    /// See [`Self::suspect_leader`]: ticks until the next early campaign, and how many are left.
    pub(crate) suspicion: Option<(u32, u32)>,
    /// The election of this term may still be waiting for disks.
    pub(crate) is_electing: bool,
    /// See [`Self::set_write_ticks`].
    pub(crate) disk_allowance_ticks: u64,
    pub(crate) rng: Rng,
    pub(crate) votes: BTreeMap<NodeId, bool>,
    /// Memberships with the indexes of their entries; the first is that of the base or older.
    pub(crate) memberships: VecDeque<(LogIndex, Membership)>,
    /// Leader only: all other members.
    pub(crate) progress: Followers,
    pub(crate) uncommitted_bytes: usize,
    /// Leader only: the target of a transfer, and when it started.
    pub(crate) transfer: Option<(NodeId, u64)>,
    /// Leader only: no lease, because the target of a transfer may campaign at any time.
    pub(crate) lease_void: bool,
    /// See [`Self::withhold_vote`].
    pub(crate) withholds_vote: bool,
    pub(crate) reads: Reads,
    /// Leader only: number of the newest send.
    pub(crate) round: u64,
    /// Follower only: the newest round received from the leader of this term.
    pub(crate) heard_round: u64,
    /// Follower only: the newest commit index received in this term. It may be beyond the log.
    pub(crate) heard_commit: LogIndex,
    /// Follower only: the log matches that of this term's leader up to here.
    pub(crate) agreed: LogIndex,
    pub(crate) heartbeat_at: u64,
    /// Leader only: when CheckQuorum looks next, and the round a quorum must have passed then.
    pub(crate) check_at: u64,
    pub(crate) check_round: u64,
    /// A heartbeat is due.
    pub(crate) heartbeat_due: bool,
    /// Followers may be behind: the next full drain looks at them.
    pub(crate) send_due: bool,
    hard_state_dirty: bool,
    hard_state_batch: BatchSeq,
    log_batch: BatchSeq,
    persisted: BatchSeq,
    /// Tick at which a write last completed, or none was under way.
    pub(crate) disk_moved_at: u64,
    /// Actions that wait for a batch to be durable, in batch order.
    held: VecDeque<(BatchSeq, Held)>,
    /// Number of items at the end of `held` that get their batch from the next full drain.
    unbatched: usize,
    pub(crate) out: Ready,
    /// The state machine needs entries that are on disk only, and is waiting for this one.
    pub(crate) apply_load: Option<LogIndex>,
    pub(crate) apply_load_after: u64,
    /// Since the last snapshot, an entry to apply was unreadable on every replica.
    pub(crate) lacking: bool,
    /// See [`Raft::request_snapshot`].
    pub(crate) snapshot_requested: Option<LogIndex>,
    /// See [`Raft::fill_learners_by_snapshot`].
    pub(crate) withholds_history: bool,
    pub(crate) durable_state: DurableState,
    pub(crate) queries: MembershipQueries,
    pub(crate) catch_up: CatchUp,
    /// The last entry that was [committed eagerly](Self::commit_eagerly).
    pub(crate) eager_index: LogIndex,
    /// None is before this tick, so that the disk catches up for a membership change.
    pub(crate) eager_from: u64,
    pub(crate) conflicts: Vec<Conflict>,
    /// See [`crate::ConflictKind::LeaderLacksEntries`].
    pub(crate) is_halted: bool,
}

impl Raft {
    /// Creates a replica from its recovered state, as a follower without a leader.
    ///
    /// # Panics
    /// If [`Config::validate`] refuses `config`, or `recovered` contradicts itself.
    pub fn new(config: Config, mut recovered: Recovered) -> Self {
        if let Err(error) = config.validate() {
            panic!("invalid configuration: {error}");
        }
        let mut memberships =
            VecDeque::from([(recovered.base.index, recovered.membership.clone())]);
        for entry in &recovered.memberships {
            let membership = Membership::decode(entry.payload.bytes())
                .expect("memberships are checked before they are appended");
            memberships.push_back((entry.index, membership));
        }
        let mut rng = Rng::new(config.seed);
        let timeout_ticks =
            config.election_timeout_ticks + rng.below(config.election_timeout_ticks);
        if planted(Bug::HardStateForgotten) {
            recovered.hard_state = HardState::default();
        }
        let HardState { term: voted_in, vote } = recovered.hard_state;
        let durable_state = DurableState::new(recovered.has_forgotten, recovered.hard_state);
        let is_news = durable_state.is_lost() && recovered.hard_state != HardState::FORGOTTEN;
        let log = Log::new(&mut recovered, &config);
        let term = voted_in.max(log.last_position().term);
        Self {
            log,
            role: Role::Follower,
            term,
            vote: vote.filter(|_| term == voted_in).or(durable_state.first_vote()),
            leader: None,
            now: 0,
            heard_at: 0,
            timeout_ticks,
            suspicion: None,
            is_electing: false,
            disk_allowance_ticks: 0,
            rng,
            votes: BTreeMap::new(),
            memberships,
            progress: Followers::default(),
            uncommitted_bytes: 0,
            transfer: None,
            lease_void: false,
            withholds_vote: false,
            reads: Reads::new(config.reads_max),
            round: 0,
            heard_round: 0,
            heard_commit: LogIndex::ZERO,
            agreed: LogIndex::ZERO,
            heartbeat_at: 0,
            check_at: 0,
            check_round: 0,
            heartbeat_due: false,
            send_due: false,
            hard_state_dirty: is_news,
            hard_state_batch: BatchSeq::default(),
            log_batch: BatchSeq::default(),
            persisted: BatchSeq::default(),
            disk_moved_at: 0,
            held: VecDeque::new(),
            unbatched: 0,
            out: Ready::default(),
            apply_load: None,
            apply_load_after: 0,
            withholds_history: false,
            lacking: false,
            snapshot_requested: None,
            durable_state,
            queries: MembershipQueries::default(),
            catch_up: CatchUp::Unknown,
            eager_index: LogIndex::ZERO,
            eager_from: 0,
            conflicts: Vec::new(),
            is_halted: false,
            config,
        }
    }

    /// Advances the replica's logical clock by one tick.
    pub fn tick(&mut self) {
        self.now += 1;
        let written = self.hard_state_batch.max(self.log_batch);
        if written <= self.persisted && !self.has_unwritten() {
            self.disk_moved_at = self.now;
        }
        match (self.role, self.disk_is_stuck()) {
            (Role::Leader, true) => self.step_down(),
            (Role::Leader, false) => self.tick_leader(),
            (_, true) => {}
            (_, false) => self.tick_election(),
        }
        self.expire_forwarded_reads();
        self.tick_memory();
    }

    /// Processes a message from another replica. Any message is safe; invalid ones are ignored.
    pub fn step(&mut self, message: Message) {
        let addressed = message.to == self.config.id && message.from != self.config.id;
        if !addressed || message.term.get() > NUMBER_MAX || self.has_left() {
            return;
        }
        match message.body {
            Body::Recovery => return self.handle_recovery(message.from),
            Body::RecoveryResponse { knows } => {
                return self.handle_recovery_response(&message, knows);
            }
            Body::MembershipQuery { context, is_lost } => {
                return self.handle_membership_query(message.from, context, is_lost);
            }
            Body::MembershipAnswer { context, is_member } => {
                return self.handle_membership_answer(&message, context, is_member);
            }
            // After losing its state it cannot tell whether a leader has been replaced.
            _ if self.durable_state.is_lost() => return,
            _ => {}
        }
        if message.term > self.term && !self.meet_higher_term(&message) {
            return;
        }
        if message.term < self.term {
            self.answer_lower_term(&message);
            return;
        }
        let Message { from, term, body, .. } = message;
        match body {
            Body::PreVote { last } => self.handle_pre_vote(from, term, last),
            Body::PreVoteResponse { granted } => self.handle_pre_vote_response(from, term, granted),
            Body::Vote { last, transfer } => self.handle_vote(from, last, transfer),
            Body::VoteResponse { granted } => self.handle_vote_response(from, granted),
            Body::Append { prev, entries, commit, round } => {
                if self.follow(from, round) && !self.queries.is_giving_up {
                    self.handle_append(from, prev, entries, commit, round);
                }
            }
            Body::Heartbeat { commit, round } => {
                if self.follow(from, round) {
                    self.handle_heartbeat(from, commit, round);
                }
            }
            Body::AppendResponse { outcome, round } => {
                self.handle_append_response(from, outcome, round);
            }
            Body::HeartbeatResponse { round } => self.handle_heartbeat_response(from, round),
            Body::ReadIndex { context } => self.handle_read_index(from, context),
            Body::ReadIndexResponse { context, index } => {
                self.handle_read_index_response(from, context, index);
            }
            Body::TimeoutNow => self.handle_timeout_now(from),
            Body::Snapshot { base, membership, piece, done, payload, round } => {
                if self.follow(from, round) && !self.queries.is_giving_up {
                    self.handle_snapshot(from, base, &membership, piece, done, payload, round);
                }
            }
            Body::SnapshotResponse { base, next_piece, round } => {
                self.handle_snapshot_response(from, base, next_piece, round);
            }
            Body::SnapshotWanted { first } => self.handle_snapshot_wanted(from, first),
            Body::Recovery
            | Body::RecoveryResponse { .. }
            | Body::MembershipQuery { .. }
            | Body::MembershipAnswer { .. } => {}
        }
    }

    /// Appends a command to the leader's log; returns its position. It is applied if and only
    /// if the entry that is committed at that index has that term.
    ///
    /// # Errors
    /// See [`ProposeError`]; nothing was appended.
    pub fn propose(&mut self, payload: Payload) -> Result<LogPosition, ProposeError> {
        self.propose_entry(EntryKind::Command, payload)
    }

    /// Reports that everything drained with this batch or an earlier one is durable.
    pub fn persisted(&mut self, batch: BatchSeq) {
        self.persisted = self.persisted.max(batch);
        self.disk_moved_at = self.now;
        self.log.persisted(batch);
        while self.held.len() > self.unbatched && self.held[0].0 <= batch {
            let (_, held) = self.held.pop_front().expect("just seen");
            self.release(held);
        }
        if self.held.is_empty() {
            // Resets the queue to the start of its buffer, which is still in the CPU cache.
            self.held.clear();
        }
        if self.role == Role::Leader {
            self.advance_commit();
        }
    }

    /// Whether a drain would hand out anything.
    pub fn needs_drain(&self, mode: Drain) -> bool {
        let urgent = self.heartbeat_due
            || self.reads.wants_round()
            || !self.out.messages.is_empty()
            || self.out.has_other_work();
        let full = self.has_unwritten() || self.send_due || self.unbatched > 0;
        urgent || (mode == Drain::All && full)
    }

    /// Moves pending output into `ready`. `batch` numbers the writes: it must not descend, and may
    /// repeat only until it is [persisted](Self::persisted).
    pub fn drain(&mut self, mode: Drain, batch: BatchSeq, ready: &mut Ready) {
        if self.role == Role::Leader {
            // With many groups the driver's list is in the CPU cache, and this one is not.
            ready.take_messages_from(&mut self.out);
            std::mem::swap(&mut self.out.messages, &mut ready.messages);
            self.send_round(mode);
            std::mem::swap(&mut self.out.messages, &mut ready.messages);
        }
        if mode == Drain::All {
            self.hand_out(batch, ready);
        }
        ready.take_from(&mut self.out);
    }

    /// Hands out the messages that are ready, and nothing else.
    pub fn take_messages(&mut self) -> impl Iterator<Item = Message> {
        self.out.messages.drain(..)
    }

    /// Reports that the state machine has applied everything up to `index`.
    pub fn applied(&mut self, index: LogIndex) {
        self.log.applied_to(index);
        let held = self.progress.values().map(|progress| progress.matched).min();
        self.log.evict(held.unwrap_or(self.log.last()));
        self.after_apply();
    }

    /// Takes the limits on entries in memory from another configuration.
    pub fn limit_cache(&mut self, config: &Config) {
        self.log.limit_cache(config);
    }

    /// Compacts the log up to `index`, which must be applied and durable in the state machine.
    pub fn compact(&mut self, index: LogIndex) {
        self.log.compact(index);
        let base = self.log.base().index;
        while self.memberships.get(1).is_some_and(|(at, _)| *at <= base) {
            self.memberships.pop_front();
        }
    }

    /// The current role.
    pub const fn role(&self) -> Role {
        self.role
    }

    /// This replica's node id.
    pub const fn node(&self) -> NodeId {
        self.config.id
    }

    /// The current term.
    pub const fn term(&self) -> Term {
        self.term
    }

    /// The leader of the current term, if known.
    pub const fn leader(&self) -> Option<NodeId> {
        self.leader
    }

    /// The node that this replica voted for in the current term.
    pub const fn vote(&self) -> Option<NodeId> {
        self.vote
    }

    /// The commit index: the last entry known to be committed.
    pub const fn commit(&self) -> LogIndex {
        self.log.commit()
    }

    /// Index of the last log entry.
    pub const fn last_index(&self) -> LogIndex {
        self.log.last()
    }

    /// Index of the last durable log entry.
    pub const fn durable_index(&self) -> LogIndex {
        self.log.durable()
    }

    /// Index of the last entry that the state machine has applied.
    pub const fn applied_index(&self) -> LogIndex {
        self.log.applied()
    }

    /// The compaction point: the log starts after this position.
    pub const fn base(&self) -> LogPosition {
        self.log.base()
    }

    /// An entry, if it is in memory.
    pub fn recent_entry(&self, index: LogIndex) -> Option<&Entry> {
        self.log.entry(index)
    }

    /// Term of an entry; `None` if it is compacted or does not exist.
    pub fn term_of(&self, index: LogIndex) -> Option<Term> {
        self.log.term_of(index)
    }

    /// Bytes proposed in the current term and not yet committed.
    pub const fn uncommitted_bytes(&self) -> usize {
        self.uncommitted_bytes
    }

    /// Whether this replica is the leader and has committed an entry of its term, as reads require.
    #[inline]
    pub fn can_read(&self) -> bool {
        self.role == Role::Leader && self.log.has_commit_in(self.term)
    }

    /// The replication progress of every other member; empty unless this replica is the leader.
    pub fn progress(&self) -> impl Iterator<Item = (NodeId, &Progress)> {
        self.progress.iter()
    }

    /// The membership in effect: that of the newest entry that sets one, committed or not.
    #[inline]
    pub fn membership(&self) -> &Membership {
        &self.memberships.back().expect("the base's membership is never dropped").1
    }

    /// Whether the membership in effect is committed, and not joint.
    #[inline]
    pub fn is_membership_settled(&self) -> bool {
        self.membership_index() <= self.log.commit() && !self.membership().is_joint()
    }

    /// The membership as of an entry.
    pub fn membership_at(&self, index: LogIndex) -> &Membership {
        let after = self.memberships.partition_point(|(at, _)| *at <= index);
        &self.memberships[after.saturating_sub(1)].1
    }

    /// Sends a message as soon as the state in `needs` is durable.
    pub(crate) fn send_after(&mut self, needs: Needs, to: NodeId, body: Body) {
        let message = Message { from: self.config.id, to, term: self.term, body };
        self.hold(needs, Held::Message(message));
    }

    /// Sends a message with the next drain.
    pub(crate) fn send(&mut self, to: NodeId, body: Body) {
        let message = Message { from: self.config.id, to, term: self.term, body };
        self.out.messages.push(message);
    }

    /// Counts the candidate's own vote once it is durable.
    pub(crate) fn vote_for_self(&mut self) {
        self.hold(Needs::HardState, Held::SelfVote(self.term));
    }

    /// Advances the clock by the ticks that passed while the replica was quiescent.
    pub(crate) const fn skip(&mut self, ticks: u64) {
        self.now += ticks;
        self.disk_moved_at = self.now;
    }

    /// Marks term and vote as changed, to be persisted with the next batch.
    pub(crate) fn touch_hard_state(&mut self) {
        self.hard_state_dirty = true;
    }

    fn hold(&mut self, needs: Needs, held: Held) {
        let dirty = match needs {
            Needs::HardState => self.hard_state_dirty,
            Needs::Log => self.has_unwritten(),
        };
        let batch = match needs {
            Needs::HardState => self.hard_state_batch,
            Needs::Log => self.hard_state_batch.max(self.log_batch),
        };
        if dirty {
            self.held.push_back((NEXT_BATCH, held));
            self.unbatched += 1;
        } else if batch > self.persisted {
            // Batches complete in order, and so must what waits for them.
            let at = self.held.partition_point(|(waits_for, _)| *waits_for <= batch);
            self.held.insert(at, (batch, held));
        } else {
            self.release(held);
        }
    }

    fn release(&mut self, held: Held) {
        match held {
            // A response from an earlier term is void: the log may have changed since.
            Held::Message(message) if message.term == self.term => self.out.messages.push(message),
            Held::SelfVote(term) if term == self.term && self.role == Role::Candidate => {
                self.record_vote(self.config.id, true);
            }
            Held::Message(_) | Held::SelfVote(_) => {}
        }
    }

    /// Whether term and vote are durable.
    pub(crate) fn is_hard_state_durable(&self) -> bool {
        !self.hard_state_dirty && self.hard_state_batch <= self.persisted
    }

    /// See [`Self::prefetch`].
    #[inline]
    pub(crate) fn prefetch_held(&self, visit: &mut impl FnMut(*const u8)) {
        let [oldest, next] = queue_ends(&self.held);
        [oldest, next, next.wrapping_add(size_of::<Held>())].into_iter().for_each(visit);
    }

    fn has_unwritten(&self) -> bool {
        self.hard_state_dirty || self.log.has_unhanded()
    }

    fn hand_out(&mut self, batch: BatchSeq, ready: &mut Ready) {
        if std::mem::take(&mut self.hard_state_dirty) {
            self.check_batch(batch, self.hard_state_batch);
            self.hard_state_batch = batch;
            ready.hard_state = Some(HardState { term: self.term, vote: self.vote });
        }
        if self.log.has_unhanded() {
            self.hand_out_entries(batch, &mut ready.entries);
        }
        // If the awaited entries were truncated, wait for the earlier writes instead.
        let batch = self.hard_state_batch.max(self.log_batch);
        let first = self.held.len() - std::mem::take(&mut self.unbatched);
        if batch > self.persisted {
            (first..self.held.len()).for_each(|at| self.held[at].0 = batch);
        } else if first < self.held.len() {
            self.held.split_off(first).into_iter().for_each(|(_, held)| self.release(held));
        }
    }

    pub(crate) fn hand_out_entries(&mut self, batch: BatchSeq, entries: &mut Vec<Entry>) {
        self.check_batch(batch, self.log_batch);
        self.log_batch = batch;
        self.log.hand_out(batch, entries);
    }

    fn check_batch(&self, batch: BatchSeq, last: BatchSeq) {
        assert!(batch >= last, "batch {batch} is not the newest");
        assert!(batch > last.min(self.persisted), "batch {batch} is persisted");
    }
}
