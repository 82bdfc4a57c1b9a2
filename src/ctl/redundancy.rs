//! How many replicas the shards have and how many nodes may fail, in words and as JSON.

use std::collections::BTreeMap;
use std::fmt;

use coracle_control::{Configuration, NodeState, ReplicationFactor, Role};
use serde::Serialize;

use super::cluster_report::ClusterReport;
use crate::text::{counted, named};

/// The number of replicas that a configuration asks for.
#[derive(Serialize)]
pub(super) struct Replicas {
    /// The replication factor. With manual sets, the fewest replicas of any shard.
    pub(super) replicas: usize,
    manual_sets: bool,
    #[serde(skip)]
    fewest: usize,
    #[serde(skip)]
    most: usize,
}

impl Replicas {
    pub(super) fn of(configuration: &Configuration) -> Self {
        let fewest = configuration.replicas_per_shard().min().unwrap_or(0);
        let most = configuration.replicas_per_shard().max().unwrap_or(0);
        let manual_sets = configuration.has_manual_sets;
        let replicas = if manual_sets { fewest } else { configuration.replication_factor.get() };
        Self { replicas, manual_sets, fewest, most }
    }
}

impl fmt::Display for Replicas {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { replicas, manual_sets, fewest, most } = *self;
        write!(f, "replicas: {fewest}")?;
        if most > fewest {
            write!(f, " to {most}")?;
        }
        write!(f, " of each shard")?;
        if manual_sets {
            write!(f, ", in manual sets")?;
        } else if fewest < replicas {
            write!(f, ", and {replicas} once there are enough nodes")?;
        }
        Ok(())
    }
}

/// `1 more node may fail`.
pub(super) fn margin(may_fail: usize) -> String {
    match may_fail {
        0 => "no node may fail".to_owned(),
        1 => "1 more node may fail".to_owned(),
        _ => format!("{may_fail} more nodes may fail"),
    }
}

/// How many more nodes may fail before a change, and once it has taken effect. Replicas that store
/// no entries count as failed in both.
pub(super) fn before_and_after(cluster: &ClusterReport, next: &Configuration) -> [usize; 2] {
    [&cluster.configuration, next].map(|it| {
        let each = (0..cluster.controller()).map(|shard| cluster.safety_under(it, shard));
        each.map(|safety| safety.nodes_may_fail).min().unwrap_or(0)
    })
}

/// What a change does to the number of nodes that may fail. Every loss is a warning.
pub(super) fn notes(cluster: &ClusterReport, next: &Configuration) -> Vec<String> {
    let before = &cluster.configuration;
    let mut notes = shrunk_shards(before, next);
    if !notes.is_empty() {
        notes.extend(idle_nodes(before, next));
    }
    let [old, new] = before_and_after(cluster, next);
    if old != new {
        let warning = if new < old { "warning: " } else { "" };
        notes.push(format!("{warning}nodes that may fail: {old} -> {new}"));
    }
    notes.extend(weak_controller(cluster, next));
    notes
}

/// The command that ends manual sets, and costs no shard a failure that it survives.
pub(super) fn return_to_computed(configuration: &Configuration) -> String {
    format!("replicas {} --computed", factor_to_keep(configuration))
}

/// The replication factor with which no shard survives fewer failures than now.
pub(super) fn factor_to_keep(configuration: &Configuration) -> ReplicationFactor {
    let most = configuration.replicas_per_shard().max().unwrap_or(0);
    let factor = (2 * survived_by(most).max(1) + 1).try_into().unwrap_or(ReplicationFactor::SEVEN);
    if configuration.has_manual_sets {
        factor
    } else {
        factor.max(configuration.replication_factor)
    }
}

/// The failed nodes that so many replicas survive.
const fn survived_by(replicas: usize) -> usize {
    replicas.saturating_sub(1) / 2
}

/// Warns of shards that survive fewer failures, also if others were as weak before.
fn shrunk_shards(before: &Configuration, next: &Configuration) -> Vec<String> {
    let mut by_survived = BTreeMap::<usize, Vec<u32>>::new();
    for (shard, (old, new)) in (0..).zip(before.replicas_per_shard().zip(next.replicas_per_shard()))
    {
        if survived_by(new) < survived_by(old) || new < old.min(3) {
            by_survived.entry(survived_by(new)).or_default().push(shard);
        }
    }
    let warning = |(survived, shards): (usize, Vec<u32>)| {
        let (replicas, failures) = match survived {
            0 => ("three", "one failure stops"),
            1 => ("five", "two failures stop"),
            _ => ("seven", "three failures stop"),
        };
        format!("warning: with under {replicas} replicas, {failures} {}", named("shard", &shards))
    };
    by_survived.into_iter().map(warning).collect()
}

/// Names the spares that could have kept a set from shrinking when its node goes.
fn idle_nodes(before: &Configuration, next: &Configuration) -> Option<String> {
    let goes = |id: &u32| next.nodes[id].state != NodeState::Active;
    let shrinks = |(set, old): (&u32, &Vec<u32>)| {
        old.iter().any(goes) && next.sets.get(set).is_some_and(|new| new.len() < old.len())
    };
    let spares = before.nodes.iter().filter(|(id, node)| {
        node.role != Role::Ctrl
            && [node, &next.nodes[id]].iter().all(|it| it.state == NodeState::Spare)
    });
    let spares: Vec<u32> = spares.map(|(&id, _)| id).collect();
    let (spare, computed) = (spares.first()?, return_to_computed(before));
    let unused = named("spare node", &spares);
    if before.has_manual_sets {
        before.sets.iter().any(shrinks).then(|| {
            format!(
                "manual sets leave {unused} unused: `node replace` keeps the replicas, and so do \
                 `{computed}` and `node add {spare}` before this change"
            )
        })
    } else {
        let loses_node = before.sets.values().flatten().any(goes);
        loses_node.then(|| {
            format!("this leaves {unused} unused: `node add {spare}` restores the replicas")
        })
    }
}

/// Warns of a controller that survives no failure any more, or newly fewer than the shards.
fn weak_controller(cluster: &ClusterReport, next: &Configuration) -> Option<String> {
    let before = &cluster.configuration;
    if next.controllers.len() < before.controllers.len().min(3) {
        return Some(
            "warning: with under three nodes, one failure stops the controller".to_owned(),
        );
    }
    let [old, new] =
        [before, next].map(|it| cluster.safety_under(it, cluster.controller()).nodes_may_fail);
    let [shards_old, shards_new] = before_and_after(cluster, next);
    (new < shards_new && (new < old || shards_old < shards_new)).then(|| {
        format!(
            "warning: the controller survives only {}, fewer than the shards; it needs more live \
             nodes without the role 'kv'",
            counted(new, "more failed node")
        )
    })
}
