//! `INFO`: the node's statistics under the section and field names of Redis, and some of its own.

use std::cell::LazyCell;
use std::collections::BTreeMap;
use std::fmt::Write;

use coracle_engine::{
    CoreAddr, CoreId, CoreStats, Database, FeatureLevel, NodeInfo, Reply, Via, WallClocks,
};
use coracle_setup::output::one_line;

use super::cluster_mode::Visibility;
use super::cluster_view;
use super::control::is_address_outdated;
use super::node_view::NodeView;
use super::replies::{bulk, number};
use super::stats::{ClientUse, NodeStats, PubSubUse};
use crate::clients::state::ClientState;
use crate::denials::Reason;
use crate::histogram::Histogram;
use crate::write_trace::Stage;

/// Writes the lines of a section.
type Section = fn(&mut Writer<'_>);

/// The sections in their order.
const SECTIONS: [(&str, Section); 14] = [
    ("Server", server),
    ("Clients", clients),
    ("Memory", memory),
    ("Persistence", persistence),
    ("Stats", stats),
    ("Replication", replication),
    ("CPU", cpu),
    ("Commandstats", command_stats),
    ("Errorstats", error_stats),
    ("Latencystats", latencies),
    ("Histograms", histograms),
    ("Cluster", cluster),
    ("Security", security),
    ("Keyspace", keyspace),
];
/// The sections that `default` leaves out.
const ON_REQUEST: [&str; 2] = ["Commandstats", "Histograms"];

/// Answers `INFO`; `wanted` are the requested sections, and none means `default`.
pub(super) fn answer(wanted: &[&[u8]], state: &ClientState, view: &NodeView<'_>) -> Reply {
    let mut writer = Writer { text: String::new(), stats: LazyCell::new(view.stats), state, view };
    for (name, section) in SECTIONS {
        let asks = |word: &str| wanted.iter().any(|it| it.eq_ignore_ascii_case(word.as_bytes()));
        let is_default = !ON_REQUEST.contains(&name) && (wanted.is_empty() || asks("default"));
        if is_default || [name, "all", "everything"].into_iter().any(asks) {
            if !writer.text.is_empty() {
                writer.text.push_str("\r\n");
            }
            writer.text.push_str("# ");
            writer.text.push_str(name);
            writer.text.push_str("\r\n");
            section(&mut writer);
        }
    }
    Reply::Verbatim(writer.text)
}

/// Answers `ROLE`, in agreement with the section "Replication" of `INFO`.
pub(super) fn role(state: &ClientState, view: &NodeView<'_>) -> Reply {
    let offset = (view.stats)().sum(|core| core.applied_offset);
    Reply::Array(match master(state, view) {
        None => vec![bulk("master"), number(offset), Reply::Array(Vec::new())],
        Some(it) => {
            let port = number(it.plain_port.into());
            vec![bulk("slave"), bulk(&it.host), port, bulk("connected"), number(offset)]
        }
    })
}

/// The master, for a client that takes this node for a replica. To all others it is a master
/// itself: it takes writes, and some clients would send none to a replica.
pub(super) fn master<'a>(state: &ClientState, view: &NodeView<'a>) -> Option<&'a NodeInfo> {
    let master = (view.master_for)(state.ip, state.was_told_replica.get());
    let master = master.and_then(|it| view.map.node(it)).filter(|_| state.via == Via::Plain);
    state.was_told_replica.set(master.is_some());
    master
}

/// Collects the lines of the sections.
struct Writer<'a> {
    text: String,
    /// Gathered only if a section needs them.
    stats: LazyCell<NodeStats, &'a dyn Fn() -> NodeStats>,
    state: &'a ClientState,
    view: &'a NodeView<'a>,
}

