//! What the relays of all hosts hold, and what the cores behind them are to get.

use std::collections::{BTreeMap, VecDeque};

use coracle_control::{Change, Configuration, FeatureLevel, Node};
use coracle_engine::{ClusterMap, CoreAddr};
use coracle_net::relay::Relay;

use crate::plan::Plan;

pub(crate) struct Relays {
    /// Has all nodes of the run with their cores, which is all that paths depend on.
    pub(crate) map: ClusterMap,
    /// Those of the hosts whose processes have started with a version that relays.
    pub(crate) by_host: BTreeMap<usize, Relay>,
    /// By receiving host and sender, what is on its way: a loss, or else a frame.
    pub(crate) expected: BTreeMap<(usize, CoreAddr), VecDeque<bool>>,
}

impl Relays {
    pub(crate) fn new(plan: &Plan) -> Self {
        let first = Configuration::first([(1, Node::default())].into(), plan.cores, 64, 64);
        let mut all = Configuration { level: FeatureLevel::NEWEST, ..first };
        for id in 2..=plan.all_nodes() {
            let (node, cores) = (Node::default(), plan.cores_of(id as usize - 1));
            all = all.changed(&Change::Register { id, node, cores }).expect("the id is new");
        }
        Self {
            map: ClusterMap::of(all.into()),
            by_host: BTreeMap::new(),
            expected: BTreeMap::new(),
        }
    }
}
