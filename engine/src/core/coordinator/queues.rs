//! Command queues: the commands that a core coordinates, by the keys that they declare.
//!
//! A queue works on one *batch* at a time, which commits as one transaction. So the commands of a
//! core on a hot key never conflict with each other, and share the cost of a commit. Queues of
//! different nodes take turns, by the locks of their *lock sets*.
//!
//! A *guest* is a command that is in its queue only to share a commit, as all in a *shared queue*
//! are. It gets no refusal here: it goes back to its pipeline, and is executed as if it were alone.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem;
use std::sync::Arc;

use coracle_raft::BatchSeq;
use hashbrown::HashTable;
use smallvec::SmallVec;

use crate::core::context::Context;
use crate::core::coordinator::batching::{Connection, Names};
use crate::core::coordinator::in_flight::InFlight;
use crate::core::coordinator::large_turn::LargeTurn;
use crate::core::coordinator::queued::{Batch, QueueId, Queued};
use crate::core::coordinator::sharing::Sharing;
use crate::execute::large::Planner;
use crate::execute::listings::Listing;
use crate::ids::id_map::IdMap;
use crate::planted::{Bug, planted};
use crate::request::{APPLIED, Origin, Task, TaskOutcome, contended};

/// Commands of a pipeline that go serially after their batch has failed for a passing reason.
pub(super) const SHORT_RUN: usize = 16;
/// Commands of a batch, not counting guests without scripts.
pub(in crate::core) const BATCH_MAX: usize = 128;
/// Declared keys of a batch, and bytes of its commands, unless the first alone has more.
const BATCH_KEYS_MAX: usize = 4096;
const BATCH_BYTES_MAX: usize = 4 << 20;
/// Attempts at one command that may end in a conflict.
const CONFLICTS_MAX: u32 = 32;
/// Keys of a lock set, and their bytes. Every batch of its queue logs them.
const LOCK_SET_MAX: usize = 256;
const LOCK_SET_BYTES_MAX: usize = 1 << 20;
/// How long a key stays in a lock set: a second, with the default tick.
const LOCK_SET_TICKS: u64 = 40;
/// The queue that a single command joins.
#[derive(Clone, Copy, Debug)]
pub(in crate::core) enum Place {
    /// The oldest that has one of its keys, or a new one.
    ByKeys,
    /// The same, but the shared queue or that of the turn instead of a new one, if that is cheaper.
    Any,
    /// This one, if it still exists.
    Behind(QueueId),
}

/// The commands that wait for a batch, and what earlier batches have learned.
#[derive(Debug, Default)]
pub(super) struct Queue {
    commands: VecDeque<Box<Queued>>,
    is_shared: bool,
    /// Keys that every attempt locks before it fetches, each with the tick at which it leaves.
    pub(super) lock_set: BTreeMap<Box<[u8]>, u64>,
    /// The keys that the last attempt had fetched when it met a conflict.
    pub(super) known: Vec<Box<[u8]>>,
    /// The names of the last batch. They lead to the lock set while the queue is empty.
    kept_names: Vec<u64>,
    /// The newest batch with unsynced entries that its commands follow.
    pub(super) unsynced: BatchSeq,
    /// Its batches that other cores execute. They do not make it busy.
    pub(super) in_flight: InFlight,
    /// Its unanswered commands of other cores.
    pub(super) delegated_count: usize,
    /// An attempt is under way.
    is_busy: bool,
    /// The deadline that a command got when the queue last made progress.
    pub(super) deadline: u64,
}

impl Queue {
    /// Whether no batch can begin before a delegation is answered. Commands of other cores never
    /// wait for that, or two queues could wait for each other.
    fn awaits_delegations(&self) -> bool {
        !self.in_flight.is_empty()
            && self.delegated_count == 0
            && (self.in_flight.is_closed()
                || self.commands.iter().all(|it| self.in_flight.holds_up(it)))
    }

    pub(super) const fn commands(&self) -> &VecDeque<Box<Queued>> {
        &self.commands
    }

    /// Keeps those keys in the lock set for which `is_meant` holds.
    pub(super) fn renew_lock_set(&mut self, is_meant: impl Fn(&[u8]) -> bool, now: u64) {
        let meant = self.lock_set.iter_mut().filter(|(key, _)| is_meant(key));
        meant.for_each(|(_, until)| *until = now + LOCK_SET_TICKS);
    }

