//! Chooses the queue of a command, or of a run of one connection's commands.

use crate::command::Command;
use crate::core::context::Context;
use crate::core::coordinator::Coordinator;
use crate::core::coordinator::batching::{Names, is_slow, may_be_guest, may_share_queue, names};
use crate::core::coordinator::queued::{QueueId, Queued};
use crate::core::coordinator::queues::{Place, Queues};
use crate::request::Task;

/// Commits for which a batch holds the turnstile.
const TURN_COMMITS: usize = 4;
/// Cores that are assumed to wait for it at most.
const RIVALS_MAX: usize = 16;

impl Coordinator {
    /// Puts a single command into a queue, and returns that.
    pub(super) fn place(
        &mut self,
        mut queued: Box<Queued>,
        place: Place,
        ctx: &Context,
    ) -> QueueId {
        let (queues, command) = (&mut self.queues, &queued.task.command);
        if !may_share_queue(command) {
            (queued.is_alone, queued.names) = (true, Names::new());
        }
        let may_share = || !queued.is_alone && may_be_guest(command, ctx) && !is_slow(command);
        // One shard needs only one entry, which is not to wait for the batch before it.
        let is_cheaper_shared = queued.groups.len() > 1
            && is_worth_sharing(queues, 2 * queued.groups.len(), ctx)
            && may_share();
        let id = match (place, queues.find(&queued.names)) {
            (Place::Behind(id), _) if queues.exists(id) => id,
            (_, Some(id)) => id,
            (Place::Any, None) if is_cheaper_shared => queues.shared(),
            (Place::Any, None) if ctx.config.map.group_count() == 1 && may_share() => {
                queues.of_this_turn()
            }
            (_, None) => queues.new_id(),
        };
        queues.push(id, queued);
        id
    }

    /// Whether a command may follow others of its pipeline into a queue.
    pub(in crate::core) fn admits(&self, queue: QueueId, command: &Command) -> bool {
        !self.queues.is_shared(queue) || !is_slow(command)
    }

    /// Whether a queue has one of the declared keys of a command.
    pub(in crate::core) fn has_key_of(
        &self,
        queue: QueueId,
        command: &Command,
        ctx: &Context,
    ) -> bool {
        let has =
            |is_in_run| self.queues.having(&names(command, is_in_run, ctx)).any(|it| it == queue);
        has(false) || (ctx.is_on_one_group(command) && has(true))
    }

    /// The queue for a run; `None` if it is to go serially. `host` is its first script, or else its
    /// first transaction, or else its first command if that is on one group.
    pub(in crate::core) fn queue_for_run(
        &mut self,
        host: Option<&Command>,
        count: usize,
        ctx: &Context,
    ) -> Option<QueueId> {
        if !self.has_room_for_guests(ctx) {
            return None;
        }
        match host.and_then(|host| self.queues.find(&names(host, true, ctx))) {
            Some(id) => Some(id),
            None if host.is_some_and(|it| is_slow(it) || ctx.is_on_one_group(it)) => {
                Some(self.queues.new_id())
            }
            None => is_worth_sharing(&self.queues, count, ctx).then(|| self.queues.shared()),
        }
    }

    /// Adds a command of a run to its queue. `is_coordinated`: alone it would join a queue too.
    #[inline]
    pub(in crate::core) fn add_to_run(
        &mut self,
        queue: QueueId,
        task: Task,
        is_coordinated: bool,
        ctx: &Context,
    ) {
        let queues = &mut self.queues;
        let names =
            if queues.is_shared(queue) { Names::new() } else { names(&task.command, true, ctx) };
        let is_at_home = is_coordinated
            && may_share_queue(&task.command)
            && (!queues.exists(queue) || queues.having(&names).any(|it| it == queue));
        let mut queued = Queued::new(task, names, ctx);
        queued.is_guest = !is_at_home;
        queues.push(queue, queued);
    }

    /// Guests leave half of the room to the commands that have no other way.
    pub(super) const fn has_room_for_guests(&self, ctx: &Context) -> bool {
        self.queues.bytes() < ctx.config.inflight_bytes_max / 2
    }
}

/// Whether commands that would log so many entries alone are better off in the shared queue. Under
/// contention that has to wait for the turns of all other cores.
fn is_worth_sharing(queues: &Queues, entries: usize, ctx: &Context) -> bool {
    !queues.sharing.is_contended(ctx.ticks)
        || entries > TURN_COMMITS * ctx.config.map.cores().take(RIVALS_MAX).count()
}
