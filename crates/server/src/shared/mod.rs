//! The state that the cores of one node share: configuration, shutdown phase, core queries, and
//! statistics for `INFO` and the admin port. Nothing here is on the data path.

mod client_limit;
pub(crate) mod dealer;
mod failover;
mod groups;
mod health;
mod layouts;
mod replication;
mod sample;
mod service;
mod standings;
mod stop;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use coracle_engine::{
    ClusterMap, Core, CoreId, CoreStats, Database, DatabaseStats, Document, WallMillis,
};
use coracle_raft::{GroupId, NodeId};
use coracle_setup::config::Config;
use coracle_setup::logging::DroppedLines;
use coracle_setup::password::PeerSecrets;

use self::client_limit::ClientLimit;
use self::failover::Failover;
use self::sample::Neighbours;
use self::service::Pulse;
use self::standings::Standings;
use crate::admin::{ClientUse, CoreQueries, LoginDelays, NodeStats, ProcessUse, Settings, Timings};
use crate::broadcast::Filter;
use crate::clock::{boot_ms, thread_cpu, wall};
use crate::copies::{Copies, DocumentSync, Freshness};
use crate::denials::Denials;
use crate::memory::NodeMemory;
use crate::mutex::lock;
use crate::offload::Pool;
use crate::scripts::Scripts;
use crate::storage::DiskUse;
use crate::tls::{Handshakes, TlsCounts};
use crate::users::CurrentUsers;
use crate::write_trace::Samples;

pub(crate) use self::health::Health;
pub(crate) use self::layouts::{Layouts, News};
pub(crate) use self::sample::{CoreSample, Sample};
pub(crate) use self::service::Service;
pub(crate) use self::stop::{POPS_MAX, Phase, RESIGN_MAX, Stop};

/// A group may be without a leader for this many of the shortest election timeouts before that is
/// logged and reported: no start and no failover takes as long.
const LEADERLESS_TIMEOUTS_MAX: u32 = 10;

const CLIENT_IDS_PER_NODE: u64 = 1_000_000_000_000;

fn client_id_prefix(node: NodeId) -> u64 {
    u64::from(node.get()) % (i64::MAX.unsigned_abs() / CLIENT_IDS_PER_NODE)
}

/// Whether a client with this id can be on this node.
pub(crate) fn has_client_id(node: NodeId, id: u64) -> bool {
    id / CLIENT_IDS_PER_NODE == client_id_prefix(node)
}

/// The published statistics of one core.
#[derive(Default)]
struct Published {
    /// As of the last tick, without what `clients` and `pulse` hold.
    latest: Mutex<CoreSample>,
    /// The groups that `latest` counts.
    hosted: Mutex<Vec<GroupId>>,
    /// The keys that `latest` counts, by database.
    databases: Mutex<BTreeMap<Database, DatabaseStats>>,
    times: Mutex<Samples>,
    clients: AtomicUsize,
    /// Ticks for which the core has had groups without a leader, up to the number that is too many.
    leaderless_ticks: AtomicU32,
    /// `None` until the first tick of the core.
    pulse: Mutex<Option<Pulse>>,
    groups: Mutex<groups::Groups>,
}

/// Commands per second, measured over about one second.
struct Rate {
    since: Instant,
    /// All commands until `since`.
    commands: u64,
    per_second: u64,
}