impl Writer<'_> {
    fn line(&mut self, name: &str, value: impl std::fmt::Display) {
        // Some values are settings, which must not begin a line of their own.
        let value = value.to_string();
        // Writing to a string cannot fail.
        let _ = write!(self.text, "{name}:{}\r\n", one_line(value.as_bytes()));
    }

    fn sum(&mut self, name: &str, number: impl Fn(&CoreStats) -> u64) {
        self.line(name, self.stats.sum(number));
    }

    fn sum_pubsub(&mut self, name: &str, number: impl Fn(&PubSubUse) -> u64) {
        self.sum_clients(name, |it| number(&it.pubsub));
    }

    fn sum_clients(&mut self, name: &str, number: impl Fn(&ClientUse) -> u64) {
        self.line(name, self.stats.client_uses.iter().map(number).sum::<u64>());
    }
}

/// The same on all cores, because any of them may serve a client of the plain port.
fn node_id(view: &NodeView<'_>) -> String {
    cluster_view::endpoint_id(view, CoreAddr { core: CoreId(0), ..view.me })
}

fn server(w: &mut Writer<'_>) {
    let (view, me) = (w.view, w.view.config.me());
    let uptime = view.now.0.saturating_sub(view.started.0) / 1000;
    let port = match w.state.via {
        Via::Plain => me.plain_port,
        Via::Core => me.core_port + view.me.core.0,
    };
    w.line("redis_version", super::REDIS_VERSION);
    w.line("coracle_version", env!("CARGO_PKG_VERSION"));
    w.line("redis_mode", Visibility::of(w.state, view).mode());
    w.line("os", std::env::consts::OS);
    w.line("arch_bits", usize::BITS);
    w.line("multiplexing_api", w.view.backend);
    w.line("process_id", std::process::id());
    w.line("run_id", node_id(view));
    w.line("tcp_port", port);
    w.line("uptime_in_seconds", uptime);
    w.line("uptime_in_days", uptime / 86_400);
    w.line("coracle_cluster", &view.config.cluster);
    w.line("coracle_node", view.me.node.get());
    if !view.config.join.is_empty() {
        w.line("coracle_join", view.config.join.join(","));
    }
    w.line("coracle_core", view.me.core.0);
    w.line("coracle_cores", view.config.core_count());
    w.line("coracle_admin_port", view.config.admin_port.unwrap_or(0));
    w.line("coracle_log_lines_dropped", w.stats.dropped_log_lines);
}

fn clients(w: &mut Writer<'_>) {
    w.line("connected_clients", w.stats.clients);
    w.line("cluster_connections", 0);
    w.line("maxclients", w.view.maxclients);
    let paused: u64 = w.stats.client_uses.iter().map(|clients| clients.paused).sum();
    w.line("blocked_clients", w.stats.sum(|core| core.blocked_clients) + paused);
    w.sum_pubsub("pubsub_clients", |core| core.subscribers);
    w.sum_clients("tracking_clients", |core| core.tracking.clients);
    w.sum_clients("evicted_clients", |core| core.evicted);
    let (reason, actions, left_ms) = match w.stats.pause {
        Some((is_all, left_ms)) => ("client_pause", if is_all { "all" } else { "write" }, left_ms),
        None => ("none", "none", 0),
    };
    w.line("paused_reason", reason);
    w.line("paused_actions", actions);
    w.line("paused_timeout_milliseconds", left_ms);
}

fn security(w: &mut Writer<'_>) {
    let (live, counts) = (&w.view.config.security, w.stats.tls);
    let security = live.current();
    w.line("tls_clients", security.clients.word());
    w.line("tls_peers", security.peers.word());
    w.line("tls_certificate_expiry", security.expiry.unwrap_or(0));
    w.sum_clients("tls_connected_clients", |core| core.encrypted);
    w.line("tls_handshakes", counts.handshakes);
    w.line("tls_handshakes_failed", counts.failed_handshakes);
    let is_separate = security.peer_secrets.is_separate();
    w.line("coracle_peer_secret", if is_separate { "separate" } else { "password" });
    w.line("coracle_security_generation", security.generation);
    w.line("coracle_security_reload", if live.has_failed() { "failed" } else { "ok" });
    w.line("coracle_peer_links_outdated", counts.outdated_links);
}

