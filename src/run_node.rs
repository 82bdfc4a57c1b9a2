//! `coracle node`: from the settings to a running node.

use coracle_server::{ExitOnSignal, wait_for_cluster};
use coracle_setup::config::Config;
use coracle_setup::fatal::Fatal;
use coracle_setup::membership::{Member, Search, enter};
use coracle_setup::{logging, preflight};

use crate::{console, reserved_keys};

/// Runs a node until it is told to stop. `warnings` are logged as soon as logging has started.
pub(crate) fn run_node(mut config: Config, mut warnings: Vec<String>) -> Result<(), Fatal> {
    let exit_on_signal = ExitOnSignal::install()?;
    let logging = logging::start(&config.values().log, config.values().log_format, config.id)?;
    warnings.append(&mut config.warnings);
    warnings.extend(preflight::check(&mut config)?);
    for warning in warnings {
        tracing::warn!(target: "node", "{warning}");
    }
    reserved_keys::check(&config.data_dir)?;
    let outcome = Search::new(&config).map(|it| wait_for_cluster(&config, it)).transpose()?;
    let Member { data_dir, map, announcer } = enter(&mut config, outcome)?;
    logging.set_node(config.id);
    if let Some(text) = config.unused_cpus() {
        tracing::info!(target: "node", "{text}");
    }
    data_dir.settle_promises(config.values().raft_lease_reads)?;
    tracing::info!(
        target: "node",
        version = env!("CARGO_PKG_VERSION"),
        node = config.id.get(),
        cluster = config.cluster,
        data_dir = %data_dir.path().display(),
        shards = map.group_count(),
        configuration = map.number(),
        "starting"
    );
    let drops = logging.dropped_lines();
    let result = coracle_server::run(
        config,
        &data_dir,
        map,
        announcer,
        drops,
        exit_on_signal,
        console::start,
    );
    tracing::info!(target: "node", "stopped");
    result
}
