//! Chooses the queue of a command, or of a run of one connection's commands.

use crate::command::Command;
use crate::core::context::Context;
use crate::core::coordinator::Coordinator;
use crate::core::coordinator::batching::{Names, is_slow, may_be_guest, may_share_queue, names};
use crate::core::coordinator::queued::{QueueId, Queued};
use crate::core::coordinator::queues::Place;
use crate::request::Task;

/// The queue of a run.
#[derive(Clone, Copy, Debug)]
pub(in crate::core) struct RunPlace {
    pub(in crate::core) queue: QueueId,
    /// See [`Queued::is_independent`].
    is_independent: bool,
}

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
        // One shard needs only one entry, which is not to wait for the batch before it. But two or
        // three whole groups would get half of all short transactions, each with a message of its
        // own.
        let spreads =
            queued.groups.len() > 1 || (ctx.config.map.is_whole() && !ctx.is_on_one_group(command));
        let is_cheaper_shared = spreads && !queues.sharing.is_contended(ctx.ticks) && may_share();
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

    /// Whether batches of independent commands have often met others lately.
    pub(in crate::core) const fn is_contended(&self, ctx: &Context) -> bool {
        self.queues.sharing.is_contended(ctx.ticks)
    }

    /// The place of a run; `None` if it is to go serially. `host` is its first script, or else its
    /// first transaction, or else its first command if that is on one group.
    pub(in crate::core) fn queue_for_run<'a>(
        &mut self,
        host: Option<&Command>,
        run: impl Iterator<Item = &'a Command>,
        ctx: &Context,
    ) -> Option<RunPlace> {
        if !self.has_room_for_guests(ctx) {
            return None;
        }
        let of_host = host.and_then(|host| self.queues.find(&names(host, true, ctx)));
        let is_independent =
            of_host.is_none() && !host.is_some_and(|it| is_slow(it) || ctx.is_on_one_group(it));
        let queue = match is_independent {
            false => of_host,
            true if !self.is_contended(ctx) => Some(self.queues.shared()),
            // Short batches seldom meet by chance, and those on a hot key share its queue.
            true => run.filter_map(|it| self.queues.find(&names(it, true, ctx))).min(),
        };
        Some(RunPlace { queue: queue.unwrap_or_else(|| self.queues.new_id()), is_independent })
    }

    /// Adds a command of a run to its queue. `is_coordinated`: alone it would join a queue too.
    #[inline]
    pub(in crate::core) fn add_to_run(
        &mut self,
        RunPlace { queue, is_independent }: RunPlace,
        task: Task,
        is_coordinated: bool,
        ctx: &Context,
    ) {
        let queues = &mut self.queues;
        let names =
            if queues.is_shared(queue) { Names::new() } else { names(&task.command, true, ctx) };
        let is_at_home = is_coordinated
            && !is_independent
            && may_share_queue(&task.command)
            && (!queues.exists(queue) || queues.having(&names).any(|it| it == queue));
        let mut queued = Queued::new(task, names, ctx);
        (queued.is_guest, queued.is_independent) = (!is_at_home, is_independent);
        queues.push(queue, queued);
    }

    /// Guests leave half of the room to the commands that have no other way.
    pub(super) const fn has_room_for_guests(&self, ctx: &Context) -> bool {
        self.queues.bytes() < ctx.config.inflight_bytes_max / 2
    }
}
