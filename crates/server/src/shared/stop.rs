//! The phases of a graceful shutdown, shared by all cores.

use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};
use std::time::Duration;

use coracle_engine::CoreId;

/// How long the node tries to hand over its leaderships.
pub(crate) const RESIGN_MAX: Duration = Duration::from_secs(2);
/// How long it waits meanwhile for workers to record the last elements that they have popped.
pub(crate) const POPS_MAX: Duration = Duration::from_millis(3500);

/// A phase of a graceful shutdown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    /// The node serves.
    Serving,
    /// The node serves all but pops, and hands over its leaderships.
    Resigning,
    /// The node accepts no more connections and commands.
    Stopping,
}

/// The shutdown phase of a node, and the progress of its leadership transfers.
pub(crate) struct Stop {
    phase: AtomicU8,
    /// By core: whether it has handed over all leaderships that another node could take.
    resigned: Vec<AtomicBool>,
    /// By core: whether its clients are done with their pops.
    pops_ended: Vec<AtomicBool>,
}

impl Stop {
    /// Creates the state of a serving node with `cores` cores.
    pub(crate) fn new(cores: u16) -> Self {
        let flags = || (0..cores).map(|_| AtomicBool::new(false)).collect();
        Self { phase: AtomicU8::new(Phase::Serving as u8), resigned: flags(), pops_ended: flags() }
    }

    /// Enters a phase; never goes back to an earlier one.
    pub(crate) fn enter(&self, phase: Phase) {
        self.phase.fetch_max(phase as u8, Ordering::AcqRel);
    }

    /// The current phase.
    pub(crate) fn phase(&self) -> Phase {
        match self.phase.load(Ordering::Acquire) {
            0 => Phase::Serving,
            1 => Phase::Resigning,
            _ => Phase::Stopping,
        }
    }

    /// Whether every core has transferred the leaderships that it can.
    pub(crate) fn all_resigned(&self) -> bool {
        self.resigned.iter().all(|core| core.load(Ordering::Acquire))
    }

    /// Whether the clients of every core are done with their pops. A worker may record its element
    /// through another core.
    pub(crate) fn have_pops_ended(&self) -> bool {
        self.pops_ended.iter().all(|core| core.load(Ordering::Acquire))
    }

    /// Records whether those of one core are.
    pub(crate) fn note_pops(&self, core: CoreId, have_ended: bool) {
        self.pops_ended[usize::from(core.0)].store(have_ended, Ordering::Release);
    }

    /// Records that a core has transferred the leaderships that it can.
    pub(crate) fn resigned(&self, core: CoreId) {
        self.resigned[usize::from(core.0)].store(true, Ordering::Release);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A phase never follows a later one, whatever the order of the calls.
    #[test]
    fn a_stop_is_not_taken_back() {
        let stop = Stop::new(2);
        assert_eq!(stop.phase(), Phase::Serving);
        stop.enter(Phase::Resigning);
        assert_eq!(stop.phase(), Phase::Resigning);
        stop.enter(Phase::Stopping);
        stop.enter(Phase::Resigning);
        assert_eq!(stop.phase(), Phase::Stopping);
        stop.resigned(CoreId(0));
        assert!(!stop.all_resigned());
        stop.resigned(CoreId(1));
        assert!(stop.all_resigned());
    }
}
