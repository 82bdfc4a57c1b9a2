//! A waiter from its arrival to its reply: it tries, sleeps, is woken, times out or is dropped.

use std::mem;

use crate::command::poll::{Want, poll};
use crate::command::step::Size;
use crate::core::Core;
use crate::core::blocking::waiter::{State, Try, Verdict, Waiter};
use crate::core::blocking::{Blocking, leader};
use crate::core::space::memory;
use crate::planted::{Bug, planted};
use crate::request::{
    self, ClientCommand, DURABLE, Origin, Task, TaskOutcome, cross_slot, refused,
};
use crate::{ClientId, Reply, Unblock, Via};

/// Ticks for which a line waits for the try of a waiter that it has woken. That try may be stuck on
/// another shard, and must not hold up the waiters behind it.
const PATIENCE_TICKS: u64 = 2;
/// Keys of the wide tries under way. Thousands of tries would overflow the coordinator's queues,
/// and be made again in every tick. First tries leave half of it to woken waiters.
const WIDE_KEYS_MAX: usize = 32_768;

impl Core {
    /// Keeps the unanswered blocking command of a client from waiting any longer. If a try of it is
    /// under way and finds an element, that is its reply.
    pub fn unblock(&mut self, client: ClientId, how: Unblock) {
        self.pipelines.of(client).unblock = Some(how);
        self.review_waiter(client);
    }

    /// The keys on which clients of this core wait, with the number of those. A key may come more
    /// than once.
    pub fn awaited_keys(&self) -> impl Iterator<Item = (&[u8], usize)> {
        self.blocking.lines.lengths()
    }

    /// Keeps blocking commands from taking anything more, because their clients are about to leave.
    /// They go on waiting. Returns whether none has a try under way, and all releases of holds are
    /// stored. The holds with redelivery will not count as failed deliveries.
    pub fn pause_blocking(&mut self) -> bool {
        self.blocking.is_paused = true;
        let may_take = |it: &Waiter| matches!(it.state, State::Trying(kind) if kind != Try::Probe);
        self.store_holds() && !self.blocking.waiters.values().any(|it| may_take(it))
    }

    /// Ends [`Core::pause_blocking`].
    pub const fn resume_blocking(&mut self) {
        self.blocking.is_paused = false;
    }

    /// Takes a blocking command, whose client has no other command in flight.
    pub(in crate::core) fn block(&mut self, client: ClientCommand, task: &Task) {
        // Before the waiter allocates them: they can be thousands of times the command.
        if let repeated @ 1.. = task.command.repeated_bytes()
            && let Some(refusal) = self.blocking_refusal(task, repeated)
        {
            return self.ctx.answer(task, refusal);
        }
        let waiter = Waiter::new(&self.ctx, client, task);
        // First, because the holds of its client may be what fills the core.
        let refusal = waiter.command.is_pop().then(|| self.begin_blocking_pop(client.client));
        if let Some(it) = refusal.flatten().or_else(|| self.blocking_refusal(task, waiter.bytes)) {
            return self.ctx.answer(task, it);
        }
        self.blocking.last_id += 1;
        let id = self.blocking.last_id;
        let blocking = &mut self.blocking;
        let has_elders = waiter.command.is_pop()
            && waiter.wants.iter().any(|want| blocking.lines.oldest(want).is_some());
        blocking.bytes += waiter.bytes;
        blocking.timeouts.extend(waiter.until_ms.map(|until| (until, id)));
        blocking.by_client.insert(client.client, id);
        blocking.waiters.insert(id, Box::new(waiter));
        if self.pipelines.is_leaving(client.client) {
            // It gets one try, like any command that arrives before the end of its connection.
            self.try_waiter(id, Try::Whole);
        } else if has_elders {
            // A try now could take an element that is on its way to an older waiter.
            self.sleep(id);
        } else {
            self.start_trying(id);
        }
    }

    fn blocking_refusal(&mut self, task: &Task, bytes: usize) -> Option<TaskOutcome> {
        let ctx = &mut self.ctx;
        if task.via == Via::Core && ctx.spans_buckets(&task.command) {
            return Some(cross_slot());
        }
        let limit = memory::blocked_bytes_max(ctx);
        let used = self.blocking.bytes + self.blocking.lines.polled_bytes() + self.holds.bytes();
        (used + bytes > limit).then(|| {
            ctx.counters.refused_overload += 1;
            request::limit(format!(
                "OOM the blocked commands of this core would take more than {limit} bytes; block \
                 on fewer keys, raise 'maxmemory', or use more nodes"
            ))
        })
    }

