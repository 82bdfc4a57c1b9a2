//! Log time of one group between the entries that carry it.

use coracle_raft::Term;

/// Boot clocks run as fast as each other but for less than one part in so many. By so much less
/// time has passed for sure when a follower becomes the leader: it must not be ahead of the last.
const DRIFT_PARTS: u64 = 500;

/// Log time of one group as it runs on this replica.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct RunningTime {
    /// The term of the leader whose time this is; 0 if none is known.
    pub(super) term: Term,
    /// What it was when the boot clock showed `since`.
    pub(super) log: u64,
    pub(super) since: u64,
    /// This replica is that leader.
    pub(super) is_own: bool,
    /// The others have been told.
    pub(super) is_told: bool,
    /// The ticks that this replica leads without knowing the time.
    pub(super) waits: u32,
}

impl RunningTime {
    pub(super) const fn is_known(&self) -> bool {
        self.term.get() > 0
    }

    pub(super) const fn at(&self, boot: u64) -> u64 {
        self.log.saturating_add(boot.saturating_sub(self.since))
    }

    /// A lower bound on log time, whichever clock is the faster one.
    pub(super) const fn at_least(&self, boot: u64) -> u64 {
        let passed = boot.saturating_sub(self.since);
        let lost = if self.is_own { 0 } else { passed.div_ceil(DRIFT_PARTS) };
        self.log.saturating_add(passed - lost)
    }

    /// Sets log time to `log`, as leader of `term`.
    pub(super) fn settle(&mut self, term: Term, log: u64, boot: u64) {
        *self = Self { term, log, since: boot, is_own: true, ..Self::default() };
    }

    /// Takes the lower bound `log` from another replica, by the leader of `term`.
    pub(super) fn on_peer_time(&mut self, term: Term, log: u64, boot: u64) {
        if (term, log) > (self.term, self.at_least(boot)) {
            (self.term, self.log, self.since, self.is_own) = (term, log, boot, false);
        }
    }
}
