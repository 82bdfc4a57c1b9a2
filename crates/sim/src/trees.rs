//! Tiny tree nodes for collections, and tiny steps. Their sizes differ from process to process, so
//! a result that depends on them makes replicas differ.

use coracle_engine::testing::{StepLimits, TreeLimits, set_step_limits, set_tree_limits};

use crate::rng::Rng;
use crate::world::World;

/// The sizes of one process; `None` for the usual ones.
#[derive(Clone, Copy)]
pub(crate) struct Sizes {
    steps: Option<StepLimits>,
    trees: Option<TreeLimits>,
}

impl Sizes {
    /// Gives them to the engine on this thread.
    pub(crate) fn choose(self) {
        set_step_limits(self.steps);
        set_tree_limits(self.trees);
    }
}

impl World {
    /// Gives the engine the sizes of a node's present process, before one of its cores runs.
    pub(crate) fn choose_tree_limits(&self, node: usize) {
        self.sizes_of(node).choose();
    }

    pub(crate) fn sizes_of(&self, node: usize) -> Sizes {
        let process = self.nodes[node].generation << 8 | node as u64;
        let steps = self.plan.has_small_steps.then(|| {
            let mut rng = Rng::new(self.plan.seed ^ process.rotate_left(32), "steps");
            StepLimits {
                changed: *rng.pick(&[1, 2, 4, 12]),
                searched: *rng.pick(&[2, 6, 20, 60]),
                keys: *rng.pick(&[2, 3, 8, 64]),
                piece_items: *rng.pick(&[1, 2, 3, 8]),
                piece_bytes: *rng.pick(&[20, 100, 400]),
            }
        });
        let trees = self.plan.collections.map(|plan| {
            let mut rng = Rng::new(self.plan.seed ^ process.rotate_left(32), "trees");
            TreeLimits {
                leaf_bytes: *rng.pick(&[4, 4, 20, 60, 200, 1024]),
                children: *rng.pick(&[3, 3, 4, 7]),
                fetch_bytes: plan.fetch_bytes.unwrap_or(usize::MAX),
            }
        });
        Sizes { steps, trees }
    }
}