    /// Adds keys to the lock set, unless they are too many for that.
    pub(super) fn lock_first(&mut self, keys: &[Box<[u8]>], now: u64) -> bool {
        let bytes = || self.lock_set.keys().chain(keys).map(|key| key.len()).sum::<usize>();
        let fits =
            self.lock_set.len() + keys.len() <= LOCK_SET_MAX && bytes() <= LOCK_SET_BYTES_MAX;
        if fits {
            self.lock_set.extend(keys.iter().map(|key| (key.clone(), now + LOCK_SET_TICKS)));
        }
        fits
    }
}

/// The queues that have a name, and how many of their commands have it. Nearly always one queue.
type QueueCounts = SmallVec<[(QueueId, u32); 1]>;

/// All queues of a core.
#[derive(Debug, Default)]
pub(super) struct Queues {
    last_id: u64,
    queues: IdMap<QueueId, Box<Queue>>,
    names: HashTable<(u64, QueueCounts)>,
    /// Queues to look at with the next drain, so that the commands of a turn share a batch.
    due: Vec<QueueId>,
    /// Those to look at with the next tick.
    resting: BTreeSet<QueueId>,
    /// The shared queue that takes new commands.
    shared: Option<QueueId>,
    /// See [`Self::of_this_turn`].
    of_turn: Option<QueueId>,
    pub(super) sharing: Sharing,
    /// Clients whose pipelines an answer has stopped, until their later commands are evicted.
    stopped: BTreeSet<Connection>,
    /// The arguments for [`Core::fall_back`](crate::Core::fall_back), in the order of its calls.
    pub(super) evicted: Vec<(Task, usize)>,
    pub(super) turn: LargeTurn,
    /// The queues that wait for that, the longest first.
    turn_line: Vec<QueueId>,
    /// What large commands have left, for jobs to free.
    #[expect(clippy::vec_box, reason = "they come and go in their boxes")]
    pub(super) leftovers: Vec<Box<Planner>>,
    /// Bytes of all unanswered commands.
    bytes: usize,
}

impl Queues {
    pub(super) const fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn get(&mut self, id: QueueId) -> &mut Queue {
        self.queues.get_mut(&id).expect("a queue stays while it is busy")
    }

    /// The oldest queue that has one of these names.
    pub(super) fn find(&self, names: &[u64]) -> Option<QueueId> {
        self.having(names).min()
    }

    /// The queues that have one of these names.
    pub(super) fn having(&self, names: &[u64]) -> impl Iterator<Item = QueueId> {
        let found = names.iter().filter_map(|&name| self.names.find(name, |it| it.0 == name));
        found.flat_map(|(_, queues)| queues.iter().map(|&(id, _)| id))
    }

    /// The id of a queue that begins with the next command.
    pub(super) const fn new_id(&mut self) -> QueueId {
        self.last_id += 1;
        QueueId(self.last_id)
    }

    /// A queue that has not begun a batch, for commands that only arrive together.
    pub(super) fn of_this_turn(&mut self) -> QueueId {
        let id = self.of_turn.unwrap_or_else(|| self.new_id());
        *self.of_turn.insert(id)
    }

    /// The shared queue. A command must be pushed to it.
    pub(super) fn shared(&mut self) -> QueueId {
        let id = self.shared.unwrap_or_else(|| self.new_id());
        self.shared = Some(id);
        self.queues.entry(id).or_default().is_shared = true;
        id
    }

    pub(super) fn is_shared(&self, id: QueueId) -> bool {
        self.queues.get(&id).is_some_and(|queue| queue.is_shared)
    }

    pub(super) fn exists(&self, id: QueueId) -> bool {
        self.queues.contains_key(&id)
    }

    /// Lets no guest wait for the attempt of a queue, which is slow and cannot be aborted.
    pub(super) fn vacate(&mut self, id: QueueId) {
        self.shared.take_if(|it| *it == id);
        self.get(id).commands.iter_mut().for_each(|command| command.dismiss(1));
        self.evict(id);
    }

    /// Takes the commands of a delegation out of a queue, unless they are in its attempt.
    pub(super) fn dismiss_delegation(&mut self, id: QueueId, delegation: u64) {
        if self.exists(id) {
            self.stopped.insert(Connection::Delegation(delegation));
            self.evict(id);
        }
    }

    fn set_due(due: &mut Vec<QueueId>, id: QueueId) {
        if due.last() != Some(&id) {
            due.push(id);
        }
    }

    /// Has a queue looked at with the next drain, or with the next tick if it `rests`.
    fn schedule(&mut self, id: QueueId, rests: bool) {
        match rests {
            true => _ = self.resting.insert(id),
            false => Self::set_due(&mut self.due, id),
        }
    }

