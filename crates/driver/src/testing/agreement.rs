//! Finding the leaders of a test cluster, and checking that its replicas agree.

use coracle_engine::CoreAddr;
use coracle_raft::{GroupId, Role};

use crate::testing::Cluster;
use crate::testing::machine::Machine;

impl Cluster {
    /// The core that leads a group with the support of a majority, if there is one.
    pub fn leader(&self, group: u32) -> Option<CoreAddr> {
        let group = GroupId::new(group);
        let leads = |(&at, machine): (&CoreAddr, &Machine)| {
            let status = machine.core()?.group_status(group)?;
            (status.role == Role::Leader).then_some((status.term, at))
        };
        self.machines.iter().filter_map(leads).max().map(|(_, at)| at)
    }

    /// Runs until every group has a leader that every live replica follows.
    pub fn wait_for_leaders(&mut self) {
        let all = |cluster: &Self| {
            (0..cluster.map.group_count()).all(|group| {
                let Some(leader) = cluster.leader(group) else { return false };
                let id = GroupId::new(group);
                let live = cluster.machines.values().filter_map(Machine::core);
                live.filter_map(|core| core.group_status(id))
                    .all(|status| status.leader == Some(leader.node))
            })
        };
        assert!(self.run_until(100_000, all), "some group found no leader");
    }

    /// Runs until all live replicas of every group have applied the same entries, then asserts
    /// that they hold the same data.
    pub fn assert_replicas_agree(&mut self) {
        let statuses = |cluster: &Self, group: u32| {
            let id = GroupId::new(group);
            let live = cluster.machines.values().filter_map(Machine::core);
            live.filter_map(|core| Some((core.group_status(id)?, core.digest(id)?)))
                .collect::<Vec<_>>()
        };
        let settled = |cluster: &Self| {
            let live = || cluster.machines.values().filter_map(Machine::core);
            let is_applied = |id| {
                let mut seen = live().filter_map(|core| core.group_status(id));
                let Some(first) = seen.next() else { return true };
                first.applied == first.last
                    && seen.all(|other| other.applied == first.applied && other.last == first.last)
            };
            // Nowhere does a command wait for a value. It comes last, as it looks at every key.
            let is_whole = |id| {
                live().all(|core| core.group_status(id).is_none() || core.content(id).is_some())
            };
            let groups = || (0..cluster.map.group_count()).map(GroupId::new);
            groups().all(is_applied) && groups().all(is_whole)
        };
        let is_settled = self.run_until(100_000, settled);
        let all = (0..self.map.group_count()).map(|group| statuses(self, group));
        assert!(is_settled, "replicas do not catch up: {:?}", all.collect::<Vec<_>>());
        for group in 0..self.map.group_count() {
            let seen = statuses(self, group);
            for (status, digest) in &seen {
                let (first, want) = &seen[0];
                assert_eq!(digest, want, "group {group}: data differs at {}", first.applied);
                assert_eq!(status.log_clock, first.log_clock, "group {group}: log clocks");
                assert_eq!((status.keys, status.bytes), (first.keys, first.bytes), "{group}");
            }
        }
    }
}