fn memory(w: &mut Writer<'_>) {
    let data = w.stats.sum(|core| core.memory_bytes);
    let used = data + w.stats.overhead_bytes;
    let limit = w.view.memory.limit_bytes();
    w.line("used_memory", used);
    w.line("used_memory_human", mebibytes(used));
    w.line("used_memory_rss", w.stats.process.resident_bytes);
    w.line("used_memory_rss_human", mebibytes(w.stats.process.resident_bytes));
    let peak = w.view.memory.note_used(used);
    w.line("used_memory_peak", peak);
    w.line("used_memory_peak_human", mebibytes(peak));
    w.line("used_memory_peak_perc", format!("{:.2}%", 100.0 * used as f64 / peak.max(1) as f64));
    w.line("maxmemory", limit);
    w.line("maxmemory_human", mebibytes(limit));
    w.line("maxmemory_policy", "noeviction");
    w.sum_clients("mem_clients_normal", |core| core.bytes);
    w.line("number_of_cached_scripts", w.stats.cached_scripts);
    w.line("number_of_functions", w.stats.functions);
    w.line("number_of_libraries", w.stats.libraries);
    w.line("coracle_data_memory_bytes", data);
    w.line("coracle_memory_room_bytes", w.view.memory.room_bytes(w.view.map.nodes().len()));
    w.sum_pubsub("coracle_pubsub_bytes", |core| core.bytes);
    w.sum_clients("coracle_tracking_bytes", |core| core.tracking.bytes);
    w.sum_clients("coracle_journal_bytes", |core| core.journal_bytes);
    w.sum("coracle_uncommitted_bytes", |core| core.uncommitted_bytes);
    w.sum("coracle_value_cache_bytes", |core| core.value_cache_bytes);
}

/// Serving begins after recovery, so only a restore or an import counts as loading.
fn persistence(w: &mut Writer<'_>) {
    let checkpoint_bytes: u64 = w.stats.disks.iter().map(|disk| disk.checkpoint_bytes).sum();
    w.line("loading", u8::from(w.view.map.configuration().loading.is_some()));
    w.line("async_loading", 0);
    w.line("rdb_changes_since_last_save", 0);
    w.line("rdb_bgsave_in_progress", 0);
    w.line("rdb_last_save_time", w.view.now.0 / 1000);
    w.line("rdb_last_bgsave_status", "ok");
    w.line("aof_enabled", 1);
    w.line("aof_rewrite_in_progress", 0);
    w.line("aof_last_write_status", "ok");
    w.sum("coracle_log_batches", |core| core.batches);
    w.sum("coracle_checkpoints", |core| core.checkpoints);
    w.sum("coracle_checkpoints_failed", |core| core.checkpoints_failed);
    w.line("coracle_checkpoint_bytes", checkpoint_bytes);
    w.line("maxdisk", w.view.settings.maxdisk_bytes());
    w.line("coracle_disk_used_bytes", w.stats.log_bytes() + checkpoint_bytes);
    w.line(
        "coracle_disk_free_bytes",
        w.stats.disks.iter().map(|disk| disk.free_bytes).sum::<u64>(),
    );
    // Of the fullest core, whose shards are refused first.
    let room_bytes = w.stats.disks.iter().map(|disk| disk.room_bytes).min().unwrap_or(0);
    w.line("coracle_disk_room_bytes", room_bytes);
    let space = w.stats.disks.iter().map(|disk| disk.space).max().unwrap_or_default();
    w.line("coracle_disk_space", space.name());
    w.line("coracle_log_bytes", w.stats.log_bytes());
    w.line("coracle_log_segment_bytes", w.view.config.values().wal_segment_size.0);
    w.sum("coracle_log_live_bytes", |core| core.live_bytes);
    w.sum("coracle_log_moved_bytes", |core| core.moved_bytes);
}

