//! Command queues: the commands that a core coordinates, by the keys that they declare.
//!
//! A queue works on one *batch* at a time, which commits as one transaction. So the commands of a
//! core on a hot key never conflict with each other, and share the cost of a commit. Queues of
//! different cores take turns, by the locks of their *lock sets*.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem;
use std::sync::Arc;

use coracle_raft::GroupId;
use hashbrown::HashTable;
use smallvec::SmallVec;

use crate::command::Command;
use crate::command::encoding::Op;
use crate::core::context::Context;
use crate::execute::passes::Listing;
use crate::execute::workspace::{KEYS_MAX, too_many_keys};
use crate::request::{Origin, Task, TaskOutcome, contended, not_served, not_upgraded};
use crate::sorted::SortedSet;
use crate::{ClientId, CoreAddr, FeatureLevel, Reply, SlotId};

/// Commands of a batch.
pub(in crate::core) const BATCH_MAX: usize = 128;
/// Declared keys of a batch, and bytes of its commands, unless the first alone has more.
const BATCH_KEYS_MAX: usize = 4096;
const BATCH_BYTES_MAX: usize = 4 << 20;
/// Attempts at one command that may end in a conflict.
const CONFLICTS_MAX: u32 = 32;
/// Keys of a lock set.
const LOCK_SET_MAX: usize = 256;
/// How long a key stays in a lock set: a second, with the default tick.
const LOCK_SET_TICKS: u64 = 40;
/// Bytes accounted for each key of a command, beside two copies of the key.
const KEY_BYTES: usize = 128;

/// Names a queue of one core. Older queues have lower ids.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::core) struct QueueId(u64);

/// A command that is not answered yet.
#[derive(Debug)]
pub(super) struct Queued {
    pub(super) task: Task,
    pub(super) queue: QueueId,
    /// Hashes of its declared keys, by which later commands find its queue.
    names: Vec<u64>,
    pub(super) key_count: usize,
    /// The shards that it is known to need.
    pub(super) groups: SortedSet<GroupId>,
    /// It shares its batch with no other.
    pub(super) is_alone: bool,
    /// Its batch may share an attempt with those of other queues, see [`super::joining`].
    pub(super) may_join: bool,
    /// Its deadline counts. While it waits in a queue that makes progress, it does not.
    pub(super) is_begun: bool,
    /// Nobody wants it to be executed any more.
    pub(super) is_withdrawn: bool,
    pub(super) conflicts: u32,
    /// Its attempts lock all keys that they know.
    pub(super) locks_all: bool,
    pub(super) listings: Vec<Arc<Listing>>,
    /// Why its last attempt was refused, if another one may pass.
    pub(super) refusal: Option<TaskOutcome>,
    /// It belongs to a session and is refused for good: the answer, unless the session has one.
    pub(super) ending: Option<TaskOutcome>,
    bytes: usize,
}

impl Queued {
    /// The error is the reply to the client.
    pub(super) fn new(task: &Task, ctx: &Context) -> Result<Self, Reply> {
        let (view, map, hasher) = (task.command.view(), &ctx.config.map, ctx.peers.hasher());
        let mut names: Vec<_> = view.keys().map(|key| hasher.hash_one(key)).collect();
        names.sort_unstable();
        names.dedup();
        let key_count = names.len();
        if key_count > KEYS_MAX {
            return Err(too_many_keys());
        }
        let is_alone = !may_share_queue(&task.command, ctx);
        if is_alone {
            names = Vec::new();
        } else if names.is_empty() && view.op == Op::Script {
            // Calls of one script are likely to compute the same keys.
            names.push(hasher.hash_one(view.script().body));
        }
        let groups: SortedSet<_> =
            view.keys().map(|key| map.group_of_slot(SlotId::of_key(key))).collect();
        // One shard needs only one entry, and a script holds up whatever runs with it.
        let may_join = !is_alone
            && groups.len() > 1
            && matches!(task.origin, Origin::Client(_))
            && !view.steps().any(|step| step.op.is_slow());
        Ok(Self {
            task: task.clone(),
            queue: QueueId(0),
            may_join,
            names,
            key_count,
            groups,
            is_alone,
            is_begun: false,
            is_withdrawn: false,
            conflicts: 0,
            locks_all: false,
            listings: Vec::new(),
            refusal: None,
            ending: None,
            bytes: size_of::<Self>() + 2 * task.size_bytes() + KEY_BYTES * key_count,
        })
    }

