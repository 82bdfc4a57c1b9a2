//! Collects the conflicts that the replicas of a core have found, so that each is reported once.

use std::collections::BTreeMap;

use coracle_engine::Core;
use coracle_raft::{Conflict, GroupId, NodeId};

/// Ticks between two looks at all groups, which an idle core must not take often.
const LOOK_TICKS: u32 = 8;

/// The conflicts that a core has reported.
#[derive(Default)]
pub(super) struct Conflicts {
    latest: BTreeMap<(GroupId, NodeId), Conflict>,
    /// With the forks that handshakes have shown.
    pub(super) count: u64,
    ticks: u32,
}

impl Conflicts {
    /// Counts a tick. Returns the conflicts that are new.
    pub(super) fn tick(&mut self, core: &Core) -> Vec<(GroupId, Conflict)> {
        self.ticks = (self.ticks + 1) % LOOK_TICKS;
        if self.ticks > 0 {
            return Vec::new();
        }
        let all = core.conflicts();
        all.filter(|&(id, it)| self.latest.insert((id, it.node), it) != Some(it)).collect()
    }
}