    /// Puts a command at the end of a queue.
    pub(super) fn push(&mut self, id: QueueId, mut command: Box<Queued>) {
        let queue = self.queues.entry(id).or_default();
        if queue.is_shared {
            (command.is_guest, command.is_independent) = (true, true);
            command.names = Names::new();
        }
        for &name in &command.names {
            let entry = self.names.entry(name, |it| it.0 == name, |it| it.0);
            let (_, queues) = entry.or_insert_with(|| (name, SmallVec::new())).into_mut();
            match queues.iter_mut().find(|it| it.0 == id) {
                Some((_, count)) => *count += 1,
                None => queues.push((id, 1)),
            }
        }
        self.bytes += command.bytes;
        command.queue = id;
        queue.unsynced = queue.unsynced.max(command.task.follows);
        queue.delegated_count += usize::from(command.delegation().is_some());
        if !queue.is_busy && !queue.in_flight.holds_up(&command) {
            Self::set_due(&mut self.due, id);
        }
        queue.commands.push_back(command);
    }

    /// The commands that are in no batch.
    pub(super) fn waiting(&mut self) -> impl Iterator<Item = &mut Box<Queued>> {
        self.queues.values_mut().flat_map(|queue| &mut queue.commands)
    }

    pub(super) fn are_due(&self) -> bool {
        !self.due.is_empty()
    }

    /// The oldest first, but behind those that wait for the large turn: old queues that always
    /// have large commands would keep it.
    pub(super) fn take_due(&mut self) -> Vec<QueueId> {
        self.of_turn = None;
        self.due.sort_unstable();
        self.due.dedup();
        if !self.turn_line.is_empty() && !planted(Bug::OldQueueKeepsLargeTurn) {
            let place = |id: &QueueId| self.turn_line.iter().position(|it| it == id);
            self.due.sort_by_cached_key(|id| place(id).unwrap_or(usize::MAX));
        }
        mem::take(&mut self.due)
    }

    pub(super) fn tick(&mut self, now: u64) {
        self.sharing.tick(now);
        self.turn.tick(now);
        self.due.extend(mem::take(&mut self.resting));
    }

    /// An attempt at a large command is over, so the next one may begin.
    pub(super) fn end_large(&mut self) {
        self.turn.release();
        self.due.extend(mem::take(&mut self.resting));
    }

    /// Takes the next batch out of a queue that has no attempt. It is empty if none can begin.
    pub(super) fn begin(&mut self, id: QueueId, ctx: &mut Context) -> Batch {
        let mut batch = Vec::new();
        let is_free = |queue: &&mut Box<Queue>| !queue.is_busy && !queue.awaits_delegations();
        let Some(queue) = self.queues.get_mut(&id).filter(is_free) else {
            return batch;
        };
        if !queue.lock_set.is_empty() {
            queue.lock_set.retain(|_, until| ctx.ticks < *until);
        }
        if !queue.commands.is_empty() || !self.stopped.is_empty() {
            self.fill(id, &mut batch, ctx);
        }
        let queue = self.get(id);
        queue.is_busy = !batch.is_empty();
        let is_over = !queue.is_busy
            && queue.commands.is_empty()
            && queue.lock_set.is_empty()
            && queue.in_flight.is_empty();
        if queue.is_busy || is_over {
            let names = mem::take(&mut queue.kept_names);
            self.forget(id, &names);
            self.resting.remove(&id);
        } else {
            self.resting.insert(id);
        }
        if is_over {
            self.queues.remove(&id);
            self.turn_line.retain(|it| *it != id);
        }
        batch
    }

