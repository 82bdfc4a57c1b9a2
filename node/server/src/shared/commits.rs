//! Watches the groups that a core leads: how safe they are, and which are *stuck*. A stuck group's
//! leader has entries that wait, and its commit index does not move.
//!
//! Raft does not notice that, as long as a majority answers the leader's heartbeats.

use std::collections::BTreeMap;

use coracle_control::Safety;
use coracle_engine::Core;
use coracle_raft::{GroupId, LogIndex, Role};

/// Ticks between two looks at all groups, which an idle core must not take often.
const PERIOD_TICKS: u64 = 40;

/// The progress of the groups that one core leads.
#[derive(Debug, Default)]
pub(super) struct Commits {
    ticks: u64,
    /// Each group with its wait, if it has uncommitted entries.
    led: BTreeMap<GroupId, Option<Wait>>,
    /// What all of them survive. The loss of the controller stops no shard, so it adds only its
    /// fatal zones.
    pub(super) safety: Option<Safety>,
}

#[derive(Clone, Copy, Debug)]
struct Wait {
    commit: LogIndex,
    /// For how long that has been the commit index.
    ticks: u64,
}

impl Commits {
    pub(super) fn tick(&mut self, core: &Core) {
        self.ticks += 1;
        if self.ticks.is_multiple_of(PERIOD_TICKS) {
            let config = core.config();
            let groups = config.map.groups_for(config.addr).filter_map(|id| core.group_status(id));
            let led = groups.filter(|it| it.role == Role::Leader);
            self.look(led.map(|it| (it.group, it.commit, it.last)));
            let of_group = |(id, mut safety): (GroupId, Safety)| {
                if id == config.map.controller() {
                    safety.nodes_may_fail = usize::MAX;
                }
                safety
            };
            self.safety = core.safety().map(of_group).reduce(Safety::and);
        }
    }

    /// Each group, and whether it has been stuck for `patience_ticks`.
    pub(super) fn led(&self, patience_ticks: u32) -> Vec<(GroupId, bool)> {
        let is_long = |wait: Wait| wait.ticks >= patience_ticks.into();
        self.led.iter().map(|(&id, wait)| (id, wait.is_some_and(is_long))).collect()
    }

    /// Takes the commit index and the last index of each group.
    fn look(&mut self, led: impl Iterator<Item = (GroupId, LogIndex, LogIndex)>) {
        let waits = led.map(|(id, commit, last)| {
            let before = self.led.get(&id).copied().flatten().filter(|it| it.commit == commit);
            let ticks = before.map_or(0, |it| it.ticks + PERIOD_TICKS);
            (id, (commit < last).then_some(Wait { commit, ticks }))
        });
        self.led = waits.collect();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_is_stuck_only_while_the_same_entry_waits() {
        // A last index of 0 stands for a look at which another node leads.
        for (name, looks, want) in [
            ("idle", [(5, 5), (5, 5), (5, 5), (5, 5)], false),
            ("busy", [(5, 9), (6, 20), (7, 90), (8, 900)], false),
            ("a write after a pause", [(5, 5), (5, 5), (5, 5), (5, 6)], false),
            ("elected again", [(5, 6), (5, 6), (0, 0), (5, 7)], false),
            ("stuck", [(5, 5), (5, 6), (5, 6), (5, 9)], true),
            ("recovered", [(5, 6), (5, 6), (5, 9), (6, 9)], false),
        ] {
            let (mut commits, id) = (Commits::default(), GroupId::new(3));
            for (commit, last) in looks {
                let group = (id, LogIndex::new(commit), LogIndex::new(last));
                commits.look((last > 0).then_some(group).into_iter());
            }
            assert_eq!(commits.led(2 * PERIOD_TICKS as u32), [(id, want)], "{name}");
        }
    }
}
