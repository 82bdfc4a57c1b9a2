//! The flags of `coracle node`, each with its environment variable.

use std::net::IpAddr;
use std::path::PathBuf;
use std::str::FromStr;

use clap::Args;
use coracle_control::Role;

use super::file::{FileNode, FollowerReads, Order};
use super::size::ByteSize;
use super::tls::TlsTable;
use crate::data_dir::Hex;
use crate::logging::LogFormat;

/// Settings from the command line or from the environment. Without a value here, the
/// configuration file decides, then the default.
#[derive(Args, Clone, Debug, Default)]
pub struct Flags {
    /// Configuration file (TOML)
    #[arg(long, env = "CORACLE_CONFIG", value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// This node's number in the cluster, from 1 [default: 1; with --join, the next free one]
    #[arg(long, env = "CORACLE_ID", value_name = "N")]
    pub(super) id: Option<u32>,
    /// Name of the cluster; nodes of different clusters refuse each other
    /// [default: coracle; with --join, that of the cluster]
    #[arg(long, env = "CORACLE_CLUSTER", value_name = "NAME")]
    pub(super) cluster: Option<String>,
    /// Directory for everything the node writes; required with --config [default: coracle-data]
    #[arg(long, env = "CORACLE_DATA_DIR", value_name = "DIR")]
    pub(super) data_dir: Option<PathBuf>,
    /// CPUs to run on, one engine core each: 0,1 or 0-3 [default: by --core-count; with --node, 0]
    #[arg(long, env = "CORACLE_CORES", value_name = "LIST")]
    pub(super) cores: Option<CpuList>,
    /// Number of cores, on the first CPUs that the process may use; fixed at the first start of the
    /// cluster [default: 1; with --join, that of the cluster]
    #[arg(long, env = "CORACLE_CORE_COUNT", value_name = "N")]
    pub(super) core_count: Option<u16>,
    /// Number of shards, each a Raft group; fixed at the first start of the cluster
    /// [default: that of the data directory or of the other nodes; 64 for a new cluster]
    #[arg(long, env = "CORACLE_SHARD_COUNT", value_name = "N")]
    pub(super) shard_count: Option<u32>,
    /// Number of buckets, the units of checkpoints; at least as many as shards, and fixed like them
    /// [default: 1024 for a new cluster]
    #[arg(long, env = "CORACLE_BUCKET_COUNT", value_name = "N")]
    pub(super) bucket_count: Option<u16>,
    /// Older name of --bucket-count
    #[arg(long, env = "CORACLE_SHARDS", value_name = "N")]
    pub(super) shards: Option<u16>,
    /// Older name of --shard-count
    #[arg(long, env = "CORACLE_GROUPS", value_name = "N")]
    pub(super) groups: Option<u32>,
    /// Address to listen on; repeat or separate by commas
    #[arg(long, env = "CORACLE_BIND", value_name = "IP", value_delimiter = ',')]
    pub(super) bind: Option<Vec<IpAddr>>,
    /// Address or name by which clients and other nodes reach this node
    /// [default: the first of --bind, preferably not loopback]
    #[arg(long, env = "CORACLE_HOST", value_name = "HOST")]
    pub(super) host: Option<String>,
    /// Port for Redis clients [default: 6379]
    #[arg(long, env = "CORACLE_PORT", value_name = "PORT")]
    pub(super) port: Option<String>,
    /// First of the ports for Redis Cluster clients, one per core
    /// [default: follows from --port; 17950 for 6379]
    #[arg(long, env = "CORACLE_CORE_PORT", value_name = "PORT")]
    pub(super) core_port: Option<String>,
    /// First of the ports for other nodes, one per core
    /// [default: follows from --port; 27950 for 6379]
    #[arg(long, env = "CORACLE_PEER_PORT", value_name = "PORT")]
    pub(super) peer_port: Option<String>,
    /// Port for the web console, and without a password for /metrics, /health, /ready and /live
    /// [default: --port + 1000; with --node, 0, which is off]
    #[arg(long, env = "CORACLE_ADMIN_PORT", value_name = "PORT")]
    pub(super) admin_port: Option<u16>,
    /// Serve the web console on the admin port
    #[arg(long, env = "CORACLE_CONSOLE", value_name = "BOOL")]
    pub(super) console: Option<bool>,
    /// A node of the cluster: 1=127.0.0.1:7001/7101/7201 (number, host, plain port, first core
    /// port, first peer port), optionally followed by /ROLE or /ROLE/ZONE; repeat for each node
    /// [default: none]
    #[arg(long = "node", env = "CORACLE_NODES", value_name = "NODE", value_delimiter = ',')]
    pub(super) nodes: Option<Vec<NodeFlag>>,
    /// Join a cluster as a spare: plain ports of some of its nodes. A node that is in its own list
    /// waits for the others, or for `coracle ctl init`
    #[arg(long, env = "CORACLE_JOIN", value_name = "HOST:PORT", value_delimiter = ',')]
    pub(super) join: Option<Vec<String>>,
    /// What this node may be used for: kv (shards), ctrl (the controller) or all [default: all]
    #[arg(long, env = "CORACLE_ROLE", value_name = "ROLE", value_parser = parse_role)]
    pub(super) role: Option<Role>,
    /// Rack or data center of this node; replicas are spread over zones when shards move
    #[arg(long, env = "CORACLE_ZONE", value_name = "NAME")]
    pub(super) zone: Option<String>,
    /// List followers in CLUSTER SLOTS and CLUSTER SHARDS, so that clients can read from them
    #[arg(
        long,
        env = "CORACLE_ADVERTISE_REPLICAS",
        num_args = 0..=1,
        default_missing_value = "true",
        require_equals = true
    )]
    pub(super) advertise_replicas: Option<bool>,
    /// Which connections may read from a follower
    /// [default: always with --advertise-replicas, otherwise readonly]
    #[arg(long, env = "CORACLE_FOLLOWER_READS", value_name = "WHICH")]
    pub(super) follower_reads: Option<FollowerReads>,
    /// Which commands of a connection to the plain port take effect in the order sent
    /// [default: connection]
    #[arg(long, env = "CORACLE_PIPELINE_ORDER", value_name = "ORDER")]
    pub(super) pipeline_order: Option<Order>,
    /// File that holds the client password
    #[arg(long, env = "CORACLE_REQUIREPASS_FILE", value_name = "FILE")]
    pub(super) requirepass_file: Option<PathBuf>,
    /// File with the secret by which nodes admit each other; a second line is accepted too
    /// [default: the client password]
    #[arg(long, env = "CORACLE_PEER_SECRET_FILE", value_name = "FILE")]
    pub(super) peer_secret_file: Option<PathBuf>,
    #[command(flatten)]
    pub(super) tls: TlsTable,
    /// Listen on other than loopback addresses without a password (insecure)
    #[arg(
        long,
        env = "CORACLE_ALLOW_INSECURE",
        num_args = 0..=1,
        default_missing_value = "true",
        require_equals = true
    )]
    pub(super) allow_insecure: Option<bool>,
    /// With false, an empty directory never founds a new cluster
    #[arg(long, env = "CORACLE_ALLOW_FOUNDING", value_name = "BOOL")]
    pub(super) allow_founding: Option<bool>,
    /// Most client connections at once
    #[arg(long, env = "CORACLE_MAXCLIENTS", value_name = "N")]
    pub(super) maxclients: Option<u32>,
    /// Seconds after which an idle client is closed; 0: never
    #[arg(long, env = "CORACLE_TIMEOUT", value_name = "SECONDS")]
    pub(super) timeout: Option<u32>,
    /// Microseconds from which SLOWLOG and LATENCY record a command; -1: never
    #[arg(
        long,
        env = "CORACLE_SLOWLOG_LOG_SLOWER_THAN",
        value_name = "MICROSECONDS",
        allow_negative_numbers = true
    )]
    pub(super) slowlog_log_slower_than: Option<i64>,
    /// Commands that SLOWLOG keeps
    #[arg(long, env = "CORACLE_SLOWLOG_MAX_LEN", value_name = "N")]
    pub(super) slowlog_max_len: Option<u32>,
    /// Milliseconds after which a Lua script is stopped
    #[arg(long, env = "CORACLE_SCRIPT_TIME_MS", value_name = "MS")]
    pub(super) script_time_ms: Option<u32>,
    /// Memory that one Lua script may use
    #[arg(long, env = "CORACLE_SCRIPT_MEMORY", value_name = "SIZE")]
    pub(super) script_memory: Option<ByteSize>,
    /// Memory for the text of cached Lua scripts
    #[arg(long, env = "CORACLE_SCRIPT_CACHE", value_name = "SIZE")]
    pub(super) script_cache: Option<ByteSize>,
    /// Threads that run Lua scripts [default: one per core, at least 2]
    #[arg(long, env = "CORACLE_SCRIPT_THREADS", value_name = "N")]
    pub(super) script_threads: Option<u32>,
    /// Memory budget of the node, for example 4GiB or 4gb: writes that add data are refused at
    /// seven eighths of it; 0 for the default [default: half of the machine's memory and at least
    /// 1GiB per core, or three quarters of the cgroup's limit]
    #[arg(long, env = "CORACLE_MAXMEMORY", value_name = "SIZE")]
    pub(super) maxmemory: Option<ByteSize>,
    /// Most memory for values that were read from the log; data and clients come first
    /// [default: a quarter of maxmemory]
    #[arg(long, env = "CORACLE_VALUE_CACHE", value_name = "SIZE")]
    pub(super) value_cache: Option<ByteSize>,
    /// Memory to touch before serving, so that first writes do not wait for the system to hand it
    /// out; 0 for none
    #[arg(long, env = "CORACLE_PREFAULT", value_name = "SIZE")]
    pub(super) prefault: Option<ByteSize>,
    /// Disk budget of the node, at least twelve segments per core: writes that add data are refused
    /// before it is reached; 0 for as much as the file system has
    #[arg(long, env = "CORACLE_MAXDISK", value_name = "SIZE")]
    pub(super) maxdisk: Option<ByteSize>,
    /// This node's disk is lost for good: number of that disk, as the other nodes name it when they
    /// refuse the new one; all of them if they name several. The data directory must be empty or
    /// made with this; the node is rebuilt from the others
    #[arg(long, env = "CORACLE_REPLACES_DISK", value_name = "DISK", value_delimiter = ',')]
    pub(super) replaces_disk: Option<Vec<Hex>>,
    /// Log level, also per component: info,raft=debug
    #[arg(long, env = "CORACLE_LOG", value_name = "LEVELS")]
    pub(super) log: Option<String>,
    /// Form of log lines
    #[arg(long, env = "CORACLE_LOG_FORMAT", value_name = "FORMAT")]
    pub(super) log_format: Option<LogFormat>,
    /// Size of one log segment, from 10MiB to 1GiB
    #[arg(long, env = "CORACLE_WAL_SEGMENT_SIZE", value_name = "SIZE")]
    pub(super) wal_segment_size: Option<ByteSize>,
    /// Whether the log bypasses the page cache
    #[arg(long, env = "CORACLE_WAL_DIRECT_IO", value_name = "BOOL")]
    pub(super) wal_direct_io: Option<bool>,
    /// Size up to which the log files of each core are made before the node serves. The first
    /// writes of a new node are slower without them [default: 0, one segment]
    #[arg(long, env = "CORACLE_WAL_MIN_SIZE", value_name = "SIZE")]
    pub(super) wal_min_size: Option<ByteSize>,
    /// Size that the files of each core's log keep, at least four segments; more if the values in
    /// use need it [default: sixteen segments]
    #[arg(long, env = "CORACLE_WAL_MAX_SIZE", value_name = "SIZE")]
    pub(super) wal_max_size: Option<ByteSize>,
    /// Seconds in which each value in the log is read again, to find damage while other replicas
    /// still have the value; 0: never [default: 604800, a week]
    #[arg(long, env = "CORACLE_WAL_SCRUB_INTERVAL", value_name = "SECONDS")]
    pub(super) wal_scrub_interval: Option<u32>,
    /// Bytes appended to the log of a core between two checkpoints; more if the index or the
    /// collections are large, less if the log has no room for so much [default: 128MiB]
    #[arg(long, env = "CORACLE_CHECKPOINT_BYTES", value_name = "SIZE")]
    pub(super) checkpoint_bytes: Option<ByteSize>,
    /// Longest time in seconds between two checkpoints if anything is written, plus one for each
    /// MiB of collections [default: 300]
    #[arg(long, env = "CORACLE_CHECKPOINT_PERIOD", value_name = "SECONDS")]
    pub(super) checkpoint_period: Option<u32>,
    /// Length of a tick in milliseconds
    #[arg(long, env = "CORACLE_RAFT_TICK_MS", value_name = "MS")]
    pub(super) raft_tick_ms: Option<u32>,
    /// Shortest election timeout in ticks; the longest is twice that
    #[arg(long, env = "CORACLE_RAFT_ELECTION_TICKS", value_name = "N")]
    pub(super) raft_election_ticks: Option<u32>,
    /// Ticks between heartbeats
    #[arg(long, env = "CORACLE_RAFT_HEARTBEAT_TICKS", value_name = "N")]
    pub(super) raft_heartbeat_ticks: Option<u32>,
    /// Seconds between two comparisons of what the replicas of a group hold; 0: never
    /// [default: 60]
    #[arg(long, env = "CORACLE_RAFT_CHECK_INTERVAL", value_name = "SECONDS")]
    pub(super) raft_check_interval: Option<u32>,
    /// Whether leaders serve reads without asking other nodes, by leases. Safe as long as no node's
    /// clock runs more than 10 % fast or slow [default: false]
    #[arg(long, env = "CORACLE_RAFT_LEASE_READS", value_name = "BOOL")]
    pub(super) raft_lease_reads: Option<bool>,
    /// Nodes that lead all groups as long as they can, for example those near the clients; the same
    /// on every node [default: all, each as many]
    #[arg(long, env = "CORACLE_RAFT_LEADERS", value_name = "NODE", value_delimiter = ',')]
    pub(super) raft_leaders: Option<Vec<u32>>,
}