    /// Makes the first try, or repeats it.
    fn start_trying(&mut self, id: u64) {
        let Blocking { waiters, lines, wide_keys, has_deferred, unsettled, .. } =
            &mut self.blocking;
        if waiters[&id].wide_keys(Try::Whole) > 0
            && (*has_deferred || *wide_keys >= WIDE_KEYS_MAX / 2)
        {
            *has_deferred = true;
            return unsettled.push(id);
        }
        let looks_empty =
            |want: &Want| lines.is_polled(want) || self.ctx.is_missing_here(want.key());
        let kind = waiters[&id].first_try(looks_empty);
        self.try_waiter(id, kind);
    }

    fn try_waiter(&mut self, id: u64, kind: Try) {
        if self.blocking.is_paused || self.ctx.is_splitting() {
            return self.pause(id, State::Resting);
        }
        let waiter = self.blocking.waiter(id);
        let kind = if waiter.undo.is_some() { Try::Undo } else { kind };
        let mut task = waiter.task(&self.ctx, id, kind);
        let bytes = self.ctx.reply_bytes(&task.command).max(waiter.refused_bytes);
        if self.ctx.out.room.is_long(bytes) && !waiter.has_room {
            self.ctx.out.room.request(&waiter.client, bytes);
            self.blocking.unsettled.push(id);
            // A command that has arrived with the end of its connection is owed this try.
            let until = if self.has_left(id) { u64::MAX } else { self.ctx.ticks + PATIENCE_TICKS };
            return self.blocking.set_state(id, State::Gated { kind, until });
        }
        self.blocking.set_state(id, State::Trying(kind));
        let spans_buckets = self.ctx.spans_buckets(&task.command);
        self.hold_if_wanted(id, (kind, spans_buckets), &mut task);
        if spans_buckets || task.command.size() == Size::Large || task.command.is_tracked() {
            self.coordinate(&task);
        } else {
            self.route(task);
        }
    }

    fn hold_if_wanted(&mut self, id: u64, (kind, spans_buckets): (Try, bool), task: &mut Task) {
        let Waiter { client, ref command, .. } = *self.blocking.waiter(id);
        if command.is_held() && !matches!(kind, Try::Probe | Try::Undo) {
            let caller = command.caller();
            self.hold_try(&client, (caller, spans_buckets), &mut task.command);
        }
    }

    /// Makes the try that has waited for room, if the client has one and its gate is open.
    pub(in crate::core) fn resume_waiter(&mut self, client: ClientId) {
        let Some(&id) = self.blocking.by_client.get(&client) else { return };
        let waiter = self.blocking.waiter(id);
        let State::Gated { kind, .. } = waiter.state else { return };
        waiter.has_room = !self.ctx.out.room.is_gated(client, waiter.client.token);
        if waiter.has_room && !(waiter.has_found_nothing && self.end_if_due(id)) {
            self.try_waiter(id, kind);
        }
    }

    pub(in crate::core) fn try_answered(&mut self, id: u64, outcome: TaskOutcome) {
        let Some(waiter) = self.blocking.waiters.get_mut(&id) else { return };
        if let (TaskOutcome::Large, State::Trying(kind)) = (&outcome, waiter.state) {
            let mut task = waiter.task(&self.ctx, id, kind);
            self.hold_if_wanted(id, (kind, self.ctx.spans_buckets(&task.command)), &mut task);
            return self.coordinate(&task);
        }
        let was_blocked = waiter.has_found_nothing;
        let was_early = waiter.is_early;
        let mut verdict = waiter.judge(outcome);
        let client = waiter.client;
        if waiter.command.is_held()
            && !matches!(verdict, Verdict::Answer(_))
            && let Some(number) = self.end_try(&client, matches!(verdict, Verdict::Unknown(_)))
        {
            self.blocking.waiter(id).begin_undo(number, self.ctx.clocks.boot_ms());
            verdict = Verdict::Next(Try::Undo);
        }
        let waiter = self.blocking.waiter(id);
        if was_early && matches!(verdict, Verdict::Sleep) && planted(Bug::EarlyTryNotRearmed) {
            waiter.woken_by = None;
        }
        let is_late = waiter.deadline <= self.ctx.ticks
            && !waiter.has_found_nothing
            && waiter.refused_bytes == 0;
        self.blocking.blocked += usize::from(waiter.has_found_nothing && !was_blocked);
        self.blocking.release_line(id);
        match verdict {
            Verdict::Answer(outcome) => {
                self.blocking.has_kept_promise |= was_early;
                self.end_waiter(id, outcome);
            }
            Verdict::Unknown(outcome) => self.disconnect_waiter(id, outcome),
            Verdict::Next(kind) if !self.has_left(id) => self.try_waiter(id, kind),
            Verdict::Next(_) | Verdict::Sleep => self.sleep(id),
            Verdict::Rest(refusal) if is_late && self.is_timed_out(id) => {
                self.disconnect_waiter(id, refusal);
            }
            Verdict::Rest(_) => self.pause(id, State::Resting),
        }
    }

