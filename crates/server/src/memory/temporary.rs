//! Tells the temporary memory of large commands from the overhead, which leaves less for data.

use std::time::{Duration, Instant};

use super::overhead::Overhead;
use super::shares::Usage;

/// The time that a large command has to free its memory, and the allocator to return it.
const RELEASE_TIME: Duration = Duration::from_secs(1);
/// Less than this is within the noise of a measurement.
const NOTICEABLE_BYTES: u64 = 16 << 20;

/// While large commands are under way, the overhead stays as it was, and all growth beyond that of
/// the data counts as theirs.
#[derive(Debug, Default)]
pub(super) struct Temporary {
    until: Option<Instant>,
    /// The most that they have taken since they began.
    bytes_max: u64,
}

impl Temporary {
    /// Takes a measurement, in which the cores count `counted_bytes`. Updates the overhead, and
    /// returns the temporary memory.
    pub(super) fn update(
        &mut self,
        overhead: &mut Overhead,
        usage: &Usage,
        mut counted_bytes: u64,
        is_busy: bool,
        now: Instant,
    ) -> u64 {
        let bytes = usage.resident_bytes.saturating_sub(counted_bytes + overhead.bytes());
        if is_busy {
            self.until = Some(now + RELEASE_TIME);
        }
        if self.until.is_some_and(|until| now < until) {
            self.bytes_max = self.bytes_max.max(bytes);
            return bytes;
        }
        // The allocator has kept what they have freed, which is as free as deleted data.
        if self.is_noticeable() && bytes > self.bytes_max / 2 {
            counted_bytes += bytes;
        }
        *self = Self::default();
        overhead.update(usage.resident_bytes, counted_bytes, usage.limit_bytes);
        0
    }

    /// Whether large commands have taken much memory, and may be freeing it.
    pub(super) const fn is_noticeable(&self) -> bool {
        self.bytes_max >= NOTICEABLE_BYTES
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each step is a second later: MiB that are resident and counted, whether a large command is
    /// under way, and the expected overhead and temporary memory.
    fn follows(steps: &[(u64, u64, bool, [u64; 2])]) {
        let (mut temporary, mut overhead) = (Temporary::default(), Overhead::default());
        let mut now = Instant::now();
        for &(resident, counted, is_busy, want) in steps {
            let usage =
                Usage { limit_bytes: 1 << 30, resident_bytes: resident << 20, ..Usage::default() };
            let bytes = temporary.update(&mut overhead, &usage, counted << 20, is_busy, now);
            assert_eq!([overhead.bytes() >> 20, bytes >> 20], want, "{resident} in {steps:?}");
            now += RELEASE_TIME;
        }
    }

    #[test]
    fn only_what_stays_after_a_large_command_is_overhead() {
        let (before, during) = ((140, 100, false, [40, 0]), (900, 200, true, [40, 660]));
        follows(&[before, during, (260, 200, false, [60, 0])]);
    }

    #[test]
    fn what_the_allocator_keeps_of_it_is_free() {
        let (before, during) = ((140, 100, false, [40, 0]), (900, 200, true, [40, 660]));
        follows(&[before, during, (900, 200, false, [40, 0]), (900, 300, false, [40, 0])]);
    }
}
