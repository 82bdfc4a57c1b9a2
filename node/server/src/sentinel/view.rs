//! What the Sentinel port says about the nodes.

use coracle_raft::NodeId;

use crate::shared::{Health, Phase, Sample, Shared};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Node {
    pub(super) id: NodeId,
    /// Forty hexadecimal digits, as in Redis.
    pub(super) run_id: String,
    pub(super) host: String,
    pub(super) plain_port: u16,
    /// `None` if it has none, or has not told it.
    pub(super) sentinel_port: Option<u16>,
    /// This node reaches it, and it is not slow.
    pub(super) is_well: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct View {
    /// The setting `sentinel_name`.
    pub(super) name: String,
    pub(super) me: Node,
    pub(super) others: Vec<Node>,
    /// Clients should use this node.
    pub(super) is_fit: bool,
    /// It reaches no leader at the moment.
    pub(super) is_cut_off: bool,
}

impl View {
    pub(super) fn of(shared: &Shared) -> Self {
        let (config, map, sample) = (shared.config(), shared.layouts().current(), shared.sample());
        let node = |it: &coracle_engine::NodeInfo| Node {
            id: it.id,
            run_id: format!("{:040x}", config.node_uuid(it.id)),
            host: it.host.clone(),
            plain_port: it.plain_port,
            sentinel_port: shared.sentinel_port_of(it.id),
            is_well: sample.peers.contains(&(it.id, true)) && !sample.slow_peers.contains(&it.id),
        };
        let services = || sample.cores.iter().flatten().map(|core| core.service);
        let (is_cut_off, is_stranded) =
            (services().any(|it| it.is_cut_off), services().any(|it| it.is_stranded));
        Self {
            name: config.sentinel_name().to_owned(),
            me: node(config.me()),
            others: map.nodes().iter().filter(|it| it.id != config.id).map(node).collect(),
            is_cut_off,
            // While it stops, workers may still need a connection to record their last jobs.
            is_fit: !is_stranded
                && matches!(
                    Health::for_readiness(&Sample { phase: Phase::Serving, ..sample }),
                    Health::Ok | Health::CatchingUp
                ),
        }
    }

    /// The text of `+switch-master`.
    pub(super) fn switch(&self, old: &Node, new: &Node) -> String {
        format!("{} {} {} {} {}", self.name, old.host, old.plain_port, new.host, new.plain_port)
    }
}

#[cfg(test)]
impl View {
    /// Node 1 of three, of which the last is down.
    pub(super) fn example() -> Self {
        let node = |id: u16| Node {
            id: NodeId::new(id.into()),
            run_id: id.to_string(),
            host: format!("h{id}"),
            plain_port: 6379,
            sentinel_port: Some(26379),
            is_well: id < 3,
        };
        let (name, others) = ("mymaster".to_owned(), vec![node(2), node(3)]);
        Self { name, me: node(1), others, is_fit: true, is_cut_off: false }
    }
}