/// CPU numbers written as `0,2-3`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CpuList(pub Vec<u16>);

impl FromStr for CpuList {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let number = |part: &str| {
            part.trim()
                .parse::<u16>()
                .map_err(|_| format!("'{text}' is not a list of CPUs; write 0,1 or 0-3"))
        };
        let mut cpus = Vec::new();
        for part in text.split(',') {
            match part.split_once('-') {
                None => cpus.push(number(part)?),
                Some((first, last)) => {
                    let (first, last) = (number(first)?, number(last)?);
                    if first > last {
                        return Err(format!("the range {first}-{last} is reversed"));
                    }
                    cpus.extend(first..=last);
                }
            }
        }
        Ok(Self(cpus))
    }
}

/// A node written as `1=127.0.0.1:7001/7101/7201`.
#[derive(Clone, Debug)]
pub(super) struct NodeFlag(pub(super) FileNode);

impl FromStr for NodeFlag {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        parse_node(text).map(Self).ok_or_else(|| {
            format!(
                "'{text}' is not a node; write NUMBER=HOST:PORT/CORE_PORT/PEER_PORT\
                 [/ROLE[/ZONE]], for example 1=127.0.0.1:7001/7101/7201"
            )
        })
    }
}

fn parse_node(text: &str) -> Option<FileNode> {
    let (id, rest) = text.trim().split_once('=')?;
    let (host, ports) = rest.rsplit_once(':')?;
    let host = host.strip_prefix('[').and_then(|h| h.strip_suffix(']')).unwrap_or(host);
    let mut parts = ports.split('/');
    let node = FileNode {
        id: id.parse().ok()?,
        host: host.to_owned(),
        port: parts.next()?.parse().ok()?,
        core_port: parts.next()?.parse().ok()?,
        peer_port: parts.next()?.parse().ok()?,
        role: parts.next().map(parse_role).transpose().ok()?,
        zone: parts.next().map(str::to_owned),
    };
    (parts.next().is_none() && !node.host.is_empty()).then_some(node)
}