fn stats(w: &mut Writer<'_>) {
    w.line("total_connections_received", w.stats.clients_received);
    w.sum("total_commands_processed", |core| core.commands);
    w.line("instantaneous_ops_per_sec", w.stats.commands_per_second);
    w.sum_clients("total_net_input_bytes", |core| core.received_bytes);
    w.sum_clients("total_net_output_bytes", |core| core.sent_bytes);
    w.line("rejected_connections", w.stats.clients_rejected);
    w.sum("expired_keys", |core| core.keys_expired);
    w.line("evicted_keys", 0);
    w.line("keyspace_hits", w.stats.sum(|core| core.lookups.hits));
    w.line("keyspace_misses", w.stats.sum(|core| core.lookups.misses));
    w.sum_pubsub("pubsub_channels", |core| core.channels);
    w.sum_pubsub("pubsub_patterns", |core| core.patterns);
    w.sum_pubsub("pubsubshard_channels", |core| core.shard_channels);
    w.sum_clients("tracking_total_keys", |core| core.tracking.keys);
    w.sum_clients("tracking_total_items", |core| core.tracking.items);
    w.sum_clients("tracking_total_prefixes", |core| core.tracking.prefixes);
    w.line("total_forks", 0);
    w.line("migrate_cached_sockets", 0);
    w.line("total_error_replies", w.view.timings.errors.sum().total);
    w.line("acl_access_denied_auth", w.view.denials.count(Reason::Auth));
    w.line("acl_access_denied_cmd", w.view.denials.count(Reason::Command));
    w.line("acl_access_denied_key", w.view.denials.count(Reason::Key));
    w.line("acl_access_denied_channel", w.view.denials.count(Reason::Channel));
    w.sum_pubsub("coracle_messages_published", |core| core.published);
    w.sum_pubsub("coracle_messages_delivered", |core| core.delivered);
    w.sum_pubsub("coracle_subscribers_closed_slow", |core| core.closed_slow);
    w.sum_pubsub("coracle_subscribers_closed_lost", |core| core.closed_lost);
    w.sum_pubsub("coracle_pubsub_lagging_cores", |core| core.lagging_cores);
    w.sum("coracle_proposals", |core| core.proposals);
    w.sum("coracle_committed", |core| core.committed);
    w.sum("coracle_applied", |core| core.applied);
    w.sum("coracle_reads_served", |core| core.reads_served);
    w.sum("coracle_lease_reads", |core| core.lease_reads);
    w.sum("coracle_transactions_committed", |core| core.transactions_committed);
    w.sum("coracle_transaction_conflicts", |core| core.transaction_conflicts);
    w.sum("coracle_transactions_recovered", |core| core.transactions_recovered);
    w.sum("coracle_transactions_prepared", |core| core.transactions_prepared);
    w.sum("coracle_transactions_decided", |core| core.transactions_decided);
    w.line("coracle_large_commands", w.stats.sum(|core| core.large_commands));
    w.line("coracle_scripts_on_core", w.stats.sum(|core| core.scripts_on_core));
    w.line("coracle_scripts_declined", w.stats.sum(|core| core.scripts_declined));
    w.line("coracle_commands_delegated", w.stats.sum(|core| core.commands_delegated));
    w.line("coracle_delegations_returned", w.stats.sum(|core| core.delegations_returned));
    w.sum("coracle_forwarded", |core| core.forwarded);
    w.sum("coracle_forwards_received", |core| core.forwards_received);
    w.sum("coracle_forwards_refused", |core| core.forwards_refused);
    w.sum("coracle_forwards_resolved", |core| core.forwards_resolved);
    w.sum("coracle_moved", |core| core.moved);
    w.sum("coracle_refused_overload", |core| core.refused_overload);
    w.sum("coracle_refused_memory", |core| core.refused_memory);
    w.sum("coracle_refused_disk", |core| core.refused_disk);
    w.sum("coracle_dropped_disk", |core| core.dropped_disk);
    w.sum("coracle_uncertain", |core| core.uncertain);
    w.sum("coracle_lost_proposals", |core| core.lost_proposals);
    w.sum("coracle_ignored_messages", |core| core.ignored_messages);
    w.sum("coracle_failed_loads", |core| core.failed_loads);
    w.sum("coracle_values_read", |core| core.values_read);
    w.sum("coracle_values_scrubbed", |core| core.values_scrubbed);
    w.sum("coracle_sessions", |core| core.sessions);
    w.sum("coracle_session_bytes", |core| core.session_bytes);
    w.sum("coracle_receipt_bytes", |core| core.receipt_bytes);
    w.sum("coracle_failed_reads", |core| core.failed_reads);
    w.sum("coracle_checks", |core| core.checks);
    w.sum("coracle_divergences", |core| core.divergences);
    w.sum("coracle_groups_diverged", |core| core.diverged);
    w.sum("coracle_groups_undecided", |core| core.undecided);
    w.sum("coracle_groups_recalling", |core| core.recalling);
    w.sum("coracle_values_damaged", |core| core.values_damaged);
    w.sum("coracle_values_repaired", |core| core.values_repaired);
    w.sum("coracle_values_lent", |core| core.values_lent);
    w.sum("coracle_repairs_open", |core| core.repairs_open);
    w.sum("coracle_repairs_failed", |core| core.repairs_failed);
    w.sum("coracle_entries_fetched", |core| core.entries_fetched);
    w.sum("coracle_entries_lent", |core| core.entries_lent);
    w.sum("coracle_fetches_open", |core| core.fetches_open);
}

