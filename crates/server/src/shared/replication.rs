//! Whether the shards of a core have their replicas. A cluster begins as one node, and until `ctl
//! init` has added the others, its writes have one copy.

use coracle_engine::Core;
use coracle_setup::config::Config;
use coracle_setup::membership::is_unfinished;

/// What a core has last found.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Replication {
    /// Shards of this core that have fewer voters than they should.
    pub(crate) shards_short: u64,
    /// The cluster is meant to have several nodes, but writes may still have one copy.
    pub(crate) is_founding: bool,
}

impl Replication {
    /// A core that `was_ready` never founds again: no later change may take all nodes out of
    /// service.
    pub(super) fn update(&mut self, core: &mut Core, config: &Config, was_ready: bool) {
        let map = &core.config().map;
        let (configuration, awaits_others) =
            (map.configuration(), !config.has_table() && config.join.len() > 1);
        // A single node is meant to have one copy.
        let follows_factor =
            !configuration.has_manual_sets && (awaits_others || map.nodes().len() > 1);
        let (mut shards_short, mut has_one_copy) =
            (0, awaits_others && is_unfinished(configuration));
        for shard in map.groups_for(core.config().addr).filter(|&it| it != map.controller()) {
            let (voters, placed) = (core.voters(shard).len(), map.replicas(shard).count());
            let wanted =
                if follows_factor { configuration.replication_factor.get() } else { placed };
            shards_short += u64::from(voters < wanted);
            has_one_copy |= awaits_others && voters == 1 && placed > 1;
        }
        // A node that has just been added does not see the shards that it has yet to get.
        self.is_founding =
            !was_ready && (has_one_copy || (self.is_founding && !core.poll_caught_up()));
        self.shards_short = shards_short;
    }
}
