//! The state of a cluster as text or JSON.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant, UNIX_EPOCH};

use coracle_control::{Configuration, FeatureLevel, Grouping, Loading, NodeState, Resources};
use coracle_dial::endpoint;
use coracle_engine::{ClusterMap, Database};
use serde::Serialize;

use super::cluster_report::{ClusterReport, Condition, Shard};
use super::outlook::Outlook;
use super::password_file;
use super::rates::{Rates, Speed};
use super::redundancy::{self, Replicas};
use super::upgrade::Upgrade;
use super::zones::Zones;
use crate::text::{counted, duration, line, named, ranges, size, table, wide_table, word};

/// The status of a cluster. Its fields are those of the JSON output.
#[derive(Serialize)]
pub(crate) struct Status {
    pub(super) config: u64,
    /// The controller has said that there is no newer configuration.
    confirmed: bool,
    /// The configuration has taken full effect.
    pub(super) settled: bool,
    /// The controller counts too: whoever waits for 0 is about to stop the old nodes.
    moving: usize,
    pub(super) unhealthy: usize,
    #[serde(flatten)]
    replicas: Replicas,
    /// How many more nodes may fail, whichever they are, before a shard stops. The controller has
    /// its own figure.
    may_fail: usize,
    #[serde(flatten)]
    zones: Zones,
    #[serde(flatten)]
    outlook: Outlook,
    feature_level: FeatureLevel,
    grouping: Grouping,
    /// The shards that the cluster has, or will have after its split.
    shard_count: u32,
    /// The groups are whole, so each node has all keys, and these have little room for more.
    #[serde(skip)]
    nearly_full: Vec<u32>,
    upgrade: Option<Upgrade>,
    pub(super) remaining_bytes: u64,
    #[serde(flatten)]
    speed: Speed,
    loading: Option<Loading>,
    last_backup_ms: Option<u64>,
    nodes: BTreeMap<u32, NodeStatus>,
    broken_links: BTreeSet<[u32; 2]>,
    /// The colocated databases whose keys are in several shards.
    split_databases: Vec<u32>,
    /// By node, the cores that are to hold no shard.
    empty_cores: BTreeMap<u32, Vec<u32>>,
    /// Some of their nodes have two shards on another core.
    #[serde(skip)]
    may_balance: bool,
    /// By key and value, the nodes that differ in a setting that must be equal.
    unequal_settings: BTreeMap<String, BTreeMap<String, Vec<u32>>>,
    shards: Vec<ShardStatus>,
    controller: ShardStatus,
}

#[derive(Serialize)]
struct NodeStatus {
    address: String,
    up: bool,
    /// Other nodes reach it, but this machine does not.
    out_of_reach: bool,
    /// Why it counts as down.
    error: Option<String>,
    #[serde(flatten)]
    condition: Condition,
    state: NodeState,
    zone: Option<String>,
    config: Option<u64>,
    cores: u16,
    version: Option<String>,
    replicas: usize,
    /// The keys in its replicas.
    keys: Option<u64>,
    /// The size of those keys and their values.
    bytes: Option<u64>,
    leads: Vec<u32>,
    #[serde(flatten)]
    resources: Resources,
}

#[derive(Serialize)]
struct ShardStatus {
    #[serde(flatten)]
    facts: Shard,
    #[serde(flatten)]
    speed: Speed,
}

impl Status {
    pub(crate) fn of(cluster: &ClusterReport, rates: &mut Rates) -> Self {
        let all: Vec<Shard> = cluster.groups().map(|shard| cluster.shard(shard)).collect();
        let remaining = all.iter().map(|it| it.total_bytes.saturating_sub(it.copied_bytes));
        let remaining_bytes = remaining.clone().sum();
        rates.record(Instant::now(), remaining.collect());
        let config = cluster.configuration.number;
        let ids = cluster.configuration.nodes.keys();
        let nodes: BTreeMap<_, _> =
            ids.map(|&id| (id, NodeStatus::of(id, cluster, &all))).collect();
        let moving = all.iter().filter(|shard| shard.phase.is_some()).count();
        let unhealthy = all.iter().filter(|shard| !shard.problems.is_empty()).count();
        let settled = moving == 0
            && cluster.is_confirmed
            && cluster.configuration.leaving().next().is_none()
            && all.iter().all(|shard| shard.leader.is_some());
        let timed = |facts: Shard| ShardStatus { speed: rates.speed(Some(facts.shard)), facts };
        let mut shards: Vec<_> = all.into_iter().map(timed).collect();
        let (all, empty_cores) = (&cluster.configuration, cluster.configuration.empty_cores());
        let is_uneven = |(&id, empty): (&u32, &Vec<u32>)| {
            all.replica_count(id) + empty.len() > all.cores_of(id).into()
        };
        let controller = shards.pop().expect("it comes after the shards");
        Self {
            config,
            grouping: all.grouping,
            shard_count: cluster.controller(),
            nearly_full: nearly_full(cluster),
            confirmed: cluster.is_confirmed,
            settled,
            moving,
            unhealthy,
            replicas: Replicas::of(&cluster.configuration),
            may_fail: shards.iter().map(|shard| shard.facts.may_fail).min().unwrap_or(0),
            zones: Zones::of(cluster),
            outlook: Outlook::of(cluster),
            feature_level: all.level,
            upgrade: Upgrade::of(cluster),
            remaining_bytes,
            speed: rates.speed(None),
            loading: cluster.configuration.loading.clone(),
            last_backup_ms: cluster.conditions.values().filter_map(|it| it.last_backup_ms).max(),
            nodes,
            broken_links: cluster.broken_links(),
            split_databases: split_databases(&cluster.configuration),
            may_balance: !all.has_manual_sets && empty_cores.iter().any(is_uneven),
            empty_cores,
            unequal_settings: cluster.unequal_settings(),
            shards,
            controller,
        }
    }

