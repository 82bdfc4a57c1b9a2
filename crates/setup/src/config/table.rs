//! The table of settings: one row for each.
//!
//! ```text
//! /// The help of the flag, which is also the text in the manual
//! #[arg(value_name = "SECONDS")]
//! pub wal_sync_delay: u32 = 5, range 0..=60;
//! ```
//!
//! This row makes the flag `--wal-sync-delay`, the variable `CORACLE_WAL_SYNC_DELAY`, the key
//! `sync_delay` in `[wal]`, the range check, a line of `check-config`, and the field
//! `config.values().wal_sync_delay`. `UPDATE_GOLDEN=1 cargo test -p coracle-setup` adds it to the
//! manual.
//!
//! - `#[arg]` has further options for clap. It and the range may be left out.
//! - A default may use the rows above it by their names, and any row as `given.name`. If it is not
//!   a constant, the help ends with `[default: in words]`.
//! - A row is `pub(super)` if [`Config`](super::Config) has a field or a method for it, so that
//!   other code has one way to read it.
//!
//! Not here: the rules between settings (`rules`), and the order of the sources (`sources`).

use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;
use std::sync::LazyLock;

use coracle_control::Role;
use coracle_tls::PEER_NAME;

use super::core_count::{CORES_MAX, CoreCount};
use super::defaults;
use super::row::{Row, in_range, settings};
use super::size::{ByteSize, mib};
use super::types::{
    CpuList, Events, FollowerReads, Io, NodeEntry, Order, PlainPortMode, PortText, SentinelMode,
    SettingType, Switch, UpgradeMode, parse_role,
};
use crate::data_dir::Hex;
use crate::fatal::Fatal;
use crate::logging::LogFormat;
use crate::security::{PeerTls, Requirement};

/// Upper limit of `slowlog_max_len`.
pub const SLOWLOG_LEN_MAX: u32 = 10_000;
const DAY_SECONDS: u32 = 86_400;