fn replication(w: &mut Writer<'_>) {
    let offset = w.stats.sum(|core| core.applied_offset);
    let master = master(w.state, w.view);
    w.line("role", master.map_or("master", |_| "slave"));
    if let Some(master) = master {
        w.line("master_host", &master.host);
        w.line("master_port", master.plain_port);
        w.line("master_link_status", "up");
        w.line("master_sync_in_progress", 0);
        w.line("slave_repl_offset", offset);
        w.line("slave_read_only", 0);
    }
    // With more, Redisson would wait for that many replicas after each lock.
    w.line("connected_slaves", 0);
    w.line("master_failover_state", "no-failover");
    w.line("master_replid", node_id(w.view));
    w.line("master_repl_offset", offset);
    w.sum("coracle_elections_won", |core| core.elections_won);
    w.sum("coracle_leader_changes", |core| core.leader_changes);
    w.sum("coracle_balanced", |core| core.balanced);
    w.sum("coracle_snapshots_installed", |core| core.snapshots_installed);
    w.sum("coracle_snapshot_shards_spared", |core| core.snapshot_buckets_spared);
}

fn cpu(w: &mut Writer<'_>) {
    let process = w.stats.process;
    w.line("used_cpu_sys", format_args!("{:.6}", process.system_seconds));
    w.line("used_cpu_user", format_args!("{:.6}", process.user_seconds));
}

fn command_stats(w: &mut Writer<'_>) {
    for (spec, totals) in w.view.timings.counters.used() {
        w.line(&format!("cmdstat_{}", spec.name), totals.line());
    }
}

fn error_stats(w: &mut Writer<'_>) {
    for (code, count) in w.view.timings.errors.sum().by_code {
        w.line(&format!("errorstat_{code}"), format_args!("count={count}"));
    }
}

fn latencies(w: &mut Writer<'_>) {
    for (stage, name) in Stage::NAMED {
        if let Some((p50, p99)) = w.stats.times.percentiles(stage) {
            w.line(&format!("coracle_usec_{name}"), format_args!("p50={p50},p99={p99}"));
        }
    }
}

