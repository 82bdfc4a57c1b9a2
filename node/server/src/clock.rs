//! The two clocks of a core: monotonic time since boot, and wall time.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use coracle_engine::WallMillis;
use rustix::time::{ClockId, clock_gettime};

const NS_PER_MS: u64 = 1_000_000;

/// Milliseconds since boot, including time in suspend. This clock is monotonic.
///
/// While NTP slews the wall clock, the boot clock of Linux also runs faster or slower, by up to a
/// tenth. Only the raw clock keeps its rate, but it stops during suspend. The difference between
/// the other two is the time in suspend.
pub(super) fn boot_ms() -> u64 {
    boot_ns() / NS_PER_MS
}

/// The boot clock, and the wall time at the start of that millisecond. So their distance does not
/// depend on when they are read, and the wall time that a core derives from it is never ahead.
pub(super) fn boot_and_wall() -> (u64, WallMillis) {
    // A pause between the two clocks makes the distance too small, so the better of two counts.
    let [first, second] = [(); 2].map(|()| {
        let wall = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        (u64::try_from(wall.as_nanos()).unwrap_or(u64::MAX), boot_ns())
    });
    let (wall, boot) =
        (second.0.max(first.0.saturating_add(second.1.saturating_sub(first.1))), second.1);
    (boot / NS_PER_MS, WallMillis(wall.saturating_sub(boot % NS_PER_MS) / NS_PER_MS))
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
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    WallMillis(u64::try_from(since_epoch.as_millis()).unwrap_or(u64::MAX))
}

/// The CPU time that the calling thread has used.
pub(crate) fn thread_cpu() -> Duration {
    clock_gettime(ClockId::ThreadCPUTime).try_into().unwrap_or_default()
}
