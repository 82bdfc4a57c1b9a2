//! Redelivery: which pops hold their elements, and what acknowledges those.

use std::collections::BTreeSet;

use crate::command::Access;
use crate::command::holds::{COUNTS_FAILURES, Protected, QUEUE_NAME_BYTES_MAX, hold_id};
use crate::core::Core;
use crate::core::blocking::holds::Hold;
use crate::core::blocking::waiter::{Protection, Waiter};
use crate::planted::{Bug, planted};
use crate::request::{ClientCommand, Origin, TaskOutcome, limit};
use crate::{ClientId, Database, Reply, Token};

/// Holds of one client. Each is renewed every two seconds.
const HOLDS_MAX: usize = 16_384;

impl Core {
    /// Turns on redelivery for the lists whose names match one of these glob patterns, in all
    /// databases. An element that `BLPOP` or `BRPOP` takes from one is *held*, and returns to it
    /// unless its client acknowledges it: by its next blocking pop, or by [`Core::acknowledge`].
    /// `DEL` of such a list removes its holds.
    ///
    /// The seed of the core must differ between starts.
    pub fn set_redelivery(&mut self, patterns: &[impl AsRef<[u8]>]) {
        self.ctx.protected = Protected::new(patterns);
    }

    /// Has an element go to the dead jobs of its queue once so many of its holds were abandoned.
    /// With 0, the default, it returns any number of times.
    pub const fn set_delivery_limit(&mut self, deliveries: u32) {
        self.blocking.holds.delivery_limit = deliveries;
    }

    /// The number of elements that a client holds.
    pub fn held_elements(&self, client: ClientId) -> usize {
        self.blocking.holds.len_of(client)
    }

    /// Whether the pop of this token has given its client its newest hold.
    pub fn holds_element_of(&self, client: ClientId, pop: Token) -> bool {
        self.blocking.holds.last_pop(client) == Some(pop)
    }

    /// Says that a client cannot have read its last `count` held elements when it sent what comes
    /// next, which then does not acknowledge them. Each new hold sets the count to 0.
    pub fn set_unread_elements(&mut self, client: ClientId, count: usize) {
        if let Some(holder) = self.blocking.holds.holder(client) {
            holder.unread = count;
        }
    }

    /// Has redelivery take a tenth of a second for what takes a second.
    #[cfg(any(test, feature = "testing"))]
    pub const fn hasten_redelivery(&mut self) {
        self.blocking.holds.period_ms = Some(100);
    }

    /// Acknowledges the elements that a client holds and can have read, as `QUIT` does.
    pub fn acknowledge(&mut self, client: ClientId) {
        let ended = self.blocking.holds.acknowledge(client);
        self.delete_holds(ended);
    }

    /// Reports that a client has closed its connection after all its replies. That acknowledges its
    /// elements if it has written something since the last pop, and nothing has failed.
    pub fn client_closed(&mut self, client: ClientId) {
        let holder = self.blocking.holds.holder(client);
        if holder.is_some_and(|it| it.has_written && !it.has_failed)
            || planted(Bug::AnyCloseAcknowledges)
        {
            self.acknowledge(client);
        }
    }

    /// Notes the outcome of any command of a client.
    #[inline]
    pub(in crate::core) fn note_for_hold(&mut self, id: &ClientCommand, outcome: &TaskOutcome) {
        let Some(holder) = self.blocking.holds.holder(id.client) else { return };
        if holder.pop == id.token {
            return;
        }
        let is_error = |reply: &Reply| matches!(reply, Reply::Error(_));
        match outcome {
            TaskOutcome::Done(Reply::Array(replies)) if replies.iter().any(is_error) => {
                holder.has_failed = true;
            }
            // A transaction whose `WATCH` has failed, or a pop that has found nothing.
            TaskOutcome::Done(Reply::Null) => {}
            TaskOutcome::Done(reply) if !is_error(reply) => {
                holder.has_written |= id.access == Access::Write;
            }
            _ => holder.has_failed = true,
        }
        if planted(Bug::AnyCommandAcknowledges) {
            self.acknowledge(id.client);
        }
    }

