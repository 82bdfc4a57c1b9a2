//! The two clocks of a core: monotonic time since boot, and wall time.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use coracle_engine::WallMillis;
use rustix::time::{ClockId, clock_gettime};

const NS_PER_MS: u64 = 1_000_000;
/// A reading of both clocks that takes longer had a pause.
const READING_NS_MAX: u64 = 100_000;
const READINGS_MAX: u32 = 3;

/// Milliseconds since boot, including time in suspend. This clock is monotonic.
///
/// While NTP slews the wall clock, the boot clock of Linux also runs faster or slower, by up to a
/// tenth. Only the raw clock keeps its rate, but it stops during suspend. The difference between
/// the other two is the time in suspend.
pub(super) fn boot_ms() -> u64 {
    boot_ns() / NS_PER_MS
}

/// Both clocks at one moment.
pub(super) struct Reading {
    boot_ns: u64,
    wall_ns: u64,
}

impl Reading {
    /// A pause between the two clocks would look as if the wall clock had been set, so a reading
    /// with one is repeated.
    pub(super) fn now() -> Self {
        let mut attempts = 1;
        loop {
            let (before, boot_ns, wall_ns) = (wall_ns(), boot_ns(), wall_ns());
            if wall_ns.abs_diff(before) <= READING_NS_MAX || attempts == READINGS_MAX {
                return Self { boot_ns, wall_ns };
            }
            attempts += 1;
        }
    }

    /// As [`boot_ms`].
    pub(super) const fn boot_ms(&self) -> u64 {
        self.boot_ns / NS_PER_MS
    }

    pub(super) const fn wall(&self) -> WallMillis {
        WallMillis(self.wall_ns / NS_PER_MS)
    }

    /// The wall time at the start of the boot clock's millisecond. So their distance does not
    /// depend on when they are read, and the wall time that a core derives is never ahead.
    pub(super) const fn wall_at_boot_ms(&self) -> WallMillis {
        WallMillis(self.wall_ns.saturating_sub(self.boot_ns % NS_PER_MS) / NS_PER_MS)
    }
}

fn boot_ns() -> u64 {
    let nanos = |clock| {
        let now = clock_gettime(clock);
        now.tv_sec.unsigned_abs() * 1_000_000_000 + now.tv_nsec.unsigned_abs()
    };
    // In this order a pause between two readings never gives a later time than the true one.
    let boot = nanos(ClockId::Boottime);
    let slept = boot.saturating_sub(nanos(ClockId::Monotonic));
    nanos(ClockId::MonotonicRaw) + slept
}

/// Wall time; a clock before 1970 counts as 0.
pub(super) fn wall() -> WallMillis {
    WallMillis(wall_ns() / NS_PER_MS)
}

fn wall_ns() -> u64 {
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since_epoch.as_nanos()).unwrap_or(u64::MAX)
}

/// The CPU time that the calling thread has used.
pub(crate) fn thread_cpu() -> Duration {
    clock_gettime(ClockId::ThreadCPUTime).try_into().unwrap_or_default()
}
