//! The state that a core has for a large command and for an attempt at it.

use crate::execute::large::Planner;

/// What a large command keeps from one attempt to the next.
#[derive(Debug, Default)]
pub(super) struct LargeCommand {
    /// `None` before the first attempt, and while a job has it.
    pub(super) planner: Option<Box<Planner>>,
    /// The tick at which it is given up, from its first attempt on.
    pub(super) until: Option<u64>,
    /// It has run out of so much memory, and until this tick waits for more.
    pub(super) starved: Option<(usize, u64)>,
}

impl LargeCommand {
    /// Whether another attempt has a chance with so much memory.
    pub(super) fn may_begin(&self, room_bytes: usize, now: u64) -> bool {
        self.starved
            .is_none_or(|(had, until)| room_bytes > had.saturating_add(had / 8) || until <= now)
    }
}

/// The requests of an attempt at a large command.
#[derive(Debug, Default)]
pub(super) struct Window {
    /// A job has the planner.
    pub(super) is_planning: bool,
    pub(super) sent_bytes: usize,
    pub(super) answer_bytes: usize,
    /// A request was refused for now. None is sent before the next tick.
    pub(super) is_resting: bool,
    /// All answers have been refusals, and at this tick it ends with the last.
    pub(super) patience: Option<u64>,
    /// The boot clock when the first read was sent.
    pub(super) reading_since_ms: Option<u64>,
}
