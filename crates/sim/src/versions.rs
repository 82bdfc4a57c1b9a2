//! The initial protocol version of each node.

use coracle_engine::PROTOCOL_DYNAMIC;
use coracle_net::frame::PROTOCOL;

use crate::plan::Plan;
use crate::rng::Rng;

/// The newest version in which clusters cannot change.
pub(crate) const PROTOCOL_FIXED: u16 = PROTOCOL_DYNAMIC - 1;
/// The newest version without collections.
const PROTOCOL_STRINGS: u16 = 4;
/// The version of feature level 5, the newest without incarnations.
const PROTOCOL_LEVEL_5: u16 = 7;

/// The version of each node at its first start. Some clusters are in the middle of an upgrade.
pub(crate) fn first_versions(plan: &Plan) -> impl Iterator<Item = u16> {
    let mut rng = Rng::new(plan.seed, "versions");
    let is_mixed = rng.chance(0.2);
    let is_level_5 = Rng::new(plan.seed, "level 5").chance(0.2);
    (0..plan.all_nodes()).map(move |node| match &plan.changes {
        None if is_mixed && rng.chance(0.5) => 1,
        None => PROTOCOL_FIXED,
        Some(_) if plan.waits.is_some() => PROTOCOL,
        Some(changes) if changes.has_upgrade && node < plan.nodes => PROTOCOL_FIXED,
        // An old node that is left alone would find no lower level than that of its code.
        Some(changes) if is_mixed && changes.replicas_min > 1 && node < plan.nodes => {
            if plan.collections.is_some() { PROTOCOL_STRINGS } else { PROTOCOL_DYNAMIC }
        }
        Some(changes) if is_level_5 && changes.replicas_min > 1 && node < plan.nodes => {
            PROTOCOL_LEVEL_5
        }
        Some(_) => PROTOCOL,
    })
}
