//! The profile `pops`: no fault destroys a popped element, with default settings
//! (`docs/internals/holds.md`).

mod actors;
mod checks;
pub(crate) mod state;

use self::state::{JOBS, LISTS, SORTED_SETS};
use crate::event::Step;
use crate::failover::jobs::DEAD;
use crate::plan::{MS, SECOND};
use crate::queue::Micros;
use crate::world::World;

/// Time limit for the clients of a healthy cluster to find all elements.
const DRAIN_MAX: Micros = 90 * SECOND;

impl World {
    /// Runs the consumers until each element is found, and none is queued, held or dead.
    pub(crate) fn drain_pops(&mut self) -> Step {
        if !self.plan.has_pops {
            return Ok(());
        }
        let end = self.now + DRAIN_MAX;
        self.pops.is_draining = true;
        let queues = || LISTS.into_iter().chain(SORTED_SETS).chain([JOBS]);
        let keys: Vec<_> = queues().flat_map(|it| [it.to_owned(), format!("{DEAD}{it}")]).collect();
        while self.has_keys_or_holds(&keys) {
            if self.now > end {
                return Err(self.failure("pops", "elements stay queued, held or dead".to_owned()));
            }
            self.run_until(self.now + 50 * MS)?;
        }
        self.pops.is_draining = false;
        self.pops.ledger.check_nothing_is_lost().map_err(|text| self.failure("pops", text))
    }
}
