//! The graceful shutdown of a core: it transfers its leaderships, stops accepting, answers the
//! commands that it has taken, writes checkpoints if recovery would take long without them, and
//! flushes the log.

use std::time::{Duration, Instant};

/// How long clients have to take their last replies.
const REPLIES_MAX: Duration = Duration::from_secs(1);
/// How long checkpoints may take. Container platforms kill processes that have not ended after ten
/// seconds.
const CHECKPOINTS_MAX: Duration = Duration::from_secs(5);
/// Ticks for which the last messages about leaderships that have moved are under way.
const QUIET_TICKS: u32 = 4;

/// The shutdown progress of one core.
#[derive(Debug, Default)]
pub(super) struct Shutdown {
    /// Ticks since the core last led something; `None` if it had nothing to hand over.
    quiet_ticks: Option<u32>,
    /// When clients that have not read their replies are closed.
    replies_deadline: Option<Instant>,
    /// When the final checkpoints are given up.
    checkpoints_deadline: Option<Instant>,
}

impl Shutdown {
    /// Counts a tick in which the core still had `leaderships` to transfer. Returns whether the
    /// transfer is complete.
    pub(super) const fn has_resigned(&mut self, leaderships: usize) -> bool {
        if leaderships > 0 {
            self.quiet_ticks = Some(0);
            return false;
        }
        match &mut self.quiet_ticks {
            None => true,
            Some(quiet) => {
                *quiet += 1;
                *quiet > QUIET_TICKS
            }
        }
    }

    /// Starts the time that clients have for their last replies. Returns `false` if it runs
    /// already.
    pub(super) fn start_last_replies(&mut self) -> bool {
        let is_first = self.replies_deadline.is_none();
        self.replies_deadline.get_or_insert_with(|| Instant::now() + REPLIES_MAX);
        is_first
    }

    /// Whether the time for the last replies is over.
    pub(super) fn are_replies_overdue(&self) -> bool {
        self.replies_deadline.is_some_and(|deadline| Instant::now() >= deadline)
    }

    /// Whether the time for checkpoints is over; it starts with the first call.
    pub(super) fn are_checkpoints_overdue(&mut self) -> bool {
        let now = Instant::now();
        now >= *self.checkpoints_deadline.get_or_insert_with(|| now + CHECKPOINTS_MAX)
    }
}
