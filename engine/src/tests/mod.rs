//! Tests that look at parts which nobody else sees. Those of whole clusters are in `tests/cluster`.

mod model;

use crate::testing::{addr, map_of};
use crate::{Core, CoreConfig, Recovery};

/// A restarted replica numbers its reads again, far from those of its earlier life: a late answer
/// to one of those must not confirm a read of this life (RB4).
#[test]
fn two_lives_of_a_core_number_their_reads_apart() {
    let map = map_of(3, 1, 8, 1);
    let first_context = |seed| {
        let config = CoreConfig { seed, ..CoreConfig::new(addr(1, 0), map.clone()) };
        Core::new(config, Recovery::new(map.clone(), addr(1, 0))).read_context()
    };
    assert_ne!(first_context(11 << 32), first_context(12 << 32));
}