    /// Why it cannot finish now. Such a command takes no lock, or it would keep others from keys
    /// whose shards are healthy.
    fn obstacle(&self, ctx: &Context) -> Option<TaskOutcome> {
        if ctx.config.map.level() < FeatureLevel::V1 && !self.groups.is_empty() {
            // A new cluster is about to have its configuration.
            return Some(not_upgraded("scripts and commands on several shards begin"));
        }
        let is_served = || self.groups.iter().all(|&group| has_leader(ctx, group));
        (self.ending.is_none() && !is_served()).then(not_served)
    }

    fn client(&self) -> Option<ClientId> {
        match self.task.origin {
            Origin::Client(command) => Some(command.client),
            _ => None,
        }
    }
}

/// The commands that wait for a batch, and what earlier batches have learned.
#[derive(Debug, Default)]
pub(super) struct Queue {
    commands: VecDeque<Queued>,
    /// Keys that every attempt locks before it fetches, each with the tick at which it leaves.
    pub(super) lock_set: BTreeMap<Box<[u8]>, u64>,
    /// The keys that the last attempt had fetched when it met a conflict.
    pub(super) known: Vec<Box<[u8]>>,
    /// The names of the last batch. They lead to the lock set while the queue is empty.
    kept_names: Vec<u64>,
    /// An attempt is under way.
    is_busy: bool,
    /// The deadline that a command got when the queue last made progress.
    pub(super) deadline: u64,
}

