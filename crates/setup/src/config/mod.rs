//! The effective configuration of a node: flags, then environment, then file, then default.
//!
//! In: [`Flags`], the environment, a TOML file. Out: a validated [`Config`] that remembers where
//! each value came from. No other module parses files or flags of the server.
//!
//! Each setting is a row in `table`. `sources` merges what is given, `resolve` builds the
//! [`Config`], and `rules` checks the settings against each other. `redis` explains the settings of
//! Redis.

mod addresses;
mod core_count;
mod defaults;
mod environment;
mod file;
mod listed;
mod machine;
mod memory;
mod patterns;
mod redis;
mod resolve;
mod row;
mod rules;
mod security;
mod setting;
mod size;
mod sources;
mod table;
mod types;
mod uniform;

use std::ffi::OsString;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use coracle_control::{Configuration, FeatureLevel, Role};
use coracle_engine::{ClusterMap, EventClasses, NodeInfo, PipelineOrder};
use coracle_raft::NodeId;
use coracle_text::{Unusable, read_secret};

use crate::data_dir::Identity;
use crate::fatal::Fatal;
use crate::password::{Login, Password};
use crate::security::LiveSecurity;

pub(crate) use addresses::leads_home;
pub use defaults::usable_cpus;
pub use environment::{ignore_service_links, is_service_link, misspelt};
pub use file::refuse_file_argument;
use listed::Listed;
pub use listed::has_first_nodes;
pub(crate) use memory::available_bytes;
pub use memory::default_maxmemory_bytes;
pub use redis::redis_flag_advice;
use resolve::resolve;
pub use setting::{Origin, Setting};
pub use size::ByteSize;
use table::Given;
pub use table::{SLOWLOG_LEN_MAX, Values};
use types::Order;
pub use types::{CpuList, FollowerReads, PlainPortMode, SentinelMode};

/// Settings from the command line or from the environment. Without a value here, the
/// configuration file decides, then the default.
#[derive(clap::Args, Clone, Debug, Default)]
pub struct Flags {
    /// Configuration file (TOML)
    #[arg(long, env = "CORACLE_CONFIG", value_name = "FILE")]
    pub config: Option<PathBuf>,
    #[command(flatten)]
    given: Given,
    /// The client password, which `ps` shows for a moment
    #[arg(long, value_name = "PASSWORD")]
    requirepass: Option<Login>,
    /// The command line had only flags, and not the command `node`.
    #[arg(skip)]
    pub is_implied: bool,
}

/// The validated settings of a node. Those without a field here are in [`Self::values`].
#[derive(Clone, Debug)]
pub struct Config {
    /// This node's number.
    pub id: NodeId,
    /// Name of the cluster.
    pub cluster: String,
    /// Directory for everything the node writes.
    pub data_dir: PathBuf,
    /// The CPU of each engine core; see [`Self::pins_cores`].
    pub cores: Vec<u16>,
    /// Addresses to listen on. Default: 127.0.0.1.
    pub bind: Vec<IpAddr>,
    /// The port for `/metrics` and `/health`, on the addresses of `bind`.
    pub admin_port: Option<u16>,
    /// The client password, if there is one.
    pub password: Option<Password>,
    /// TLS and the peer secrets, which can change while the node runs.
    pub security: LiveSecurity,
    /// Most client connections at once. Default: 10000. Range: 1..=1000000.
    pub maxclients: u32,
    /// `core_count` is `auto`.
    pub(crate) has_auto_cores: bool,
    /// Memory budget of the process at its start. Default: [`default_maxmemory_bytes`]. At least
    /// 64 MiB per core.
    pub maxmemory_bytes: u64,
    /// Part of the memory budget for values that were read from the log, split over the cores.
    /// Default: a quarter of `maxmemory_bytes`. At most half of it.
    pub value_cache_bytes: u64,
    /// Memory of the node that is touched before it serves, split over its cores. Default: 0. At
    /// most `maxmemory_bytes`.
    pub prefault_bytes: u64,
    /// Numbers of the lost disks that the data directory replaces, at most 16. Default: none.
    pub replaces_disk: Vec<u64>,
    /// Disk budget of the node, split over its cores. Default: 0, the size of the file system. At
    /// least twelve segments per core.
    pub maxdisk_bytes: u64,
    /// The numbers of cores, buckets and shards, and the layout of a first start of the listed
    /// nodes. Once there is a configuration, [`Self::map_of`] says which nodes there are and what
    /// they hold.
    pub map: ClusterMap,
    /// `HOST:PORT` of nodes through which this one finds its cluster. Default: none.
    pub join: Vec<String>,
    /// Whether this node may hold shards, the controller, or both. Default: both.
    pub role: Role,
    /// The zone of this node. Default: none.
    pub zone: Option<String>,
    given: Given,
    values: Values,
    pub(crate) listed: Listed,
    pub(crate) login: Option<Login>,
    /// Each value with its source, in the order of `check-config`.
    pub settings: Vec<Setting>,
    /// Warnings about settings that are valid, but probably not meant.
    pub warnings: Vec<String>,
}

