//! Settings of one core.

use std::sync::Arc;

use coracle_raft::GroupId;

use crate::{ClusterMap, CoreAddr};

/// Applied entries kept in memory though no follower lacks them, over all groups: for clients that
/// read what they have just written.
const RECENT_BYTES: usize = 1 << 20;

/// With leases: for how many milliseconds a follower promises to elect nobody. All versions must
/// agree on it, and a process has to keep the promises of the one before it.
pub const PROMISE_MS: u64 = 250;

/// With leases: by how much each node's boot clock may run faster or slower than true time.
pub const LEASE_DRIFT_PERCENT: u64 = 10;

/// Settings of one core. Ticks are of whatever length the driver chooses; the defaults are made
/// for 50 ms.
#[derive(Clone, Debug)]
pub struct CoreConfig {
    /// Which core of which node this is.
    pub addr: CoreAddr,
    /// The layout of the cluster.
    pub map: Arc<ClusterMap>,
    /// The seed of all randomness in the core; should differ between starts of the same core.
    pub seed: u64,
    /// Bytes of keys, values and indexes from which commands that add data are refused.
    /// Default: unlimited.
    pub memory_budget_bytes: usize,
    /// Bytes of proposals, and separately of forwarded and of parked commands, that may wait at
    /// once. Default: 64 MiB.
    pub inflight_bytes_max: usize,
    /// Reads that may wait at once. Default: 262144.
    pub reads_max: usize,
    /// Commands without a known leader that may wait at once. Default: 4096.
    pub parked_max: usize,
    /// How long a command may wait for its outcome. Default: 100.
    pub forward_timeout_ticks: u32,
    /// See [`coracle_raft::Config`]. Default: 20.
    pub election_timeout_ticks: u32,
    /// See [`coracle_raft::Config`]. Default: 4.
    pub heartbeat_ticks: u32,
    /// Applied entries that some follower lacks, kept in memory over all groups of the core;
    /// followers that lag further behind are served from disk. Default: 32 MiB.
    pub cache_bytes_max: usize,
    /// Entries of a group's log kept for a follower that is behind but follows; one further behind
    /// gets a snapshot, and then the log until it has caught up. A group with very many keys keeps
    /// a multiple of this. Default: 262144.
    pub kept_entries_max: u64,
    /// As many bytes of it are kept for that, or as many as the group's values in the log have if
    /// that is more. Default: 128 MiB.
    pub kept_bytes_min: u64,
    /// Records kept in memory once their values were read from the log; 0: every value that is not
    /// in the index is read from there. Default: 256 MiB.
    pub value_cache_bytes_max: usize,
    /// Values computed by commands (`APPEND`, `SETRANGE`) that may be in memory only; beyond this
    /// they are written to the log. Default: 8 MiB.
    pub computed_bytes_max: usize,
    /// Length of a segment of the log: an old one of which little is in use is not read as a whole.
    /// Default: 64 MiB.
    pub segment_bytes: u64,
    /// Bytes of payload that the log can put into [one write](crate::LogWriter::begin_write).
    /// Default: 32 MiB.
    pub write_bytes_max: usize,
    /// Leader leases: leaders serve reads without a round while a quorum has promised to elect
    /// nobody, and followers give such promises. They go by the boot clock. After a process
    /// with this, one without it must not start for [`PROMISE_MS`]. Default: false.
    pub has_leases: bool,
    /// The node would found a cluster alone on an empty disk, so the auto policy does not grow one
    /// around it. Default: false.
    pub founds_alone: bool,
    /// Interval at which a core announces the groups that it leads. Default: 20.
    pub leads_interval_ticks: u32,
    /// How long a group's preferred leader must have been caught up before leadership is handed
    /// to it; 0: never. Default: 200.
    pub balance_after_ticks: u32,
    /// Interval of the consistency check between the replicas of a group; 0: never. Default: 1200.
    pub check_interval_ticks: u64,
    /// Interval in which the scrubber reads every value in the log, to find damage while other
    /// replicas still have the value, but at most 64 in a tick; 0: never. Default: 12096000, a
    /// week.
    pub scrub_interval_ticks: u64,
    /// Clients wait while the cores prepare for a split. That only spares them errors, so the
    /// simulator also runs without it. Default: true.
    pub pauses_for_split: bool,
}

