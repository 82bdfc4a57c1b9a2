//! What a core publishes about single groups: which it leads, how safe those are, and which it
//! finds stuck.

use std::collections::BTreeMap;

use coracle_control::Safety;
use coracle_engine::{Core, Stall};
use coracle_raft::{GroupId, Role};

/// Ticks between two looks at all groups, which an idle core must not take often.
const PERIOD_TICKS: u64 = 40;

/// The groups that one core watches.
#[derive(Debug, Default)]
pub(super) struct Groups {
    ticks: u64,
    led: Vec<GroupId>,
    /// See [`Core::stuck_shards`]. Other cores and nodes may lead them.
    stuck: BTreeMap<GroupId, Stall>,
    /// What all that it leads survive. The loss of the controller stops no shard, so it adds only
    /// its fatal zones.
    pub(super) safety: Option<Safety>,
}

impl Groups {
    pub(super) fn tick(&mut self, core: &Core) {
        self.ticks += 1;
        self.note_stuck(core);
        if self.ticks.is_multiple_of(PERIOD_TICKS) {
            let config = core.config();
            let groups = config.map.groups_for(config.addr).filter_map(|id| core.group_status(id));
            self.led = groups.filter(|it| it.role == Role::Leader).map(|it| it.group).collect();
            let of_group = |(id, mut safety): (GroupId, Safety)| {
                if id == config.map.controller() {
                    safety.nodes_may_fail = usize::MAX;
                }
                safety
            };
            self.safety = core.safety().map(of_group).reduce(Safety::and);
        }
    }

    /// Adds the groups that are led or stuck to those of other cores, with whether they are stuck.
    pub(super) fn add_to(&self, all: &mut BTreeMap<GroupId, bool>) {
        self.led.iter().for_each(|&id| _ = all.entry(id).or_insert(false));
        all.extend(self.stuck.keys().map(|&id| (id, true)));
    }

    /// Logs what has changed.
    fn note_stuck(&mut self, engine: &Core) {
        let before = std::mem::replace(&mut self.stuck, engine.stuck_shards().collect());
        let core = engine.config().addr.core.0;
        for (id, &stall) in self.stuck.iter().filter(|(id, _)| !before.contains_key(id)) {
            let (shard, why) = (id.get(), explain(stall));
            tracing::warn!(target: "raft", core, shard, "the shard is stuck: {why}");
        }
        for id in before.keys().filter(|id| !self.stuck.contains_key(id)) {
            let shard = id.get();
            tracing::info!(target: "raft", core, shard, "the shard is not stuck any more");
        }
    }
}

const fn explain(stall: Stall) -> &'static str {
    match stall {
        Stall::Log => {
            "this node leads it, and its entries are not committed or not applied; check the disks \
             and logs of its nodes"
        }
        Stall::Locks => {
            "this node leads it, and a transaction keeps its locks although nobody works on it; \
             look for other stuck shards, or restart this node"
        }
        _ => {
            "a script or transaction of this node has stopped other writes to list keys, and waits \
             for this shard; look for other stuck shards, or restart this node"
        }
    }
}