impl Config {
    /// Reads the file named in `flags` and joins all sources. `from_environment` returns for the
    /// name of a flag whether its value came from the environment; `environment` reads a variable.
    pub fn load(
        flags: Flags,
        from_environment: &dyn Fn(&str) -> bool,
        environment: &dyn Fn(&str) -> Option<OsString>,
    ) -> Result<Self, Fatal> {
        let file = match &flags.config {
            Some(path) => file::read(path)?,
            None => Given::default(),
        };
        resolve(flags, file, from_environment, environment)
    }

    /// The values of the table of settings.
    pub const fn values(&self) -> &Values {
        &self.values
    }

    /// Whether the settings have a table of nodes.
    pub const fn has_table(&self) -> bool {
        self.listed.has_table
    }

    /// Whether this node would found a cluster by itself, if its data directory were empty.
    pub fn founds_alone(&self) -> bool {
        self.values().allow_founding && self.join.is_empty() && self.listed.nodes.len() == 1
    }

    /// Whether a flag, a variable or the file gives the setting with this key.
    pub(crate) fn is_set(&self, key: &str) -> bool {
        let is_given = |origin| !matches!(origin, Origin::Default | Origin::Directory);
        self.settings.iter().any(|setting| setting.key == key && is_given(setting.origin))
    }

    /// Whether the number of cores is given in either way.
    pub(crate) fn has_set_cores(&self) -> bool {
        self.is_set("cores") || self.is_set("core_count")
    }

    /// The classes of keyspace notifications, unless the cluster has stored others.
    pub const fn notify_keyspace_events(&self) -> EventClasses {
        self.values.notify_keyspace_events.0
    }

    /// The order of a new connection to the plain port.
    pub const fn pipeline_order(&self) -> PipelineOrder {
        match self.values.pipeline_order {
            Order::Connection => PipelineOrder::Connection,
            Order::Bucket => PipelineOrder::Bucket,
        }
    }

    /// What the plain port says about the cluster.
    pub const fn plain_port_mode(&self) -> PlainPortMode {
        self.values.plain_port_mode
    }

    /// The port for Sentinel clients, on the addresses of `bind`.
    pub fn sentinel_port(&self) -> Option<u16> {
        Some(self.values.sentinel_port).filter(|&port| port != 0)
    }

    /// The name of the master that they ask for.
    pub fn sentinel_name(&self) -> &str {
        self.values.sentinel_name.trim()
    }

    /// All names that they can ask for: by default, only that one.
    pub fn sentinel_names(&self) -> Vec<&str> {
        self.values.sentinel_names.iter().map(|it| it.trim()).collect()
    }

    /// Which node they are sent to.
    pub const fn sentinel_mode(&self) -> SentinelMode {
        self.values.sentinel_mode
    }

    /// The glob patterns of the queues with redelivery.
    pub fn redeliver(&self) -> Vec<&str> {
        self.values.redeliver.iter().map(String::as_str).collect()
    }

    /// A stable 128-bit number made from the cluster's name.
    pub fn cluster_id(&self) -> u128 {
        stable_hash(&[self.cluster.as_bytes()])
    }

    /// A stable 128-bit number of one node of this cluster, made from its number.
    pub fn node_uuid(&self, node: NodeId) -> u128 {
        stable_hash(&[&self.cluster_id().to_le_bytes(), &node.get().to_le_bytes()])
    }

    /// The identity of this node's data directory.
    pub fn identity(&self) -> Identity {
        let mut identity = Identity::new(&self.cluster, self.cluster_id(), self.id, &self.map);
        identity.has_no_table = !self.has_table();
        identity.has_spread_ports = self.listed.has_spread_ports;
        identity.first_level = self.listed.first_level;
        identity
    }

    /// Whether the cluster of this node is a new one, if it has no configuration. Otherwise an
    /// earlier version may have served it.
    pub const fn is_new_founder(&self) -> bool {
        self.listed.first_level.is_some() && self.replaces_disk.is_empty()
    }

    /// The layout under a configuration. The listed addresses apply until a node is added or
    /// removed.
    pub fn map_of(&self, configuration: Arc<Configuration>) -> ClusterMap {
        self.listed.map_of(configuration, self.id)
    }

    /// The number of cores of this node.
    pub const fn core_count(&self) -> u16 {
        self.map.core_count()
    }

    /// This node's entry in the map.
    pub fn me(&self) -> &NodeInfo {
        self.map.node(self.id).expect("validate() found this node in the list")
    }

    /// The address of one of this node's cores.
    #[cfg(any(test, feature = "testing"))]
    pub fn core_addr(&self, core: u16) -> coracle_engine::CoreAddr {
        coracle_engine::CoreAddr { node: self.id, core: coracle_engine::CoreId(core) }
    }

    /// One core's equal share of `maxmemory`, by which its buffers are sized.
    pub fn memory_per_core_bytes(&self) -> u64 {
        self.maxmemory_bytes / u64::from(self.core_count())
    }

    /// Memory that the clients of one core may use for commands and replies.
    pub fn client_memory_per_core_bytes(&self) -> usize {
        /// Enough for a few of the longest commands at once.
        const LEAST: u64 = 64 << 20;
        let bytes = LEAST.max(self.memory_per_core_bytes() / 8);
        usize::try_from(bytes).unwrap_or(usize::MAX)
    }

