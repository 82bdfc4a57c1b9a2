//! Statistics of a node, as `INFO` shows them.

use std::collections::{BTreeMap, BTreeSet};

use coracle_control::Resources;
use coracle_engine::{CoreId, CoreStats, Database, DatabaseStats, DiskSpace, Via};
use coracle_raft::GroupId;
use procfs::process::Process;

use crate::clients::tracking::table::TrackingUse;
use crate::memory::resident_bytes;
use crate::storage::DiskUse;
use crate::tls::TlsCounts;
use crate::write_trace::Samples;

/// Statistics of a node, gathered on demand.
#[derive(Clone, Debug, Default)]
pub(crate) struct NodeStats {
    /// The counters of each engine, by core number.
    pub(crate) cores: Vec<CoreStats>,
    /// The keys of each database, by core number.
    pub(crate) databases: Vec<BTreeMap<Database, DatabaseStats>>,
    /// The groups with a replica on this node.
    pub(crate) hosted: BTreeSet<GroupId>,
    /// The numbers of those that it leads, and that commit nothing.
    pub(crate) stuck_groups: Vec<String>,
    /// Some core's disk will soon refuse new data, or does.
    pub(crate) is_disk_nearly_full: bool,
    /// Some core refuses data for lack of memory.
    pub(crate) is_memory_full: bool,
    /// Memory and traffic of the clients, by core number.
    pub(crate) client_uses: Vec<ClientUse>,
    /// Disk usage of the write-ahead logs, by core number.
    pub(crate) disks: Vec<DiskUse>,
    /// The newest latency samples of all cores.
    pub(crate) times: Samples,
    /// Open client connections.
    pub(crate) clients: u64,
    /// Client connections that were accepted.
    pub(crate) clients_received: u64,
    /// Client connections that were refused because there were too many.
    pub(crate) clients_rejected: u64,
    /// Commands per second, measured over about the last second.
    pub(crate) commands_per_second: u64,
    /// Log lines dropped because the sink was too slow.
    pub(crate) dropped_log_lines: u64,
    /// Memory of the process beyond the data that the cores count.
    pub(crate) overhead_bytes: u64,
    /// Scripts that `EVALSHA` can name.
    pub(crate) cached_scripts: u64,
    /// Libraries of functions, and their functions.
    pub(crate) libraries: u64,
    pub(crate) functions: u64,
    /// Memory and CPU time of the process.
    pub(crate) process: ProcessUse,
    /// Handshakes and outdated links.
    pub(crate) tls: TlsCounts,
    /// The state that `/health` reports.
    pub(crate) health: &'static str,
    /// During a `CLIENT PAUSE`, whether it holds all commands, and the milliseconds that are left.
    pub(crate) pause: Option<(bool, u64)>,
    /// Whether the node may serve by its users, settings and libraries.
    pub(crate) has_lease: bool,
    /// The newest configuration that this node and all that it reaches follow.
    pub(crate) configuration_of_all: u64,
    /// The Unix time of the cluster's last backup; 0 if none is known.
    pub(crate) last_backup_ms: u64,
}

/// Memory and CPU time of this process, as the kernel counts them.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ProcessUse {
    /// Resident memory.
    pub(crate) resident_bytes: u64,
    /// Seconds of CPU in user space.
    pub(crate) user_seconds: f64,
    /// Seconds of CPU in the kernel.
    pub(crate) system_seconds: f64,
}

impl ProcessUse {
    /// The current values, or zeros without `/proc`.
    pub(crate) fn now() -> Self {
        let Ok(stat) = Process::myself().and_then(|it| it.stat()) else { return Self::default() };
        let seconds = |ticks: u64| ticks as f64 / procfs::ticks_per_second() as f64;
        Self {
            resident_bytes: resident_bytes(),
            user_seconds: seconds(stat.utime),
            system_seconds: seconds(stat.stime),
        }
    }
}

impl NodeStats {
    /// The number of keys of a database that a connection is shown, and how many of them expire: on
    /// a core's port those of database 0 that the core leads, on the plain port all of this node.
    pub(super) fn keys_for(&self, via: Via, core: CoreId, database: Database) -> (u64, u64) {
        let mut cores =
            self.databases.iter().map(|all| all.get(&database).copied().unwrap_or_default());
        match via {
            Via::Core => {
                let here = cores.nth(usize::from(core.0)).filter(|_| database == Database::FIRST);
                here.map_or((0, 0), |it| (it.keys_led, it.keys_led_with_expiry))
            }
            Via::Plain => {
                cores.fold((0, 0), |sum, it| (sum.0 + it.keys, sum.1 + it.keys_with_expiry))
            }
        }
    }

    /// Sums a counter over all cores.
    pub(super) fn sum(&self, number: impl Fn(&CoreStats) -> u64) -> u64 {
        self.cores.iter().map(number).sum()
    }

