//! How a pipeline backs off from batches and read runs that have failed.

use crate::command::Access;

/// Commands of one batch or read run.
pub(super) const RUN_MAX: usize = 1024;
/// Reads to which failures can shorten a read run.
const READS_MIN: usize = 4;

/// What a pipeline has learned from batches and read runs that failed, or could not begin.
#[derive(Debug, Default)]
pub(super) struct Caution {
    /// So many of the next commands join no batch.
    pub(super) serial: usize,
    /// The next command joins no read run either.
    pub(super) is_next_alone: bool,
    /// How often the length of read runs is halved.
    halvings: u32,
}

impl Caution {
    #[inline]
    pub(super) const fn note_begun(&mut self) {
        (self.serial, self.is_next_alone) = (self.serial.saturating_sub(1), false);
    }

    /// A command has come back from its batch or read run.
    pub(super) fn note_return(&mut self, serial: usize, access: Access) {
        self.serial = self.serial.max(serial);
        if !std::mem::replace(&mut self.is_next_alone, true) && access == Access::Read {
            // One of the two takes back what the run was granted when it began.
            self.halvings = (self.halvings + 2).min((RUN_MAX / READS_MIN).ilog2());
        }
    }

    /// The greatest length of a read run that begins now. If it succeeds, the next may be twice as
    /// long, and otherwise half.
    pub(super) const fn grant_reads(&mut self) -> usize {
        let count = RUN_MAX >> self.halvings;
        self.halvings = self.halvings.saturating_sub(1);
        count
    }
}
