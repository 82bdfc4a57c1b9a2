//! The threads that save configurations and announce the node. Both block, which no event loop may.

use std::time::Duration;

use coracle_net::provenance::Provenance;
use coracle_net::rollback::Standing;
use coracle_setup::data_dir::{ClusterFile, Starts};
use coracle_setup::fatal::Fatal;
use coracle_setup::membership::{Announcer, Progress, check_level};

use crate::shared::{News, Shared};

/// Pause after a full disk, and before each attempt to announce the node.
const PAUSE: Duration = Duration::from_millis(500);

/// Saves each configuration that is offered, then lets the cores follow it. Returns when the node
/// was removed, or its disk fails.
pub(super) fn save(shared: &Shared, file: &ClusterFile, starts: &Starts) -> Fatal {
    let (layouts, me) = (&shared.layouts, shared.node().get());
    let (mut was_full, mut has_ignored) = (false, false);
    let is_certain = loop {
        let next = match layouts.take_news() {
            News::Configuration(next) => next,
            News::Removed { is_certain } => break is_certain,
        };
        // A peer may have taken it from a node of another history.
        let (provenance, own) = (Provenance::of(&next, shared.node()), layouts.current());
        let check = |starts| provenance.check(shared.node(), starts, own.configuration()).err();
        if let Some(why) = starts.counted().and_then(check) {
            if !std::mem::replace(&mut has_ignored, true) {
                let number = next.number;
                tracing::error!(target: "node", number, "a configuration is ignored: {why}");
            }
            continue;
        }
        if let Err(too_new) = check_level(&next) {
            return too_new;
        }
        if next.removed.contains(&me) {
            break false;
        }
        if next.number <= layouts.number() || !next.nodes.contains_key(&me) {
            continue;
        }
        match file.save(&next) {
            Ok(()) => {
                was_full = false;
                let (number, nodes) = (next.number, next.nodes.len());
                let (before, level) = (own.configuration(), next.level);
                let changes =
                    if before.number > 0 { next.changes_since(before) } else { Vec::new() };
                layouts.publish(shared.config.map_of(next));
                let changes = Some(changes.join(", ")).filter(|it| !it.is_empty());
                tracing::info!(target: "node", number, nodes, changes, "new configuration");
                if before.number > 0 && level > before.level {
                    tracing::warn!(
                        target: "node",
                        "the feature level has risen from {} to {level}: no node can go back to an \
                         earlier version",
                        before.level
                    );
                }
            }
            Err(error) if error.is_full_disk => {
                if !std::mem::replace(&mut was_full, true) {
                    tracing::warn!(target: "node", %error, "a configuration waits for disk space");
                }
                layouts.offer(News::Configuration(next));
                std::thread::sleep(PAUSE);
            }
            Err(error) => return error,
        }
    };
    // This cannot be undone, so one peer's word is not enough unless the node's own configuration
    // has it leaving. Otherwise it just ends, and asks again at its next start.
    let is_leaving = layouts.current().configuration().leaving().any(|id| id == me);
    if (is_certain || is_leaving)
        && let Err(error) = file.mark_removed()
    {
        // Its peers tell it again at the next start.
        tracing::warn!(target: "node", %error, "the removal of this node is not recorded");
    }
    Fatal::removed(me)
}

/// Announces this node's address, zone and disk, and returns when the cluster has stored them.
pub(super) fn announce(
    shared: &Shared,
    mut announcer: Announcer,
    starts: &Starts,
) -> Result<(), Fatal> {
    loop {
        std::thread::sleep(PAUSE);
        // The cores may still be reading their logs.
        let Some(start_history) = starts.counted() else { continue };
        match shared.standings.of_node() {
            Standing::Refused | Standing::Asking => continue,
            standing => announcer.set_alone(standing == Standing::Alone),
        }
        let map = shared.layouts.current();
        match announcer.step(&shared.config, &map, start_history, shared.has_peer())? {
            Progress::Done => return Ok(()),
            Progress::Pending => {}
            Progress::Learned(next) => {
                shared.layouts.offer(News::Configuration(next.into()));
            }
        }
    }
}
