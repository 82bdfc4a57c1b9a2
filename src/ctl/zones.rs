//! Which zones may fail, in words and as JSON: now, and after a change.

use std::collections::{BTreeMap, BTreeSet};

use coracle_control::{Change, Configuration, NodeState, Safety};
use serde::Serialize;

use super::cluster_report::ClusterReport;
use crate::text::{counted, line, named};

/// The part of a status that is about zones.
#[derive(Serialize)]
pub(super) struct Zones {
    /// The nodes in each zone.
    zones: BTreeMap<String, Vec<u32>>,
    /// `None` in a cluster without zones.
    zones_may_fail: Option<usize>,
    fatal_zones: BTreeSet<String>,
    /// The active nodes without a zone, if others have one.
    nodes_without_zone: Vec<u32>,
    /// The words after `ctl` that would leave fewer fatal zones.
    zone_repair: Option<String>,
}

impl Zones {
    pub(super) fn of(cluster: &ClusterReport) -> Self {
        let all = &cluster.configuration;
        let each = cluster.groups().map(|shard| cluster.safety(shard));
        let safety = each.reduce(Safety::and).unwrap_or_default();
        let mut zones = BTreeMap::<_, Vec<_>>::new();
        for (&id, node) in &all.nodes {
            node.zone.iter().for_each(|zone| zones.entry(zone.clone()).or_default().push(id));
        }
        Self {
            zones,
            zones_may_fail: all.has_zones().then_some(safety.zones_may_fail),
            fatal_zones: safety.fatal_zones,
            nodes_without_zone: without_zone(all),
            zone_repair: repair(all),
        }
    }

    pub(super) fn text(&self) -> String {
        let Some(may_fail) = self.zones_may_fail else { return String::new() };
        let each = self.zones.iter().map(|(zone, ids)| format!("{zone} ({})", named("node", ids)));
        let each = Vec::from_iter(each).join(", ");
        let mut text = line(&format!("zones: {each}; {}", margin(may_fail, &self.fatal_zones)));
        if !self.nodes_without_zone.is_empty() {
            text += &line(&missing(&self.nodes_without_zone));
        }
        let advice = |command| line(&format!("`{command}` spreads the replicas over the zones"));
        text + &self.zone_repair.as_ref().map(advice).unwrap_or_default()
    }
}

/// What all shards and the controller survive under a configuration, if no node recovers.
pub(super) fn safety_under(cluster: &ClusterReport, configuration: &Configuration) -> Safety {
    let each = cluster.groups().map(|shard| cluster.safety_under(configuration, shard));
    each.reduce(Safety::and).unwrap_or_default()
}

/// The zones that may fail after a change. Each group that newly depends on a zone is a warning,
/// also if a node that is down hides it for now.
pub(super) fn notes(cluster: &ClusterReport, next: &Configuration) -> Vec<String> {
    let before = &cluster.configuration;
    if !next.has_zones() {
        return Vec::new();
    }
    let fatal = |it: &Configuration, shard| it.safety_of(it.members(shard), |_| true).fatal_zones;
    let mut added = BTreeMap::<String, Vec<u32>>::new();
    for shard in cluster.groups() {
        for zone in &fatal(next, shard) - &fatal(before, shard) {
            added.entry(zone).or_default().push(shard);
        }
    }
    let warning = |(zone, mut shards): (String, Vec<u32>)| {
        let controller =
            shards.pop_if(|it| *it == cluster.controller()).map(|_| "the controller".to_owned());
        let shards = (!shards.is_empty()).then(|| named("shard", &shards));
        let groups = Vec::from_iter(shards.into_iter().chain(controller)).join(" and ");
        format!("warning: the loss of zone {zone} would stop {groups}")
    };
    let mut notes = Vec::from_iter(added.into_iter().map(warning));
    if !notes.is_empty() {
        notes
            .extend(repair(next).map(|command| format!("`{command}` would then repair the zones")));
    }
    let unplaced = without_zone(next);
    if unplaced.iter().any(|id| !without_zone(before).contains(id)) {
        notes.push(format!("warning: {}", missing(&unplaced)));
    }
    let after = safety_under(cluster, next);
    notes.push(format!("afterwards {}", margin(after.zones_may_fail, &after.fatal_zones)));
    notes
}

/// `1 zone may fail`, or `zones a, b must not fail`.
fn margin(may_fail: usize, fatal: &BTreeSet<String>) -> String {
    let names = Vec::from_iter(fatal.iter().map(String::as_str)).join(", ");
    match (fatal.len(), may_fail) {
        (0, 0) => "no zone may fail".to_owned(),
        (0, _) => format!("{} may fail", counted(may_fail, "zone")),
        (1, _) => format!("zone {names} must not fail"),
        _ => format!("zones {names} must not fail"),
    }
}

fn missing(ids: &[u32]) -> String {
    format!("no `zone` is set for {}, so no zone is known to be safe to lose", named("node", ids))
}

fn without_zone(configuration: &Configuration) -> Vec<u32> {
    let active = configuration.nodes.iter().filter(|(_, node)| node.state == NodeState::Active);
    let ids = active.filter(|(_, node)| node.zone.is_none()).map(|(&id, _)| id);
    if configuration.has_zones() { ids.collect() } else { Vec::new() }
}

fn repair(configuration: &Configuration) -> Option<String> {
    let fatal = Some(configuration.fatal_zones(|_| true).len()).filter(|&count| count > 0)?;
    let factor = super::redundancy::factor_to_keep(configuration);
    let next = configuration.changed(&Change::Replicas { factor, recompute: true }).ok()?;
    (next.fatal_zones(|_| true).len() < fatal).then(|| format!("replicas {factor} --computed"))
}
