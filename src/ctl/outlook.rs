//! The part of a status that is about room and repairs: full nodes, spares, and the policy.

use std::time::Duration;

use coracle_control::{NodeState, Policy, Role};
use serde::Serialize;

use super::cluster_report::ClusterReport;
use super::founding;
use crate::text::{line, named};

#[derive(Serialize)]
pub(super) struct Outlook {
    full_disks: Vec<u32>,
    nearly_full_disks: Vec<u32>,
    full_memory: Vec<u32>,
    /// The nodes that would found a second cluster on an empty directory.
    unguarded_founders: Vec<u32>,
    policy: Policy,
    spares_kept: u32,
    /// What the auto policy does if the nodes that are down stay so, and why.
    policy_decision: Option<String>,
    /// By active node that is down, the spare that suits its place best.
    replacements: Vec<[u32; 2]>,
    /// Spares that are down, and whether the policy has drained them.
    #[serde(skip)]
    dead_spares: Vec<(u32, bool)>,
}

impl Outlook {
    pub(super) fn of(cluster: &ClusterReport) -> Self {
        let all = &cluster.configuration;
        let nodes = |is_meant: &dyn Fn(u32) -> bool| {
            Vec::from_iter(all.nodes.keys().copied().filter(|&id| is_meant(id)))
        };
        let is_down = |id| !cluster.is_up(id) && !cluster.is_out_of_reach(id);
        let is = |id, state| all.nodes[&id].state == state;
        let is_nearly_full = |id| cluster.conditions.get(&id).is_some_and(|it| it.disk_nearly_full);
        let silence = |id| if is_down(id) { Duration::MAX } else { Duration::ZERO };
        let mut spares = nodes(&|id| is(id, NodeState::Spare) && cluster.is_up(id));
        let replacement = |old: u32| {
            let suits = |role| role == Role::All || role == all.nodes[&old].role;
            let fit = spares.iter().copied().filter(|id| suits(all.nodes[id].role));
            let new = fit.min_by_key(|&id| all.zone_of(id) != all.zone_of(old))?;
            spares.retain(|&id| id != new);
            Some([old, new])
        };
        let failed = nodes(&|id| is(id, NodeState::Active) && is_down(id));
        let dead_spares = nodes(&|id| is(id, NodeState::Spare) && is_down(id)).into_iter();
        Self {
            full_disks: nodes(&|id| cluster.has_full_disk(id)),
            nearly_full_disks: nodes(&|id| is_nearly_full(id) && !cluster.has_full_disk(id)),
            full_memory: nodes(&|id| cluster.has_full_memory(id)),
            unguarded_founders: if all.nodes.len() > 1 {
                founding::unguarded(cluster)
            } else {
                Vec::new()
            },
            policy: all.policy,
            spares_kept: all.spares_kept(),
            policy_decision: all.decide(&silence).map(|decision| decision.text),
            replacements: failed.into_iter().filter_map(replacement).collect(),
            dead_spares: dead_spares.map(|id| (id, all.vacancies().any(|it| it == id))).collect(),
        }
    }

    pub(super) fn policy(&self) -> String {
        super::query::policy(self.policy, self.spares_kept)
    }

    /// The nodes that lack room.
    pub(super) fn shortages(&self) -> String {
        let advice = "free space, or raise `maxdisk`";
        let lines = [
            ("the disk is full", &self.full_disks, advice),
            ("the disk is nearly full", &self.nearly_full_disks, advice),
            ("memory is full", &self.full_memory, "delete keys, raise `maxmemory`, or add nodes"),
        ];
        let lines = lines.into_iter().filter(|(_, ids, _)| !ids.is_empty());
        lines
            .map(|(what, ids, fix)| line(&format!("{what} on {}: {fix}", named("node", ids))))
            .collect()
    }

    /// What an operator can do about the nodes that are down, or the policy will.
    pub(super) fn advice(&self) -> String {
        let warning = founding::warning(&self.unguarded_founders);
        let mut text = warning.as_deref().map(line).unwrap_or_default();
        if let Some(decision) = &self.policy_decision {
            text += &line(&format!("if this lasts, the auto policy {decision}"));
        } else {
            for [old, new] in &self.replacements {
                text += &line(&format!(
                    "if node {old} is lost for good, `node replace {old} {new}` puts a spare in \
                     its place"
                ));
            }
        }
        for &(id, was_drained) in &self.dead_spares {
            let what = if was_drained { "was drained by the policy" } else { "is a spare" };
            text += &line(&format!(
                "node {id} {what}, and is down: start it, or remove it with `node remove {id}`"
            ));
        }
        text
    }
}
