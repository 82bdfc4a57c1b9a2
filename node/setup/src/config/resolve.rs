//! Merges flags, environment, file and defaults into one configuration.

use std::ffi::OsString;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use coracle_control::Role;
use coracle_engine::NodeInfo;
use coracle_raft::NodeId;

use super::file::{File, FileNode, FollowerReads, Order};
use super::listed::{BUCKETS_DEFAULT, Listed, shards_default};
use super::own::{Address, Own, admin_port_of, maxmemory_of, script_threads_of};
use super::security::SecuritySource;
use super::sources::{Resolver, word};
use super::{
    ByteSize, CheckpointConfig, Config, Flags, RaftConfig, ScriptConfig, WalConfig, addresses,
};
use crate::data_dir::Hex;
use crate::fatal::Fatal;
use crate::logging::LogFormat;
use crate::password::Password;
use crate::security::LiveSecurity;

pub(super) fn resolve(
    flags: Flags,
    file: File,
    from_environment: &dyn Fn(&str) -> bool,
    environment: &dyn Fn(&str) -> Option<OsString>,
) -> Result<Config, Fatal> {
    let mut r = Resolver { from_environment, settings: Vec::new(), warnings: Vec::new() };
    let text = |value: &String| format!("{value:?}");
    let size = |value: &ByteSize| format!("\"{value}\"");
    let Own { id, cluster, data_dir, cpus, stored, has_table } =
        Own::resolve(&mut r, &flags, &file)?;
    let cores = u16::try_from(cpus.len()).unwrap_or(u16::MAX);
    r.warn_of_shards(flags.shards.is_some(), file.shards.is_some());
    let names = [
        ("bucket_count", flags.bucket_count, file.bucket_count),
        ("shards", flags.shards, file.shards),
    ];
    let (buckets_set, buckets) =
        r.count(names, stored.as_ref().map(|it| it.shards), BUCKETS_DEFAULT)?;
    let names = [
        ("shard_count", flags.shard_count, file.shard_count),
        ("groups", flags.groups, file.groups),
    ];
    let (shards_set, shards) =
        r.count(names, stored.as_ref().map(|it| it.groups), shards_default(cores, buckets))?;
    let loopback = Some(vec![IpAddr::V4(Ipv4Addr::LOCALHOST)]);
    let show_bind =
        |v: &Vec<IpAddr>| format!("{:?}", v.iter().map(IpAddr::to_string).collect::<Vec<_>>());
    let bind = r.pick("bind", "bind", flags.bind, file.bind, loopback, show_bind)?;
    let address = |host, port, core_port, peer_port| Address { host, port, core_port, peer_port };
    let digits = |port: Option<u16>| port.map(|port| port.to_string());
    let address = [
        address(flags.host, flags.port, flags.core_port, flags.peer_port),
        address(file.host, digits(file.port), digits(file.core_port), digits(file.peer_port)),
    ];
    let entry = if has_table {
        Address::warn_if_set(&mut r, address);
        None
    } else {
        Some(Address::resolve(&mut r, address, id, &bind)?)
    };
    let (key, flag) = ("admin_port", flags.admin_port);
    let default = Some(entry.as_ref().map_or(0, |entry| admin_port_of(entry.port)));
    let admin_port = r.pick(key, key, flag, file.admin_port, default, u16::to_string)?;
    let (key, flag) = ("console", flags.console);
    let has_console = r.pick(key, key, flag, file.console, Some(true), bool::to_string)?;
    let secret = environment("CORACLE_REQUIREPASS");
    let login = r.password(flags.requirepass_file, file.requirepass_file, secret)?;
    let password = login.as_ref().map(|login| Password::new(&login.0));
    let source = SecuritySource::new(flags.config, flags.peer_secret_file, flags.tls);
    let settings = source.resolve(&mut r, file.peer_secret_file, file.tls)?;
    let security =
        LiveSecurity::load(Box::new(source), settings, password.clone(), &mut r.warnings)?;
    let allow_insecure = r.pick(
        "allow_insecure",
        "allow_insecure",
        flags.allow_insecure,
        file.allow_insecure,
        Some(false),
        bool::to_string,
    )?;
    let (key, flag) = ("allow_founding", flags.allow_founding);
    let allow_founding =
        r.pick(key, key, flag, file.allow_founding, Some(true), bool::to_string)?;
    let maxclients = r.pick(
        "maxclients",
        "maxclients",
        flags.maxclients,
        file.maxclients,
        Some(10_000),
        u32::to_string,
    )?;
    let timeout =
        r.pick("timeout", "timeout", flags.timeout, file.timeout, Some(0), u32::to_string)?;
    let slowlog_slower_than_us = r.pick(
        "slowlog_log_slower_than",
        "slowlog_log_slower_than",
        flags.slowlog_log_slower_than,
        file.slowlog_log_slower_than,
        Some(10_000),
        i64::to_string,
    )?;
    let slowlog_max_len = r.pick(
        "slowlog_max_len",
        "slowlog_max_len",
        flags.slowlog_max_len,
        file.slowlog_max_len,
        Some(128),
        u32::to_string,
    )?;
    let (key, flag) = ("script_time_ms", flags.script_time_ms);
    let time_ms = r.pick(key, key, flag, file.script_time_ms, Some(1000), u32::to_string)?;
    let (key, flag) = ("script_memory", flags.script_memory);
    let memory = r.pick(key, key, flag, file.script_memory, Some(ByteSize(64 << 20)), size)?;
    let (key, flag) = ("script_cache", flags.script_cache);
    let cache = r.pick(key, key, flag, file.script_cache, Some(ByteSize(16 << 20)), size)?;
    let (key, flag) = ("script_threads", flags.script_threads);
    let threads = Some(script_threads_of(cpus.len()));
    let threads = r.pick(key, key, flag, file.script_threads, threads, u32::to_string)?;
    let scripts = ScriptConfig { time_ms, memory_bytes: memory.0, cache_bytes: cache.0, threads };
    let (cache, prefault) =
        (flags.value_cache.or(file.value_cache), flags.prefault.or(file.prefault));
    let budget = Some(maxmemory_of(cpus.len(), cache, prefault));
    // In Redis 0 is the default too.
    let is_limit = |size: &ByteSize| size.0 > 0;
    let in_file = file.maxmemory.filter(|it| is_limit(it) && flags.maxmemory.is_none());
    let flag = flags.maxmemory.filter(is_limit);
    let memory = r.pick("maxmemory", "maxmemory", flag, in_file, budget, size)?;
    let cache = Some(ByteSize(memory.0 / 4));
    let flag = flags.value_cache;
    let cache = r.pick("value_cache", "value_cache", flag, file.value_cache, cache, size)?;
    let none = Some(ByteSize(0));
    let prefault = r.pick("prefault", "prefault", flags.prefault, file.prefault, none, size)?;
    let maxdisk = r.pick("maxdisk", "maxdisk", flags.maxdisk, file.maxdisk, none, size)?;
    let log = r.pick("log", "log", flags.log, file.log, Some("info".to_owned()), text)?;
    let log_format = r.pick(
        "log_format",
        "log_format",
        flags.log_format,
        file.log_format,
        Some(LogFormat::Text),
        word,
    )?;
    let segment_bytes = r
        .pick(
            "wal.segment_size",
            "wal_segment_size",
            flags.wal_segment_size,
            file.wal.segment_size,
            Some(ByteSize(64 << 20)),
            size,
        )?
        .0;
    let wal = WalConfig {
        segment_bytes,
        direct_io: r.pick(
            "wal.direct_io",
            "wal_direct_io",
            flags.wal_direct_io,
            file.wal.direct_io,
            Some(true),
            bool::to_string,
        )?,
        bytes_min: r
            .pick(
                "wal.min_size",
                "wal_min_size",
                flags.wal_min_size,
                file.wal.min_size,
                Some(ByteSize(0)),
                size,
            )?
            .0,
        bytes_max: r
            .pick(
                "wal.max_size",
                "wal_max_size",
                flags.wal_max_size,
                file.wal.max_size,
                Some(ByteSize(16u64.saturating_mul(segment_bytes))),
                size,
            )?
            .0,
        scrub_seconds: r.pick(
            "wal.scrub_interval",
            "wal_scrub_interval",
            flags.wal_scrub_interval,
            file.wal.scrub_interval,
            Some(7 * 86_400),
            u32::to_string,
        )?,
    };
    let checkpoint = CheckpointConfig {
        bytes: r
            .pick(
                "checkpoint.bytes",
                "checkpoint_bytes",
                flags.checkpoint_bytes,
                file.checkpoint.bytes,
                Some(ByteSize(128 << 20)),
                size,
            )?
            .0,
        period: Duration::from_secs(u64::from(r.pick(
            "checkpoint.period",
            "checkpoint_period",
            flags.checkpoint_period,
            file.checkpoint.period,
            Some(300),
            u32::to_string,
        )?)),
    };
    let raft = RaftConfig {
        tick_ms: r.pick(
            "raft.tick_ms",
            "raft_tick_ms",
            flags.raft_tick_ms,
            file.raft.tick_ms,
            Some(25),
            u32::to_string,
        )?,
        election_ticks: r.pick(
            "raft.election_ticks",
            "raft_election_ticks",
            flags.raft_election_ticks,
            file.raft.election_ticks,
            Some(20),
            u32::to_string,
        )?,
        heartbeat_ticks: r.pick(
            "raft.heartbeat_ticks",
            "raft_heartbeat_ticks",
            flags.raft_heartbeat_ticks,
            file.raft.heartbeat_ticks,
            Some(4),
            u32::to_string,
        )?,
        check_seconds: r.pick(
            "raft.check_interval",
            "raft_check_interval",
            flags.raft_check_interval,
            file.raft.check_interval,
            Some(60),
            u32::to_string,
        )?,
        has_leases: r.pick(
            "raft.lease_reads",
            "raft_lease_reads",
            flags.raft_lease_reads,
            file.raft.lease_reads,
            Some(false),
            bool::to_string,
        )?,
    };
    let leaders = r.pick(
        "raft.leaders",
        "raft_leaders",
        flags.raft_leaders,
        file.raft.leaders,
        Some(Vec::new()),
        |nodes| format!("{nodes:?}"),
    )?;
    let replaces_disk = r.pick(
        "replaces_disk",
        "replaces_disk",
        flags.replaces_disk,
        file.replaces_disk,
        Some(Vec::new()),
        |disks| disks.iter().map(Hex::to_string).collect::<Vec<_>>().join(","),
    )?;
    let node_flags = flags.nodes.map(|nodes| nodes.into_iter().map(|node| node.0).collect());
    let nodes = match entry {
        Some(entry) => vec![entry],
        None => r.pick("nodes", "nodes", node_flags, file.nodes, None, |it| show_nodes(it))?,
    };
    let join = r.pick("join", "join", flags.join, file.join, Some(vec![]), |v| format!("{v:?}"))?;
    let join = join.iter().map(|text| addresses::endpoint(text, has_table));
    let join = join.collect::<Result<Vec<_>, _>>()?;
    let own = nodes.iter().find(|node| node.id == id).cloned().unwrap_or_default();
    let role = r.pick("role", "role", flags.role, file.role.or(own.role), Some(Role::All), word)?;
    let zone = file.zone.or(own.zone);
    let zone = r.pick("zone", "zone", flags.zone, zone, Some(String::new()), text)?;
    let is_partial = !join.is_empty() || stored.is_some_and(|stored| stored.has_configuration);
    if !is_partial && role != own.role.unwrap_or_default() {
        return Err(Fatal::usage(
            format!("`role` is {}, but not in this node's entry of the list of nodes", word(&role)),
            "the nodes of a first start must all know each other's roles",
            "set `role` in the [[nodes]] tables (--node ID=HOST:PORTS/ROLE) on every node, or set \
             `join` if the cluster runs already",
        ));
    }
    let role_of = |node: &FileNode| {
        let zone = node.zone.as_deref().and_then(zone_name);
        (NodeId::new(node.id), node.role.unwrap_or_default(), zone)
    };
    let listed = Listed {
        roles: nodes.iter().map(role_of).collect(),
        nodes: nodes.into_iter().map(node_info).collect::<Result<_, _>>()?,
        leaders: leaders.into_iter().map(NodeId::new).collect(),
        is_partial,
        has_table,
        cores,
        buckets: buckets_set,
        shards: shards_set,
    };
    let (key, flag) = ("advertise_replicas", flags.advertise_replicas);
    let advertise_replicas =
        r.pick(key, key, flag, file.advertise_replicas, Some(false), bool::to_string)?;
    // ioredis reads from listed replicas without READONLY if they are masters of other slots.
    let default = if advertise_replicas { FollowerReads::Always } else { FollowerReads::Readonly };
    let (key, default) = ("follower_reads", Some(default));
    let follower_reads =
        r.pick(key, key, flags.follower_reads, file.follower_reads, default, word)?;
    let (key, default) = ("pipeline_order", Some(Order::Connection));
    let pipeline_order =
        r.pick(key, key, flags.pipeline_order, file.pipeline_order, default, word)?;
    let mut config = Config {
        id: NodeId::new(id),
        cluster,
        data_dir,
        map: listed.first_map(buckets, shards)?,
        listed,
        join,
        role,
        zone: zone_name(&zone),
        advertise_replicas,
        follower_reads,
        pipeline_order,
        cores: cpus,
        bind,
        admin_port: (admin_port != 0).then_some(admin_port),
        has_console,
        password,
        security,
        login,
        allow_insecure,
        allow_founding,
        maxclients,
        timeout_seconds: timeout,
        slowlog_slower_than_us,
        slowlog_max_len,
        scripts,
        maxmemory_bytes: memory.0,
        value_cache_bytes: cache.0,
        prefault_bytes: prefault.0,
        replaces_disk: replaces_disk.into_iter().map(|Hex(disk)| disk).collect(),
        maxdisk_bytes: maxdisk.0,
        log,
        log_format,
        wal,
        checkpoint,
        raft,
        settings: r.settings,
        warnings: r.warnings,
    };
    config.validate()?;
    config.warnings.extend(addresses::warnings(&config));
    Ok(config)
}

fn node_info(node: FileNode) -> Result<NodeInfo, Fatal> {
    if node.id == 0 {
        return Err(Fatal::usage(
            "a node has the number 0",
            "0 means \"no node\"",
            "count nodes from 1",
        ));
    }
    let host = addresses::host(&node)?;
    let FileNode { id, port: plain_port, core_port, peer_port, .. } = node;
    Ok(NodeInfo { id: NodeId::new(id), host, plain_port, core_port, peer_port })
}

fn zone_name(text: &str) -> Option<String> {
    Some(text.trim().to_owned()).filter(|name| !name.is_empty())
}

fn show_nodes(nodes: &[FileNode]) -> String {
    let one = |n: &FileNode| {
        let host = addresses::bare(&n.host);
        let role = n.role.or(n.zone.as_ref().map(|_| Role::All));
        let role = role.map(|role| format!("/{role:?}").to_lowercase()).unwrap_or_default();
        let zone = n.zone.as_ref().map(|zone| format!("/{zone}")).unwrap_or_default();
        format!("{}={host}:{}/{}/{}{role}{zone}", n.id, n.port, n.core_port, n.peer_port)
    };
    format!("{:?}", nodes.iter().map(one).collect::<Vec<_>>())
}
