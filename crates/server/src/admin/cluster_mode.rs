//! Whether a connection is told that its server is a part of a cluster (`plain_port_mode`).
//!
//! A client that detects a cluster leaves for the ports of cores, and loses databases and commands
//! on several slots. Cluster clients ask the same questions of their seed, and need the answers.

use coracle_engine::{Database, Via};
use coracle_setup::config::PlainPortMode;

use super::node_view::NodeView;
use crate::clients::state::ClientState;

/// Parts of the names of clients that look for a cluster whatever `redis_mode` says.
const PROBING_CLIENTS: [&str; 3] = ["se.redis", "redisinsight", "redis-commander"];

/// How much a connection sees of the cluster. Each includes those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Visibility {
    Nothing,
    /// `CLUSTER SLOTS` and `SHARDS`.
    Slots,
    /// `CLUSTER INFO` and `NODES`, and `cluster_enabled` in `INFO`.
    Nodes,
    /// The mode in `INFO` and `HELLO`.
    Mode,
}

impl Visibility {
    pub(super) fn of(state: &ClientState, view: &NodeView<'_>) -> Self {
        let has_selected = state.selection.database() != Database::FIRST;
        match (state.via, plain_port_mode(view)) {
            (Via::Core, _) | (_, PlainPortMode::Cluster) => Self::Mode,
            (_, PlainPortMode::Standalone) => Self::Nothing,
            _ if has_selected && has_standalone_databases(view) => Self::Nothing,
            _ if is_probing(&state.name) || is_probing(&state.lib_name) => Self::Slots,
            _ => Self::Nodes,
        }
    }

    /// The mode in `INFO` and `HELLO`.
    pub(super) fn mode(self) -> &'static str {
        if self == Self::Mode { "cluster" } else { "standalone" }
    }
}

/// The setting `cluster-enabled` of `CONFIG GET`.
pub(super) fn cluster_enabled(view: &NodeView<'_>) -> &'static str {
    if plain_port_mode(view) == PlainPortMode::Standalone { "no" } else { "yes" }
}

/// Programs name their keys by the answers, so data from a single server keeps those of one.
fn plain_port_mode(view: &NodeView<'_>) -> PlainPortMode {
    match view.config.plain_port_mode() {
        PlainPortMode::Auto if view.settings.is_single_server() => PlainPortMode::Standalone,
        mode => mode,
    }
}

/// A node answers before it has a configuration, and its answer must not change with that.
fn has_standalone_databases(view: &NodeView<'_>) -> bool {
    match view.map.number() {
        0 => view.config.is_new_founder(),
        _ => view.map.configuration().has_standalone_databases(),
    }
}

fn is_probing(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    PROBING_CLIENTS.iter().any(|part| name.contains(part))
}
