//! Plans and executes a large command, off its core (`docs/internals/large-commands.md`).
//!
//! In: the answers of shards. Out: further requests, and in the end a reply. All that grows with
//! the data is here, also freeing it. The core only sends the requests, a few at a time.
//!
//! Not here: deadlines, retries and the decision (`core::coordinator::large`).

mod pieces;
mod reading;

use std::collections::VecDeque;
use std::mem;
use std::sync::Arc;

use coracle_raft::{GroupId, NodeId};

use self::pieces::Cutter;
use crate::command::holds::Protected;
use crate::command::step::StepLimits;
use crate::command::tiny_limits::effective;
use crate::command::transaction_id::TransactionId;
use crate::command::two_phase::{self, ALLOWS_OOM, NOTED, WAITS};
use crate::command::{COMMAND_BYTES_MAX, Command};
use crate::execute::change::Change;
use crate::execute::fetch::Need;
use crate::execute::node_calls::due_calls;
use crate::execute::passes::{
    Evaluation, Member, NodeCall, PASSES_MAX, Question, too_long_to_save, too_many_passes,
};
use crate::execute::work_budget::{Allowance, out_of_memory};
use crate::execute::workspace::{Known, ScriptRunner, Setting, Workspace};
use crate::sorted::SortedMap;
use crate::store::stable_hash;
use crate::{ClusterMap, Reply, SlotId};

/// The circumstances of one attempt at a large command.
#[derive(Debug)]
pub(crate) struct Brief {
    pub(crate) member: Member,
    /// The planner chooses the deciding bucket, ahead of the first piece.
    pub(crate) txn_id: TransactionId,
    pub(crate) map: Arc<ClusterMap>,
    pub(crate) node: NodeId,
    /// Unix time at its start.
    pub(crate) wall: u64,
    /// The memory that it may take beside its own bytes, which the driver counts.
    pub(crate) room_bytes: usize,
    /// It locks all keys that are declared, or were used by the attempt before.
    pub(crate) locks_all: bool,
    /// See [`Setting::has_notifications`].
    pub(crate) has_notifications: bool,
    pub(crate) protected: Protected,
}

/// What the core is to do next.
#[derive(Debug)]
pub(crate) enum Order {
    /// Send the requests one after the other. They are pieces that wait for locks.
    Lock,
    /// Send the requests, and bring the answers.
    Read,
    /// Send the requests, which are pieces. Then commit, and answer from the evaluation.
    Stage,
    /// Answer from the evaluation.
    Answer,
    /// Make this read of the keyspace for the next attempt.
    List(Command),
    /// Have the driver answer these calls, and put the answers into the brief.
    AskNode(Vec<(usize, NodeCall)>),
    /// Try again, because keys have changed.
    Retry,
    Refuse(Reply),
    /// The same, for want of memory.
    RefuseForMemory(Reply),
}

/// The state of a large command, which goes back and forth between its core and a thread.
#[derive(Debug)]
pub(crate) struct Planner {
    pub(crate) brief: Brief,
    pub(crate) requests: VecDeque<Command>,
    /// Reads with their replies; `None` if that would have been more than a step.
    pub(crate) answers: Vec<(Command, Option<Reply>)>,
    /// The time since the first read of the attempt was sent.
    pub(crate) fetch_ms: u64,
    /// The last pass, if it counts or is a guess.
    pub(crate) evaluation: Option<Evaluation>,
    phase: Phase,
    known: Known,
    /// Memory of what was fetched.
    known_bytes: usize,
    /// The keys that the attempt has locked before it fetched them. Sorted.
    locked: Vec<Box<[u8]>>,
    piece_counts: SortedMap<GroupId, u32>,
    is_blind: bool,
    fetches: usize,
    passes: u32,
    /// The earliest Unix time of all fetches: every fetched key lives then.
    wall: Option<u64>,
    time_us: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    New,
    Locking,
    Fetching,
    Verifying,
}

impl Planner {
    pub(crate) fn new(brief: Brief) -> Self {
        Self {
            brief,
            requests: VecDeque::new(),
            answers: Vec::new(),
            fetch_ms: 0,
            evaluation: None,
            phase: Phase::New,
            known: Known::default(),
            known_bytes: 0,
            locked: Vec::new(),
            piece_counts: SortedMap::new(),
            is_blind: false,
            fetches: 0,
            passes: 0,
            wall: None,
            time_us: None,
        }
    }

    /// Begins another attempt. The next step frees what is left of this one.
    pub(crate) fn restart(&mut self, brief: Brief) {
        (self.brief, self.phase) = (brief, Phase::New);
    }

