//! A command in a queue of the coordinator, with what its attempts have found out.

use std::sync::Arc;

use coracle_raft::GroupId;
use smallvec::SmallVec;

use crate::command::step::Size;
use crate::core::context::Context;
use crate::core::coordinator::batching::{Connection, Names};
use crate::core::coordinator::guard_state::Guarded;
use crate::core::coordinator::large_state::LargeCommand;
use crate::core::outages::{has_leader, is_down};
use crate::execute::listings::Listing;
use crate::execute::questions::{Effort, Expected};
use crate::request::{Origin, Task, TaskOutcome, not_served};

/// Bytes accounted for each key of a command, beside two copies of the key.
const KEY_BYTES: usize = 128;
/// Conflicts after which the command of a sibling goes back.
const SIBLING_CONFLICTS_MAX: u32 = 8;

/// Names a queue of one core. Older queues have lower ids.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(in crate::core) struct QueueId(pub(super) u64);

/// Commands in their order. They go to and fro between queues and attempts, so each has a box.
pub(super) type Batch = Vec<Box<Queued>>;

/// A command that is not answered yet.
#[derive(Debug)]
pub(super) struct Queued {
    pub(super) task: Task,
    pub(super) queue: QueueId,
    pub(super) names: Names,
    pub(super) key_count: usize,
    /// The shards that it is known to need.
    pub(super) groups: SmallVec<[GroupId; 4]>,
    /// It shares its batch with no other.
    pub(super) is_alone: bool,
    pub(super) is_guest: bool,
    /// It is a guest without a script, in a queue that it has joined for several shards.
    pub(super) is_independent: bool,
    /// A sibling has delegated it for a contended key, and it may need any shards.
    pub(super) is_from_sibling: bool,
    /// It goes back to its pipeline, where so many commands then go serially.
    pub(super) leaves: Option<usize>,
    /// Its deadline counts. While it waits in a queue that makes progress, it does not.
    pub(super) is_begun: bool,
    /// Nobody wants it to be executed any more.
    pub(super) is_withdrawn: bool,
    pub(super) conflicts: u32,
    /// Its attempts lock all keys that they know.
    pub(super) locks_all: bool,
    /// Its script is not run on the core.
    pub(super) needs_thread: bool,
    /// See [`Waiting::runs_long`](crate::execute::setting::Waiting::runs_long).
    pub(super) runs_long: bool,
    /// What the waits of its last attempt have found and cost.
    pub(super) lessons: Option<Box<(Expected, Effort)>>,
    /// It reads no follower without a round.
    pub(super) needs_round: bool,
    /// Another core has returned it, so it is not delegated again.
    pub(super) is_returned: bool,
    pub(super) listings: Vec<Arc<Listing>>,
    pub(super) guarded: Option<Box<Guarded>>,
    /// Why its last attempt was refused, if another one may pass.
    pub(super) refusal: Option<TaskOutcome>,
    /// It belongs to a session and is refused for good: the answer, unless the session has one.
    pub(super) ending: Option<TaskOutcome>,
    /// It is more than a step.
    pub(super) large: Option<Box<LargeCommand>>,
    pub(super) bytes: usize,
}