    fn sleep(&mut self, id: u64) {
        self.pause(id, State::Sleeping);
    }

    /// Lets a waiter without a try under way wait, unless it is to end.
    fn pause(&mut self, id: u64, state: State) {
        if self.end_if_due(id) {
            return;
        }
        self.blocking.set_state(id, state);
        let waiter = self.blocking.waiter(id);
        if mem::take(&mut waiter.has_room) {
            self.ctx.out.room.request(&waiter.client, 0);
        }
        if state == State::Resting || !waiter.has_found_nothing {
            self.blocking.unsettled.push(id);
        }
    }

    /// Ends a waiter without a try under way, if it may wait no longer. Returns whether it did.
    fn end_if_due(&mut self, id: u64) -> bool {
        let Waiter { client, has_found_nothing, .. } = *self.blocking.waiter(id);
        let unblock = self.pipelines.of(client.client).unblock;
        if self.has_left(id) || unblock == Some(Unblock::Disconnect) {
            self.disconnect_waiter(id, TaskOutcome::given_up());
        } else if unblock == Some(Unblock::Error) {
            self.end_waiter(id, refused("UNBLOCKED client unblocked via CLIENT UNBLOCK"));
        } else if has_found_nothing && self.is_timed_out(id) {
            self.end_waiter(id, Reply::Null.into());
        } else {
            return false;
        }
        true
    }

    /// Whether the client of a try has left, so that the try is not to be sent again.
    pub(in crate::core) fn is_try_abandoned(&self, id: u64) -> bool {
        !self.blocking.waiters.contains_key(&id) || self.has_left(id)
    }

    fn has_left(&self, id: u64) -> bool {
        self.pipelines.is_leaving(self.blocking.waiters[&id].client.client)
            && !planted(Bug::DepartedWaiterPops)
    }

    fn is_timed_out(&mut self, id: u64) -> bool {
        let Waiter { client, until_ms, ref undo, .. } = *self.blocking.waiter(id);
        let until_ms = until_ms.map(|it| undo.as_ref().map_or(it, |undo| it.max(undo.until_ms)));
        until_ms.is_some_and(|until| until <= self.ctx.clocks.boot_ms())
            || self.pipelines.of(client.client).unblock == Some(Unblock::Timeout)
    }

    fn end_waiter(&mut self, id: u64, outcome: TaskOutcome) {
        let client = self.blocking.remove(id);
        // The outcomes of its tries have waited for the disk.
        self.ctx.out.reply_showing(DURABLE, Origin::Client(client), outcome);
    }

    /// Libraries reconnect, where an error may end their worker.
    fn disconnect_waiter(&mut self, id: u64, outcome: TaskOutcome) {
        let token = self.blocking.waiter(id).client.token;
        self.blocking.disconnects.push(token);
        self.end_waiter(id, outcome);
    }

    /// Looks at the waiter of a client that has left or was unblocked, if it has one.
    pub(in crate::core) fn review_waiter(&mut self, client: ClientId) {
        let Some(&id) = self.blocking.by_client.get(&client) else { return };
        // Each tick looks at one that is gated.
        let is_trying =
            matches!(self.blocking.waiter(id).state, State::Trying(_) | State::Gated { .. });
        if !is_trying || (self.has_left(id) && self.withdraw_try(id)) {
            self.end_if_due(id);
        }
    }

