//! The two clocks of a core: time since the machine was started, and wall time.

use std::time::{SystemTime, UNIX_EPOCH};

use coracle_engine::WallMillis;
use rustix::time::{ClockId, clock_gettime};

/// Milliseconds since the machine was started, including the time that it slept. This clock is
/// never set.
///
/// When a time service corrects the wall clock little by little, the boot clock of Linux runs
/// faster or slower meanwhile, by up to a tenth. Only the raw clock keeps its pace, but it stops
/// while the machine sleeps. The difference between the other two is the time slept.
pub(super) fn boot_ms() -> u64 {
    let nanos = |clock| {
        let now = clock_gettime(clock);
        now.tv_sec.unsigned_abs() * 1_000_000_000 + now.tv_nsec.unsigned_abs()
    };
    // In this order a pause between two readings never gives a later time than the true one.
    let boot = nanos(ClockId::Boottime);
    let slept = boot.saturating_sub(nanos(ClockId::Monotonic));
    (nanos(ClockId::MonotonicRaw) + slept) / 1_000_000
}

/// Wall time; a clock before 1970 counts as 0.
pub(super) fn wall() -> WallMillis {
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    WallMillis(u64::try_from(since_epoch.as_millis()).unwrap_or(u64::MAX))
}
