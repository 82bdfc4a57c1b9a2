//! Snapshots of the cores' published statistics, for monitoring threads. Locks are held only to
//! copy, so taking a sample never waits for a core's turn, and a core that hangs shows by its
//! silence.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

use coracle_control::Safety;
use coracle_engine::{ClusterMap, Core, CoreAddr, CoreStats, WallClocks};
use coracle_net::rollback::Standing;
use coracle_raft::{GroupId, NodeId};
use coracle_ring::Backend;

use super::service::{Pulse, Service};
use super::{LEADERLESS_TIMEOUTS_MAX, Phase, Published, Shared};
use crate::admin::ClientUse;
use crate::mutex::lock;
use crate::storage::DiskUse;
use crate::tls::TlsCounts;

/// The statistics and the state of the node at one moment.
#[derive(Clone, Debug)]
pub(crate) struct Sample {
    /// By core number; `None` while the core reads its log.
    pub(crate) cores: Vec<Option<CoreSample>>,
    /// The other nodes, and whether they accept messages of this one and are heard.
    pub(crate) peers: Vec<(NodeId, bool)>,
    /// Those that say that they are slow.
    pub(crate) slow_peers: Vec<NodeId>,
    /// Whether a majority of the wall clocks agrees; `None` while most are not known.
    pub(crate) clocks_agree: Option<bool>,
    /// How far the wall clock is ahead of the majority, if a majority agrees.
    pub(crate) clock_error_ms: Option<i64>,
    /// The start has found damage in logs or checkpoints.
    pub(crate) was_damaged: bool,
    /// A peer takes the disk for an old copy.
    pub(crate) is_refused: bool,
    /// A restore or an import is under way.
    pub(crate) is_loading: bool,
    /// The Unix time of the cluster's last backup; 0 if none is known.
    pub(crate) last_backup_ms: u64,
    /// Backups that are held because keys were lost; 0 without a replica of the controller.
    pub(crate) held_backups: u64,
    /// Handshakes and outdated links.
    pub(crate) tls: TlsCounts,
    /// The shutdown phase.
    pub(crate) phase: Phase,
    /// Client connections that were accepted.
    pub(crate) clients_received: u64,
    /// Client connections that were refused because there were too many.
    pub(crate) clients_rejected: u64,
    /// Log lines dropped because the sink was too slow.
    pub(crate) dropped_log_lines: u64,
    /// Memory of the process beyond the data that the cores count.
    pub(crate) overhead_bytes: u64,
    /// The current `maxmemory`.
    pub(crate) maxmemory_bytes: u64,
    pub(crate) maxclients: usize,
}

/// The statistics of a core at its last tick.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct CoreSample {
    /// The counters of its engine.
    pub(crate) stats: CoreStats,
    /// Memory and traffic of its clients.
    pub(crate) clients: ClientUse,
    /// Its open client connections.
    pub(crate) connections: u64,
    /// Disk usage of its write-ahead log.
    pub(crate) disk: DiskUse,
    /// Its readiness.
    pub(crate) service: Service,
    /// The CPU time of its thread.
    pub(crate) cpu: Duration,
    /// Time since that tick.
    pub(crate) age: Duration,
}

/// Core 0's view of the other nodes.
#[derive(Clone, Default)]
pub(super) struct Neighbours {
    reached: Vec<(NodeId, bool)>,
    /// A link stays open when its other end hangs, or when packets are dropped.
    silent: Vec<NodeId>,
    slow: Vec<NodeId>,
    /// 0 for a node without one.
    sentinel_ports: BTreeMap<NodeId, u16>,
    clocks_agree: Option<bool>,
    clock_error_ms: Option<i64>,
}

impl Shared {
    /// Copies the statistics that the cores have published.
    pub(crate) fn sample(&self) -> Sample {
        let cores = self.cores.iter().map(Published::sample).collect();
        let Neighbours { mut reached, silent, slow, clocks_agree, clock_error_ms, .. } =
            lock(&self.neighbours).clone();
        reached.iter_mut().for_each(|(node, is_reached)| *is_reached &= !silent.contains(node));
        Sample {
            cores,
            peers: reached,
            slow_peers: slow,
            clocks_agree,
            clock_error_ms,
            was_damaged: self.was_damaged.load(Ordering::Relaxed),
            is_refused: self.standings.of_node() == Standing::Refused,
            is_loading: self.layouts.current().configuration().loading.is_some(),
            last_backup_ms: self.last_backup_ms.load(Ordering::Relaxed),
            held_backups: self.held_backups.load(Ordering::Relaxed),
            tls: self.tls_counts(),
            phase: self.stop.phase(),
            // Ids are counted from 1.
            clients_received: self.client_ids.load(Ordering::Relaxed) - 1,
            clients_rejected: self.rejected_clients.load(Ordering::Relaxed),
            dropped_log_lines: self.log_drops.dropped_lines() as u64,
            overhead_bytes: self.memory.overhead_bytes(),
            maxmemory_bytes: self.memory.limit_bytes(),
            maxclients: self.client_limit.get(),
        }
    }