/// The state that all cores of a node share. It is in an [`Arc`], so its parts change only by their
/// own methods.
pub(crate) struct Shared {
    pub(crate) config: Config,
    pub(crate) layouts: Layouts,
    pub(crate) copies: Copies,
    has_peer: AtomicBool,
    pub(crate) standings: Standings,
    pub(crate) client_limit: ClientLimit,
    pub(crate) dealer: dealer::Dealer,
    pub(crate) subscriptions: Arc<Filter>,
    was_damaged: AtomicBool,
    uses_epoll: AtomicBool,
    pub(crate) cluster_id: u128,
    cores: Vec<Published>,
    /// When the process started.
    pub(crate) started: WallMillis,
    log_drops: DroppedLines,
    client_ids: AtomicU64,
    rejected_clients: AtomicU64,
    rate: Mutex<Rate>,
    /// The memory budget.
    pub(crate) memory: NodeMemory,
    /// The threads for large commands and replies.
    pub(crate) offload: Pool<Self>,
    neighbours: Mutex<Neighbours>,
    /// As the core that would hold the controller knows it, like `last_backup_ms`.
    configuration_of_all: AtomicU64,
    last_backup_ms: AtomicU64,
    held_backups: AtomicU64,
    /// The open queries to all cores.
    pub(crate) core_queries: CoreQueries,
    /// Command statistics, slow log and latency spikes.
    pub(crate) timings: Arc<Timings>,
    /// The settings that `CONFIG SET` stores.
    pub(crate) settings: Settings,
    /// The cache of scripts, and the threads that run them.
    pub(crate) scripts: Scripts,
    /// The node's copy of the users.
    pub(crate) users: CurrentUsers,
    /// The commands and logins that were denied.
    pub(crate) denials: Denials,
    /// The delays for addresses that guess passwords.
    pub(crate) login_delays: LoginDelays,
    /// The threads that make the handshakes of TLS.
    pub(crate) handshakes: Arc<Handshakes>,
    /// The nodes that clients should use.
    pub(crate) failover: Failover,
    /// The shutdown phase.
    pub(crate) stop: Stop,
}

impl Shared {
    pub(crate) fn new(
        config: Config,
        map: ClusterMap,
        handshakes: Arc<Handshakes>,
        log_drops: DroppedLines,
    ) -> Self {
        let (cluster_id, core_count) = (config.cluster_id(), config.core_count());
        let timings = Arc::new(Timings::new(&config));
        Self {
            client_limit: ClientLimit::new(&config),
            cores: (0..core_count).map(|_| Published::default()).collect(),
            settings: Settings::new(&config, Arc::clone(&timings)),
            copies: Copies::new(core_count, &map),
            timings,
            scripts: Scripts::new(&config),
            users: CurrentUsers::new(config.password.as_ref()),
            memory: NodeMemory::new(&config),
            offload: Pool::new(),
            config,
            failover: Failover::new(),
            stop: Stop::new(core_count),
            denials: Denials::default(),
            login_delays: LoginDelays::default(),
            core_queries: CoreQueries::new(core_count),
            layouts: Layouts::new(map),
            has_peer: AtomicBool::new(false),
            standings: Standings::new(core_count),
            subscriptions: Arc::new(Filter::new(core_count.into())),
            was_damaged: AtomicBool::new(false),
            uses_epoll: AtomicBool::new(false),
            cluster_id,
            handshakes,
            started: wall(),
            log_drops,
            client_ids: AtomicU64::new(1),
            dealer: dealer::Dealer::default(),
            rejected_clients: AtomicU64::new(0),
            rate: Mutex::new(Rate { since: Instant::now(), commands: 0, per_second: 0 }),
            neighbours: Mutex::default(),
            configuration_of_all: AtomicU64::new(0),
            last_backup_ms: AtomicU64::new(0),
            held_backups: AtomicU64::new(0),
        }
    }

    pub(crate) const fn document(&self, document: Document) -> &DocumentSync {
        self.copies.document(document)
    }

    /// Whether the cluster has stored users, or could have.
    pub(crate) fn may_have_users(&self) -> bool {
        self.users.current().version() > 0 || self.peer_secrets().is_separate()
    }

    /// Whether logins on a core wait for newer users. That is brief, because an operator must be
    /// able to log in without a majority.
    pub(crate) fn holds_logins(&self, freshness: Freshness) -> bool {
        (freshness == Freshness::Lapsed || self.copies.holds_logins()) && self.may_have_users()
    }

    /// Whether another node has admitted this one since it started.
    pub(crate) fn has_peer(&self) -> bool {
        self.has_peer.load(Ordering::Relaxed)
    }