    /// A core's part of the free memory, and the free disk space of the node; `None` until they
    /// are measured.
    pub(super) fn resources(&self, core: CoreId) -> Resources {
        let is_known = self.disks.iter().all(|disk| disk.log_bytes > 0);
        let core = self.cores.get(usize::from(core.0)).filter(|_| is_known);
        let memory = core.map(|core| core.memory_budget_bytes.saturating_sub(core.memory_bytes));
        let disk = self.disks.iter().map(|disk| disk.free_bytes).fold(0, u64::saturating_add);
        // The first measurement runs in the background. Until it is back, the disk is not full.
        let is_measured = |it: &DiskUse| it.free_bytes > 0 || it.space != DiskSpace::Ample;
        Resources {
            memory_free_bytes: memory,
            disk_free_bytes: self.disks.iter().all(is_measured).then_some(disk),
        }
    }

    /// Total size of the write-ahead logs in bytes.
    pub(super) fn log_bytes(&self) -> u64 {
        self.disks.iter().map(|disk| disk.log_bytes).sum()
    }

    /// Different numbers on every core, for tests.
    #[cfg(test)]
    pub(super) fn sample(cores: u16) -> Self {
        let core = |n: u64| CoreStats {
            groups: 4 * n,
            leaderless: n,
            placed: 2 * n,
            keys: 100 * n,
            keys_led: 10 * n,
            keys_with_expiry: 3 * n,
            keys_led_with_expiry: 2 * n,
            keys_expired: 5 * n,
            memory_bytes: 1000 * n,
            commands: 7 * n,
            live_bytes: 50 * n,
            ..CoreStats::default()
        };
        let databases = |n: u64| {
            let mut each = DatabaseStats::default();
            (each.keys, each.keys_with_expiry) = (100 * n, 3 * n);
            (each.keys_led, each.keys_led_with_expiry) = (10 * n, 2 * n);
            Database::all().map(|database| (database, each)).collect()
        };
        let disk = |n| DiskUse {
            log_bytes: 400 * n,
            checkpoint_bytes: 20 * n,
            free_bytes: 30 * n,
            room_bytes: 10 * n,
            space: DiskSpace::ALL[usize::from(n > 1)],
        };
        Self {
            cores: (1..=u64::from(cores)).map(core).collect(),
            databases: (1..=u64::from(cores)).map(databases).collect(),
            disks: (1..=u64::from(cores)).map(disk).collect(),
            clients: 3,
            clients_received: 11,
            clients_rejected: 4,
            commands_per_second: 500,
            overhead_bytes: 70,
            ..Self::default()
        }
    }
}

/// Memory and traffic of the clients of one core.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ClientUse {
    /// Memory for commands and replies in flight.
    pub(crate) bytes: u64,
    /// Connections that were closed because clients used too much memory.
    pub(crate) evicted: u64,
    /// Connections whose command `CLIENT PAUSE` holds.
    pub(crate) paused: u64,
    /// Open connections with TLS.
    pub(crate) encrypted: u64,
    /// Bytes received from clients.
    pub(crate) received_bytes: u64,
    /// Bytes sent to clients.
    pub(crate) sent_bytes: u64,
    /// Subscriptions and messages.
    pub(crate) pubsub: PubSubUse,
    /// Client-side caches.
    pub(crate) tracking: TrackingUse,
    /// Memory of the key events that are kept for them and for subscribers.
    pub(crate) journal_bytes: u64,
}

/// The subscriptions and messages of one core.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct PubSubUse {
    /// Connections with subscriptions.
    pub(crate) subscribers: u64,
    /// Channels with subscribers.
    pub(crate) channels: u64,
    /// Patterns with subscribers.
    pub(crate) patterns: u64,
    /// Shard channels with subscribers.
    pub(crate) shard_channels: u64,
    /// Memory of subscriptions, and of undelivered and unacknowledged messages.
    pub(crate) bytes: u64,
    /// Cores that this one does not wait for when it publishes.
    pub(crate) lagging_cores: u64,
    /// Messages that were published here.
    pub(crate) published: u64,
    /// Messages that were queued for subscribers, once for each.
    pub(crate) delivered: u64,
    /// Subscribers that were closed because they read too slowly.
    pub(crate) closed_slow: u64,
    /// Subscribers that were closed because they may have missed a message.
    pub(crate) closed_lost: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Otherwise `ctl` refuses to add a node that has just started.
    #[test]
    fn a_disk_that_is_not_measured_yet_does_not_count_as_full() {
        let mut stats = NodeStats::sample(1);
        assert_eq!(stats.resources(CoreId(0)).disk_free_bytes, Some(30));
        stats.disks[0].free_bytes = 0;
        assert_eq!(stats.resources(CoreId(0)).disk_free_bytes, None);
        stats.disks[0].space = DiskSpace::Out;
        assert_eq!(stats.resources(CoreId(0)).disk_free_bytes, Some(0));
    }

    #[test]
    fn process_use_is_read_from_proc() {
        assert!(ProcessUse::now().resident_bytes > 0, "this process uses memory");
    }
}