impl Queued {
    /// `names` may be left out for a shared queue.
    pub(super) fn new(task: Task, names: Names, ctx: &Context) -> Box<Self> {
        let (command, map) = (&task.command, &ctx.config.map);
        // The attempts at a large command find its other shards.
        let is_large = command.size() == Size::Large;
        let keys_max = if is_large { 1 } else { usize::MAX };
        let mut groups = SmallVec::new();
        let has_many = command.op().is_multi_key() || command.has_script();
        let key_count = if !is_large && ctx.is_on_one_group(command) {
            groups.push(map.group_of_slot(command.slot()));
            if has_many && map.group_count() > 1 {
                // It may go on in another database.
                groups.extend(command.view().keys().map(|key| map.group_of_key(key)));
            }
            command.view().keys().count()
        } else {
            if has_many {
                let slots = command.view().slots().take(keys_max);
                slots.for_each(|slot| groups.push(map.group_of_slot(slot)));
            } else {
                groups.push(map.group_of_slot(command.slot()));
            }
            if names.is_empty() { groups.len() } else { names.len().min(groups.len()) }
        };
        groups.sort_unstable();
        groups.dedup();
        // A large one would leave no room for any other.
        let command_bytes = if is_large { 0 } else { 2 * task.size_bytes() };
        Box::new(Self {
            queue: QueueId(0),
            is_guest: false,
            is_independent: false,
            is_from_sibling: false,
            leaves: None,
            names,
            key_count,
            groups,
            is_alone: false,
            is_begun: false,
            is_withdrawn: false,
            conflicts: 0,
            locks_all: false,
            needs_thread: false,
            runs_long: false,
            lessons: None,
            needs_round: command.needs_leaders(),
            is_returned: false,
            listings: Vec::new(),
            guarded: None,
            refusal: None,
            ending: None,
            large: None,
            bytes: size_of::<Self>() + command_bytes + KEY_BYTES * key_count,
            task,
        })
    }

    /// From now on it is executed as a large command, for which earlier attempts do not count.
    pub(super) fn set_large(&mut self) {
        (self.large, self.is_alone, self.is_begun) = (Some(Box::default()), true, false);
        (self.conflicts, self.locks_all, self.refusal) = (0, false, None);
    }

    /// Whether its next attempt is one at a large command. A refusal is committed like any other.
    pub(super) const fn is_large(&self) -> bool {
        self.large.is_some() && self.ending.is_none()
    }

    /// If it is a guest, it leaves when it is put back, and `serial` commands go serially.
    pub(super) fn dismiss(&mut self, serial: usize) {
        self.leaves = self.leaves.max(self.is_guest.then_some(serial));
    }

    /// Whether it is a guest that would fare better alone. One from a sibling would only become a
    /// rival of this queue.
    pub(super) const fn leaves_on_conflict(&self) -> bool {
        self.is_guest && !(self.is_from_sibling && self.conflicts < SIBLING_CONFLICTS_MAX)
    }

    /// Whether connection order puts it behind an earlier command of its queue.
    pub(super) fn is_behind(&self, earlier: &Self) -> bool {
        self.task.origin.is_ordered() && self.client() == earlier.client()
    }

    /// Notes that it needs a shard.
    pub(super) fn add_group(&mut self, group: GroupId) {
        if let Err(at) = self.groups.binary_search(&group) {
            self.groups.insert(at, group);
        }
    }

    /// Whether it is not to wait any longer.
    pub(super) fn is_late(&self, ctx: &Context) -> bool {
        self.task.deadline <= ctx.ticks
            || ctx.is_splitting()
            || (self.task.origin.is_ordered() && self.groups.iter().any(|&it| is_down(ctx, it)))
    }

    /// Why it cannot finish now. Such a command takes no lock, or it would keep others from keys
    /// whose shards are healthy.
    pub(super) fn obstacle(&self, ctx: &Context) -> Option<TaskOutcome> {
        let is_served = || self.groups.iter().all(|&group| has_leader(ctx, group));
        (self.ending.is_none() && !is_served()).then(not_served)
    }

    pub(super) fn client(&self) -> Option<Connection> {
        match self.task.origin {
            Origin::Client(command) => Some(Connection::Client(command.client, command.generation)),
            Origin::Delegated(id) => Some(Connection::Delegation(id)),
            _ => None,
        }
    }

    /// The delegation of another core that it has come in.
    pub(super) const fn delegation(&self) -> Option<u64> {
        if let Origin::Delegated(id) = self.task.origin { Some(id) } else { None }
    }

    /// Whether neither its reply nor its changes depend on what its keys hold.
    pub(super) fn is_blind(&self) -> bool {
        self.task.command.view().steps().all(|step| step.is_blind())
    }

    /// Whether it is known to need this shard, and no other.
    pub(super) fn is_only_in(&self, group: GroupId) -> bool {
        *self.groups == [group]
    }
}