    /// Adds the first commands that can finish to a batch, and refuses those whose time is over.
    /// The commands of one client keep their order.
    pub(super) fn fill(&mut self, id: QueueId, batch: &mut Batch, ctx: &mut Context) {
        let (mut passed, mut clients, mut has_waiting_large) = (Vec::new(), BTreeSet::new(), false);
        let size = |it: &Queued| (it.key_count, it.task.command.payload().len());
        let (mut keys, mut bytes) =
            batch.iter().map(|it| size(it)).fold((0, 0), |sum, it| (sum.0 + it.0, sum.1 + it.1));
        let counts = |it: &Queued| !it.is_guest || it.task.command.has_script();
        let mut count = batch.iter().filter(|it| counts(it)).count();
        // Delegations to a leader must stay in its shard, so they get no batch with the others.
        let kind = |it: &Queued| it.delegation().map(|_| it.is_from_sibling);
        let mut batch_kind = batch.iter().find_map(|it| kind(it));
        batch.reserve(self.get(id).commands.len().min(BATCH_KEYS_MAX));
        while count < BATCH_MAX
            && batch.len() < BATCH_KEYS_MAX
            && batch.first().is_none_or(|first| !first.is_alone)
        {
            let queue = self.get(id);
            let fits = |next: &mut Box<Queued>| {
                let fits = keys + size(next).0 <= BATCH_KEYS_MAX
                    && bytes + size(next).1 <= BATCH_BYTES_MAX
                    && batch_kind.zip(kind(next)).is_none_or(|(a, b)| a == b);
                // Guests must not make a command fail again and again.
                let has_failed = |it: &Queued| it.conflicts > 0 || it.refusal.is_some();
                batch.first().is_none_or(|first| {
                    let is_new_guest = next.leaves_on_conflict() && next.conflicts == 0;
                    fits && !next.is_alone && !(is_new_guest && has_failed(first))
                })
            };
            let Some(mut next) = queue.commands.pop_front_if(fits) else { break };
            if queue.in_flight.holds_up(&next) {
                passed.push(next);
                continue;
            }
            if ctx.is_splitting() && next.client().is_some() {
                // It chooses its groups again after the split.
                next.leaves = Some(1);
                passed.push(next);
                continue;
            }
            if ctx.out.room.gates(&next.task.origin) {
                // It waits for room for its reply, as do the later commands of its client.
                next.task.deadline = ctx.deadline();
                passed.push(next);
                continue;
            }
            if !mem::replace(&mut next.is_begun, true) || has_waiting_large {
                next.task.deadline = next.task.deadline.max(queue.deadline);
            }
            let obstacle = next.obstacle(ctx);
            let is_late = next.is_late(ctx);
            let is_slow = || next.groups.iter().any(|&it| self.sharing.is_slow(it));
            let fails = is_late || next.is_withdrawn || next.conflicts >= CONFLICTS_MAX;
            // Its failure would stop the earlier commands of its pipeline too.
            let must_wait = fails
                && !next.is_guest
                && passed.iter().chain(&*batch).any(|it| next.is_behind(it));
            if must_wait || (next.is_guest && (is_late || obstacle.is_some() || is_slow())) {
                next.dismiss(SHORT_RUN);
                clients.extend(next.client());
                passed.push(next);
            } else if next.client().is_some_and(|it| self.stopped.contains(&it)) {
                passed.push(next);
            } else if fails {
                let refusal = obstacle.or(next.refusal.take()).unwrap_or_else(contended);
                if next.task.command.has_tag() {
                    next.ending = Some(refusal);
                    batch.push(next);
                } else {
                    self.answer(next, refusal, ctx);
                }
            } else if obstacle.is_some() || next.client().is_some_and(|it| clients.contains(&it)) {
                clients.extend(next.client());
                passed.push(next);
            } else if next.is_large() && !self.take_large_turn(&next, ctx) {
                // Those before it have a time limit, so neither it nor those behind it need one.
                next.is_begun = false;
                next.task.deadline = ctx.deadline();
                (self.get(id).deadline, has_waiting_large) = (ctx.deadline(), true);
                clients.extend(next.client());
                passed.push(next);
            } else {
                (keys, bytes) = (keys + size(&next).0, bytes + size(&next).1);
                count += usize::from(counts(&next));
                batch_kind = batch_kind.or(kind(&next));
                batch.push(next);
            }
        }
        if !passed.is_empty() || !self.stopped.is_empty() {
            self.put_back(id, passed);
        }
    }

    fn take_large_turn(&mut self, command: &Queued, ctx: &Context) -> bool {
        let room_bytes = self.turn.room_bytes(ctx).0;
        let has_turn = command.large.as_ref().is_some_and(|it| it.may_begin(room_bytes, ctx.ticks))
            && self.turn.take(ctx.ticks);
        if has_turn {
            self.turn_line.retain(|it| *it != command.queue);
        } else if !self.turn_line.contains(&command.queue) {
            self.turn_line.push(command.queue);
        }
        has_turn
    }

    /// Returns commands to the front of their queue, or to their pipelines if they are dismissed.
    pub(super) fn put_back(&mut self, id: QueueId, commands: Batch) {
        let evicts = !self.stopped.is_empty() || commands.iter().any(|it| it.leaves.is_some());
        let queue = &mut self.get(id).commands;
        commands.into_iter().rev().for_each(|command| queue.push_front(command));
        if evicts {
            self.evict(id);
        }
    }