    pub(super) fn text(&self) -> String {
        let parts = [self.summary(), self.nodes(), self.problems(), self.moves()];
        parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join("\n")
    }

    /// Explains why the cluster is not settled, in one or more lines.
    pub(super) fn delay(&self) -> String {
        let leaving = self.nodes.values().filter(|node| node.state == NodeState::Leaving).count();
        let shards = counted(self.count(|it| it.phase.is_some()), "shard");
        let controller =
            if self.controller.facts.phase.is_some() { " and the controller" } else { "" };
        let nodes = counted(leaving, "node");
        let doubt = if self.confirmed { "" } else { ", and the controller does not answer" };
        format!("{shards}{controller} moving, {nodes} leaving{doubt}\n{}", self.problems())
            .trim_end()
            .to_owned()
    }

    /// The text counts shards only, and has a line for the controller.
    fn count(&self, is_meant: fn(&Shard) -> bool) -> usize {
        self.shards.iter().filter(|shard| is_meant(&shard.facts)).count()
    }

    fn summary(&self) -> String {
        let config = self.config;
        let moving = self.count(|it| it.phase.is_some());
        let unhealthy = self.count(|it| !it.problems.is_empty());
        let up = self.nodes.values().filter(|node| node.up).count();
        let (nodes, shards) =
            (counted(self.nodes.len(), "node"), counted(self.shards.len(), "shard"));
        let counts =
            format!("{up} of {nodes} up, {shards}, {moving} moving, {unhealthy} unhealthy");
        let Shard { leader, voters, phase, problems, .. } = &self.controller.facts;
        let controller = match leader.filter(|_| self.confirmed) {
            Some(leader) => format!("{}, led by node {leader}", named("node", voters)),
            None => "no answer, so there may be a newer configuration".to_owned(),
        };
        let moves = if phase.is_some() { ", moving" } else { "" };
        let ails = if problems.is_empty() { "" } else { ", unhealthy" };
        let files = self.nodes.iter().map(|(&id, it)| (id, it.condition.password_file.as_deref()));
        line(&format!("configuration {config}: {counts}"))
            + &line(&format!("controller: {controller}{moves}{ails}"))
            + &self.redundancy()
            + &self.zones.text()
            + &line(&format!(
                "policy: {}; feature level {}",
                self.outlook.policy(),
                self.feature_level
            ))
            + &self.upgrade.as_ref().map(Upgrade::text).unwrap_or_default()
            + &self.grouping()
            + &self.growth()
            + &self.pause()
            + &self.epoll()
            + &self.split()
            + &self.empty_cores()
            + &self.unequal_settings()
            + &password_file::notes(files)
            + &self.backups()
    }

    fn grouping(&self) -> String {
        let count = self.shard_count;
        match self.grouping {
            Grouping::Whole => line(&format!(
                "one shard for each core; they split into {count} when the cluster grows"
            )),
            Grouping::Splitting => line(&format!("splitting into {count} shards")),
            Grouping::Founded | Grouping::Split => String::new(),
        }
    }

    fn growth(&self) -> String {
        match &self.nearly_full[..] {
            [] => String::new(),
            nodes => line(&format!(
                "less than a fifth of the memory is free on {}: raise 'maxmemory', or spread the \
                 keys over more nodes with 'coracle ctl node add'",
                named("node", nodes)
            )),
        }
    }

