//! Reports the progress of a start to the log and to systemd: first the ports open, then the node
//! serves.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use coracle_setup::config::Config;
use sd_notify::NotifyState;

use crate::shared::{Health, Phase, Sample, Shared};

/// Interval of polling the cores.
const PAUSE: Duration = Duration::from_millis(25);

/// Returns when the node is ready, or stops before that.
pub(super) fn report(shared: &Shared) {
    let (config, start) = (&shared.config, Instant::now());
    if !wait_until(shared, |sample| sample.cores.iter().all(Option::is_some)) {
        return;
    }
    let me = config.me();
    let last_core = config.core_count() - 1;
    tracing::info!(
        target: "node",
        clients = %bound(config, me.plain_port),
        core_ports = %port_range(me.core_port, last_core),
        peer_ports = %port_range(me.peer_port, last_core),
        admin = config.admin_port.map(|port| tracing::field::display(bound(config, port))),
        sentinel = config.sentinel_port().map(|port| tracing::field::display(bound(config, port))),
        "listening, and waiting for leaders"
    );
    // Not later: the first node of a cluster has no leaders until the second one is started.
    if let Err(error) = sd_notify::notify(&[NotifyState::Ready]) {
        tracing::warn!(target: "node", %error, "cannot tell systemd that the node has started");
    }
    if wait_until(shared, |sample| Health::of(sample).serves()) {
        let elapsed_ms = start.elapsed().as_millis();
        let address = host_and_port(&me.host, me.plain_port);
        tracing::info!(target: "node", elapsed_ms, "ready: clients connect to {address}");
        if !config.has_table() {
            tell_defaults(config);
        }
    }
}

/// Says what a user who has set next to nothing cannot know.
fn tell_defaults(config: &Config) {
    let dir = std::path::absolute(&config.data_dir).unwrap_or_else(|_| config.data_dir.clone());
    tracing::info!(target: "node", "the data is in {}", dir.display());
    if let Some(port) = config.admin_port {
        let has_tls = config.security.current().for_admin.is_some();
        let (scheme, address) =
            (if has_tls { "https" } else { "http" }, host_and_port(&config.me().host, port));
        tracing::info!(target: "node", "the console is at {scheme}://{address}/");
    }
}

/// Returns `false` if the node stops first.
fn wait_until(shared: &Shared, condition: impl Fn(&Sample) -> bool) -> bool {
    while shared.stop.phase() == Phase::Serving {
        if condition(&shared.sample()) {
            return true;
        }
        std::thread::sleep(PAUSE);
    }
    false
}

/// The addresses at which the node listens on `port`.
fn bound(config: &Config, port: u16) -> String {
    let addresses = config.bind.iter().map(|&ip| SocketAddr::new(ip, port).to_string());
    addresses.collect::<Vec<_>>().join(",")
}

fn port_range(first: u16, more: u16) -> String {
    if more == 0 { first.to_string() } else { format!("{first}-{}", first + more) }
}

fn host_and_port(host: &str, port: u16) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}
