//! Tiny tree nodes for collections. Their sizes differ from process to process, so a result that
//! depends on the shape of a tree makes replicas differ.

use coracle_engine::testing::{TreeLimits, set_tree_limits};

use crate::rng::Rng;
use crate::world::World;

impl World {
    /// Gives the engine the sizes of a node's present process, before one of its cores runs.
    pub(crate) fn choose_tree_limits(&self, node: usize) {
        let Some(plan) = self.plan.collections else { return };
        let process = self.nodes[node].generation << 8 | node as u64;
        let mut rng = Rng::new(self.plan.seed ^ process.rotate_left(32), "trees");
        set_tree_limits(Some(TreeLimits {
            leaf_bytes: *rng.pick(&[4, 4, 20, 60, 200, 1024]),
            children: *rng.pick(&[3, 3, 4, 7]),
            fetch_bytes: plan.fetch_bytes.unwrap_or(usize::MAX),
        }));
    }
}
