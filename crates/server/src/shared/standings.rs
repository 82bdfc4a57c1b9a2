//! Whether the peers of a starting node know anything against its disk, over all its cores.

use std::sync::{Mutex, MutexGuard, PoisonError};

use coracle_engine::CoreId;
use coracle_net::rollback::Standing;

/// The standing of each core. One log that was rolled back speaks against the whole disk.
pub(crate) struct Standings(Mutex<Vec<Standing>>);

impl Standings {
    pub(super) fn new(core_count: u16) -> Self {
        Self(Mutex::new(vec![Standing::Asking; core_count.into()]))
    }

    /// Sets the standing of a core, and returns that of the node. Once cleared, that stays so.
    pub(crate) fn publish(&self, core: CoreId, standing: Standing) -> Standing {
        let mut cores = self.lock();
        if least(&cores) != Standing::Cleared {
            cores[usize::from(core.0)] = standing;
        }
        least(&cores)
    }

    /// The standing of the node.
    pub(crate) fn of_node(&self) -> Standing {
        least(&self.lock())
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Standing>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn least(cores: &[Standing]) -> Standing {
    cores.iter().copied().min().unwrap_or_default()
}