    /// Records that another node has admitted this one.
    pub(crate) fn admitted(&self) {
        self.has_peer.store(true, Ordering::Relaxed);
    }

    /// The id of this node.
    pub(crate) const fn node(&self) -> NodeId {
        self.config.id
    }

    /// The secrets with which peers prove that they belong to the cluster.
    pub(crate) fn peer_secrets(&self) -> Arc<PeerSecrets> {
        Arc::clone(&self.config.security.current().peer_secrets)
    }

    /// An id for a new client. It begins with the id of the node, and so is unique in the cluster.
    pub(crate) fn next_client_id(&self) -> u64 {
        client_id_prefix(self.node()) * CLIENT_IDS_PER_NODE
            + self.client_ids.fetch_add(1, Ordering::Relaxed)
    }

    /// Whether one more client is allowed, given the exact number of this core and the last
    /// published ones of the others. Counts clients that are rejected.
    pub(crate) fn admits_client(&self, core: CoreId, open_here: usize) -> bool {
        self.cores[usize::from(core.0)].clients.store(open_here + 1, Ordering::Relaxed);
        let fits = self.clients() <= self.client_limit.get();
        self.rejected_clients.fetch_add(u64::from(!fits), Ordering::Relaxed);
        fits
    }

    /// Number of clients of all cores.
    pub(crate) fn clients(&self) -> usize {
        self.cores.iter().map(|core| core.clients.load(Ordering::Relaxed)).sum()
    }

    /// Publishes a core's statistics; called once per tick, on its thread.
    pub(crate) fn publish(
        &self,
        id: CoreId,
        core: &Core,
        open: usize,
        clients: ClientUse,
        disk: DiskUse,
    ) {
        let published = &self.cores[usize::from(id.0)];
        published.clients.store(open, Ordering::Relaxed);
        let stats = self.core_stats(core);
        let latest =
            CoreSample { stats, clients, disk, cpu: thread_cpu(), ..CoreSample::default() };
        let before = std::mem::replace(&mut *lock(&published.latest), latest).stats;
        // An idle core does no work per group.
        if stats != before {
            lock(&published.hosted).splice(.., core.groups_hosted());
            *lock(&published.databases) = core.keys_by_database();
        }
        if before.recalling > 0 && stats.recalling == 0 {
            tracing::info!(target: "raft", core = id.0, "all replicas are built anew, and vote");
        }
        self.watch_leaders(id, core, stats.leaderless);
        self.measure_rate();
        if id.0 == 0 {
            self.publish_neighbours(core);
        }
        if core.config().is_controller_core() {
            self.configuration_of_all.store(core.configuration_of_all(), Ordering::Relaxed);
            self.last_backup_ms.store(core.last_backup_ms().unwrap_or(0), Ordering::Relaxed);
            self.held_backups.store(core.held_backups().into(), Ordering::Relaxed);
        }
    }

    /// See [`Core::configuration_of_all`].
    pub(crate) fn configuration_of_all(&self) -> u64 {
        self.configuration_of_all.load(Ordering::Relaxed)
    }

    /// Publishes the latency samples that a core has taken since its last tick.
    pub(crate) fn publish_times(&self, id: CoreId, times: &mut Samples) {
        lock(&self.cores[usize::from(id.0)].times).renew(times);
    }

    /// The latency samples that all cores have published.
    pub(crate) fn times(&self) -> Samples {
        let mut times = Samples::default();
        self.cores.iter().for_each(|core| times.merge(&lock(&core.times)));
        times
    }

    /// Measures the rate of commands if a second has passed since the last time, on whichever core
    /// notices it first.
    fn measure_rate(&self) {
        let mut rate = lock(&self.rate);
        let elapsed = rate.since.elapsed();
        if elapsed >= Duration::from_secs(1) {
            let commands = self.cores.iter().map(|core| lock(&core.latest).stats.commands).sum();
            let per_second = (commands - rate.commands) as f64 / elapsed.as_secs_f64();
            *rate = Rate { since: Instant::now(), commands, per_second: per_second as u64 };
        }
    }

