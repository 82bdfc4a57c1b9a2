//! The clocks of a test cluster, and the feature levels of its nodes.

use std::collections::BTreeMap;

use coracle_engine::testing::addr;
use coracle_engine::{CoreAddr, FeatureLevel, Input, WallMillis};

use crate::testing::Cluster;

/// Per-node clock skew and feature levels.
#[derive(Debug, Default)]
pub(super) struct Clocks {
    /// Milliseconds by which wall clocks are ahead of the true time.
    ahead: BTreeMap<u32, i64>,
    levels: BTreeMap<u32, FeatureLevel>,
    /// The links on which the level was announced, each with its number of cuts at that time.
    told: BTreeMap<(CoreAddr, CoreAddr), u64>,
}

impl Cluster {
    /// The wall clock time of a node.
    pub fn wall_of(&self, node: u32) -> WallMillis {
        let ahead = self.clocks.ahead.get(&node).copied().unwrap_or_default();
        WallMillis(self.wall().0.saturating_add_signed(ahead))
    }

    /// Sets a node's wall clock `ahead_ms` milliseconds ahead of the true time.
    pub fn set_clock(&mut self, node: u32, ahead_ms: i64) {
        self.clocks.ahead.insert(node, ahead_ms);
    }

    /// Sets the feature level that a node announces from now on.
    pub fn set_level(&mut self, node: u32, level: FeatureLevel) {
        self.clocks.levels.insert(node, level);
        self.clocks.told.retain(|(_, to), _| to.node.get() != node);
    }

    /// The boot clock time of a node. Each node has a different origin.
    pub fn boot_ms(&self, node: u32) -> u64 {
        self.wall().0 - 1_000_000_000 * u64::from(node)
    }

    /// Passes its node's clocks to a core.
    pub(super) fn tell_boot(&mut self, at: CoreAddr) {
        let (boot, wall) = (self.boot_ms(at.node.get()), self.wall_of(at.node.get()));
        if let Some(process) = &mut self.machine(at).process {
            process.core.read_clocks(boot, wall);
        }
    }

    /// Tells every core about the new links.
    pub(super) fn greet(&mut self) {
        let all: Vec<_> = self.machines.keys().copied().collect();
        for &a in &all {
            for &b in all.iter().filter(|&&b| b.node != a.node) {
                let is_up = self.is_up(a.node.get()) && self.is_up(b.node.get());
                let link = self.link(a, b);
                let is_known = self.machines[&a].map.node(b.node).is_some();
                if !is_up
                    || !is_known
                    || self.cut.contains(&(a.node, b.node))
                    || self.clocks.told.insert((a, b), link) == Some(link)
                {
                    continue;
                }
                let level = self.clocks.levels.get(&b.node.get()).copied();
                self.give(
                    a,
                    Input::PeerLinked { to: b, level: level.unwrap_or(self.options.level) },
                );
            }
        }
    }

    /// Runs until every group has log time.
    pub fn wait_for_log_time(&mut self) {
        let groups = self.map.group_count();
        let all = |cluster: &Self| {
            let live = (1..=cluster.options.nodes).filter(|&node| cluster.is_up(node));
            let mut cores = live.flat_map(|node| cluster.cores_of(node).map(move |c| (node, c)));
            cores.all(|(node, core)| {
                let core = cluster.core(addr(node, core));
                (0..groups).all(|group| core.has_log_time(coracle_raft::GroupId::new(group)))
            })
        };
        assert!(self.run_until(100_000, all), "some group has no log time");
    }
}
