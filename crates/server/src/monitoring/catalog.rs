//! The names and meanings of all metrics. Apart from the histograms, a name that ends in `_total`
//! is a counter, and any other a gauge. `tests/e2e/monitoring` keeps docs/metrics.md and the files
//! in deploy/ in step with this.

use std::collections::BTreeSet;

use coracle_control::{NodeState, Safety};
use coracle_engine::{ClusterMap, DiskSpace, FeatureLevel, WallMillis};
use coracle_raft::GroupId;
use coracle_setup::config::Config;
use coracle_setup::output::printable;

use crate::admin::ProcessUse;
use crate::histogram::Histogram;
use crate::shared::{CoreSample, Health, Sample, Shared};
use crate::write_trace::Stage;

/// The inputs of the metrics.
pub(super) struct Node<'a> {
    pub(super) sample: &'a Sample,
    pub(super) config: &'a Config,
    pub(super) map: &'a ClusterMap,
    /// See [`Shared::watched_groups`].
    pub(super) watched: &'a [(GroupId, bool)],
    /// See [`Shared::safety`].
    pub(super) safety: Option<Safety>,
    pub(super) process: ProcessUse,
    pub(super) started: WallMillis,
}

/// A metric with all its series.
#[derive(Debug)]
pub(super) struct Family<T = f64> {
    pub(super) name: &'static str,
    pub(super) help: &'static str,
    pub(super) series: Vec<Series<T>>,
}