impl Queue {
    /// Adds keys to the lock set, unless they are too many for that.
    pub(super) fn lock_first(&mut self, keys: &[Box<[u8]>], now: u64) -> bool {
        let fits = self.lock_set.len() + keys.len() <= LOCK_SET_MAX;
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
    queues: BTreeMap<QueueId, Queue>,
    names: HashTable<(u64, QueueCounts)>,
    /// Queues to look at with the next drain, so that the commands of a turn share a batch.
    due: BTreeSet<QueueId>,
    /// Those to look at with the next tick.
    resting: BTreeSet<QueueId>,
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

    /// Puts a command at the end of the queue `behind` if that still exists, or else of the oldest
    /// one that has one of its keys, or of a new one.
    pub(super) fn push(&mut self, mut command: Queued, behind: Option<QueueId>) -> QueueId {
        let oldest = |&name: &u64| {
            let (_, queues) = self.names.find(name, |it| it.0 == name)?;
            queues.iter().map(|&(id, _)| id).min()
        };
        let behind = behind.filter(|id| self.queues.contains_key(id));
        let id = behind.or_else(|| command.names.iter().filter_map(oldest).min());
        let id = id.unwrap_or_else(|| {
            self.last_id += 1;
            QueueId(self.last_id)
        });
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
        let queue = self.queues.entry(id).or_default();
        queue.commands.push_back(command);
        if !queue.is_busy {
            self.due.insert(id);
        }
        id
    }

    /// The commands that are in no batch.
    pub(super) fn waiting(&mut self) -> impl Iterator<Item = &mut Queued> {
        self.queues.values_mut().flat_map(|queue| &mut queue.commands)
    }

    /// The first command of a queue that has no attempt and takes no locks.
    pub(super) fn first_without_locks(&self, id: QueueId) -> Option<&Queued> {
        let queue = self.queues.get(&id).filter(|it| !it.is_busy && it.lock_set.is_empty())?;
        queue.commands.front()
    }

    /// Has the next drain look at these queues again.
    pub(super) fn make_due(&mut self, queues: impl IntoIterator<Item = QueueId>) {
        self.due.extend(queues);
    }

    pub(super) fn are_due(&self) -> bool {
        !self.due.is_empty()
    }

    pub(super) fn take_due(&mut self) -> BTreeSet<QueueId> {
        mem::take(&mut self.due)
    }

    pub(super) fn tick(&mut self) {
        self.due.append(&mut self.resting);
    }

    /// Takes the next batch out of a queue that has no attempt. It is empty if none can begin.
    pub(super) fn begin(&mut self, id: QueueId, ctx: &mut Context) -> Vec<Queued> {
        let mut batch = Vec::new();
        let Some(queue) = self.queues.get_mut(&id).filter(|queue| !queue.is_busy) else {
            return batch;
        };
        queue.lock_set.retain(|_, until| ctx.ticks < *until);
        self.fill(id, &mut batch, ctx);
        let queue = self.get(id);
        queue.is_busy = !batch.is_empty();
        let is_over = !queue.is_busy && queue.commands.is_empty() && queue.lock_set.is_empty();
        if queue.is_busy || is_over {
            let names = mem::take(&mut queue.kept_names);
            self.forget(id, &names);
            self.resting.remove(&id);
        } else {
            self.resting.insert(id);
        }
        if is_over {
            self.queues.remove(&id);
        }
        batch
    }

    /// Adds the first commands that can finish to a batch, and refuses those whose time is over.
    /// The commands of one client keep their order.
    pub(super) fn fill(&mut self, id: QueueId, batch: &mut Vec<Queued>, ctx: &mut Context) {
        let (mut passed, mut clients) = (Vec::new(), BTreeSet::new());
        let size = |it: &Queued| (it.key_count, it.task.command.payload().len());
        let (mut keys, mut bytes) =
            batch.iter().map(size).fold((0, 0), |sum, it| (sum.0 + it.0, sum.1 + it.1));
        while batch.len() < BATCH_MAX && batch.first().is_none_or(|first| !first.is_alone) {
            let queue = self.get(id);
            let fits = |next: &mut Queued| {
                let fits = keys + size(next).0 <= BATCH_KEYS_MAX
                    && bytes + size(next).1 <= BATCH_BYTES_MAX;
                batch.is_empty() || (fits && !next.is_alone)
            };
            let Some(mut next) = queue.commands.pop_front_if(fits) else { break };
            if ctx.out.room.gates(&next.task.origin) {
                // It waits for room for its reply, as do the later commands of its client.
                next.task.deadline = ctx.deadline();
                passed.push(next);
                continue;
            }
            if !mem::replace(&mut next.is_begun, true) {
                next.task.deadline = next.task.deadline.max(queue.deadline);
            }
            let obstacle = next.obstacle(ctx);
            if next.task.deadline <= ctx.ticks
                || next.is_withdrawn
                || next.conflicts >= CONFLICTS_MAX
            {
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
            } else {
                (keys, bytes) = (keys + size(&next).0, bytes + size(&next).1);
                batch.push(next);
            }
        }
        self.put_back(passed);
    }

    /// Returns commands to the front of their queues.
    pub(super) fn put_back(&mut self, commands: Vec<Queued>) {
        commands.into_iter().rev().for_each(|it| self.get(it.queue).commands.push_front(it));
    }

    /// Ends the attempt of a queue. The next one begins at once, or with the next tick.
    pub(super) fn end(&mut self, id: QueueId, rests: bool) {
        self.get(id).is_busy = false;
        if rests { &mut self.resting } else { &mut self.due }.insert(id);
    }

    /// Answers a command that was taken out of a queue. No refusal goes back to its pipeline: later
    /// commands of that may be in the queue already.
    pub(super) fn answer(
        &mut self,
        mut command: Queued,
        outcome: impl Into<TaskOutcome>,
        ctx: &mut Context,
    ) {
        ctx.out.reply(command.task.origin, outcome);
        self.bytes -= command.bytes;
        let id = command.queue;
        match self.get(id) {
            queue if queue.lock_set.is_empty() => self.forget(id, &command.names),
            queue => queue.kept_names.append(&mut command.names),
        }
    }

    /// Keeps a read of the keyspace for the later attempts at a command.
    pub(super) fn add_listing(&mut self, command: &mut Queued, listing: Listing) {
        let bytes = listing.command.payload().len() + listing.reply.bytes();
        (command.bytes, self.bytes) = (command.bytes + bytes, self.bytes + bytes);
        command.listings.push(Arc::new(listing));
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
        if self.names.is_empty() {
            self.names.shrink_to(BATCH_KEYS_MAX, |it| it.0);
        }
    }
}

/// Whether a coordinated command may be in a queue with others. A decision saves one reply of a
/// session, and reads have no commit to share.
pub(in crate::core) fn may_share_queue(command: &Command, ctx: &Context) -> bool {
    ctx.config.map.level() >= FeatureLevel::V4 && !command.has_tag() && command.view().may_write()
}

/// Whether a shard has a leader that this core can reach, and has heard of lately.
pub(super) fn has_leader(ctx: &Context, group: GroupId) -> bool {
    let Some(node) = ctx.current_leader(group) else { return false };
    let at = CoreAddr { node, core: ctx.config.map.core_of(group) };
    let age = ctx.ticks - ctx.peers.hint(group).told_at;
    at == ctx.config.addr
        || (ctx.peers.is_linked(at) && age <= 2 * u64::from(ctx.config.leads_interval_ticks))
}