    /// Takes the answers to the last order, and gives the next one.
    pub(crate) fn step(&mut self, run: &mut ScriptRunner<'_>) -> Order {
        match self.phase {
            Phase::New => self.begin(run),
            Phase::Locking => self.fetch_declared(run),
            Phase::Fetching | Phase::Verifying => match self.take_answers() {
                Err(order) => order,
                Ok(()) if !self.requests.is_empty() => Order::Read,
                Ok(()) if self.phase == Phase::Verifying => Order::Answer,
                Ok(()) if self.has_guessed_right() => self.conclude(),
                Ok(()) => self.evaluate(run),
            },
        }
    }

    fn begin(&mut self, run: &mut ScriptRunner<'_>) -> Order {
        let Brief { member, map, protected, .. } = &self.brief;
        let (member, protected) = (member.clone(), protected.clone());
        let brief = Brief { member, protected, map: Arc::clone(map), ..self.brief };
        let Self { known, locked, .. } = mem::replace(self, Self::new(brief));
        self.brief.member.command.use_newest_forms(self.brief.map.level());
        let command = self.brief.member.command.clone();
        let view = command.view();
        self.is_blind = view.steps().all(|step| step.is_blind());
        // A writer that takes long would hardly find its keys unchanged. Many keys are rarely hot.
        let has_few = view.keys().nth(StepLimits::current().keys).is_none();
        if self.brief.locks_all || (view.may_write() && has_few && !self.is_blind) {
            let used = known.into_keys().chain(locked).filter(|_| self.brief.locks_all);
            self.locked = view.keys().map(Box::from).chain(used).collect();
            self.locked.sort_unstable();
            self.locked.dedup();
        }
        if self.locked.is_empty() {
            return self.fetch_declared(run);
        }
        self.phase = Phase::Locking;
        let locks = self.locked.iter().map(|key| Change::Command(two_phase::lock(key))).collect();
        self.cut(WAITS, locks);
        Order::Lock
    }

    fn fetch_declared(&mut self, run: &mut ScriptRunner<'_>) -> Order {
        self.phase = Phase::Fetching;
        if !self.is_blind {
            let command = self.brief.member.command.clone();
            let needs = command.view().steps().flat_map(|step| {
                let need = Need::of(&step);
                step.keys().map(move |key| (key, need))
            });
            // What the attempt before has used, this one is likely to use.
            let locked = mem::take(&mut self.locked);
            let has_more = command.has_undeclared_keys();
            let used = locked.iter().filter(|_| has_more).map(|key| (&**key, Need::Rows));
            self.ask_for(needs.chain(used).collect());
            self.locked = locked;
        }
        if self.requests.is_empty() { self.evaluate(run) } else { Order::Read }
    }

    fn has_guessed_right(&self) -> bool {
        let is_missing = |(_, question): &(usize, Question)| match question {
            Question::Key(key, _) => self.known[key].version <= 0,
            _ => false,
        };
        self.evaluation.as_ref().is_some_and(|pass| pass.questions.iter().all(is_missing))
    }

    /// The memory that is left for a pass, or for the pieces.
    fn room_bytes(&self) -> usize {
        self.brief.room_bytes.saturating_sub(self.known_bytes)
    }

    fn evaluate(&mut self, run: &mut ScriptRunner<'_>) -> Order {
        (self.evaluation, self.passes) = (None, self.passes + 1);
        let Brief { txn_id, ref map, wall, .. } = self.brief;
        let (wall, seed) = (*self.wall.get_or_insert(wall), txn_id.coordinator ^ txn_id.number);
        // Other commands of the core take the first half of a millisecond.
        let time_us = wall * 1000 + 500 + stable_hash(b"time", seed) % 500;
        let setting = Setting {
            is_wall_of_follower: false,
            wall,
            time_us: *self.time_us.get_or_insert(time_us),
            fetch_ms: self.fetch_ms,
            seed,
            level: map.level(),
            is_blind: self.is_blind,
            has_notifications: self.brief.has_notifications,
            allowance: Allowance::Large(self.room_bytes()),
            bucket_count: map.bucket_count(),
        };
        let workspace =
            Workspace::new(setting, self.brief.protected.clone(), mem::take(&mut self.known));
        let batch = std::slice::from_ref(&self.brief.member);
        let (mut pass, known) = workspace.evaluate(batch, run, &mut || false);
        self.known = known;
        if pass.is_cancelled || pass.is_exceeded {
            let reply = pass.results.swap_remove(0).reply;
            return if pass.is_cancelled {
                Order::Refuse(reply)
            } else {
                Order::RefuseForMemory(reply)
            };
        }
        if pass.questions.is_empty() {
            self.evaluation = Some(pass);
            return self.conclude();
        }
        if self.passes >= PASSES_MAX {
            return Order::Refuse(too_many_passes(self.passes));
        }
        if let Some(calls) = due_calls(&pass.questions) {
            return Order::AskNode(calls);
        }
        let mut keys = Vec::new();
        for (_, question) in &pass.questions {
            match question {
                Question::Key(key, need) => keys.push((&**key, *need)),
                Question::Listing(command) => return Order::List(command.clone()),
                Question::Node(_) => {}
                Question::Probe(..) => unreachable!("a large command fetches all rows"),
            }
        }
        self.ask_for(keys);
        self.evaluation = Some(pass).filter(|pass| pass.is_guess);
        Order::Read
    }

