//! Rate limiting for zero-filling a new segment: slightly faster than the log grows, so that the
//! segment is ready in time and the log's own writes do not queue behind the zeros.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

/// Bytes filled for each byte appended. More than one, because a segment must be ready before
/// the one in use is full.
const FILLED_PER_APPENDED: f64 = 1.5;
/// Bytes filled per second while nothing is appended.
const FILLED_PER_SECOND: f64 = 16e6;

/// The inputs of the rate limit, written by the driver and read by the job.
#[derive(Clone, Debug, Default)]
pub(crate) struct Pace(Arc<Inner>);

#[derive(Debug, Default)]
struct Inner {
    appended_bytes: AtomicU64,
    hurry: AtomicBool,
}

impl Pace {
    /// Records that the log has grown by `bytes`.
    pub(crate) fn appended(&self, bytes: u64) {
        self.0.appended_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Sets whether the rate limit is lifted.
    pub(crate) fn hurry(&self, hurry: bool) {
        self.0.hurry.store(hurry, Ordering::Relaxed);
    }

    /// Starts the rate limit for one new file.
    pub(crate) fn begin(&self) -> Filling {
        let appended_before = self.0.appended_bytes.load(Ordering::Relaxed);
        Filling { pace: self.clone(), appended_before, filled_bytes: 0 }
    }
}

/// The rate limiter for one file that is being filled with zeros, piece by piece.
#[derive(Debug)]
pub struct Filling {
    pace: Pace,
    appended_before: u64,
    filled_bytes: u64,
}

impl Filling {
    /// Whether the next piece may be written, `elapsed` after the job began. Becomes true as time
    /// passes, or when the log has grown or needs the file.
    pub fn may_go_on(&self, elapsed: Duration) -> bool {
        let appended = self.pace.0.appended_bytes.load(Ordering::Relaxed) - self.appended_before;
        let allowed =
            appended as f64 * FILLED_PER_APPENDED + elapsed.as_secs_f64() * FILLED_PER_SECOND;
        self.pace.0.hurry.load(Ordering::Relaxed) || self.filled_bytes as f64 <= allowed
    }

    /// Records that a piece of `bytes` is being written.
    pub(crate) const fn filled(&mut self, bytes: u64) {
        self.filled_bytes += bytes;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The first piece goes at once; later ones follow the log, the clock, or the need.
    #[test]
    fn filling_follows_the_log() {
        let pace = Pace::default();
        pace.appended(1 << 30);
        let mut filling = pace.begin();
        assert!(filling.may_go_on(Duration::ZERO));
        filling.filled(3_000_000);
        assert!(!filling.may_go_on(Duration::from_millis(100)), "1.6 MB may be filled by then");
        assert!(filling.may_go_on(Duration::from_millis(200)));
        pace.appended(1_999_999);
        assert!(!filling.may_go_on(Duration::ZERO));
        pace.appended(1);
        assert!(filling.may_go_on(Duration::ZERO));
        filling.filled(3_000_000);
        pace.hurry(true);
        assert!(filling.may_go_on(Duration::ZERO), "the log is about to stop");
        pace.hurry(false);
        assert!(!filling.may_go_on(Duration::ZERO));
    }
}
