//! The expiry times that a leader's unapplied entries set (`docs/internals/field-expiry.md`).
//!
//! Sweeps and clock entries go by the store, which has none of those times yet. So once one has
//! passed, the writes on its key wait until the store has it.

use coracle_raft::LogPosition;

use crate::command::encoding::CommandView;
use crate::execute::expiry_times::{ANY_TIME_MS, first_time};
use crate::group::Group;
use crate::group::clocks::Clocks;
use crate::planted::{Bug, planted};
use crate::store::Collection;

impl Group {
    /// As leader: notes the times of the write that it has just appended.
    #[inline(never)]
    pub(crate) fn note_expiries(&mut self, write: &CommandView<'_>, clocks: &Clocks) {
        let last = LogPosition { term: self.raft.term(), index: self.raft.last_index() };
        let now_ms = self.now(clocks).wall();
        for step in write.steps() {
            let moved = step.renames().then(|| self.first_field_time(step.key())).flatten();
            let Some(first_ms) = first_time(&step, now_ms).into_iter().chain(moved).min() else {
                continue;
            };
            for key in step.keys().filter(|_| !planted(Bug::UnappliedExpiryIgnored)) {
                self.sweeps.note_time(key, last, first_ms);
            }
        }
    }

    /// Whether an entry that is not applied has given a key, or its fields, a time that has passed.
    pub(super) fn has_unapplied_expiry(&self, key: &[u8], now_ms: u64) -> bool {
        self.sweeps.unapplied_time(key).is_some_and(|first_ms| first_ms <= now_ms)
    }

    /// After entries were applied: drops the times that the store has now, and releases waiters.
    #[inline]
    pub(super) fn update_unapplied_expiries(&mut self) {
        if self.sweeps.has_unapplied_times()
            && self.sweeps.drop_applied_times(self.settled_position())
        {
            self.locks.release_commands();
        }
    }

    /// The earliest time that the fields of a key have at the end of the log, or an earlier one.
    fn first_field_time(&self, key: &[u8]) -> Option<u64> {
        // The outcome of a transaction may still bring some.
        if self.newest_lock(key).is_some() {
            return Some(ANY_TIME_MS);
        }
        let stored = self.stored_rows(key).map(Collection::first_field_time);
        stored.into_iter().chain(self.sweeps.unapplied_time(key)).min()
    }
}
