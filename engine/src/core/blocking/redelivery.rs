//! Redelivery: which pops hold their elements, and what acknowledges those.

use std::collections::BTreeSet;

use crate::command::holds::{hold_id, holds_key};
use crate::command::{Access, KEY_BYTES_MAX};
use crate::core::Core;
use crate::core::blocking::holds::Hold;
use crate::core::blocking::waiter::{Protection, Waiter};
use crate::planted::{Bug, planted};
use crate::request::{ClientCommand, Origin, Task, TaskOutcome};
use crate::{ClientId, Database, FeatureLevel, RedeliveryCounts, Reply, WallMillis};

impl Core {
    /// Turns on redelivery for the lists whose names match one of these glob patterns, in all
    /// databases. An element that `BLPOP` or `BRPOP` takes from one is *held*, and returns to it
    /// unless its client acknowledges it: by its next blocking pop, or by [`Core::acknowledge`].
    ///
    /// The seed of the core must differ between starts. Below feature level 6 such pops wait.
    pub fn set_redelivery(&mut self, patterns: &[impl AsRef<[u8]>]) {
        self.blocking.holds.patterns = patterns.iter().map(|it| it.as_ref().into()).collect();
    }

    /// Has redelivery take a tenth of a second for what takes a second.
    #[cfg(any(test, feature = "testing"))]
    pub const fn hasten_redelivery(&mut self) {
        self.blocking.holds.period_ms = Some(100);
    }

    /// Acknowledges the element that a client holds, if any, as `QUIT` does.
    pub fn acknowledge(&mut self, client: ClientId) {
        let hold = self.blocking.holds.acknowledge(client);
        self.delete_hold(hold);
    }

    /// Reports that a client has closed its connection after all its replies. That acknowledges its
    /// element if it has written something since the pop, and nothing has failed.
    pub fn client_closed(&mut self, client: ClientId) {
        let holder = self.blocking.holds.holder(client);
        if holder.is_some_and(|it| it.has_written && !it.has_failed)
            || planted(Bug::AnyCloseAcknowledges)
        {
            self.acknowledge(client);
        }
    }

    /// The holds of this core's clients.
    pub fn redelivery_counts(&self) -> RedeliveryCounts {
        self.blocking.holds.counts()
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

    /// Refuses a pop on a queue whose holds could have no key.
    pub(super) fn hold_refusal(&self, waiter: &Waiter) -> Option<TaskOutcome> {
        let mut queues =
            waiter.command.holdable()?.keys().filter(|it| self.blocking.holds.protects(it));
        queues.any(|it| Database::split(&holds_key(it)).1.len() > KEY_BYTES_MAX).then(|| {
            let max = KEY_BYTES_MAX - holds_key(b"").len();
            Reply::Error(format!("ERR a queue with redelivery may have a name of {max} bytes"))
                .into()
        })
    }

    /// Takes a new waiter as its client's acknowledgement, and has it hold its own element.
    pub(super) fn protect(&mut self, number: u64, waiter: &mut Waiter) {
        let (ctx, holds) = (&self.ctx, &mut self.blocking.holds);
        if holds.patterns.is_empty() || !waiter.command.is_pop() {
            return;
        }
        let mut acknowledged = holds.acknowledge(waiter.client.client);
        let keys = waiter.command.holdable().into_iter().flat_map(|pop| pop.keys());
        let keys: BTreeSet<_> = keys.filter(|key| holds.protects(key)).collect();
        if let Some(pop) = waiter.command.holdable().filter(|_| !keys.is_empty()) {
            let (me, start) = (ctx.config.addr, ctx.config.random("holds"));
            let (node, core) = (me.node.get(), me.core.0);
            waiter.protection = Some(Box::new(Protection {
                id: hold_id(&pop, format_args!("{node}.{core}-{start:x}-{number}")),
                queues: keys.iter().map(|key| holds.watch(key, ctx.clocks.boot_ms())).collect(),
                // A separate entry would cost more, and conflict with a coordinated try.
                acknowledged: acknowledged.take_if(|_| !self.blocking.is_paused),
            }));
        }
        self.delete_hold(acknowledged);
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
        self.delete_hold(acknowledged);
    }

    pub(super) fn tick_holds(&mut self) {
        let (ctx, at) = (&self.ctx, self.hold_time());
        if ctx.config.map.level() >= FeatureLevel::V6 {
            self.blocking.holds.tick(ctx.clocks.boot_ms(), at, |key| ctx.is_missing_here(key));
        }
    }

    pub(super) fn send_hold_requests(&mut self) {
        for (number, command) in self.blocking.holds.take_unsent() {
            let (at, deadline) = (self.hold_time(), self.ctx.deadline());
            self.route(Task::new(Origin::Holds(number), command, at, deadline));
        }
    }

    pub(in crate::core) fn hold_request_answered(&mut self, number: u64, outcome: &TaskOutcome) {
        let reply = if let TaskOutcome::Done(reply) = outcome { Some(reply) } else { None };
        self.blocking.holds.answered(number, reply, self.hold_time());
    }

    fn delete_hold(&mut self, hold: Option<Hold>) {
        if let Some(hold) = hold {
            self.blocking.holds.delete(hold, self.hold_time());
        }
    }

    fn hold_time(&self) -> WallMillis {
        WallMillis(self.ctx.clocks.own())
    }
}
