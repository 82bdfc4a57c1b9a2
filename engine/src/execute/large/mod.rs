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
use crate::command::holds::Policy;
use crate::command::step::StepLimits;
use crate::command::tiny_limits::effective;
use crate::command::transaction_id::TransactionId;
use crate::command::two_phase::{self, ALLOWS_OOM, NOTED, WAITS};
use crate::command::{COMMAND_BYTES_MAX, Command};
use crate::execute::change::Change;
use crate::execute::fetch::{Found, Need};
use crate::execute::node_calls::due_calls;
use crate::execute::passes::{Evaluation, Member, too_long_to_save};
use crate::execute::questions::{Effort, Expected, NodeCall, Question, Wait, expected_of};
use crate::execute::script_clock::ScriptClock;
use crate::execute::setting::Setting;
use crate::execute::work_budget::{Allowance, out_of_memory};
use crate::execute::workspace::{Known, Workspace};
use crate::sorted::SortedMap;
use crate::store::stable_hash;
use crate::{ClusterMap, Reply, SlotId};

/// Keys of a wait that the core looks for on its own replicas.
const AWAITED_MAX: usize = 16;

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
    /// See [`Waiting::runs_long`](crate::execute::setting::Waiting::runs_long).
    pub(crate) runs_long: bool,
    /// See [`Setting::has_notifications`].
    pub(crate) has_notifications: bool,
    /// See [`Setting::splits_strings`].
    pub(crate) splits_strings: bool,
    pub(crate) hold_policy: Policy,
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
    /// The keys of all requests, if the core may read them on its own replicas instead.
    pub(crate) awaited: Expected,
    /// What it has found there.
    pub(crate) found: Vec<Found>,
    /// The keys that the attempt before has fetched.
    pub(crate) expected: Expected,
    pub(crate) effort: Effort,
    /// The error of a script that has run out of memory, while its keys are verified.
    refusal: Option<Reply>,
    phase: Phase,
    known: Known,
    /// Memory of what was fetched.
    known_bytes: usize,
    /// The keys that the attempt has locked before it fetched them. Sorted.
    locked: Vec<Box<[u8]>>,
    piece_counts: SortedMap<GroupId, u32>,
    is_blind: bool,
    fetches: usize,
    /// The earliest Unix time of all fetches: every fetched key lives then.
    wall: Option<u64>,
    clock: ScriptClock,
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
            awaited: Vec::new(),
            found: Vec::new(),
            expected: Vec::new(),
            effort: Effort::default(),
            refusal: None,
            phase: Phase::New,
            known: Known::default(),
            known_bytes: 0,
            locked: Vec::new(),
            piece_counts: SortedMap::new(),
            is_blind: false,
            fetches: 0,
            wall: None,
            clock: ScriptClock::default(),
        }
    }

    /// Begins another attempt. The next step frees what is left of this one.
    pub(crate) fn restart(&mut self, brief: Brief) {
        (self.brief, self.phase) = (brief, Phase::New);
    }

    /// Takes the answers to the last order, and gives the next one. Here and below, `None` means
    /// that a pass is due.
    pub(crate) fn step(&mut self) -> Option<Order> {
        match self.phase {
            Phase::New => self.begin(),
            Phase::Locking => self.fetch_declared(),
            Phase::Fetching | Phase::Verifying => match self.take_answers() {
                Err(order) => Some(order),
                Ok(()) if !self.requests.is_empty() => Some(Order::Read),
                Ok(()) if self.phase == Phase::Verifying => Some(self.answer()),
                Ok(()) if self.has_guessed_right() => self.accept(),
                Ok(()) => None,
            },
        }
    }

    fn begin(&mut self) -> Option<Order> {
        let Brief { member, map, hold_policy, .. } = &self.brief;
        let (member, hold_policy) = (member.clone(), hold_policy.clone());
        let brief = Brief { member, hold_policy, map: Arc::clone(map), ..self.brief };
        let Self { known, locked, expected, effort, .. } = mem::replace(self, Self::new(brief));
        self.brief.member.command.use_newest_forms();
        let command = self.brief.member.command.clone();
        if command.has_undeclared_keys() {
            self.expected = if known.is_empty() { expected } else { expected_of(&known) };
            self.effort = effort;
        }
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
            return self.fetch_declared();
        }
        self.phase = Phase::Locking;
        let locks = self.locked.iter().map(|key| Change::Command(two_phase::lock(key))).collect();
        self.cut(WAITS, locks);
        Some(Order::Lock)
    }

    fn fetch_declared(&mut self) -> Option<Order> {
        self.phase = Phase::Fetching;
        if !self.is_blind {
            let command = self.brief.member.command.clone();
            let needs = command.view().steps().flat_map(|step| {
                let need = Need::of(&step);
                step.keys().map(move |key| (key, need))
            });
            let expected = mem::take(&mut self.expected);
            self.ask_for(needs.chain(expected.iter().map(|(key, need)| (&**key, *need))).collect());
        }
        (!self.requests.is_empty()).then_some(Order::Read)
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

    /// The workspace has the fetched keys until the pass ends or waits.
    pub(crate) fn begin_pass(&mut self) -> Workspace {
        self.evaluation = None;
        let Brief { txn_id, ref map, wall, runs_long, ref member, .. } = self.brief;
        let (wall, seed) = (*self.wall.get_or_insert(wall), txn_id.coordinator ^ txn_id.number);
        // Other commands of the core take the first half of a millisecond.
        let unique =
            |wall, least: u64| least.max(wall * 1000 + 500 + stable_hash(b"time", seed) % 500);
        let has_script = member.command.has_script();
        let (wall, time_us) =
            if has_script { self.clock.choose((wall, self.fetch_ms), unique) } else { (wall, 0) };
        let setting = Setting {
            is_wall_of_follower: false,
            wall,
            time_us,
            fetch_ms: self.fetch_ms,
            seed,
            level: map.level(),
            is_blind: self.is_blind,
            has_notifications: self.brief.has_notifications,
            splits_strings: self.brief.splits_strings,
            allowance: Allowance::Large(self.room_bytes()),
            bucket_count: map.bucket_count(),
            waiting: has_script.then(|| self.effort.waiting(false, runs_long)),
        };
        Workspace::new(setting, self.brief.hold_policy.clone(), mem::take(&mut self.known))
    }

    pub(crate) fn take_wait(&mut self, wait: Wait, known: Known) -> Option<Order> {
        self.known = known;
        let mut keys = Vec::new();
        for question in wait.questions {
            match question {
                Question::Key(key, need) => keys.push((key, need)),
                Question::Node(call) => {
                    self.effort.count_wait(true);
                    return Some(Order::AskNode(vec![(0, call)]));
                }
                _ => unreachable!("a large command waits for no listing or probe"),
            }
        }
        keys.sort_unstable();
        keys.dedup();
        self.known.reserve(wait.ahead.len());
        self.ask_for_each(keys.iter().chain(&wait.ahead).map(|(key, need)| (&**key, *need)));
        if wait.ahead.is_empty() {
            // A locked key has no condition, which would show that a replica was behind.
            let may_be_stale = !self.brief.locks_all
                && keys.len() <= AWAITED_MAX
                && keys.iter().all(|(key, _)| !self.known.contains_key(key));
            match may_be_stale {
                true => self.awaited = keys,
                false => self.effort.count_wait(true),
            }
        }
        (!self.requests.is_empty()).then_some(Order::Read)
    }

    pub(crate) fn end_pass(&mut self, mut pass: Evaluation, known: Known) -> Option<Order> {
        if let Some(wait) = pass.wait.take().filter(|_| !pass.is_cancelled) {
            return self.take_wait(*wait, known);
        }
        self.known = known;
        if pass.is_cancelled {
            return Some(Order::Refuse(pass.results.swap_remove(0).reply));
        }
        if pass.is_exceeded {
            self.refusal = Some(pass.results.swap_remove(0).reply);
            let may_be_stale = self.brief.member.command.has_script() && !self.brief.locks_all;
            return Some(if may_be_stale { self.verify(&pass.touched) } else { self.answer() });
        }
        if pass.questions.is_empty() {
            self.evaluation = Some(pass);
            return self.accept();
        }
        self.effort.count_guess(pass.questions.len());
        if let Some(calls) = due_calls(&pass.questions) {
            return Some(Order::AskNode(calls));
        }
        let mut keys = Vec::new();
        for (_, question) in &pass.questions {
            match question {
                Question::Key(key, need) => keys.push((&**key, *need)),
                Question::Listing(command) => return Some(Order::List(command.clone())),
                Question::Node(_) => {}
                Question::Probe(..) => unreachable!("a large command fetches all rows"),
            }
        }
        self.ask_for(keys);
        self.evaluation = Some(pass).filter(|pass| pass.is_guess);
        Some(Order::Read)
    }

    /// A pass has all its answers. It counts unless its time is wrong.
    fn accept(&mut self) -> Option<Order> {
        let pass = self.evaluation.as_ref().expect("a pass has ended");
        if pass.needs_round {
            Some(Order::Retry)
        } else if pass.told_us != 0 && !pass.has_failed && self.clock.revise() {
            self.clock.is_overtaken().then_some(Order::Retry)
        } else {
            Some(self.conclude())
        }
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
        // Only a commit shows that locks have lasted. But one that logs the many other keys of a
        // script costs more than to verify all, unless deletions elsewhere would fail that.
        let needs_locks = || {
            self.brief.locks_all
                || touched.len() <= self.locked.len()
                || touched.iter().any(|key| self.known.get(key).is_none_or(|it| it.version <= 0))
        };
        if has_tag || !changes.is_empty() || (!self.locked.is_empty() && needs_locks()) {
            return self.stage(&touched, changes);
        }
        if pass.is_certain { Order::Answer } else { self.verify(&touched) }
    }

    fn answer(&mut self) -> Order {
        self.refusal.take().map_or(Order::Answer, Order::RefuseForMemory)
    }

    fn verify(&mut self, touched: &[Box<[u8]>]) -> Order {
        let mut snapshots = touched.iter().map(|key| self.known.get(key)?.snapshot);
        let is_consistent = snapshots
            .next()
            .is_none_or(|first| first.is_some() && snapshots.all(|other| other == first));
        if is_consistent {
            return self.answer();
        }
        self.phase = Phase::Verifying;
        self.release_values();
        self.ask_for_each(touched.iter().map(|key| (&**key, Need::Metadata)));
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
        let Evaluation { needs_memory, told_us, .. } =
            *self.evaluation.as_ref().expect("it counts");
        let conditions = touched.iter().filter_map(|key| match self.locked.binary_search(key) {
            // Nothing changes a key that was locked before it was fetched.
            Ok(_) => (told_us != 0).then(|| two_phase::lock_at(key, told_us)),
            Err(_) => Some(two_phase::condition(key, self.known.get(key)?.condition(), told_us)),
        });
        // The bucket of a session decides, so it must have a piece.
        let command = &self.brief.member.command;
        let session = command.keys().take(command.has_tag().into()).map(two_phase::lock);
        let parts = conditions.chain(session).map(Change::Command).chain(changes).collect();
        self.cut(u8::from(!needs_memory) * ALLOWS_OOM, parts);
        Order::Stage
    }

    /// Makes requests of parts. They go by ascending slot, the order in which locks may be waited
    /// for, and those of one key keep their order, behind all notes and holds.
    fn cut(&mut self, flags: u8, mut parts: Vec<Change>) {
        let Brief { txn_id, map, member, .. } = &mut self.brief;
        parts.sort_by_cached_key(|it| {
            (map.bucket_of(it.slot()), (!it.precedes()).then(|| (!it.renames(), it.slot())))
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
