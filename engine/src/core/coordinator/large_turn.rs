//! A node runs one large command at a time, which may take all its free memory. Its cores take
//! turns, first come first served.

use std::sync::Arc;

use crate::core::context::Context;
use crate::core::space::large_turns::LargeTurns;

/// A core's place among those that have large commands.
#[derive(Debug, Default)]
pub(in crate::core) struct LargeTurn {
    /// `None` if the core shares no memory with others.
    pub(in crate::core) turns: Option<Arc<LargeTurns>>,
    ticket: Option<u64>,
    is_running: bool,
    /// The last tick in which a command has asked for the turn.
    wanted_at: u64,
}

impl LargeTurn {
    /// Begins a large command, if it is the turn of this core and none runs.
    pub(super) fn take(&mut self, now: u64) -> bool {
        self.wanted_at = now;
        let is_served = |turns: &Arc<LargeTurns>| {
            turns.serves(*self.ticket.get_or_insert_with(|| turns.draw()))
        };
        let may_begin = !self.is_running && self.turns.as_ref().is_none_or(is_served);
        self.is_running |= may_begin;
        may_begin
    }

    /// The attempt has ended, and so has its job.
    pub(super) fn release(&mut self) {
        self.is_running = false;
        if let Some(turns) = self.ticket.take().and(self.turns.as_ref()) {
            turns.pass_on();
        }
    }

    /// Passes on a turn for which no command waits any more.
    pub(super) fn tick(&mut self, now: u64) {
        let is_served =
            self.ticket.zip(self.turns.as_ref()).is_some_and(|(it, all)| all.serves(it));
        if is_served && !self.is_running && now > self.wanted_at + 2 {
            self.release();
        }
    }

    /// The memory that a large command may take now, and that it could if no client held any.
    pub(super) fn room_bytes(&self, ctx: &Context) -> (usize, usize) {
        self.turns.as_ref().map_or_else(
            || {
                let used = usize::try_from(ctx.memory_bytes()).unwrap_or(usize::MAX);
                let free = ctx.config.memory_budget_bytes.saturating_sub(used);
                // A full core must still be able to drain.
                let bytes = free.max(ctx.config.inflight_bytes_max);
                (bytes, bytes)
            },
            |turns| turns.room_bytes(),
        )
    }
}
