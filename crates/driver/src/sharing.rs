//! Short delays by which more entries share a write (`docs/internals/shared-syncs.md`).
//!
//! Each is a part of the last write's time, so a guess that is wrong costs less than the second
//! write that a right one saves.

use std::time::Duration;

/// Entries that nobody waits for are deferred for this part of a write's time, and at most so long.
const DEFERRAL: (u32, Duration) = (2, Duration::from_millis(20));
/// The same for a write that waits for the entries of other leaders, or for clients to come back.
const GATHERING: (u32, Duration) = (4, Duration::from_millis(2));

#[derive(Debug, Default)]
pub(crate) struct Sharing {
    /// The last drain was not to seal a batch.
    pub(crate) is_urgent: bool,
    /// Such drains have appended records, which wait for one that is.
    pub(crate) has_unsealed: bool,
    /// The open batch has a record that those of other leaders are about to follow.
    pub(crate) expects_records: bool,
    /// Entries have waited for a write in flight, which was their time to gather.
    has_waited: bool,
    deferred_until: Option<Duration>,
    gathers_until: Option<Duration>,
}

impl Sharing {
    /// Notes what waits for the next batch: nothing, only entries that may be deferred, or others.
    pub(crate) fn note_waiting(
        &mut self,
        may_defer: Option<bool>,
        is_writing: bool,
        clock: impl Fn() -> Duration,
        write_time: Duration,
    ) {
        self.has_waited |= is_writing && may_defer == Some(false);
        let until = || self.deferred_until.unwrap_or_else(|| clock() + part(write_time, DEFERRAL));
        self.deferred_until = (may_defer == Some(true) && !is_writing).then(until);
    }

    pub(crate) const fn deferred_until(&self) -> Option<Duration> {
        self.deferred_until
    }

    pub(crate) const fn gathers_until(&self) -> Option<Duration> {
        self.gathers_until
    }

    /// How long a batch waits for the clients that the last write has served.
    pub(crate) fn awaits_clients_until(
        &self,
        write_end: Duration,
        write_time: Duration,
    ) -> Duration {
        if self.has_waited { Duration::ZERO } else { write_end + part(write_time, GATHERING) }
    }

    /// Whether the next write is to wait. `may_gather`: it is short, and none is in flight.
    pub(crate) fn delays_write(
        &mut self,
        may_gather: bool,
        now: Duration,
        write_time: Duration,
    ) -> bool {
        let gathers = self.expects_records
            && may_gather
            && !self.has_waited
            && now < *self.gathers_until.get_or_insert_with(|| now + part(write_time, GATHERING));
        if !gathers {
            (self.expects_records, self.gathers_until) = (false, None);
        }
        gathers || self.has_unsealed
    }

    pub(crate) const fn write_started(&mut self) {
        (self.has_waited, self.deferred_until) = (false, None);
    }
}

fn part(time: Duration, (parts, most): (u32, Duration)) -> Duration {
    (time / parts).min(most)
}
