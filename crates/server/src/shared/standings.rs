//! Whether the peers of a starting node know anything against its disk, over all its cores.

use std::sync::Mutex;

use coracle_engine::CoreId;
use coracle_net::rollback::Standing;

use crate::mutex::lock;

/// The standing of each core. One log that was rolled back speaks against the whole disk.
pub(crate) struct Standings(Mutex<Vec<Standing>>);

impl Standings {
    pub(super) fn new(core_count: u16) -> Self {
        Self(Mutex::new(vec![Standing::Asking; core_count.into()]))
    }

    /// Sets the standing of a core, and returns that of the node. Once cleared, that stays so.
    pub(crate) fn publish(&self, core: CoreId, standing: Standing) -> Standing {
        let mut cores = lock(&self.0);
        if least(&cores) != Standing::Cleared {
            cores[usize::from(core.0)] = standing;
        }
        least(&cores)
    }

    /// The standing of the node.
    pub(crate) fn of_node(&self) -> Standing {
        least(&lock(&self.0))
    }
}

fn least(cores: &[Standing]) -> Standing {
    cores.iter().copied().min().unwrap_or_default()
}
