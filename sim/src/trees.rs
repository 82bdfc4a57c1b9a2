//! Tiny tree nodes for collections, and tiny steps. Their sizes differ from process to process, so
//! a result that depends on them makes replicas differ.

use coracle_engine::testing::{StepLimits, TreeLimits, set_step_limits, set_tree_limits};

use crate::rng::Rng;
use crate::world::World;

impl World {
    /// Gives the engine the sizes of a node's present process, before one of its cores runs.
    pub(crate) fn choose_tree_limits(&self, node: usize) {
        let process = self.nodes[node].generation << 8 | node as u64;
        if self.plan.has_small_steps {
            let mut rng = Rng::new(self.plan.seed ^ process.rotate_left(32), "steps");
            set_step_limits(Some(StepLimits {
                changed: *rng.pick(&[1, 2, 4, 12]),
                searched: *rng.pick(&[2, 6, 20, 60]),
                keys: *rng.pick(&[2, 3, 8, 64]),
                piece_items: *rng.pick(&[1, 2, 3, 8]),
                piece_bytes: *rng.pick(&[20, 100, 400]),
            }));
        }
        let Some(plan) = self.plan.collections else { return };
        let mut rng = Rng::new(self.plan.seed ^ process.rotate_left(32), "trees");
        set_tree_limits(Some(TreeLimits {
            leaf_bytes: *rng.pick(&[4, 4, 20, 60, 200, 1024]),
            children: *rng.pick(&[3, 3, 4, 7]),
            fetch_bytes: plan.fetch_bytes.unwrap_or(usize::MAX),
        }));
    }
}
