//! What the cores have published, for threads that are no core. Locks are held only to copy, so
//! taking a sample never waits for a core's turn, and a core that hangs shows by its silence.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use coracle_engine::{ClusterMap, Core, CoreAddr, CoreId, CoreStats, WallClocks};
use coracle_raft::NodeId;

use super::super::admin::ClientUse;
use super::super::storage::DiskUse;
use super::{Phase, Published, Shared, lock};

/// The node at one moment.
#[derive(Clone, Debug)]
pub(crate) struct Sample {
    /// By core number; `None` while the core reads its log.
    pub(crate) cores: Vec<Option<CoreSample>>,
    /// The other nodes, and whether they accept messages of this one.
    pub(crate) peers: Vec<(NodeId, bool)>,
    /// How far the wall clock is ahead of the majority, if a majority agrees.
    pub(crate) clock_error_ms: Option<i64>,
    /// How far the node is with a stop.
    pub(crate) phase: Phase,
    /// Client connections that were accepted.
    pub(crate) clients_received: u64,
    /// Client connections that were refused because there were too many.
    pub(crate) clients_rejected: u64,
    /// Log lines dropped because the sink was too slow.
    pub(crate) dropped_log_lines: u64,
    /// Memory of the process beyond the data that the cores count.
    pub(crate) overhead_bytes: u64,
}

/// A core at its last tick.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct CoreSample {
    /// What its engine counts.
    pub(crate) stats: CoreStats,
    /// What its clients use.
    pub(crate) clients: ClientUse,
    /// Its open client connections.
    pub(crate) connections: u64,
    /// What its log uses of the disk.
    pub(crate) disk: DiskUse,
    /// Whether its shards have leaders.
    pub(crate) leaders: Leaders,
    /// Time since that tick.
    pub(crate) age: Duration,
}

/// Whether the shards of a core have leaders.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Leaders {
    /// The core has just started, and does not know all of them yet.
    #[default]
    Awaited,
    /// All are known, or were less than a failover ago.
    Known,
    /// Some have been missing for longer than a failover takes.
    Missing,
}

/// The last tick of a core.
#[derive(Clone, Copy)]
pub(super) struct Pulse {
    at: Instant,
    leaders: Leaders,
}

/// What core 0 knows about the other nodes.
#[derive(Clone, Default)]
pub(super) struct Neighbours {
    reached: Vec<(NodeId, bool)>,
    clock_error_ms: Option<i64>,
}

impl Shared {
    /// Copies what the cores have published.
    pub(crate) fn sample(&self) -> Sample {
        let cores = self.cores.iter().map(Published::sample).collect();
        let Neighbours { reached, clock_error_ms } = lock(&self.neighbours).clone();
        Sample {
            cores,
            peers: reached,
            clock_error_ms,
            phase: self.stop.phase(),
            // Ids are counted from 1.
            clients_received: self.client_ids.load(Ordering::Relaxed) - 1,
            clients_rejected: self.rejected_clients.load(Ordering::Relaxed),
            dropped_log_lines: self.log_drops.count(),
            overhead_bytes: lock(&self.overhead).bytes(),
        }
    }

    /// Publishes which of the other nodes in `map` this one `reaches` with all their cores.
    pub(crate) fn publish_reach(&self, map: &ClusterMap, reaches: impl Fn(CoreAddr) -> bool) {
        let others = map.nodes().iter().map(|node| node.id).filter(|&id| id != self.node());
        let is_reached =
            |node| (0..map.core_count()).all(|core| reaches(CoreAddr { node, core: CoreId(core) }));
        let reached = &mut lock(&self.neighbours).reached;
        reached.clear();
        reached.extend(others.map(|node| (node, is_reached(node))));
    }

    /// Publishes the error of this node's wall clock, which only the admin port shows.
    pub(super) fn publish_clock(&self, core: &Core) {
        if self.config.admin_port.is_none() {
            return;
        }
        let own = match core.wall_clocks() {
            WallClocks::Agree(errors) => errors.into_iter().find(|(node, _)| *node == self.node()),
            WallClocks::Unknown | WallClocks::Disagree => None,
        };
        lock(&self.neighbours).clock_error_ms = own.map(|(_, error_ms)| error_ms);
    }

    /// A core has ticked with `leaderless` shards, which may have lasted too long.
    pub(super) fn publish_pulse(&self, id: CoreId, leaderless: u64, is_too_long: bool) {
        let mut pulse = lock(&self.cores[usize::from(id.0)].pulse);
        let leaders = match leaderless {
            0 => Leaders::Known,
            _ if is_too_long => Leaders::Missing,
            _ => pulse.map_or(Leaders::Awaited, |before| before.leaders),
        };
        *pulse = Some(Pulse { at: Instant::now(), leaders });
    }
}

impl Published {
    fn sample(&self) -> Option<CoreSample> {
        let Pulse { at, leaders } = (*lock(&self.pulse))?;
        let (stats, clients, disk) = *lock(&self.stats);
        let connections = self.clients.load(Ordering::Relaxed) as u64;
        Some(CoreSample { stats, clients, connections, disk, leaders, age: at.elapsed() })
    }
}

#[cfg(test)]
impl Sample {
    /// A node without peers that serves, with these cores.
    pub(crate) fn of(cores: Vec<Option<CoreSample>>) -> Self {
        Self {
            cores,
            peers: Vec::new(),
            clock_error_ms: None,
            phase: Phase::Serving,
            clients_received: 0,
            clients_rejected: 0,
            dropped_log_lines: 0,
            overhead_bytes: 0,
        }
    }
}
