//! Keeps a cluster from growing around a node that would found a second one on an empty directory.
//!
//! Such a node cannot tell a lost volume from its first start while its peers are down. Only its
//! settings can, so they must say so before other nodes hold its data.

use coracle_control::{Change, FeatureLevel, NodeState, Policy};
use coracle_setup::fatal::Fatal;

use super::cluster_report::ClusterReport;
use crate::text::named;

/// The nodes that are up, stay in the cluster, and would found alone.
pub(super) fn unguarded(cluster: &ClusterReport) -> Vec<u32> {
    let all = &cluster.configuration;
    let founders = || all.founders.data.iter().chain(&all.founders.controllers);
    // Release 0.5.0 does not report that a table of several nodes guards them.
    let has_table = |id| {
        all.level < FeatureLevel::V8
            && founders().any(|&it| it == id)
            && founders().any(|&it| it != id)
    };
    let staying = all.nodes.iter().filter(|(_, node)| node.state != NodeState::Leaving);
    let is_unguarded = |id| cluster.cores(id).iter().any(|it| !it.forbids_founding);
    staying.map(|(&id, _)| id).filter(|&id| is_unguarded(id) && !has_table(id)).collect()
}

/// What such nodes would do, and how to prevent it.
pub(super) fn warning(ids: &[u32]) -> Option<String> {
    (!ids.is_empty()).then(|| {
        format!(
            "warning: {} would found a second cluster on an empty data directory; set \
             `allow_founding = false` there, and restart",
            named("node", ids)
        )
    })
}

/// Refuses a change by which the cluster grows around such a node.
pub(super) fn check(cluster: &ClusterReport, change: &Change) -> Result<(), Fatal> {
    // A replacement must not wait for a restart, which the failed node may leave no room for.
    let grows =
        matches!(change, Change::Add(_) | Change::Join(_) | Change::Policy(Policy::Auto { .. }));
    let ids = unguarded(cluster);
    if !grows || ids.is_empty() {
        return Ok(());
    }
    Err(Fatal::failed(
        format!("founding is still allowed on {}", named("node", &ids)),
        "on an empty data directory, such a node would start a second cluster",
        "add this line at the top of its file, restart it, and repeat the command:\n       \
         allow_founding = false\n     \
         or use --allow-founding false, or CORACLE_ALLOW_FOUNDING=false",
    ))
}