    /// Each core may use all free memory, but reports an equal part, so that sums are right.
    fn core_stats(&self, core: &Core) -> CoreStats {
        let mut stats = core.stats();
        let free = stats.memory_budget_bytes.saturating_sub(stats.memory_bytes);
        stats.memory_budget_bytes = stats.memory_bytes + free / self.cores.len() as u64;
        stats
    }

    /// Logs when a core has had groups without a leader for too long, and when all of them have one
    /// again.
    fn watch_leaders(&self, id: CoreId, core: &Core, leaderless: u64) {
        let too_many = LEADERLESS_TIMEOUTS_MAX * self.config.values().raft_election_ticks;
        let ticks = &self.cores[usize::from(id.0)].leaderless_ticks;
        let before = ticks.load(Ordering::Relaxed);
        let now = if leaderless == 0 { 0 } else { too_many.min(before + 1) };
        ticks.store(now, Ordering::Relaxed);
        if before < too_many && now == too_many {
            let is_without = |group: &GroupId| core.current_leader(*group).is_none();
            let first = core.groups_hosted().find(is_without).map(GroupId::get);
            tracing::warn!(
                target: "raft",
                core = id.0,
                groups = leaderless,
                first,
                "groups without a leader serve nothing: a majority of the nodes must run and reach \
                 each other"
            );
        } else if before == too_many && now == 0 {
            tracing::info!(target: "raft", core = id.0, "all groups have a leader again");
        }
    }

    /// Statistics of the node: the current ones of core `id`, and the last published ones of the
    /// others.
    pub(crate) fn stats(&self, id: CoreId, core: &Core) -> NodeStats {
        let latest = self.cores.iter().map(|core| *lock(&core.latest));
        let published = latest.map(|it| (it.stats, it.clients, it.disk));
        let (mut cores, client_uses, disks): (Vec<_>, _, _) = published.collect();
        cores[usize::from(id.0)] = self.core_stats(core);
        let mut databases: Vec<_> =
            self.cores.iter().map(|core| lock(&core.databases).clone()).collect();
        databases[usize::from(id.0)] = core.keys_by_database();
        let mut hosted: BTreeSet<_> = core.groups_hosted().collect();
        for (_, other) in (0..).zip(&self.cores).filter(|(number, _)| *number != id.0) {
            hosted.extend(lock(&other.hosted).iter());
        }
        let times = self.times();
        // Not below: the locks that are taken there are held until the value is complete.
        let health = Health::of(&self.sample()).word();
        NodeStats {
            cores,
            databases,
            hosted,
            client_uses,
            disks,
            times,
            clients: self.clients() as u64,
            // Ids are counted from 1.
            clients_received: self.client_ids.load(Ordering::Relaxed) - 1,
            clients_rejected: self.rejected_clients.load(Ordering::Relaxed),
            commands_per_second: lock(&self.rate).per_second,
            dropped_log_lines: self.log_drops.dropped_lines() as u64,
            overhead_bytes: self.memory.overhead_bytes(),
            cached_scripts: self.scripts.cached_count() as u64,
            libraries: self.scripts.libraries().current().stored().libraries.len() as u64,
            functions: self.scripts.libraries().current().function_count() as u64,
            process: ProcessUse::now(),
            health,
            pause: self.copies.pause.remainder(),
            has_lease: boot_ms() < self.copies.current_until_ms(),
            tls: self.tls_counts(),
            is_disk_nearly_full: self.services().flatten().any(|it| it.is_disk_nearly_full),
            is_memory_full: self.services().flatten().any(|it| it.is_memory_full),
            stuck_groups: self
                .watched_groups()
                .filter(|it| it.1)
                .map(|it| it.0.get().to_string())
                .collect(),
            configuration_of_all: self.configuration_of_all(),
            last_backup_ms: self.last_backup_ms.load(Ordering::Relaxed),
        }
    }

    fn tls_counts(&self) -> TlsCounts {
        self.handshakes.stats().counts(self.config.security.current().generation)
    }
}
