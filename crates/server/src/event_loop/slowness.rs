//! Tells the engine whether its core is busy, and the log whether it is slow.

use std::time::{Duration, Instant};

use coracle_engine::Core;

use crate::clock::thread_cpu;

/// The time over which the use of the CPU is measured.
const WINDOW: Duration = Duration::from_millis(500);
/// A core is busy if it runs for more than one of so many parts of that time.
const BUSY_PARTS: u32 = 4;

#[derive(Default)]
pub(super) struct Slowness {
    /// The start of the window, and the thread's CPU time then.
    window: Option<(Instant, Duration)>,
    is_slow: bool,
    has_slow_disk: bool,
}

impl Slowness {
    pub(super) fn tick(&mut self, engine: &mut Core) {
        let now = Instant::now();
        if self.window.is_none_or(|(since, _)| now >= since + WINDOW) {
            let used = thread_cpu();
            let (since, before) = self.window.replace((now, used)).unwrap_or((now, used));
            engine.set_busy(used.saturating_sub(before) * BUSY_PARTS > now - since);
        }
        let (node, core) = (engine.config().addr.node, engine.config().addr.core.0);
        match change(&mut self.is_slow, engine.is_slow(node)) {
            Some(true) => tracing::warn!(
                target: "raft", core,
                "this node is much slower than the others, and gives up its leaderships; check its \
                 CPU limit, disk and network"
            ),
            Some(false) => tracing::info!(target: "raft", core, "this node is not slow any more"),
            None => {}
        }
        match change(&mut self.has_slow_disk, engine.has_slow_disk()) {
            Some(true) => tracing::warn!(
                target: "wal", core,
                "the disk is slow: writes of the log keep taking 250 ms or more; check its limits, \
                 and what else uses it"
            ),
            Some(false) => tracing::info!(target: "wal", core, "the disk is not slow any more"),
            None => {}
        }
    }
}

/// Stores a state, and returns it if it is new.
fn change(state: &mut bool, now: bool) -> Option<bool> {
    (std::mem::replace(state, now) != now).then_some(now)
}