fn histograms(w: &mut Writer<'_>) {
    w.line("histogram_bounds_usec", list(Histogram::bounds_usec()));
    for (kind, histogram) in w.view.timings.counters.histograms() {
        w.line(&format!("histogram_{kind}"), list(histogram.counts));
    }
}

/// Client libraries split a line of `INFO` at these characters.
fn percent_encoded(value: &str) -> String {
    value.replace('%', "%25").replace(':', "%3A").replace('=', "%3D")
}

fn cluster(w: &mut Writer<'_>) {
    let is_enabled = Visibility::of(w.state, w.view) >= Visibility::Nodes;
    w.line("cluster_enabled", u8::from(is_enabled));
    w.line("coracle_health", w.stats.health);
    w.line("coracle_io", w.view.backend);
    w.line("coracle_configuration", w.view.map.number());
    w.line("coracle_address_outdated", u8::from(is_address_outdated(w.view)));
    w.line("coracle_feature_level", w.view.map.level());
    w.line("coracle_newest_feature_level", FeatureLevel::NEWEST);
    w.line("coracle_upgrade", if w.view.config.holds_upgrades() { "manual" } else { "auto" });
    w.line("coracle_disk_nearly_full", u8::from(w.stats.is_disk_nearly_full));
    w.line("coracle_memory_full", u8::from(w.stats.is_memory_full));
    w.line("coracle_copies_current", u8::from(w.stats.has_lease));
    w.line("coracle_users_version", w.view.users.current().version());
    w.line("coracle_password_file", w.view.config.security.password_file().word());
    let stored = w.view.settings.stored();
    w.line("coracle_settings_version", stored.version);
    stored.values.iter().for_each(|(name, value)| w.line(&format!("coracle_stored_{name}"), value));
    for (key, value) in w.view.config.uniform_settings() {
        w.line(&format!("coracle_uniform_{key}"), percent_encoded(&value));
    }
    w.line("coracle_last_backup_time_ms", w.stats.last_backup_ms);
    w.line("coracle_shard_count", w.view.map.shard_count());
    w.line("coracle_grouping", w.view.map.grouping().name());
    w.sum("coracle_sampled_commands", |core| core.sampled_commands);
    w.sum("coracle_sampled_cross_shard", |core| core.sampled_cross_shard);
    w.line("coracle_groups", w.view.map.group_count());
    let (led, placed) = cluster_view::led_now(w.view, &w.stats);
    w.line("coracle_groups_with_leader", led);
    w.line("coracle_groups_with_preferred_leader", placed);
    w.sum("coracle_groups_hosted", |core| core.groups);
    w.sum("coracle_groups_led", |core| core.leaders);
    w.sum("coracle_groups_leaderless", |core| core.leaderless);
    w.line("coracle_stuck_shards", w.stats.stuck_groups.join(" "));
    for (number, core) in w.stats.cores.iter().enumerate() {
        // Writing to a string cannot fail.
        let _ = write!(
            w.text,
            "coracle_core{number}:groups={},led={},keys={},memory={},commands={},proposals={},\
             reads={},forwarded={},moved={},uncommitted={},open={}\r\n",
            core.groups,
            core.leaders,
            core.keys,
            core.memory_bytes,
            core.commands,
            core.proposals,
            core.reads_served,
            core.forwarded,
            core.moved,
            core.uncommitted_bytes,
            core.proposals_open + core.reads_open + core.forwards_open + core.parked,
        );
    }
    let errors = match (w.view.wall_clocks)() {
        WallClocks::Agree(errors) => BTreeMap::from_iter(errors),
        WallClocks::Unknown | WallClocks::Disagree => BTreeMap::new(),
    };
    if let Some(error) = errors.get(&w.view.me.node) {
        w.line("coracle_clock_error_ms", format_args!("{error}"));
    }
    let others = w.view.map.nodes().iter().filter(|node| node.id != w.view.me.node);
    for node in others {
        let mut cores = w.view.map.cores().filter(|core| core.node == node.id);
        let is_reachable = cores.all(w.view.is_reachable);
        let name = format!("coracle_node{}", node.id.get());
        let (host, port) = (&node.host, node.plain_port);
        let reachable = u8::from(is_reachable);
        w.line(&name, format_args!("host={host},port={port},reachable={reachable}"));
        if let Some(error) = errors.get(&node.id) {
            w.line(&format!("{name}_clock_error_ms"), format_args!("{error}"));
        }
    }
}

