//! Tells the engine whether this node is fit for clients, and what those use.

use coracle_engine::{Core, Readiness};
use coracle_setup::config::SentinelMode;

use crate::clients::Clients;
use crate::copies::Freshness;
use crate::shared::{Health, Phase, Shared};

/// Ticks between two looks at the databases of all connections.
const DATABASES_TICKS: u64 = 50;
/// The same for the clients of replicas, while nodes change their roles.
const REPLICA_CLIENTS_TICKS: u64 = 10;

/// Called before each tick of the engine.
pub(super) fn tick(
    ticks: u64,
    freshness: Freshness,
    core: &mut Core,
    clients: &Clients,
    shared: &Shared,
) {
    let (config, failover) = (&shared.config, &shared.failover);
    if ticks.is_multiple_of(DATABASES_TICKS) {
        clients.databases().for_each(|it| failover.note_database(it));
    }
    // StackExchange.Redis asks for replicas only once. Its new connection to a former master, or to
    // a node that has restarted, must not find a second master.
    if ticks.is_multiple_of(REPLICA_CLIENTS_TICKS)
        && failover.expects_reconnects(core.config().map.nodes().len())
    {
        clients.replica_clients().into_iter().for_each(|it| _ = failover.note_replica_client(it));
    }
    // They close their connections without waiting for replies. Redisson also sends its pops again,
    // and drops the second element if both are answered.
    if failover.are_clients_leaving() {
        core.pause_blocking();
    } else if shared.stop.phase() == Phase::Serving && freshness == Freshness::Current {
        core.resume_blocking();
    }
    if !core.config().is_controller_core() {
        return;
    }
    let is_due = ticks.is_multiple_of(config.values().raft_heartbeat_ticks.into());
    let Some(mut input) = failover.exchange(core, is_due) else { return };
    let mut sample = shared.sample();
    // While it stops, workers may still need a connection to record their last jobs.
    let stays = std::mem::replace(&mut sample.phase, Phase::Serving) == Phase::Serving;
    input.readiness = match Health::by_itself(&sample) {
        Health::Ok if stays => Readiness::Ready,
        Health::Ok | Health::CatchingUp if !failover.is_withdrawn() => Readiness::Reluctant,
        _ => Readiness::Unfit,
    };
    let cores = sample.cores.iter().flatten();
    input.shards_unavailable = cores.map(|it| it.service.shards_unavailable).max();
    if config.sentinel_port().is_some() && config.sentinel_mode() == SentinelMode::Shared {
        input.master_count = config.sentinel_names().len();
    }
    core.set_failover(input);
}