    /// Publishes which of the other nodes in `map` this one `reaches` with all their cores.
    pub(crate) fn publish_reach(&self, map: &ClusterMap, reaches: impl Fn(CoreAddr) -> bool) {
        let others = map.nodes().iter().map(|node| node.id).filter(|&id| id != self.node());
        let is_reached = |node| map.cores_of(node).all(&reaches);
        let reached = &mut lock(&self.neighbours).reached;
        reached.clear();
        reached.extend(others.map(|node| (node, is_reached(node))));
    }

    /// Publishes that a core has ticked, and whether it serves. `accepts` says whether another core
    /// takes its messages.
    pub(crate) fn publish_service(
        &self,
        core: &mut Core,
        forks: (bool, u64),
        accepts: impl Fn(CoreAddr) -> bool,
    ) -> Service {
        let Published { pulse: published, groups, .. } =
            &self.cores[usize::from(core.config().addr.core.0)];
        lock(groups).tick(core);
        let failover_ticks = LEADERLESS_TIMEOUTS_MAX * self.config.values().raft_election_ticks;
        let before = *lock(published);
        let mut pulse = Pulse::after(before, core, accepts, failover_ticks, &self.config);
        pulse.service.note_partition(self.failover.partition());
        (pulse.service.is_forked, pulse.service.conflicts) = forks;
        *lock(published) = Some(pulse);
        pulse.service
    }

    /// The readiness of each core; `None` while it reads its log.
    pub(crate) fn services(&self) -> impl Iterator<Item = Option<Service>> {
        self.cores.iter().map(|core| lock(&core.pulse).map(|pulse| pulse.service))
    }

    /// The safety of the groups that this node leads; `None` if it leads none.
    pub(crate) fn safety(&self) -> Option<Safety> {
        self.cores.iter().filter_map(|core| lock(&core.groups).safety.clone()).reduce(Safety::and)
    }

    /// The groups that this node leads or finds stuck, and whether it finds each stuck.
    pub(crate) fn watched_groups(&self) -> impl Iterator<Item = (GroupId, bool)> {
        let mut all = BTreeMap::new();
        self.cores.iter().for_each(|core| lock(&core.groups).add_to(&mut all));
        all.into_iter()
    }

    /// Records what another node has said about its Sentinel port.
    pub(crate) fn note_sentinel_port(&self, node: NodeId, port: u16) {
        lock(&self.neighbours).sentinel_ports.insert(node, port);
    }

    /// The Sentinel port of another node, if it has told one.
    pub(crate) fn sentinel_port_of(&self, node: NodeId) -> Option<u16> {
        lock(&self.neighbours).sentinel_ports.get(&node).copied().filter(|&port| port != 0)
    }

    /// Publishes that a core runs on epoll. Returns whether it is the first.
    pub(crate) fn publish_epoll(&self) -> bool {
        !self.uses_epoll.swap(true, Ordering::Relaxed)
    }

    /// epoll, if any core runs on it.
    pub(crate) fn backend(&self) -> Backend {
        if self.uses_epoll.load(Ordering::Relaxed) { Backend::Epoll } else { Backend::IoUring }
    }

    /// Publishes that a core has found damage in its files while it started.
    pub(crate) fn publish_damage(&self) {
        self.was_damaged.store(true, Ordering::Relaxed);
    }

    /// Publishes which nodes have fallen silent or are slow, and how the wall clocks compare.
    pub(super) fn publish_neighbours(&self, core: &Core) {
        // Only the admin port shows the clocks.
        let clocks = self.config.admin_port.map(|_| core.wall_clocks());
        let (clocks_agree, own) = match clocks {
            Some(WallClocks::Agree(errors)) => {
                (Some(true), errors.into_iter().find(|(node, _)| *node == self.node()))
            }
            Some(WallClocks::Disagree) => (Some(false), None),
            Some(WallClocks::Unknown) | None => (None, None),
        };
        let nodes = core.config().map.nodes().iter().map(|node| node.id);
        let slow = nodes.filter(|&node| node != self.node() && core.is_slow(node)).collect();
        let silent = core.config().map.cores().filter(|&it| !core.is_reachable(it));
        let silent = silent.map(|it| it.node).collect();
        let mut neighbours = lock(&self.neighbours);
        (neighbours.silent, neighbours.slow) = (silent, slow);
        neighbours.clocks_agree = clocks_agree;
        neighbours.clock_error_ms = own.map(|(_, error_ms)| error_ms);
    }
}

impl Published {
    fn sample(&self) -> Option<CoreSample> {
        let Pulse { at, service, .. } = (*lock(&self.pulse))?;
        let connections = self.clients.load(Ordering::Relaxed) as u64;
        let latest = *lock(&self.latest);
        Some(CoreSample { connections, service, age: at.elapsed(), ..latest })
    }
}

#[cfg(test)]
impl Sample {
    /// A node without peers that serves, with these cores.
    pub(crate) fn of(cores: Vec<Option<CoreSample>>) -> Self {
        Self {
            cores,
            peers: Vec::new(),
            slow_peers: Vec::new(),
            clocks_agree: None,
            clock_error_ms: None,
            was_damaged: false,
            is_refused: false,
            is_loading: false,
            last_backup_ms: 0,
            held_backups: 0,
            tls: TlsCounts::default(),
            phase: Phase::Serving,
            clients_received: 0,
            clients_rejected: 0,
            dropped_log_lines: 0,
            overhead_bytes: 0,
            maxmemory_bytes: 1 << 30,
            maxclients: 10_000,
        }
    }
}
