//! What the Sentinel port says about the nodes.

use std::time::{Duration, Instant};

use coracle_engine::NodeInfo;
use coracle_raft::NodeId;
use coracle_setup::config::SentinelMode;

use crate::shared::{Health, Phase, Sample, Shared};

/// A view of this age is from before a pause. The longest tick is 1 s.
const AGE_MAX: Duration = Duration::from_millis(1500);

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Node {
    pub(super) id: NodeId,
    /// Forty hexadecimal digits, as in Redis.
    pub(super) run_id: String,
    pub(super) host: String,
    pub(super) plain_port: u16,
    /// `None` if it has none, or has not told it.
    pub(super) sentinel_port: Option<u16>,
    /// Clients may use it.
    pub(super) is_fit: bool,
    /// Clients may use its Sentinel, which may be of another mode.
    pub(super) is_well: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Master {
    pub(super) name: String,
    pub(super) node: Node,
    pub(super) epoch: u64,
    /// See [`coracle_engine::Master::is_confirmed`].
    pub(super) is_confirmed: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct View {
    pub(super) me: Node,
    pub(super) others: Vec<Node>,
    /// One for each name, once all have one.
    pub(super) masters: Vec<Master>,
    /// The fit nodes that are no master.
    pub(super) replicas: Vec<Node>,
    /// The port takes connections.
    pub(super) is_open: bool,
    /// This node reaches no leader at the moment.
    pub(super) is_cut_off: bool,
    /// The last tick of the core whose view this is.
    pub(super) ticked_at: Option<Instant>,
}

impl View {
    pub(super) fn of(shared: &Shared) -> Self {
        let (config, map, sample) = (&shared.config, shared.layouts.current(), shared.sample());
        let (failover, ticked_at) = shared.failover.view();
        let node = |it: &NodeInfo| Node {
            id: it.id,
            run_id: format!("{:040x}", config.node_uuid(it.id)),
            host: it.host.clone(),
            plain_port: it.plain_port,
            sentinel_port: shared.sentinel_port_of(it.id),
            is_fit: failover.fit.contains(&it.id),
            is_well: failover.fit.contains(&it.id)
                || (sample.peers.contains(&(it.id, true)) && !sample.slow_peers.contains(&it.id)),
        };
        let services = || sample.cores.iter().flatten().map(|core| core.service);
        let mut view = Self {
            me: node(config.me()),
            others: map.nodes().iter().filter(|it| it.id != config.id).map(node).collect(),
            masters: Vec::new(),
            replicas: Vec::new(),
            is_open: !services().any(|it| it.is_stranded),
            is_cut_off: services().any(|it| it.is_cut_off),
            ticked_at,
        };
        let names = config.sentinel_names().into_iter().map(str::to_owned);
        if config.sentinel_mode() == SentinelMode::Local {
            let master =
                |name| Master { name, node: view.me.clone(), epoch: 0, is_confirmed: true };
            view.masters = names.map(master).collect();
            // While it stops, workers may still need a connection to record their last jobs.
            let health = Health::for_readiness(&Sample { phase: Phase::Serving, ..sample });
            view.is_open &= matches!(health, Health::Ok | Health::CatchingUp);
            return view;
        }
        let masters = names.enumerate().map(|(position, name)| {
            let it = failover.masters.get(position)?;
            let node = node(map.node(it.node)?);
            Some(Master { name, node, epoch: it.epoch, is_confirmed: it.is_confirmed })
        });
        view.masters = masters.collect::<Option<_>>().unwrap_or_default();
        let rest =
            failover.fit.iter().filter(|&&id| failover.masters.iter().all(|it| it.node != id));
        view.replicas = rest.filter_map(|&id| map.node(id)).map(node).collect();
        view.is_open &= !failover.masters.is_empty() && !failover.fit.is_empty();
        view
    }

    pub(super) fn is_outdated(&self) -> bool {
        self.ticked_at.is_none_or(|at| at.elapsed() > AGE_MAX)
    }

    /// Whether the masters may be named.
    pub(super) fn is_confirmed(&self) -> bool {
        !self.masters.is_empty()
            && self.masters.iter().all(|it| it.is_confirmed)
            && !self.is_outdated()
    }

    /// The index of a name in `masters`.
    pub(super) fn position(&self, name: &[u8]) -> Option<usize> {
        self.masters.iter().position(|it| it.name.as_bytes() == name)
    }
}

impl Node {
    /// As events have it.
    pub(super) fn address(&self) -> String {
        format!("{} {}", self.host, self.plain_port)
    }

    /// Its name as a replica.
    pub(super) fn endpoint(&self) -> String {
        let Self { host, plain_port, .. } = self;
        if host.contains(':') {
            format!("[{host}]:{plain_port}")
        } else {
            format!("{host}:{plain_port}")
        }
    }
}

#[cfg(test)]
impl View {
    /// That of node 1 of three.
    pub(super) fn example(master: u32, fit: &[u32]) -> Self {
        let node = |id: u32| Node {
            id: NodeId::new(id),
            run_id: id.to_string(),
            host: format!("h{id}"),
            plain_port: 6379,
            sentinel_port: Some(26379),
            is_fit: fit.contains(&id),
            is_well: fit.contains(&id),
        };
        let (name, is_confirmed) = ("mymaster".to_owned(), fit.contains(&master));
        Self {
            me: node(1),
            others: vec![node(2), node(3)],
            masters: vec![Master { name, node: node(master), epoch: master.into(), is_confirmed }],
            replicas: fit.iter().copied().filter(|&id| id != master).map(node).collect(),
            is_open: true,
            is_cut_off: false,
            ticked_at: Some(Instant::now()),
        }
    }
}