fn keyspace(w: &mut Writer<'_>) {
    for database in Database::every() {
        let (keys, expires) = w.stats.keys_for(w.state.via, w.view.me.core, database);
        if keys > 0 {
            let name = format!("db{}", database.get());
            w.line(&name, format_args!("keys={keys},expires={expires},avg_ttl=0"));
        }
    }
}

fn list(numbers: impl IntoIterator<Item = u64>) -> String {
    numbers.into_iter().map(|number| number.to_string()).collect::<Vec<_>>().join(",")
}

fn mebibytes(bytes: u64) -> String {
    format!("{:.2}M", bytes as f64 / (1u64 << 20) as f64)
}

#[cfg(test)]
mod tests {
    use super::super::tests::{Fixture, text};
    use super::*;
    use crate::clients::state::tests::state;

    fn info(flags: &str, sections: &[&str]) -> String {
        let fixture = Fixture::new(flags);
        let sections: Vec<&[u8]> = sections.iter().map(|name| name.as_bytes()).collect();
        let state = state(Via::Core, &fixture.config);
        text(fixture.with_leaders(&|_| None, |view| answer(&sections, &state, view)))
    }

    /// The lines that clients look for.
    #[test]
    fn clients_find_their_lines() {
        let all = info("--cores 0,0", &[]);
        for line in [
            "redis_version:7.4.0",
            "loading:0",
            "connected_clients:3",
            "role:master",
            "cluster_enabled:1",
            "tcp_port:7102",
            "db0:keys=10,expires=2,avg_ttl=0",
            "used_memory:3070",
            "coracle_data_memory_bytes:3000",
            "total_connections_received:11",
            "total_commands_processed:21",
            "instantaneous_ops_per_sec:500",
            "rejected_connections:4",
            "expired_keys:15",
            "coracle_log_bytes:1200",
            "coracle_log_live_bytes:150",
            "coracle_checkpoint_bytes:60",
            "coracle_disk_used_bytes:1260",
            "coracle_disk_free_bytes:90",
            "coracle_disk_room_bytes:10",
            "coracle_disk_space:low",
            "coracle_clock_error_ms:2",
            "coracle_node2:host=127.0.0.1,port=7011,reachable=1",
            "coracle_node2_clock_error_ms:-3000",
            "coracle_node3:host=127.0.0.1,port=7021,reachable=0",
        ] {
            assert!(all.lines().any(|l| l == line), "{line} in {all}");
        }
        assert!(all.contains("master_repl_offset:"), "lettuce reads it");
        assert!(all.contains("\r\nredis_version:"), "redis-cli looks for the line");
    }

    /// Sections come alone or together, whatever their case; unknown ones are empty.
    #[test]
    fn sections_are_selected() {
        let headers = |text: &str| {
            text.lines().filter(|l| l.starts_with('#')).map(str::to_owned).collect::<Vec<_>>()
        };
        assert_eq!(headers(&info("", &["server"])), ["# Server"]);
        assert_eq!(headers(&info("", &["KEYSPACE", "cpu"])), ["# CPU", "# Keyspace"]);
        assert_eq!(headers(&info("", &["everything"])).len(), SECTIONS.len());
        assert_eq!(info("", &["nothing"]), "");
    }
}