    /// Takes out the commands that are dismissed or stopped, with all later ones of their clients.
    fn evict(&mut self, id: QueueId) {
        let mut leaving: BTreeMap<_, _> =
            mem::take(&mut self.stopped).into_iter().map(|it| (it, 1)).collect();
        let first = self.evicted.len();
        for mut command in mem::take(&mut self.get(id).commands) {
            let earlier = command.client().and_then(|client| leaving.get(&client).copied());
            let Some(serial) = earlier.or(command.leaves) else {
                self.get(id).commands.push_back(command);
                continue;
            };
            if !planted(Bug::FallbackPassesCut) {
                leaving.extend(command.client().map(|client| (client, serial)));
            }
            self.remove(&mut command);
            self.evicted.push((command.task, serial));
        }
        self.evicted[first..].reverse();
    }

    /// Ends the attempt of a queue. The next one begins at once, or with the next tick.
    pub(super) fn end(&mut self, id: QueueId, rests: bool) {
        self.get(id).is_busy = false;
        self.schedule(id, rests);
    }

    /// The attempt of a queue has delegated its batch, so the next one can begin.
    pub(super) fn begin_delegation(&mut self, id: QueueId, attempt: u64, batch: &[Box<Queued>]) {
        let queue = self.get(id);
        queue.in_flight.add(attempt, batch);
        queue.is_busy = false;
        if !queue.commands.is_empty() {
            Self::set_due(&mut self.due, id);
        }
    }

    /// As [`Queues::end`], for such an attempt.
    pub(super) fn end_delegation(&mut self, id: QueueId, attempt: u64, rests: bool) {
        self.get(id).in_flight.remove(attempt);
        self.schedule(id, rests);
    }

    /// Only a planted bug puts commands there.
    pub(super) fn put_last(&mut self, id: QueueId, commands: Batch) {
        self.get(id).commands.extend(commands);
    }

    /// Answers a command that was taken out of a queue. No refusal goes back to its pipeline: later
    /// commands of that may be in the queue already. [`Queues::put_back`] must follow.
    pub(super) fn answer(
        &mut self,
        command: Box<Queued>,
        outcome: impl Into<TaskOutcome>,
        ctx: &mut Context,
    ) {
        self.answer_showing(APPLIED, command, outcome.into(), ctx);
    }

    /// The same for an outcome that shows no eager commit of a later batch.
    pub(super) fn answer_showing(
        &mut self,
        batch: BatchSeq,
        mut command: Box<Queued>,
        outcome: TaskOutcome,
        ctx: &mut Context,
    ) {
        let origin = command.task.origin;
        let evicts_later = match origin {
            Origin::Client(id) => id.is_stopped_by(&outcome) || id.stops_next_write(&outcome),
            // A delegation has one receipt, so none of its commands is left for another batch.
            _ => matches!(origin, Origin::Delegated(_)),
        };
        if evicts_later {
            self.stopped.extend(command.client());
        }
        ctx.out.reply_showing(batch.max(command.task.follows), origin, outcome);
        self.remove(&mut command);
    }

    #[inline]
    fn remove(&mut self, command: &mut Queued) {
        self.bytes -= command.bytes;
        self.leftovers.extend(command.large.take().and_then(|large| large.planner));
        let (id, is_delegated) = (command.queue, command.delegation().is_some());
        if command.names.is_empty() && !is_delegated {
            return;
        }
        let queue = self.get(id);
        queue.delegated_count -= usize::from(is_delegated);
        match queue.lock_set.is_empty() {
            true => self.forget(id, &command.names),
            false => queue.kept_names.extend_from_slice(&command.names),
        }
    }

    /// Keeps a read of the keyspace for the later attempts at a command.
    pub(super) fn add_listing(&mut self, command: &mut Queued, listing: Listing) {
        let bytes = if command.is_large() {
            0
        } else {
            listing.command.payload().len() + listing.reply.bytes()
        };
        (command.bytes, self.bytes) = (command.bytes + bytes, self.bytes + bytes);
        command.listings.push(Arc::new(listing));
        // To sort its keys may take long.
        command.needs_thread = true;
    }

    fn forget(&mut self, id: QueueId, names: &[u64]) {
        for &name in names {
            let mut entry = self.names.find_entry(name, |it| it.0 == name).expect("it was counted");
            let (_, queues) = entry.get_mut();
            queues.retain(|(queue, count)| {
                *count -= u32::from(*queue == id);
                *count > 0
            });
            if queues.is_empty() {
                entry.remove();
            }
        }
        if self.names.is_empty() && self.names.capacity() > 2 * BATCH_KEYS_MAX {
            self.names.shrink_to(BATCH_KEYS_MAX, |it| it.0);
        }
    }
}