/// The reason why a [`CoreConfig`] is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    /// The node or core of `addr` is not in the layout.
    #[error("core {addr} is not in the cluster's layout")]
    NotInMap {
        /// The address.
        addr: CoreAddr,
    },
    /// A number is too small.
    #[error("{what} is {value}, but must be at least {min}")]
    TooSmall {
        /// The name of the setting.
        what: &'static str,
        /// The value given.
        value: u64,
        /// Smallest legal value.
        min: u64,
    },
}

impl CoreConfig {
    /// Settings with their defaults.
    pub fn new(addr: CoreAddr, map: impl Into<Arc<ClusterMap>>) -> Self {
        Self {
            addr,
            map: map.into(),
            seed: 1,
            memory_budget_bytes: usize::MAX,
            inflight_bytes_max: 64 << 20,
            reads_max: 262_144,
            parked_max: 4096,
            forward_timeout_ticks: 100,
            election_timeout_ticks: 20,
            heartbeat_ticks: 4,
            cache_bytes_max: 32 << 20,
            kept_entries_max: 1 << 18,
            kept_bytes_min: 128 << 20,
            value_cache_bytes_max: 256 << 20,
            computed_bytes_max: 8 << 20,
            segment_bytes: 64 << 20,
            write_bytes_max: 32 << 20,
            has_leases: false,
            founds_alone: false,
            leads_interval_ticks: 20,
            balance_after_ticks: 200,
            check_interval_ticks: 1200,
            scrub_interval_ticks: 7 * 24 * 3600 * 20,
            pauses_for_split: true,
        }
    }

    /// The number of cores of this core's node.
    pub fn core_count(&self) -> u16 {
        self.map.core_count_of(self.addr.node)
    }

    /// Whether this is the core of its node that would hold the controller.
    pub fn is_controller_core(&self) -> bool {
        self.map.replica_at(self.map.controller(), self.addr.node) == self.addr
    }

    /// Checks the settings against each other and the layout.
    pub fn validate(&self) -> Result<(), ConfigError> {
        if !self.map.has_core(self.addr) {
            return Err(ConfigError::NotInMap { addr: self.addr });
        }
        let at_least = |what, value: u64, min: u64| {
            if value < min { Err(ConfigError::TooSmall { what, value, min }) } else { Ok(()) }
        };
        // One command of the largest size must fit, or it could never be executed.
        let largest = crate::command::COMMAND_BYTES_MAX as u64 + 4096;
        at_least("inflight_bytes_max", self.inflight_bytes_max as u64, largest)?;
        at_least("forward_timeout_ticks", u64::from(self.forward_timeout_ticks), 1)?;
        at_least("heartbeat_ticks", u64::from(self.heartbeat_ticks), 1)?;
        let slower = u64::from(self.heartbeat_ticks) + 1;
        at_least("election_timeout_ticks", u64::from(self.election_timeout_ticks), slower)?;
        at_least("leads_interval_ticks", u64::from(self.leads_interval_ticks), 1)
    }

    /// The Raft settings of one of the core's groups.
    pub(crate) fn raft(&self, id: GroupId) -> coracle_raft::Config {
        // Any of them may come here later.
        let groups = self.map.group_count().div_ceil(self.core_count().into()) as usize;
        let salt = u64::from(id.get()) << 32 | u64::from(self.addr.node.get());
        let seed = self.seed ^ salt.wrapping_mul(0x9E37_79B9_7F4A_7C15);
        let mut raft = coracle_raft::Config::new(self.addr.node, seed);
        raft.election_timeout_ticks = self.election_timeout_ticks;
        raft.heartbeat_ticks = self.heartbeat_ticks;
        raft.cache_bytes_max = (self.cache_bytes_max / groups).max(256 << 10);
        raft.recent_bytes_max = (RECENT_BYTES / groups).max(16 << 10);
        raft.uncommitted_bytes_max = self.inflight_bytes_max;
        raft
    }
}