    fn pause(&self) -> String {
        let conditions = self.nodes.values().map(|node| &node.condition);
        let pauses = conditions.filter_map(|it| Some((it.paused_ms, it.paused.as_deref()?)));
        let Some((left_ms, mode)) = pauses.max() else { return String::new() };
        let held = if mode == "all" { "all commands" } else { "writes" };
        let left = duration(left_ms.div_ceil(1000));
        line(&format!("paused: {held} wait for {left} more, or until CLIENT UNPAUSE"))
    }

    fn epoll(&self) -> String {
        let nodes = self.nodes.iter().filter(|(_, it)| it.condition.io.as_deref() == Some("epoll"));
        match &nodes.map(|(&id, _)| id).collect::<Vec<_>>()[..] {
            [] => String::new(),
            ids => line(&format!("epoll in place of io_uring: {}", named("node", ids))),
        }
    }

    fn split(&self) -> String {
        match &self.split_databases[..] {
            [] => String::new(),
            split => {
                line(&format!("split over shards, and so slower: {}", named("database", split)))
            }
        }
    }

    fn empty_cores(&self) -> String {
        let each = |(id, cores): (_, &Vec<u32>)| {
            line(&format!("no shard is on {} of node {id}", named("core", cores)))
        };
        let advice =
            self.may_balance.then(|| line("`balance --plan` shows whether moves would help"));
        self.empty_cores.iter().map(each).chain(advice).collect()
    }

    fn unequal_settings(&self) -> String {
        let lines = self.unequal_settings.iter().map(|(key, values)| {
            let each =
                values.iter().map(|(value, ids)| format!("{value} on {}", named("node", ids)));
            let each = each.collect::<Vec<_>>().join("; ");
            line(&format!("`{key}` must be the same on every node, but is {each}"))
        });
        lines.collect()
    }

    fn redundancy(&self) -> String {
        let for_controller = self.controller.facts.may_fail;
        let mut text = format!("{}; {}", self.replicas, redundancy::margin(self.may_fail));
        if for_controller < self.may_fail {
            text += &format!(", but the controller survives only {for_controller}");
        }
        line(&text)
    }

    fn backups(&self) -> String {
        let age = |unix_ms| {
            let since = UNIX_EPOCH.elapsed().unwrap_or_default();
            duration(since.saturating_sub(Duration::from_millis(unix_ms)).as_secs())
        };
        let mut text = String::new();
        if let Some(unix_ms) = self.last_backup_ms {
            text += &line(&format!("last backup: {} ago", age(unix_ms)));
        }
        if let Some(Loading { source, started_ms, .. }) = &self.loading {
            text += &line(&format!("loading: {source}, begun {} ago", age(*started_ms)));
            text += &line(
                "clients are refused until that restore or import ends. If it was interrupted, run \
                 it again, or send KV.LOAD ABANDON",
            );
        }
        text
    }

    fn nodes(&self) -> String {
        let rows = self.nodes.iter().map(|(id, node)| {
            let health = if node.up {
                "up"
            } else if node.out_of_reach {
                "unknown"
            } else {
                "down"
            }
            .to_owned();
            let [version, replicas, leads, keys, bytes] = [
                node.version.clone(),
                node.up.then(|| node.replicas.to_string()),
                node.up.then(|| node.leads.len().to_string()),
                node.keys.map(|keys| keys.to_string()),
                node.bytes.map(size),
            ]
            .map(|cell| cell.unwrap_or_else(|| "-".to_owned()));
            let (id, address, state) = (id.to_string(), node.address.clone(), word(node.state));
            [id, address, health, state, replicas, leads, keys, bytes, version]
        });
        let header =
            ["node", "address", "health", "state", "replicas", "leads", "keys", "bytes", "version"];
        wide_table(header, rows.collect())
    }