    /// Drops the waiter of a closed connection.
    pub(in crate::core) fn forget_waiter(&mut self, client: ClientId) {
        let Some(&id) = self.blocking.by_client.get(&client) else { return };
        if matches!(self.blocking.waiter(id).state, State::Trying(_)) {
            self.withdraw_try(id);
        }
        self.blocking.remove(id);
    }

    /// Drops a try that waits for a leader. Returns whether there was one. A coordinator answers
    /// its try, but begins no further attempt at it.
    fn withdraw_try(&mut self, id: u64) -> bool {
        self.coordinator.withdraw(Origin::Waiter(id));
        let before = self.parked.len();
        self.parked.forget(|origin| origin == Origin::Waiter(id));
        self.parked.len() < before
    }

    /// Sends the polls that lines need.
    pub(in crate::core) fn send_for_waiters(&mut self) {
        if !self.blocking.has_unsent() {
            return;
        }
        let at = self.ctx.own_wall();
        for id in self.blocking.lines.open_polls(&self.ctx.config.map) {
            let command = poll(self.blocking.lines.wants_of(id), at);
            self.route(self.ctx.own_task(Origin::Poll(id), command));
        }
    }

    pub(in crate::core) fn poll_answered(&mut self, id: u64, outcome: TaskOutcome) {
        let TaskOutcome::Done(Reply::Array(counts)) = outcome else {
            self.blocking.lines.close_poll(id, true);
            return;
        };
        // If nobody can be woken, the next poll would be answered at once, and in vain.
        let is_crowded = self.blocking.wide_keys >= WIDE_KEYS_MAX;
        for (want, count) in self.blocking.lines.close_poll(id, is_crowded).into_iter().zip(counts)
        {
            if let Reply::Integer(count) = count {
                self.wake(&want, count.saturating_abs(), count < 0);
            }
        }
    }

    /// Lets as many of the oldest waiters of a line try as there are elements for.
    fn wake(&mut self, want: &Want, mut elements: i64, are_promised: bool) {
        while elements > 0
            && let Some(id) = self.blocking.lines.oldest(want)
        {
            let is_crowded = self.blocking.wide_keys >= WIDE_KEYS_MAX;
            let waiter = self.blocking.waiter(id);
            let position = waiter.wants.iter().position(|other| other == want);
            let kind = waiter.try_for(position.expect("it sleeps in the lines of its keys"));
            if is_crowded && waiter.wide_keys(kind) > 0 {
                return;
            }
            (waiter.woken_by, waiter.is_early) = (Some(want.clone()), are_promised);
            elements -= waiter.command.appetite();
            self.blocking.lines.try_begins(want);
            self.blocking.woken.push_back((self.ctx.ticks + PATIENCE_TICKS, id));
            self.try_waiter(id, kind);
        }
    }

    pub(in crate::core) fn tick_blocking(&mut self) {
        leader::expire_polls(&mut self.ctx);
        self.blocking.lines.tick();
        let (tick, now_ms) = (self.ctx.ticks, self.ctx.clocks.boot_ms());
        while let Some((_, id)) = self.blocking.woken.pop_front_if(|it| it.0 <= tick) {
            self.blocking.release_line(id);
        }
        while let Some(&(until_ms, id)) = self.blocking.timeouts.first()
            && until_ms <= now_ms
        {
            self.blocking.timeouts.pop_first();
            if !matches!(self.blocking.waiter(id).state, State::Trying(_)) {
                self.end_if_due(id);
            }
        }
        self.blocking.has_deferred = false;
        for id in mem::take(&mut self.blocking.unsettled) {
            match self.blocking.waiters.get(&id).map(|it| (it.state, it.has_found_nothing)) {
                None | Some((State::Trying(_), _) | (State::Sleeping, true)) => {}
                Some((State::Gated { until, .. }, _)) => {
                    if tick < until || !self.end_if_due(id) {
                        self.blocking.unsettled.push(id);
                    }
                }
                Some((State::Resting, true)) if self.blocking.waiters[&id].undo.is_some() => {
                    self.try_waiter(id, Try::Undo);
                }
                Some((State::Resting, true)) => self.sleep(id),
                Some((_, false)) => self.start_trying(id),
            }
        }
    }
}