fn parse_role(text: &str) -> Result<Role, String> {
    match text.trim() {
        "all" => Ok(Role::All),
        "kv" => Ok(Role::Kv),
        "ctrl" => Ok(Role::Ctrl),
        _ => Err(format!("'{text}' is not a role; write all, kv or ctrl")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Lists and ranges of CPUs, and what is neither.
    #[test]
    fn cpu_lists_parse() {
        let cases: &[(&str, &[u16])] = &[("0", &[0]), ("0,1", &[0, 1]), ("0-2,5", &[0, 1, 2, 5])];
        for &(text, cpus) in cases {
            assert_eq!(text.parse(), Ok(CpuList(cpus.to_vec())), "{text}");
        }
        for bad in ["", "a", "3-1", "0,", "-1"] {
            assert!(bad.parse::<CpuList>().is_err(), "{bad}");
        }
    }

    /// Nodes with names, IPv4 and IPv6 addresses, and what is none.
    #[test]
    fn nodes_parse() {
        let cases: &[(&str, u32, &str, [u16; 3])] = &[
            ("1=127.0.0.1:7001/7101/7201", 1, "127.0.0.1", [7001, 7101, 7201]),
            ("12=db.example:1/2/3", 12, "db.example", [1, 2, 3]),
            ("2=[::1]:1/2/3", 2, "::1", [1, 2, 3]),
        ];
        for &(text, id, host, ports) in cases {
            let NodeFlag(node) = text.parse().expect(text);
            assert_eq!((node.id, node.host.as_str()), (id, host), "{text}");
            assert_eq!([node.port, node.core_port, node.peer_port], ports, "{text}");
        }
        for bad in ["", "1", "1=h", "1=h:1", "1=h:1/2", "1=h:1/2/3/4", "x=h:1/2/3", "1=:1/2/3"] {
            assert!(bad.parse::<NodeFlag>().is_err(), "{bad}");
        }
    }
}
