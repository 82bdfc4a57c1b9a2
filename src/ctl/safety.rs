//! Which replicas store entries, and so what a cluster survives. `status`, plans and the console
//! all ask here.

use std::collections::BTreeSet;

use coracle_control::{Configuration, Safety, VoterReport};

use super::cluster_report::{ClusterReport, Leader};

/// The states of `/health` in which the replicas of a node take no part, or will not for long.
const ABSENT: [&str; 4] = ["starting", "old_copy", "stalled", "stopping"];

impl ClusterReport {
    /// What a shard or the controller survives now, and until its move has ended.
    pub(super) fn safety(&self, shard: u32) -> Safety {
        let Some(leader) = self.leader(shard).filter(|_| self.stuck_at(shard).is_empty()) else {
            return Safety::default();
        };
        let (healthy, voters) = (self.healthy_voters(leader), &leader.report.voters);
        self.voter_report(leader)
            .safety(&self.configuration, shard, voters, |id| healthy.contains(&id))
    }

    /// What a shard or the controller survives once it is placed as in `configuration`, if no node
    /// recovers meanwhile.
    pub(super) fn safety_under(&self, configuration: &Configuration, shard: u32) -> Safety {
        let now = self.leader(shard).map(|it| (&it.report.voters, self.healthy_voters(it)));
        configuration.safety_of(configuration.members(shard), |id| match &now {
            Some((voters, healthy)) if voters.contains(&id) => healthy.contains(&id),
            _ => self.is_up(id) && !self.has_full_disk(id),
        })
    }

    /// Why a voter that is up and linked does not help its shard, or keeps it from growing.
    pub(super) fn ailments(&self, id: u32, leader: &Leader) -> Vec<&'static str> {
        let (shard, is_alone) = (leader.report.shard, leader.report.voters.len() == 1);
        let mut ailments = Vec::new();
        if self.has_full_disk(id) {
            ailments.push("has a full disk");
        } else if self.is_filling(id, shard) {
            // During a move, a new voter may have reported just before it was filled and promoted.
            ailments.extend((!leader.report.is_moving).then_some("is rebuilding its replica"));
        } else if self.is_behind(id, leader) {
            // A sole voter has nobody to catch up with, whatever its node says just after a start.
            ailments.extend((!is_alone).then_some("is catching up"));
        } else if self.is_absent(id) && !is_alone {
            ailments.push("takes no part");
        }
        ailments.extend(self.has_full_memory(id).then_some("has full memory"));
        ailments
    }

    /// Whether a node's disk takes no new data. It may still store entries, but no leader counts on
    /// that for a write that adds data.
    pub(super) fn has_full_disk(&self, id: u32) -> bool {
        self.conditions
            .get(&id)
            .is_some_and(|it| it.disk_space.as_ref().is_some_and(|it| it != "ok"))
    }

    pub(super) fn has_full_memory(&self, id: u32) -> bool {
        self.conditions.get(&id).is_some_and(|it| it.memory_full)
    }

    /// The nodes that find a shard stuck.
    pub(super) fn stuck_at(&self, shard: u32) -> Vec<u32> {
        let finders = self.conditions.iter().filter(|(_, it)| it.stuck_shards.contains(&shard));
        finders.map(|(&id, _)| id).collect()
    }

    pub(super) fn health(&self, id: u32) -> Option<&str> {
        self.conditions.get(&id)?.health.as_deref()
    }

    /// Voters that store entries and all reach each other, so that any majority of them can elect.
    fn healthy_voters(&self, leader: &Leader) -> BTreeSet<u32> {
        let Leader { node, report, .. } = leader;
        let misses =
            |from, to| self.conditions.get(&from).is_some_and(|it| it.unreachable.contains(&to));
        let is_fit = |&id: &u32| {
            let is_unfit = self.has_stopped(id, report.shard) || report.diverged.contains(&id);
            let is_behind = self.is_filling(id, report.shard) || self.is_behind(id, leader);
            let is_out = self.is_absent(id) || self.health(id) == Some("forked");
            self.is_up(id) && !(is_unfit || is_behind || is_out || self.has_full_disk(id))
        };
        let mut voters = Vec::from_iter(report.voters.iter().copied().filter(is_fit));
        voters.sort_by_key(|id| id != node);
        let mut healthy = BTreeSet::new();
        for id in voters {
            if healthy.iter().chain([node]).all(|&other| !misses(id, other) && !misses(other, id)) {
                healthy.insert(id);
            }
        }
        healthy
    }

    fn is_behind(&self, id: u32, leader: &Leader) -> bool {
        self.health(id) == Some("catching_up")
            || (self.is_up(id) && self.voter_report(leader).lagging.contains(&id))
    }

    fn is_absent(&self, id: u32) -> bool {
        self.health(id).is_some_and(|health| ABSENT.contains(&health))
    }

    fn voter_report(&self, Leader { node, report, .. }: &Leader) -> VoterReport {
        self.conditions
            .get(node)
            .and_then(|it| it.voters.get(&report.shard))
            .cloned()
            .unwrap_or_default()
    }
}
