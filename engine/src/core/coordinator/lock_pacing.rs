//! A slow core holds locks for long, and the clients of healthy nodes wait for them. So it pauses
//! after each attempt that has waited in line for locks. Keys without contention need none.

use crate::core::context::Context;
use crate::reply::ErrorKind;
use crate::request::TaskOutcome;

/// The pause is so many times as long as the attempt.
const PAUSE_FACTOR: u64 = 8;
/// Its own commands should still get their turn before their deadlines.
const PAUSE_MS_MAX: u64 = 2000;

/// Times are of the boot clock.
#[derive(Debug, Default)]
pub(super) struct LockPacing {
    began_ms: u64,
    paused_until_ms: u64,
}

impl LockPacing {
    /// The refusal of an attempt that would begin to lock now, if it may not.
    pub(super) fn begin(&mut self, ctx: &Context) -> Option<TaskOutcome> {
        if ctx.delays.own.is_slow && ctx.clocks.boot_ms() < self.paused_until_ms {
            let text = "TRYAGAIN this node is slow, and others use the same keys; the command was \
                        not executed, send it to another node";
            return Some(TaskOutcome::failed(ErrorKind::Transient, text));
        }
        self.began_ms = ctx.clocks.boot_ms();
        None
    }

    pub(super) fn end(&mut self, ctx: &Context) {
        let now = ctx.clocks.boot_ms();
        self.paused_until_ms =
            now + (PAUSE_FACTOR * now.saturating_sub(self.began_ms)).min(PAUSE_MS_MAX);
    }
}
