//! Leaders and lost quorums of a cluster: the short form of `status`, for the demo.

use std::collections::BTreeMap;

use coracle_setup::fatal::Fatal;

use super::Remote;

/// A summary of a cluster's health at one moment.
#[derive(Clone, Debug)]
pub(crate) struct Health {
    pub(crate) shard_count: usize,
    /// How many shards each node leads, if any.
    pub(crate) leads: BTreeMap<u32, usize>,
    /// Nodes that do not answer.
    pub(crate) down: Vec<u32>,
    pub(crate) shards_without_majority: usize,
    pub(crate) controller_has_majority: bool,
    /// A shard or the controller has a majority, but no leader yet.
    pub(crate) is_electing: bool,
    /// The fewest replicas that a shard has.
    pub(crate) replica_count_min: usize,
}

impl Health {
    /// Polls the nodes. It does not ask the controller, which would take seconds without a quorum.
    pub(crate) fn of(remote: &mut Remote) -> Result<Self, Fatal> {
        let known = remote.known()?;
        let cluster = remote.poll_nodes(&known)?;
        // During a move, the voters are not yet those of the configuration.
        let voters = |shard| match cluster.leader(shard) {
            Some(leader) => &leader.report.voters[..],
            None => known.members(shard),
        };
        let has_majority = |shard| cluster.has_majority(voters(shard));
        let (shards, controller) = (cluster.shards(), cluster.controller());
        let mut leads = BTreeMap::new();
        for leader in shards.clone().filter_map(|shard| cluster.leader(shard)) {
            *leads.entry(leader.node).or_default() += 1;
        }
        Ok(Self {
            shard_count: shards.len(),
            leads,
            down: known.nodes.keys().copied().filter(|&id| !cluster.is_up(id)).collect(),
            shards_without_majority: shards.clone().filter(|&it| !has_majority(it)).count(),
            controller_has_majority: has_majority(controller),
            is_electing: (0..=controller)
                .any(|it| cluster.leader(it).is_none() && has_majority(it)),
            replica_count_min: shards.map(|shard| voters(shard).len()).min().unwrap_or(0),
        })
    }
}