    /// A pass counts. Finds the cheapest way to show that its keys held what it has read.
    fn conclude(&mut self) -> Order {
        let pass = self.evaluation.as_mut().expect("a pass counts");
        pass.questions = Vec::new();
        let touched = mem::take(&mut pass.touched);
        let changes = mem::replace(&mut pass.changes, Ok(Vec::new())).expect("any size will do");
        let has_tag = self.brief.member.command.has_tag();
        if has_tag && pass.results[0].reply.bytes() > effective(COMMAND_BYTES_MAX) {
            return Order::Refuse(too_long_to_save());
        }
        if has_tag || !changes.is_empty() || !self.locked.is_empty() {
            return self.stage(&touched, changes);
        }
        let mut snapshots = touched.iter().map(|key| self.known.get(key)?.snapshot);
        let is_consistent = snapshots
            .next()
            .is_none_or(|first| first.is_some() && snapshots.all(|other| other == first));
        if pass.is_certain || is_consistent {
            return Order::Answer;
        }
        self.phase = Phase::Verifying;
        self.release_values();
        self.ask_for(touched.iter().map(|key| (&**key, Need::Metadata)).collect());
        Order::Read
    }

    fn stage(&mut self, touched: &[Box<[u8]>], changes: Vec<Change>) -> Order {
        // Replicas would otherwise copy the nodes of the trees that they change.
        self.release_values();
        let built = changes.iter().filter_map(Change::built_bytes).sum::<usize>();
        let needed = built + changes.iter().map(Change::bytes).sum::<usize>();
        if needed > self.room_bytes() {
            return Order::RefuseForMemory(out_of_memory(needed, self.room_bytes()).into());
        }
        // Nothing changes a key that was locked before it was fetched.
        let exposed = touched.iter().filter(|key| self.locked.binary_search(key).is_err());
        let conditions = exposed
            .filter_map(|key| Some(two_phase::condition(key, self.known.get(key)?.condition())));
        // The bucket of a session decides, so it must have a piece.
        let command = &self.brief.member.command;
        let session = command.keys().take(command.has_tag().into()).map(two_phase::lock);
        let parts = conditions.chain(session).map(Change::Command).chain(changes).collect();
        let needs_memory = self.evaluation.as_ref().expect("a pass counts").needs_memory;
        self.cut(u8::from(!needs_memory) * ALLOWS_OOM, parts);
        Order::Stage
    }

    /// Makes requests of parts. They go by ascending slot, the order in which locks may be waited
    /// for, and those of one key keep their order, behind its notes.
    fn cut(&mut self, flags: u8, mut parts: Vec<Change>) {
        let Brief { txn_id, map, member, .. } = &mut self.brief;
        parts.sort_by_cached_key(|it| {
            (map.bucket_of(it.slot()), !it.is_note(), !it.renames(), it.slot())
        });
        let flags = flags | (u8::from(parts.iter().any(Change::is_note)) * NOTED);
        if let Some(first) = parts.first().filter(|_| self.piece_counts.is_empty()) {
            let session = member.command.keys().next().filter(|_| member.command.has_tag());
            txn_id.decider = session.map_or(first.slot(), SlotId::of_key);
        }
        let mut cutter =
            Cutter::new((*txn_id, flags), map, &mut self.piece_counts, &mut self.requests);
        parts.into_iter().for_each(|part| cutter.push(part));
        cutter.close();
    }

    /// Keeps only the versions of what was fetched.
    fn release_values(&mut self) {
        for found in self.known.values_mut() {
            (found.value, found.collection) = Default::default();
        }
        self.known_bytes = self.known.len() * reading::KNOWN_BYTES;
    }
}
