//! Group commit: decides when the next batch is sealed and written.
//!
//! Every write costs a disk flush, however small it is. While one write is in flight, a second
//! flush only slows both down, so records accumulate until that write completes. They do not wait
//! for a write that takes longer than usual, nor when the batch is so large that its bytes dominate
//! the cost: then the disk must not be idle between two writes.

use std::collections::VecDeque;
use std::time::Duration;

/// The assumed write latency until one has been measured.
const FIRST_WRITE_TIME: Duration = Duration::from_micros(300);
/// One write moves the latency estimate by at most its value divided by this. So the estimate
/// follows the median and ignores a single stall of the disk.
const STEP_PARTS: u32 = 16;

/// The writes in flight, and an estimate of the write latency.
#[derive(Debug)]
pub(crate) struct Batching {
    /// See [`Config::overlap_bytes`](crate::Config::overlap_bytes).
    overlap_bytes: usize,
    /// Id and start time of each write in flight, oldest first.
    writes: VecDeque<(u64, Duration)>,
    usual_time: Duration,
    last_time: Duration,
    last_end: Duration,
    paused_until: Duration,
}

impl Batching {
    pub(crate) const fn new(overlap_bytes: usize, now: Duration) -> Self {
        Self {
            overlap_bytes,
            writes: VecDeque::new(),
            usual_time: FIRST_WRITE_TIME,
            last_time: Duration::ZERO,
            last_end: now,
            paused_until: now,
        }
    }

    /// The earliest time to seal a batch of about `waiting_bytes`, unless a write completes sooner.
    pub(crate) fn seal_from(&self, waiting_bytes: usize) -> Duration {
        let awaited = self.writes.back().filter(|_| waiting_bytes < self.overlap_bytes);
        let due = awaited.map_or(Duration::ZERO, |&(_, start)| start + self.usual_time);
        due.max(self.paused_until)
    }

    pub(crate) fn started(&mut self, id: u64, now: Duration) {
        self.writes.push_back((id, now));
    }

    pub(crate) fn finished(&mut self, id: u64, now: Duration) {
        let at = self.writes.iter().position(|&(other, _)| other == id);
        let Some((_, start)) = at.and_then(|at| self.writes.remove(at)) else { return };
        (self.last_time, self.last_end) = (now.saturating_sub(start), now);
        let step = self.usual_time / STEP_PARTS + Duration::from_micros(1);
        self.usual_time =
            self.last_time.clamp(self.usual_time.saturating_sub(step), self.usual_time + step);
    }

    /// Latency of the last completed write.
    pub(crate) const fn last_time(&self) -> Duration {
        self.last_time
    }

    /// When it completed.
    pub(crate) const fn last_end(&self) -> Duration {
        self.last_end
    }

    /// Backpressure: seals no batch before `time`.
    pub(crate) fn pause_until(&mut self, time: Duration) {
        self.paused_until = self.paused_until.max(time);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OVERLAP_BYTES: usize = 1000;

    /// Measures writes of these microseconds. Returns how long a short batch waits for the next.
    fn wait_after(batching: &mut Batching, times: impl IntoIterator<Item = u64>) -> u128 {
        for micros in times {
            batching.started(0, Duration::ZERO);
            batching.finished(0, Duration::from_micros(micros));
        }
        batching.started(0, Duration::ZERO);
        let wait = batching.seal_from(0);
        batching.finished(0, wait);
        wait.as_micros()
    }

    #[test]
    fn the_wait_follows_the_disk_and_ignores_its_pauses() {
        let mut batching = Batching::new(OVERLAP_BYTES, Duration::ZERO);
        assert_eq!(wait_after(&mut batching, [8000; 100]), 8000);
        assert_eq!(wait_after(&mut batching, [0; 200]), 0);
        assert_eq!(wait_after(&mut batching, [30; 100]), 30);
        assert!(wait_after(&mut batching, [30, 1_000_000, 30, 30, 1_000_000]) < 35);
        assert_eq!(batching.last_time().as_micros(), wait_after(&mut batching, []));
    }

    #[test]
    fn only_a_short_batch_waits_and_only_for_a_write_under_way() {
        let at = Duration::from_micros;
        let mut batching = Batching::new(OVERLAP_BYTES, at(5));
        assert_eq!(batching.seal_from(0), at(5));
        batching.started(1, at(100));
        assert_eq!(batching.seal_from(OVERLAP_BYTES - 1), at(100) + FIRST_WRITE_TIME);
        assert_eq!(batching.seal_from(OVERLAP_BYTES), at(5));
        batching.started(2, at(110));
        batching.finished(2, at(120));
        assert!(batching.seal_from(0) > at(120), "the first is still under way");
        batching.finished(1, at(130));
        assert_eq!(batching.seal_from(0), at(5));
        batching.pause_until(at(900));
        assert_eq!(batching.seal_from(OVERLAP_BYTES), at(900));
    }
}
