//! Readiness of a core: it reaches a leader of every shard, and has caught up since its start.

use std::time::Instant;

use coracle_engine::{Core, CoreAddr};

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
}

/// The last tick of a core.
#[derive(Clone, Copy)]
pub(super) struct Pulse {
    pub(super) at: Instant,
    pub(super) service: Service,
    ticks: u64,
    /// The last tick at which no shard was unavailable.
    available_at: u64,
}

impl Pulse {
    /// The pulse of the current tick. `accepts` says whether another core takes messages of this
    /// one.
    pub(super) fn after(
        before: Option<Self>,
        core: &mut Core,
        accepts: impl Fn(CoreAddr) -> bool,
        failover_ticks: u32,
    ) -> Self {
        let at = Instant::now();
        let first = Self { at, service: Service::default(), ticks: 0, available_at: 0 };
        let mut pulse = before.map_or(first, |it| Self { at, ticks: it.ticks + 1, ..it });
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
        }
        pulse
    }
}