settings! { |given|
    /// This node's number in the cluster, from 1 [default: 1; with --join, the next free one]
    pub(super) id: u32 = 1;
    /// Name of the cluster; nodes of different clusters refuse each other
    /// [default: coracle; with --join, that of the cluster]
    pub(super) cluster: String = "coracle".into();
    /// Directory for everything the node writes; required with --config [default: coracle-data]
    #[arg(value_name = "DIR")]
    pub(super) data_dir: PathBuf = defaults::DATA_DIR.into();
    /// The volume of a container, which changes the defaults to those of the image
    #[arg(value_name = "DIR")]
    pub(super) volume: PathBuf = PathBuf::new();
    /// CPUs to run on, one engine core each: 0,1 or 0-3 [default: by --core-count]
    pub(super) cores: CpuList = defaults::cpus(given.core_count.map(CoreCount::get));
    /// Number of cores, on the first CPUs that the process may use, or auto for as many as its CPUs
    /// and memory allow; fixed at the first start of the node
    /// [default: 1; with --join, that of most other nodes]
    pub(super) core_count: CoreCount =
        CoreCount::Number(u16::try_from(cores.0.len()).unwrap_or(u16::MAX)),
        range CoreCount::Number(1)..=CoreCount::Number(CORES_MAX);
    /// Whether each core stays on one CPU
    pub(super) pin: Switch = Switch::Auto;
    /// How sockets and files are served; auto takes epoll where io_uring is refused
    pub(super) io: Io = Io::Auto;
    /// Number of shards, each a Raft group; fixed at the first start of the cluster
    /// [default: that of the data directory or of the other nodes; for a new cluster one for each
    /// core, and 64 once it has more than three nodes]
    pub(super) shard_count: u32 =
        defaults::shards(core_count.get(), given.bucket_count, given.nodes.is_some());
    /// Number of buckets, the units of checkpoints; at least as many as shards, and fixed like them
    /// [default: 1024 for a new cluster]
    pub(super) bucket_count: u16 = defaults::BUCKETS;
    /// Older name of --bucket-count
    pub(super) shards: u16 = bucket_count;
    /// Older name of --shard-count
    pub(super) groups: u32 = shard_count;
    /// Address to listen on; repeat or separate by commas
    #[arg(value_delimiter = ',')]
    pub(super) bind: Vec<IpAddr> = vec![Ipv4Addr::LOCALHOST.into()];
    /// Address or name by which clients and other nodes reach this node
    /// [default: the first of --bind, preferably not loopback]
    #[arg(value_name = "HOST")]
    pub(super) host: String = defaults::host(&bind).unwrap_or_default();
    /// Port for Redis clients [default: 6379]
    pub(super) port: PortText = defaults::PORT.into();
    /// First of the ports for Redis Cluster clients, one per core
    /// [default: follows from --port; 17950 for 6379]
    pub(super) core_port: PortText = defaults::first_port(defaults::CORE_PORTS, &port);
    /// First of the ports for other nodes, one per core
    /// [default: follows from --port; 27950 for 6379]
    pub(super) peer_port: PortText = defaults::first_port(defaults::PEER_PORTS, &port);
    /// Port for the web console, and without a password for /metrics, /health, /ready and /live
    /// [default: --port + 1000; with --node, 0, which is off]
    #[arg(value_name = "PORT")]
    pub(super) admin_port: u16 =
        if given.nodes.is_some() { 0 } else { defaults::admin_port(&port) };
    /// Unix socket at which `coracle node health` asks this node
    pub health_socket: PathBuf = PathBuf::new();
    /// Serve the web console on the admin port
    pub console: bool = true;
    /// Port for clients with the settings of Redis Sentinel, usually 26379; 0: off
    #[arg(value_name = "PORT")]
    pub(super) sentinel_port: u16 = 0;
    /// Which node a Sentinel names as the master
    pub(super) sentinel_mode: SentinelMode = SentinelMode::Shared;
    /// Name of the master that Sentinel clients ask for
    pub(super) sentinel_name: String = "mymaster".into();
    /// Several such names, each with its own master [default: --sentinel-name]
    #[arg(value_name = "NAME", value_delimiter = ',')]
    pub(super) sentinel_names: Vec<String> = vec![sentinel_name.clone()];
    /// Glob patterns of queues. What BLPOP or BRPOP takes from one returns unless its client
    /// acknowledges it; the same on every node [default: none]
    #[arg(value_name = "PATTERN", value_delimiter = ',')]
    pub(super) redeliver: Vec<String> = Vec::new();
    /// Failed deliveries after which such an element goes to the dead jobs of its queue; 0: never;
    /// the same on every node
    pub redeliver_limit: u16 = 5;
    /// A node of the cluster: 1=127.0.0.1:7001/7101/7201 (number, host, plain port, first core
    /// port, first peer port), optionally followed by /ROLE or /ROLE/ZONE; repeat for each node
    /// [default: none]
    #[arg(long = "node", value_delimiter = ',')]
    pub(super) nodes: Vec<NodeEntry> = Vec::new();
    /// Join a cluster as a spare: plain ports of some of its nodes. A node that is in its own list
    /// waits for the others, or for `coracle ctl init`
    #[arg(value_name = "HOST:PORT", value_delimiter = ',')]
    pub(super) join: Vec<String> = Vec::new();
    /// What this node may be used for: kv (shards), ctrl (the controller) or all [default: all]
    #[arg(value_parser = parse_role)]
    pub(super) role: Role = Role::All;
    /// Rack or data center of this node; replicas are spread over zones when shards move
    pub(super) zone: String = String::new();
    /// List followers in CLUSTER SLOTS and CLUSTER SHARDS, so that clients can read from them
    #[arg(value_name = "ADVERTISE_REPLICAS")]
    #[arg(num_args = 0..=1, default_missing_value = "true", require_equals = true)]
    pub advertise_replicas: bool = false;
    /// Which connections may read from a follower
    /// [default: always with --advertise-replicas, otherwise readonly]
    pub follower_reads: FollowerReads = defaults::follower_reads(advertise_replicas);
    /// Which commands of a connection to the plain port take effect in the order sent
    /// [default: connection]
    pub(super) pipeline_order: Order = Order::Connection;
    /// Whether the plain port calls itself one server or a node of a cluster [default: auto]
    pub(super) plain_port_mode: PlainPortMode = PlainPortMode::Auto;
    /// File that holds the client password
    pub(super) requirepass_file: PathBuf = PathBuf::new();
    /// File with the secret by which nodes admit each other; a second line is accepted too
    /// [default: the client password]
    pub(super) peer_secret_file: PathBuf = PathBuf::new();
    /// PEM file with the certificate of this node, and with intermediate certificates
    pub(super) tls_cert_file: PathBuf = PathBuf::new();
    /// PEM file with its private key, not encrypted [default: the file of the certificate]
    pub(super) tls_key_file: PathBuf = tls_cert_file.clone();
    /// PEM file with the authorities that sign the certificates of nodes and clients
    pub tls_ca_file: PathBuf = PathBuf::new();
    /// TLS on the ports for clients and on the admin port: off, optional or required
    /// [default: optional with a certificate, otherwise off]
    pub(super) tls_clients: Requirement = defaults::tls_clients(&tls_cert_file);
    /// Whether clients with TLS must show a certificate: off, optional or required
    pub(super) tls_client_certificates: Requirement = Requirement::Off;
    /// Mutual TLS between nodes
    pub(super) tls_peers: PeerTls = PeerTls::Off;
    /// PEM file with the authorities that sign the certificates of nodes [default: `tls.ca_file`]
    pub(super) tls_peer_ca_file: PathBuf = tls_ca_file.clone();
    /// DNS name that the certificates of all nodes of this cluster have, and no others
    pub(super) tls_peer_name: String = PEER_NAME.into();
    /// Listen on other than loopback addresses without a password (insecure)
    #[arg(value_name = "ALLOW_INSECURE")]
    #[arg(num_args = 0..=1, default_missing_value = "true", require_equals = true)]
    pub allow_insecure: bool = false;
    /// With false, an empty directory never founds a new cluster
    pub allow_founding: bool = true;
    /// With manual, nodes can go back to their earlier version until `ctl upgrade finish`
    pub(super) upgrade: UpgradeMode = UpgradeMode::Auto;
    /// Most client connections at once
    pub(super) maxclients: u32 = 10_000, range 1..=1_000_000;
    /// Seconds after which an idle client is closed; 0: never
    #[arg(value_name = "SECONDS")]
    pub timeout: u32 = 0, range 0..=365 * DAY_SECONDS;
    /// Microseconds from which SLOWLOG and LATENCY record a command; -1: never
    #[arg(value_name = "MICROSECONDS", allow_negative_numbers = true)]
    pub slowlog_log_slower_than: i64 = 10_000, range -1..=i64::MAX;
    /// Commands that SLOWLOG keeps
    pub slowlog_max_len: u32 = 128, range 0..=SLOWLOG_LEN_MAX;
    /// Classes of keyspace notifications, with the letters of Redis, for example Ex; the same on
    /// every node
    pub(super) notify_keyspace_events: Events = Events::default();
    /// Milliseconds after which a Lua script is stopped
    #[arg(value_name = "MS")]
    pub script_time_ms: u32 = 30_000, range 1..=60_000;
    /// Memory that one Lua script may use. If this is not set, one at a time may use more
    pub script_memory: ByteSize = mib(64), range mib(1)..=mib(4096);
    /// Memory for the text of cached Lua scripts
    pub script_cache: ByteSize = mib(16), range mib(2)..=mib(4096);
    /// Threads that run Lua scripts, beside one for large ones [default: one per core, at least 2]
    pub script_threads: u32 = core_count.get().clamp(2, 256).into(), range 1..=256;
    /// Memory budget of the node, for example 4GiB or 4gb: writes that add data are refused at
    /// seven eighths of it; 0 for the default [default: half of the machine's memory or 1GiB per
    /// core, at most three quarters of it or of the cgroup's limit]
    pub(super) maxmemory: ByteSize =
        defaults::maxmemory(core_count.get(), given.value_cache, given.prefault);
    /// Most memory for values that were read from the log; data and clients come first
    /// [default: a quarter of maxmemory]
    pub(super) value_cache: ByteSize = ByteSize(maxmemory.0 / 4);
    /// Memory to touch before serving, so that first writes do not wait for the system to hand it
    /// out; 0 for none
    pub(super) prefault: ByteSize = ByteSize(0);
    /// Disk budget of the node, at least twelve segments per core: writes that add data are refused
    /// before it is reached; 0 for as much as the file system has
    pub(super) maxdisk: ByteSize = ByteSize(0);
    /// This node's disk is lost for good: number of that disk, as the other nodes name it when they
    /// refuse the new one; all of them if they name several. The data directory must be empty or
    /// made with this; the node is rebuilt from the others
    #[arg(value_delimiter = ',')]
    pub(super) replaces_disk: Vec<Hex> = Vec::new();
    /// Log level, also per component: info,raft=debug
    #[arg(value_name = "LEVELS")]
    pub log: String = "info".into();
    /// Form of log lines
    pub log_format: LogFormat = LogFormat::Text;
    /// Size of one log segment, from 10MiB to 1GiB
    pub wal_segment_size: ByteSize = mib(64);
    /// Whether the log bypasses the page cache; auto does where it can
    pub(super) wal_direct_io: Switch = Switch::Auto;
    /// Size up to which the log files of each core are made before the node serves. The first
    /// writes of a new node are slower without them [default: 0, one segment]
    pub wal_min_size: ByteSize = ByteSize(0);
    /// Size that the files of each core's log keep, at least four segments; more if the values in
    /// use need it [default: sixteen segments]
    pub(super) wal_max_size: ByteSize = ByteSize(wal_segment_size.0.saturating_mul(16));
    /// Seconds in which each value in the log is read again, to find damage while other replicas
    /// still have the value; 0: never [default: 604800, a week]
    #[arg(value_name = "SECONDS")]
    pub wal_scrub_interval: u32 = 7 * DAY_SECONDS, range 0..=365 * DAY_SECONDS;
    /// Bytes appended to the log of a core between two checkpoints; more if the index or the
    /// collections are large, less if the log has no room for so much [default: 128MiB]
    pub(super) checkpoint_bytes: ByteSize = mib(128), range mib(1)..=ByteSize(1 << 50);
    /// Longest time in seconds between two checkpoints if anything is written, plus one for each
    /// MiB of collections [default: 300]
    #[arg(value_name = "SECONDS")]
    pub checkpoint_period: u32 = 300, range 1..=DAY_SECONDS;
    /// Length of a tick in milliseconds
    #[arg(value_name = "MS")]
    pub raft_tick_ms: u32 = 25, range 5..=1000;
    /// Shortest election timeout in ticks; the longest is twice that
    pub raft_election_ticks: u32 = 20, range 4..=10_000;
    /// Ticks between heartbeats
    pub raft_heartbeat_ticks: u32 = 4;
    /// Seconds between two comparisons of what the replicas of a group hold; 0: never
    /// [default: 60]
    #[arg(value_name = "SECONDS")]
    pub raft_check_interval: u32 = 60, range 0..=DAY_SECONDS;
    /// Whether leaders serve reads without asking other nodes, by leases. Safe as long as no node's
    /// clock runs more than 10 % fast or slow [default: false]
    pub raft_lease_reads: bool = false;
    /// Nodes that lead all groups as long as they can, for example those near the clients; the same
    /// on every node [default: all, each as many]
    #[arg(value_name = "NODE", value_delimiter = ',')]
    pub(super) raft_leaders: Vec<u32> = Vec::new();
}

/// The row with this name.
pub(super) fn row(name: &str) -> &'static Row {
    ROWS.iter().find(|row| row.name == name).expect("the code names only rows that exist")
}