/// One value of a metric.
#[derive(Debug)]
pub(super) struct Series<T = f64> {
    pub(super) labels: Vec<(&'static str, String)>,
    pub(super) value: T,
}

/// Reads a number of a core.
type Number = fn(&CoreSample) -> u64;

/// Name, help and source of the metrics that have one value for each core.
const OF_CORES: &[(&str, &str, Number)] = &[
    (
        "coracle_shards_unavailable",
        "Shards of the cluster that have no leader that this core reaches.",
        |c| c.service.shards_unavailable,
    ),
    ("coracle_shards_underreplicated", "Shards with fewer voters than they should have.", |c| {
        c.service.replication.shards_short
    }),
    ("coracle_slow", "1 if this core is much slower than those of the other nodes.", |c| {
        c.service.is_slow.into()
    }),
    ("coracle_replicas", "Shards with a replica here.", |c| c.stats.groups),
    ("coracle_replicas_leading", "Shards that are led here.", |c| c.stats.leaders),
    ("coracle_replicas_leaderless", "Replicas here that know no leader.", |c| c.stats.leaderless),
    (
        "coracle_replicas_rebuilding",
        "Replicas on a new or damaged disk that do not vote yet.",
        |c| c.stats.recalling,
    ),
    (
        "coracle_forked",
        "1 while this core and another node are on different sides of a fork.",
        |c| c.service.is_forked.into(),
    ),
    ("coracle_conflicts_total", "Signs that a node has lost acknowledged entries unawares.", |c| {
        c.service.conflicts
    }),
    ("coracle_replicas_diverged", "Replicas that differ from a majority of their shard.", |c| {
        c.stats.diverged
    }),
    (
        "coracle_replicas_undecided",
        "Replicas of shards whose replicas differ without a majority.",
        |c| c.stats.undecided,
    ),
    ("coracle_elections_won_total", "Times that a replica here became leader.", |c| {
        c.stats.elections_won
    }),
    ("coracle_leader_changes_total", "Times that a replica here saw its leader change.", |c| {
        c.stats.leader_changes
    }),
    ("coracle_entries_committed_total", "Log entries that replicas here saw committed.", |c| {
        c.stats.committed
    }),
    ("coracle_entries_applied_total", "Log entries that replicas here applied.", |c| {
        c.stats.applied
    }),
    ("coracle_snapshots_installed_total", "Snapshots received from leaders.", |c| {
        c.stats.snapshots_installed
    }),
    ("coracle_commands_total", "Commands of clients on keys.", |c| c.stats.commands),
    ("coracle_writes_total", "Writes that a leader here appended to its log.", |c| {
        c.stats.proposals
    }),
    ("coracle_reads_total", "Reads answered here.", |c| c.stats.reads_served),
    ("coracle_keyspace_hits_total", "Keys that reads here have found.", |c| c.stats.lookups.hits),
    ("coracle_keyspace_misses_total", "Keys that reads here have not found.", |c| {
        c.stats.lookups.misses
    }),
    ("coracle_commands_forwarded_total", "Commands sent on to another core or node.", |c| {
        c.stats.forwarded
    }),
    ("coracle_commands_redirected_total", "Commands answered with MOVED.", |c| c.stats.moved),
    ("coracle_commands_uncertain_total", "Commands whose answer left the outcome open.", |c| {
        c.stats.uncertain
    }),
    ("coracle_uncommitted_bytes", "Bytes of writes whose outcome is open.", |c| {
        c.stats.uncommitted_bytes
    }),
    (
        "coracle_transactions_committed_total",
        "Scripts and commands on several buckets that were coordinated here and wrote.",
        |c| c.stats.transactions_committed,
    ),
    (
        "coracle_transaction_conflicts_total",
        "Attempts at those that met a lock or a changed key.",
        |c| c.stats.transaction_conflicts,
    ),
    (
        "coracle_transactions_recovered_total",
        "Times that a leader here went to end a transaction for its coordinator.",
        |c| c.stats.transactions_recovered,
    ),
    (
        "coracle_transactions_prepared",
        "Transactions that have locked keys here, once for each bucket.",
        |c| c.stats.transactions_prepared,
    ),
    ("coracle_large_commands_total", "Large commands that were executed here.", |c| {
        c.stats.large_commands
    }),
    ("coracle_scripts_on_core_total", "Runs of scripts on the thread of this core.", |c| {
        c.stats.scripts_on_core
    }),
    (
        "coracle_scripts_declined_total",
        "Scripts that this core has left to a script thread, or to the node of their client.",
        |c| c.stats.scripts_declined,
    ),
    (
        "coracle_commands_delegated_total",
        "Scripts and other commands that the leader of their shard has executed for this core.",
        |c| c.stats.commands_delegated,
    ),
    (
        "coracle_delegations_returned_total",
        "Times that such a leader has returned all commands, to be executed here.",
        |c| c.stats.delegations_returned,
    ),
    ("coracle_holds", "Delivered jobs that wait for the next pop of their worker.", |c| {
        c.stats.redelivery.holds
    }),
    ("coracle_elements_held_total", "Jobs that have had such a hold.", |c| c.stats.redelivery.held),
    ("coracle_elements_requeued_total", "Held elements that went back to their queues.", |c| {
        c.stats.redelivery.requeued
    }),
    ("coracle_elements_dead_total", "Held elements that went to the dead jobs.", |c| {
        c.stats.redelivery.dead
    }),
    ("coracle_clients", "Open client connections.", |c| c.connections),
    ("coracle_clients_tls", "Open client connections with TLS.", |c| c.clients.encrypted),
    (
        "coracle_clients_evicted_total",
        "Connections closed because clients used too much memory.",
        |c| c.clients.evicted,
    ),
    ("coracle_subscribers", "Connections with subscriptions.", |c| c.clients.pubsub.subscribers),
    (
        "coracle_messages_published_total",
        "Messages that clients and scripts have published here.",
        |c| c.clients.pubsub.published,
    ),
    ("coracle_messages_delivered_total", "Messages queued for subscribers, once for each.", |c| {
        c.clients.pubsub.delivered
    }),
    (
        "coracle_subscribers_closed_slow_total",
        "Subscribers closed because they read too slowly.",
        |c| c.clients.pubsub.closed_slow,
    ),
    (
        "coracle_subscribers_closed_lost_total",
        "Subscribers closed because they may have missed a message.",
        |c| c.clients.pubsub.closed_lost,
    ),
    ("coracle_pubsub_lagging_cores", "Cores that publishers on this one do not wait for.", |c| {
        c.clients.pubsub.lagging_cores
    }),
    (
        "coracle_pubsub_memory_bytes",
        "Memory for subscriptions, and for undelivered and unacknowledged messages.",
        |c| c.clients.pubsub.bytes,
    ),
    ("coracle_client_received_bytes_total", "Bytes received from clients.", |c| {
        c.clients.received_bytes
    }),
    ("coracle_client_sent_bytes_total", "Bytes sent to clients.", |c| c.clients.sent_bytes),
    ("coracle_client_memory_bytes", "Memory for commands and replies that are under way.", |c| {
        c.clients.bytes
    }),
    ("coracle_blocked_clients", "Clients that wait in a blocking command.", |c| {
        c.stats.blocked_clients
    }),
    ("coracle_keys", "Keys of all replicas here.", |c| c.stats.keys),
    (
        "coracle_keys_led",
        "Keys of the shards led here. The sum over all nodes counts each key once.",
        |c| c.stats.keys_led,
    ),
    ("coracle_keys_expiring", "Keys of all replicas here that have a time to live.", |c| {
        c.stats.keys_with_expiry
    }),
    (
        "coracle_sessions",
        "Sessions here. A client counts once in each bucket that it wrote to.",
        |c| c.stats.sessions,
    ),
    (
        "coracle_data_memory_bytes",
        "Memory for keys, short values, their index and the value cache.",
        |c| c.stats.memory_bytes,
    ),
    (
        "coracle_data_memory_limit_bytes",
        "The data memory of the core, plus an equal part of what the node has free for data.",
        |c| c.stats.memory_budget_bytes,
    ),
    ("coracle_value_cache_bytes", "Memory for values that were read from the log.", |c| {
        c.stats.value_cache_bytes
    }),
    ("coracle_disk_nearly_full", "1 if the disk will soon refuse new data, or does.", |c| {
        c.service.is_disk_nearly_full.into()
    }),
    ("coracle_log_bytes", "Size of the log files.", |c| c.disk.log_bytes),
    ("coracle_log_live_bytes", "Bytes of the log that hold values in use.", |c| c.stats.live_bytes),
    ("coracle_log_moved_bytes_total", "Bytes of values moved out of old segments.", |c| {
        c.stats.moved_bytes
    }),
    ("coracle_log_batches_total", "Batches written to the log.", |c| c.stats.batches),
    ("coracle_checkpoint_bytes", "Size of the newest checkpoint.", |c| c.disk.checkpoint_bytes),
    ("coracle_checkpoints_total", "Checkpoints written.", |c| c.stats.checkpoints),
    ("coracle_checkpoints_failed_total", "Checkpoints given up.", |c| c.stats.checkpoints_failed),
    ("coracle_values_read_total", "Values read from the disk.", |c| c.stats.values_read),
    ("coracle_values_scrubbed_total", "Values read from the disk only to check them.", |c| {
        c.stats.values_scrubbed
    }),
    ("coracle_values_damaged_total", "Values found damaged.", |c| c.stats.values_damaged),
    ("coracle_values_repaired_total", "Damaged values that another replica supplied.", |c| {
        c.stats.values_repaired
    }),
    (
        "coracle_value_repairs_failed_total",
        "Times that no other replica could supply a value.",
        |c| c.stats.repairs_failed,
    ),
    (
        "coracle_entries_fetched_total",
        "Unreadable log entries that another replica supplied.",
        |c| c.stats.entries_fetched,
    ),
    (
        "coracle_entry_loads_failed_total",
        "Times that log entries could neither be read nor fetched.",
        |c| c.stats.failed_loads,
    ),
    (
        "coracle_replica_checks_total",
        "Times that a replica here reported a digest of its data.",
        |c| c.stats.checks,
    ),
];

/// Why commands are refused.
const REFUSALS: &[(&str, Number)] = &[
    ("overload", |c| c.stats.refused_overload),
    ("memory", |c| c.stats.refused_memory),
    ("disk", |c| c.stats.refused_disk),
];

/// What commands wait for.
const WAITS: &[(&str, Number)] = &[
    ("write", |c| c.stats.proposals_open),
    ("read", |c| c.stats.reads_open),
    ("forward", |c| c.stats.forwards_open),
    ("leader", |c| c.stats.parked),
];

/// The stages of a write that have a histogram.
const STAGES: [(&str, Stage); 6] = [
    ("batch", Stage::Batch),
    ("disk", Stage::Disk),
    ("replicas", Stage::Replicas),
    ("apply", Stage::Apply),
    ("reply", Stage::Reply),
    ("log_write", Stage::LogWrite),
];

/// All histograms. They have no label `core`, because each has over twenty series.
pub(super) fn histograms(shared: &Shared) -> Vec<Family<Histogram>> {
    let series =
        |label, name: &str, value| Series { labels: vec![(label, name.to_owned())], value };
    let (kinds, times) = (shared.timings.counters.histograms(), shared.times());
    let stages = STAGES.map(|(name, stage)| series("stage", name, times.histogram(stage)));
    vec![
        Family {
            name: "coracle_command_duration_seconds",
            help: "Time from accepting a command until its reply is ready.",
            series: kinds.map(|(kind, histogram)| series("kind", kind, histogram)).collect(),
        },
        Family {
            name: "coracle_write_stage_duration_seconds",
            help: "Time of sampled writes in each stage, and of all writes of the log.",
            series: stages.into(),
        },
    ]
}

/// All counters and gauges. A value that is not known yet has no series.
pub(super) fn families(node: &Node<'_>) -> Vec<Family> {
    let mut families = of_node(node);
    families.extend(of_cluster(node));
    families.extend(of_safety(node));
    families.extend(of_cores(node.sample));
    families
}

fn of_node(&Node { sample, config, process, started, .. }: &Node<'_>) -> Vec<Family> {
    let labels = vec![
        ("cluster", printable(config.cluster.as_bytes()).into_owned()),
        ("node", config.id.get().to_string()),
        ("version", env!("CARGO_PKG_VERSION").to_owned()),
    ];
    let data_bytes: u64 = sample.cores.iter().flatten().map(|core| core.stats.memory_bytes).sum();
    let whole = |name, help, value: u64| single(name, help, Some(value as f64));
    vec![
        Family {
            name: "coracle_node_info",
            help: "Always 1. The labels identify the node.",
            series: vec![Series { labels, value: 1.0 }],
        },
        whole(
            "coracle_healthy",
            "1 if /health answers 200, otherwise 0.",
            u64::from(Health::of(sample) == Health::Ok),
        ),
        whole(
            "coracle_damaged_at_start",
            "1 if the node found damage in its logs or checkpoints when it started, otherwise 0.",
            sample.was_damaged.into(),
        ),
        whole(
            "coracle_memory_used_bytes",
            "Memory that counts against maxmemory.",
            data_bytes + sample.overhead_bytes,
        ),
        whole("coracle_memory_limit_bytes", "The setting maxmemory.", sample.maxmemory_bytes),
        whole(
            "coracle_clients_limit",
            "The setting maxclients, or less for lack of open files.",
            sample.maxclients as u64,
        ),
        whole("coracle_clients_accepted_total", "Connections accepted.", sample.clients_received),
        whole(
            "coracle_clients_rejected_total",
            "Connections refused because of maxclients.",
            sample.clients_rejected,
        ),
        whole(
            "coracle_messages_dropped_total",
            "Lines that the node could not log because stderr was too slow.",
            sample.dropped_log_lines,
        ),
        whole("process_resident_memory_bytes", "Resident memory.", process.resident_bytes),
        single(
            "process_cpu_seconds_total",
            "CPU time in user space and in the kernel.",
            Some(process.user_seconds + process.system_seconds),
        ),
        single(
            "process_start_time_seconds",
            "When the node started, as Unix time.",
            Some(started.0 as f64 / 1000.0),
        ),
    ]
}

fn of_cluster(&Node { sample, map, config, watched, .. }: &Node<'_>) -> Vec<Family> {
    let peers = sample.peers.iter().map(|&(peer, is_reached)| Series {
        labels: vec![("peer", peer.get().to_string())],
        value: f64::from(is_reached),
    });
    let name = |id: GroupId| {
        if id == map.controller() { "controller".to_owned() } else { id.get().to_string() }
    };
    let stuck = watched.iter().map(|&(id, is_stuck)| Series {
        labels: vec![("shard", name(id))],
        value: f64::from(is_stuck),
    });
    vec![
        single("coracle_shards", "Shards of the cluster.", Some(map.group_count().into())),
        Family {
            name: "coracle_shard_stuck",
            help: "1 if this node finds that a shard makes no progress.",
            series: stuck.collect(),
        },
        single(
            "coracle_configuration",
            "Number of the newest configuration that this node has saved.",
            Some(map.number() as f64),
        ),
        single(
            "coracle_last_backup_time_seconds",
            "The moment that the last backup holds, as Unix time. 0 if none is known.",
            Some(sample.last_backup_ms as f64 / 1000.0),
        ),
        single(
            "coracle_backups_held",
            "Backups that are held because keys were lost. 0 without a replica of the controller.",
            Some(sample.held_backups as f64),
        ),
        single(
            "coracle_tls_certificate_expiry_time_seconds",
            "When the node's certificate or one above it expires, as Unix time. 0 without TLS.",
            Some(config.security.current().expiry.unwrap_or(0) as f64),
        ),
        single(
            "coracle_tls_certificate_renewal_time_seconds",
            "When one of them has 14 days left, and at most a sixth of its lifetime.",
            Some(config.security.current().renewal_deadline.unwrap_or(0) as f64),
        ),
        single(
            "coracle_tls_handshakes_total",
            "Handshakes of TLS with clients and nodes that have succeeded.",
            Some(sample.tls.handshakes as f64),
        ),
        single(
            "coracle_tls_handshakes_failed_total",
            "Those that have failed, and connections refused for their plain text.",
            Some(sample.tls.failed_handshakes as f64),
        ),
        single(
            "coracle_security_reload_failed",
            "1 if changed certificates, secrets or TLS settings cannot be used, otherwise 0.",
            Some(f64::from(config.security.has_failed())),
        ),
        single(
            "coracle_peer_links_outdated",
            "Links to other nodes that still use the certificate or secret before a reload.",
            Some(sample.tls.outdated_links as f64),
        ),
        Family {
            name: "coracle_peer_reachable",
            help: "1 if this node and the other one reach each other, otherwise 0.",
            series: peers.collect(),
        },
        single(
            "coracle_clocks_agree",
            "1 if a majority of the clocks agrees, otherwise 0. Absent while most are unknown.",
            sample.clocks_agree.map(f64::from),
        ),
        single(
            "coracle_clock_error_seconds",
            "How far the clock is ahead of the majority. Absent while no majority agrees.",
            sample.clock_error_ms.map(|error_ms| error_ms as f64 / 1000.0),
        ),
    ]
}

fn of_safety(Node { map, safety, .. }: &Node<'_>) -> Vec<Family> {
    let active = map.configuration().nodes.values().filter(|it| it.state == NodeState::Active);
    let zones = BTreeSet::from_iter(active.filter_map(|node| node.zone.as_ref()));
    let zone = |name: &String| Series {
        labels: vec![("zone", printable(name.as_bytes()).into_owned())],
        value: f64::from(safety.as_ref().is_some_and(|it| it.fatal_zones.contains(name))),
    };
    let may_fail = safety.as_ref().map(|it| it.nodes_may_fail).filter(|&it| it < usize::MAX);
    let level = |level: FeatureLevel| Some(f64::from(level.get()));
    vec![
        single(
            "coracle_nodes_may_fail",
            "How many more nodes may fail before a shard that is led here stops.",
            may_fail.map(|count| count as f64),
        ),
        Family {
            name: "coracle_zone_fatal",
            help: "1 if a group that is led here would stop without this zone, otherwise 0.",
            series: zones.into_iter().map(zone).collect(),
        },
        single("coracle_feature_level", "The feature level of the cluster.", level(map.level())),
        single(
            "coracle_newest_feature_level",
            "The feature level of this node's version.",
            level(FeatureLevel::NEWEST),
        ),
    ]
}

fn of_cores(sample: &Sample) -> Vec<Family> {
    let each = |name, help, value: &dyn Fn(&CoreSample) -> Option<f64>| Family {
        name,
        help,
        series: per_core(sample, value),
    };
    let split = |name, help, label, parts: &[(&str, Number)]| {
        let mut series = Vec::new();
        for &(part, number) in parts {
            for mut one in per_core(sample, &|core| Some(number(core) as f64)) {
                one.labels.push((label, part.to_owned()));
                series.push(one);
            }
        }
        Family { name, help, series }
    };
    let plain = OF_CORES
        .iter()
        .map(|&(name, help, number)| each(name, help, &|core| Some(number(core) as f64)));
    let others = [
        split(
            "coracle_commands_refused_total",
            "Commands refused because of overload, memory or disk.",
            "reason",
            REFUSALS,
        ),
        split(
            "coracle_commands_waiting",
            "Commands that wait: as a write, as a read, after a forward, or for a leader.",
            "kind",
            WAITS,
        ),
        each("coracle_disk_free_bytes", "Disk space that the core may still take.", &|core| {
            // The first measurement runs in the background.
            let is_measured = core.disk.free_bytes > 0 || core.disk.space != DiskSpace::Ample;
            is_measured.then_some(core.disk.free_bytes as f64)
        }),
        each(
            "coracle_disk_pressure",
            "0: enough space. 1: new data is refused. 2: all but deletes. 3: replication stops.",
            &|core| DiskSpace::ALL.iter().position(|&it| it == core.disk.space).map(|at| at as f64),
        ),
        each(
            "coracle_core_tick_age_seconds",
            "Time since the core published its numbers. More than a tick means that it is late.",
            &|core| Some(core.age.as_secs_f64()),
        ),
    ];
    plain.chain(others).collect()
}

fn single(name: &'static str, help: &'static str, value: Option<f64>) -> Family {
    let series = value.map(|value| Series { labels: Vec::new(), value });
    Family { name, help, series: series.into_iter().collect() }
}

fn per_core(sample: &Sample, value: &dyn Fn(&CoreSample) -> Option<f64>) -> Vec<Series> {
    let series = sample.cores.iter().enumerate().filter_map(|(number, core)| {
        Some(Series { value: value(core.as_ref()?)?, labels: vec![("core", number.to_string())] })
    });
    series.collect()
}
