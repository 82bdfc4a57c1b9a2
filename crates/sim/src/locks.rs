//! Checks mutual exclusion of locks taken with `SET … NX PX`: no client gets one before its
//! holder's time to live is over, whatever wall clocks, crashes and leaders do. Boot clocks may
//! drift a little, as real ones do.

use std::collections::BTreeMap;

use coracle_engine::{Core, Input, WallMillis};

use crate::history::Bytes;

/// A lock that a client was given. All times are nanoseconds of the run.
#[derive(Clone, Copy, Debug)]
struct Lock {
    /// When it was asked for, and when the answer came: it was taken at some moment between them.
    call: u64,
    answer: u64,
    /// For how long it is held at least.
    least: u64,
}

impl Lock {
    /// Whether this lock may have been over when `next` was taken.
    const fn may_precede(&self, next: &Self) -> bool {
        self.call + self.least <= next.answer
    }
}

/// The locks that may still be held.
#[derive(Debug, Default)]
pub(crate) struct Locks {
    held: BTreeMap<Bytes, Vec<Lock>>,
    /// Locks that were requested before this time are not checked.
    since: u64,
}

impl Locks {
    /// Checks a lock granted for `ms` milliseconds between these two times. Clocks are fast by at
    /// most `drift_ppm`.
    pub(crate) fn given(
        &mut self,
        key: &Bytes,
        (call, answer): (u64, u64),
        ms: u64,
        drift_ppm: u64,
    ) -> Result<(), String> {
        // The fastest clock may measure it.
        let least = ms * 1_000_000 / (1_000_000 + drift_ppm) * 1_000_000;
        self.take(key, Lock { call, answer, least })
    }

    /// Stops checking locks that were requested before this time.
    pub(crate) fn forget(&mut self, since: u64) {
        self.held.clear();
        self.since = since;
    }

    /// Answers arrive in the order of their times.
    fn take(&mut self, key: &Bytes, lock: Lock) -> Result<(), String> {
        let others = self.held.entry(key.clone()).or_default();
        others.retain(|other| !other.may_precede(&lock));
        // The answer to the first of two may arrive after that to the second.
        if let Some(other) = others.iter().find(|other| !lock.may_precede(other)) {
            let early = (other.call + other.least - lock.answer) / 1_000_000;
            return Err(format!("a lock is given away {early} ms before its time is over"));
        }
        if lock.call >= self.since {
            others.push(lock);
        }
        Ok(())
    }
}

/// Ticks a core. Returns whether it has measured an outage by wall clocks.
pub(crate) fn tick(core: &mut Core, at: WallMillis) -> bool {
    let before = core.outages_measured();
    core.handle(Input::Tick { at });
    core.outages_measured() > before
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn lock(call: u64, answer: u64, least: u64) -> Lock {
        Lock { call, answer, least }
    }

    fn taken(locks: &[Lock]) -> Result<(), String> {
        let (mut all, key) = (Locks::default(), Bytes::from(&b"lock"[..]));
        locks.iter().try_for_each(|lock| all.take(&key, *lock))
    }

    #[test]
    fn two_holders_at_once_are_found() {
        assert!(taken(&[lock(0, 10, 100), lock(20, 99, 5)]).is_err());
        assert!(taken(&[lock(0, 10, 100), lock(20, 100, 5)]).is_ok());
        let behind_a_short_one = [lock(0, 10, 1_000), lock(5, 15, 3), lock(20, 30, 5)];
        assert!(taken(&behind_a_short_one).is_err());
    }

    /// The simulator's seed 332922789137: the first lock was over before its answer arrived.
    #[test]
    fn answers_may_arrive_in_the_wrong_order() {
        assert!(taken(&[lock(289, 294, 4_492), lock(140, 305, 88)]).is_ok());
        assert!(taken(&[lock(289, 294, 4_492), lock(140, 305, 155)]).is_err());
    }
}
