//! Readiness of a core: it reaches a leader of every shard, and has caught up since its start.

use std::time::Instant;

use coracle_engine::{Core, CoreAddr};
use coracle_setup::config::Config;

use super::replication::Replication;

/// After so many times a failover's time, a minute by default, a node stops waiting for replicas
/// without a leader. A leader that is hidden by a stale DNS record looks the same, and Kubernetes
/// caches records for 30 s.
const LEADERLESS_FAILOVERS_MAX: u64 = 12;
/// Ticks between two counts of the voters of all shards.
const REPLICATION_TICKS: u64 = 20;

/// Whether a core reaches the leaders of all shards of the cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Leaders {
    /// The core has just started, and does not know all of them yet.
    #[default]
    Awaited,
    /// It reaches all, or did less than a failover ago.
    Known,
    /// Some have been missing for longer than a failover takes.
    Missing,
}

/// The readiness of a core to serve clients and to stand in for other nodes.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Service {
    pub(crate) leaders: Leaders,
    /// Shards whose leader it does not reach now.
    pub(crate) shards_unavailable: u64,
    /// Its replicas have caught up and voted at some time since the start. That is never taken
    /// back: nodes that receive shards go on serving, and they may be all nodes at once.
    pub(crate) has_caught_up: bool,
    /// The same, except for replicas whose group has long had no leader.
    pub(crate) has_caught_up_with_leaders: bool,
    /// It reaches the leader of no shard now.
    pub(crate) is_cut_off: bool,
    /// That has lasted for longer than an election takes.
    pub(crate) is_stranded: bool,
    /// It misses leaders, and other nodes may have a better answer than its errors.
    pub(crate) lacks_leaders: bool,
    /// It misses leaders, and the node is unfit for that.
    pub(crate) is_partitioned: bool,
    /// See [`Core::is_slow`].
    pub(crate) is_slow: bool,
    /// See [`Core::has_slow_disk`].
    pub(crate) has_slow_disk: bool,
    /// See [`Core::poll_fallen_behind`].
    pub(crate) has_fallen_behind: bool,
    /// See [`Core::is_disk_nearly_full`].
    pub(crate) is_disk_nearly_full: bool,
    /// See [`Core::is_memory_full`].
    pub(crate) is_memory_full: bool,
    /// See [`Core::stuck_shards`].
    pub(crate) has_stuck_shard: bool,
    /// It knows of a fork.
    pub(crate) is_forked: bool,
    /// The conflicts that it has found since its start.
    pub(crate) conflicts: u64,
    pub(crate) replication: Replication,
}

impl Service {
    /// Takes the state of the node, which is a few ticks older than that of the core.
    pub(super) const fn note_partition(&mut self, (lacks_leaders, is_partitioned): (bool, bool)) {
        self.lacks_leaders = self.is_cut_off || (lacks_leaders && self.shards_unavailable > 0);
        self.is_partitioned = is_partitioned && self.shards_unavailable > 0;
    }
}

/// The last tick of a core.
#[derive(Clone, Copy)]
pub(super) struct Pulse {
    pub(super) at: Instant,
    pub(super) service: Service,
    ticks: u64,
    /// The last tick at which no shard was unavailable.
    available_at: u64,
    /// The last tick at which it was cut off, or behind a leader.
    behind_at: u64,
    /// The last tick at which it was not cut off.
    connected_at: u64,
}

impl Pulse {
    /// The pulse of the current tick. `accepts` says whether another core takes messages of this
    /// one.
    pub(super) fn after(
        before: Option<Self>,
        core: &mut Core,
        accepts: impl Fn(CoreAddr) -> bool,
        failover_ticks: u32,
        config: &Config,
    ) -> Self {
        let at = Instant::now();
        let mut pulse = before.map_or(Self::first(at), |it| Self { at, ticks: it.ticks + 1, ..it });
        pulse.service.is_slow = core.is_slow(core.config().addr.node);
        pulse.service.is_disk_nearly_full = core.is_disk_nearly_full();
        pulse.service.is_memory_full = core.is_memory_full();
        pulse.service.has_stuck_shard = core.stuck_shards().next().is_some();
        // This looks at every shard, which an idle core must not do in every tick.
        if pulse.ticks.is_multiple_of(core.config().heartbeat_ticks.into()) {
            let service = &mut pulse.service;
            service.shards_unavailable = core.shards_unavailable(accepts);
            if service.shards_unavailable == 0 {
                (service.leaders, pulse.available_at) = (Leaders::Known, pulse.ticks);
            } else if pulse.ticks - pulse.available_at >= failover_ticks.into() {
                service.leaders = Leaders::Missing;
            }
            // Before it knows the leaders, it may not know all replicas that it should have.
            service.has_caught_up = service.has_caught_up
                || (core.poll_caught_up() && service.leaders == Leaders::Known);
            service.is_cut_off =
                service.shards_unavailable == u64::from(core.config().map.group_count());
            if !service.is_cut_off {
                pulse.connected_at = pulse.ticks;
            }
            let election_ticks = 2 * u64::from(core.config().election_timeout_ticks);
            service.is_stranded = pulse.ticks - pulse.connected_at > election_ticks;
            service.has_slow_disk = core.has_slow_disk();
            service.has_fallen_behind = core.poll_fallen_behind();
            if !service.has_caught_up_with_leaders {
                let is_behind = service.is_cut_off || !core.poll_caught_up_with_leaders();
                pulse.note_lag(is_behind, failover_ticks);
            }
        }
        let was_ready = before.is_some_and(|it| {
            it.service.has_caught_up_with_leaders && !it.service.replication.is_founding
        });
        if !was_ready || pulse.ticks.is_multiple_of(REPLICATION_TICKS) {
            pulse.service.replication.update(core, config, was_ready);
        }
        pulse
    }

    fn first(at: Instant) -> Self {
        Self {
            at,
            service: Service::default(),
            ticks: 0,
            available_at: 0,
            behind_at: 0,
            connected_at: 0,
        }
    }

    fn note_lag(&mut self, is_behind: bool, failover_ticks: u32) {
        if is_behind {
            self.behind_at = self.ticks;
        }
        let patience = LEADERLESS_FAILOVERS_MAX * u64::from(failover_ticks);
        self.service.has_caught_up_with_leaders =
            self.service.has_caught_up || self.ticks - self.behind_at >= patience;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_lasting_lack_of_a_leader_excuses_a_replica() {
        let mut pulse = Pulse::first(Instant::now());
        let steps =
            [(119, false, false), (500, true, false), (619, false, false), (620, false, true)];
        for (ticks, is_behind, want) in steps {
            pulse.ticks = ticks;
            pulse.note_lag(is_behind, 10);
            assert_eq!(pulse.service.has_caught_up_with_leaders, want, "tick {ticks}");
        }
    }

    #[test]
    fn a_core_that_has_caught_up_waits_no_longer() {
        let mut pulse = Pulse::first(Instant::now());
        pulse.service.has_caught_up = true;
        pulse.note_lag(false, 10);
        assert!(pulse.service.has_caught_up_with_leaders);
    }
}
