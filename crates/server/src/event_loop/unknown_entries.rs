//! Logs the replicas that have stopped applying at a log entry that this version does not know.

use coracle_engine::Core;

/// Ticks between two checks of all replicas.
const LOOK_TICKS: u32 = 40;
/// Ticks until the same replicas are logged again: a minute by default.
const AGAIN_TICKS: u32 = 2400;

/// The timer for the next check of a core's replicas.
#[derive(Debug, Default)]
pub(super) struct UnknownEntries {
    wait_ticks: u32,
}

impl UnknownEntries {
    pub(super) fn tick(&mut self, core: &Core) {
        if let Some(left) = self.wait_ticks.checked_sub(1) {
            self.wait_ticks = left;
            return;
        }
        self.wait_ticks = LOOK_TICKS;
        for (group, index) in core.unknown_entries() {
            self.wait_ticks = AGAIN_TICKS;
            tracing::error!(
                target: "engine",
                core = core.config().addr.core.0, group = group.get(), index = index.get(),
                "a replica has stopped: its log has an entry that this version does not know; \
                 start this node with the newest version that has run in the cluster. If \
                 none is newer, restart it: it then names a reserved key that an older node took"
            );
        }
    }
}