    fn problems(&self) -> String {
        let mut text = String::new();
        let newest = self.nodes.values().filter_map(|node| node.condition.users_version).max();
        for (id, node) in &self.nodes {
            if let Some((own, newest)) = node.condition.users_version.zip(newest)
                && own < newest
            {
                text += &line(&format!("node {id} has older users: version {own} of {newest}"));
            }
            if node.condition.stale {
                text += &line(&format!("node {id} serves no data: it may have missed changes"));
            }
            let state = if node.out_of_reach { "out of reach from here" } else { "down" };
            text.extend(node.error.iter().map(|why| line(&format!("node {id} is {state}: {why}"))));
            // Other lines tell of these.
            let is_told = |it: &&String| {
                ["ok", "loading", "disk_full", "memory_full", "stuck"].contains(&it.as_str())
            };
            let health = node.condition.health.iter().filter(|it| !is_told(it));
            text.extend(health.map(|health| match health.as_str() {
                "slow" => {
                    line(&format!("node {id} is slow: check its CPU limit, disk and network"))
                }
                "slow_disk" => {
                    line(&format!("node {id} has a slow disk: writes take 250 ms or more"))
                }
                "forked" => line(&format!(
                    "node {id} is on one side of a fork, with a conflict about committed writes: \
                     empty no data directory, and read its log"
                )),
                _ => line(&format!("node {id} is not ready: {health}")),
            }));
        }
        text += &self.outlook.shortages();
        for [a, b] in &self.broken_links {
            text +=
                &line(&format!("the link between nodes {a} and {b} is broken; their logs say why"));
        }
        let mut by_reason = BTreeMap::<&[String], Vec<u32>>::new();
        for ShardStatus { facts, .. } in &self.shards {
            by_reason.entry(&facts.problems).or_default().push(facts.shard);
        }
        let shards = by_reason.iter().map(|(&reasons, shards)| (named("shard", shards), reasons));
        let controller = ("controller".to_owned(), &self.controller.facts.problems[..]);
        for (name, reasons) in shards.chain([controller]).filter(|it| !it.1.is_empty()) {
            text += &line(&format!("unhealthy {name}: {}", reasons.join(", ")));
        }
        text + &self.outlook.advice()
    }

    fn moves(&self) -> String {
        if self.moving == 0 {
            return String::new();
        }
        let mut all: Vec<_> = self.shards.iter().chain([&self.controller]).collect();
        // A live view is cut off at the bottom of the screen.
        all.sort_by_key(|shard| shard.facts.phase == Some("queued"));
        let rows = all.into_iter().filter_map(|ShardStatus { facts, speed }| {
            let is_controller = facts.shard == self.controller.facts.shard;
            let name = if is_controller { "ctrl".to_owned() } else { facts.shard.to_string() };
            let copied = match facts.total_bytes {
                0 => "-".to_owned(),
                total => format!("{}/{}", size(facts.copied_bytes), size(total)),
            };
            let [rate, left] = speed_words(*speed).unwrap_or_else(|| ["-", "-"].map(str::to_owned));
            let (state, phase) = (format!("{:?}", facts.state), facts.phase?.to_owned());
            Some([name, state, phase, copied, rate, left, ranges(&facts.target)])
        });
        let speed = speed_words(self.speed).map(|[rate, left]| format!(" at {rate}, {left} left"));
        format!("{} to copy{}\n", size(self.remaining_bytes), speed.unwrap_or_default())
            + &table(
                ["shard", "state", "phase", "copied", "rate", "left", "to nodes"],
                rows.collect(),
            )
    }
}

impl NodeStatus {
    fn of(id: u32, cluster: &ClusterReport, all: &[Shard]) -> Self {
        let node = &cluster.configuration.nodes[&id];
        let shards = cluster.shards();
        Self {
            address: endpoint(&node.host, node.plain_port),
            up: cluster.is_up(id),
            out_of_reach: cluster.is_out_of_reach(id),
            error: cluster.answers[&id].as_ref().err().cloned(),
            condition: cluster.conditions.get(&id).cloned().unwrap_or_default(),
            state: node.state,
            zone: node.zone.clone(),
            config: cluster.followed_by(id),
            cores: cluster.configuration.cores_of(id),
            version: cluster.cores(id).first().map(|core| core.version.clone()),
            keys: cluster.total(id, |core| core.keys),
            bytes: cluster.total(id, |core| core.data_bytes),
            replicas: shards.clone().filter(|&shard| cluster.holds(id, shard)).count(),
            leads: shards.filter(|&shard| all[shard as usize].leader == Some(id)).collect(),
            resources: cluster.resources(id),
        }
    }
}

fn speed_words(speed: Speed) -> Option<[String; 2]> {
    Some([format!("{}/s", size(speed.bytes_per_second?)), duration(speed.remaining_seconds?)])
}

fn nearly_full(cluster: &ClusterReport) -> Vec<u32> {
    let leaders = cluster.shards().filter_map(|shard| cluster.leader(shard));
    let used: u64 = leaders.map(|leader| leader.report.memory_bytes).sum();
    let is_nearly_full = |&id: &u32| {
        let free = cluster.resources(id).memory_free_bytes;
        cluster.holds(id, 0) && free.is_some_and(|free| free < used / 4)
    };
    let (all, is_whole) =
        (&cluster.configuration, cluster.configuration.grouping == Grouping::Whole);
    all.nodes.keys().copied().filter(|id| is_whole && is_nearly_full(id)).collect()
}

fn split_databases(configuration: &Configuration) -> Vec<u32> {
    let map = ClusterMap::of(configuration.clone().into());
    let is_split = |&database: &Database| map.groups_of_database(database).count() > 1;
    Database::colocated().filter(is_split).map(|database| database.get().into()).collect()
}