    /// Refuses a pop whose element could not be held.
    pub(super) fn hold_refusal(&mut self, waiter: &Waiter) -> Option<TaskOutcome> {
        let queues = waiter.command.holdable()?.keys().filter(|it| self.ctx.protected.contains(it));
        let longest = queues.map(|it| Database::split(it).1.len()).max()?;
        let text = if longest > QUEUE_NAME_BYTES_MAX {
            format!("ERR a queue with redelivery may have a name of {QUEUE_NAME_BYTES_MAX} bytes")
        } else if self.blocking.holds.holder(waiter.client.client)?.unread >= HOLDS_MAX {
            format!(
                "ERR nothing was popped: a pipeline may hold {HOLDS_MAX} elements for redelivery; \
                 read their replies before you send further pops"
            )
        } else {
            return None;
        };
        Some(limit(text))
    }

    /// Takes a new waiter as its client's acknowledgement, and has it hold its own element.
    pub(super) fn protect(&mut self, number: u64, waiter: &mut Waiter) {
        let flags = self.delivery_limit().map_or(0, |_| COUNTS_FAILURES);
        let (ctx, holds) = (&self.ctx, &mut self.blocking.holds);
        if ctx.protected.is_empty() || !waiter.command.is_pop() {
            return;
        }
        let mut acknowledged = holds.acknowledge(waiter.client.client);
        let keys = waiter.command.holdable().into_iter().flat_map(|pop| pop.keys());
        let keys: BTreeSet<_> = keys.filter(|key| ctx.protected.contains(key)).collect();
        if let Some(pop) = waiter.command.holdable().filter(|_| !keys.is_empty()) {
            let (me, start) = (ctx.config.addr, ctx.config.random("holds"));
            let (node, core) = (me.node.get(), me.core.0);
            waiter.protection = Some(Box::new(Protection {
                id: hold_id(&pop, format_args!("{node}.{core}-{start:x}-{number}")),
                flags,
                queues: keys.iter().map(|key| holds.watch(key, ctx.clocks.boot_ms())).collect(),
                // A separate entry would cost more, and conflict with a coordinated try.
                acknowledged: acknowledged.pop_if(|_| !self.blocking.is_paused),
            }));
        }
        self.delete_holds(acknowledged);
    }

    /// Takes the outcome of a try.
    pub(super) fn note_try(&mut self, number: u64, outcome: &TaskOutcome) {
        let waiter = self.blocking.waiters.get_mut(&number).expect("the waiter has not ended");
        let Some(protection) = &mut waiter.protection else { return };
        let (holds, mut acknowledged) = (&mut self.blocking.holds, protection.acknowledged.take());
        if let TaskOutcome::Done(Reply::Array(popped)) = outcome
            && let Some(name) = popped.first().and_then(Reply::as_bytes)
            && let Some(queue) = protection.queues.iter().find(|it| Database::split(it).1 == name)
        {
            acknowledged.take_if(|it| it.queue == *queue).inspect(|it| holds.deleted(it));
            let hold = Hold { queue: queue.clone(), id: protection.id.clone() };
            holds.add(waiter.client.client, waiter.client.token, hold);
        }
        self.delete_holds(acknowledged);
    }

    pub(super) fn tick_holds(&mut self) {
        let (ctx, at) = (&self.ctx, self.ctx.own_wall());
        self.blocking.holds.tick(ctx.clocks.boot_ms(), at, |key| ctx.is_missing_here(key));
    }

    pub(super) fn send_hold_requests(&mut self) {
        for (number, command) in self.blocking.holds.take_unsent() {
            self.route(self.ctx.own_task(Origin::Holds(number), command));
        }
    }

    pub(in crate::core) fn hold_request_answered(&mut self, number: u64, outcome: &TaskOutcome) {
        let reply = if let TaskOutcome::Done(reply) = outcome { Some(reply) } else { None };
        self.blocking.holds.answered(number, reply, self.delivery_limit(), self.ctx.own_wall());
    }

    pub(super) fn excuse_holds(&mut self) {
        if self.delivery_limit().is_some() {
            self.blocking.holds.excuse(self.ctx.own_wall());
        }
    }

    /// `None` while failed deliveries are not counted.
    fn delivery_limit(&self) -> Option<u32> {
        let limit = self.blocking.holds.delivery_limit;
        (limit > 0).then_some(limit)
    }

    fn delete_holds(&mut self, ended: impl IntoIterator<Item = Hold>) {
        self.blocking.holds.delete(ended, self.ctx.own_wall());
    }
}