    /// The bound of each of a core's queues of commands. Under overload several are full at once,
    /// and their copies wait for the disk and the links, so it follows a small `maxmemory`.
    pub fn inflight_per_core_bytes(&self) -> usize {
        (self.memory_per_core_bytes() / 8).clamp(16 << 20, 64 << 20) as usize
    }

    /// The bytes of one core's log between two checkpoints. Only checkpoints free disk space, so a
    /// small disk budget makes them more frequent. So does little memory, which a long replay would
    /// exceed.
    pub fn checkpoint_per_core_bytes(&self, maxdisk_bytes: u64) -> u64 {
        let mut bytes = self.values.checkpoint_bytes.0;
        if !self.is_set("checkpoint.bytes") {
            bytes = bytes.min(self.memory_per_core_bytes() / 4);
        }
        if maxdisk_bytes > 0 {
            bytes = bytes.min(maxdisk_bytes / u64::from(self.core_count()) / 8);
        }
        bytes
    }

    /// The target size of one core's log. It takes at most two thirds of a disk budget.
    pub fn wal_per_core_bytes(&self, maxdisk_bytes: u64) -> u64 {
        let (bytes, cores) = (self.values.wal_max_size.0, u64::from(self.core_count()));
        if maxdisk_bytes > 0 { bytes.min(maxdisk_bytes / cores / 3 * 2) } else { bytes }
    }

    /// Whether the log bypasses the page cache where that is possible.
    pub fn tries_direct_io(&self) -> bool {
        self.values.wal_direct_io != types::Switch::Off
    }

    /// Whether the feature level rises only at an operator's command.
    pub fn holds_upgrades(&self) -> bool {
        self.values.upgrade == types::UpgradeMode::Manual
    }

    /// Value cache of one core.
    pub fn value_cache_per_core_bytes(&self) -> u64 {
        self.value_cache_bytes / u64::from(self.core_count())
    }

    /// Whether the data is of a release before 0.5.0, and no configuration of today's feature
    /// levels has been saved since. `map` is the layout that the node follows.
    pub fn has_outdated_data(&self, map: &ClusterMap) -> bool {
        match map.number() {
            0 => self.listed.first_level.is_none(),
            _ => map.configuration().level < FeatureLevel::OLDEST,
        }
    }

    /// Every TCP address that this node listens on, with its purpose.
    pub fn listen_addresses(&self) -> Vec<(SocketAddr, &'static str)> {
        let me = self.me();
        let cores = self.core_count();
        let ports = std::iter::once((me.plain_port, "clients (plain)"))
            .chain((0..cores).map(|i| (me.core_port + i, "clients of one core")))
            .chain((0..cores).map(|i| (me.peer_port + i, "peers")))
            .chain(self.admin_port.map(|port| (port, "/metrics and /health")))
            .chain(self.sentinel_port().map(|port| (port, "Sentinel clients")));
        ports
            .flat_map(|(port, what)| {
                self.bind.iter().map(move |&ip| (SocketAddr::new(ip, port), what))
            })
            .collect()
    }

    /// The effective values as a table, one per line, each with its origin.
    pub fn describe(&self) -> String {
        let width = self.settings.iter().map(|s| s.key.len()).max().unwrap_or(0);
        self.settings
            .iter()
            .map(|s| format!("{:width$} = {}  # {}\n", s.key, s.value, s.origin))
            .collect()
    }
}

/// Reads the first line of a password file.
pub fn read_password(path: &Path) -> Result<Vec<u8>, Fatal> {
    read_secret(path).map_err(|Unusable { cause, fix }| {
        Fatal::usage(format!("cannot use the password file {}", path.display()), cause, fix)
    })
}

/// FNV-1a over 128 bits, each part preceded by its length. Never changes: cluster and node ids
/// come from it, and clients remember those.
fn stable_hash(parts: &[&[u8]]) -> u128 {
    const PRIME: u128 = 0x0000_0000_0100_0000_0000_0000_0000_013B;
    let mut hash: u128 = 0x6c62_272e_07bb_0142_62b8_2175_6295_c58d;
    for part in parts {
        let length = (part.len() as u64).to_le_bytes();
        for &byte in length.iter().chain(part.iter()) {
            hash = (hash ^ u128::from(byte)).wrapping_mul(PRIME);
        }
    }
    hash
}

/// A configuration from the flags of a command line, for tests.
#[cfg(any(test, feature = "testing"))]
pub fn test_config(flags: &str) -> Config {
    Config::load(test_flags(flags), &|_| false, &|_| None).expect("valid flags")
}

#[cfg(any(test, feature = "testing"))]
fn test_flags(flags: &str) -> Flags {
    use clap::{Args, FromArgMatches};
    let command = Flags::augment_args(clap::Command::new("t").no_binary_name(true));
    let matches = command.try_get_matches_from(flags.split_whitespace()).expect(flags);
    Flags::from_arg_matches(&matches).expect("the same arguments")
}

#[cfg(test)]
mod tests;
