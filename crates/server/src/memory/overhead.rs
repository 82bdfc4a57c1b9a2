//! Memory of the process beyond the data that its cores count: buffers, entries that followers
//! lack, free space in tables and blocks, the program itself. It reduces what `maxmemory` leaves
//! for data.

/// Growth by less than this fraction of the limit is ignored: resident memory always varies a
/// little.
const NOISE_PART: u64 = 32;

/// The difference between the resident memory of the process and the data that its cores count.
///
/// The allocator keeps much of the memory that is freed, and uses it again before it asks the
/// system for more. So after deletes the difference grows although no more memory is in use. More
/// is in use only if the process grows, by at most as much as it grows, and until it is as small
/// again as before.
#[derive(Debug, Default)]
pub(super) struct Overhead {
    /// One for each time that the process has grown without shrinking again, the latest last.
    measured: Vec<Measured>,
}

#[derive(Clone, Copy, Debug)]
struct Measured {
    /// Resident memory of the process.
    resident_bytes: u64,
    /// The smallest overhead at that size.
    overhead_bytes: u64,
}

impl Overhead {
    /// The current overhead.
    pub(super) fn bytes(&self) -> u64 {
        self.measured.last().map_or(0, |last| last.overhead_bytes)
    }

    /// Records a measurement: the process has `resident_bytes`, and all cores together count
    /// `data_bytes`.
    pub(super) fn update(&mut self, resident_bytes: u64, data_bytes: u64, limit_bytes: u64) {
        let mut now =
            Measured { resident_bytes, overhead_bytes: resident_bytes.saturating_sub(data_bytes) };
        let has_grown_since =
            |then: &Measured| resident_bytes > then.resident_bytes + limit_bytes / NOISE_PART;
        while let [.., before, _] = &self.measured[..]
            && !has_grown_since(before)
        {
            self.measured.pop();
        }
        // Only the growth that is left counts, also if the process was larger in between.
        if let Some(smaller) = self.measured.iter().rfind(|then| has_grown_since(then)) {
            let growth = resident_bytes - smaller.resident_bytes;
            now.overhead_bytes = now.overhead_bytes.min(smaller.overhead_bytes + growth);
        }
        match self.measured.last_mut() {
            Some(last) if !has_grown_since(last) => {
                if now.overhead_bytes < last.overhead_bytes {
                    *last = now;
                }
            }
            _ => self.measured.push(now),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: u64 = 320;

    /// Each step is (resident memory, data that the cores count, expected overhead).
    fn follows(steps: &[(u64, u64, u64)]) {
        let mut overhead = Overhead::default();
        for &(resident, data, want) in steps {
            overhead.update(resident, data, LIMIT);
            assert_eq!(overhead.bytes(), want, "{resident} with {data} in {steps:?}");
        }
    }

    /// The process grows faster than the data, by more than the noise.
    #[test]
    fn growth_counts() {
        follows(&[(40, 0, 40), (45, 0, 40), (100, 50, 50), (200, 120, 80), (320, 200, 120)]);
    }

    /// Memory that the allocator keeps after deletes is free for new data. Memory that it returns
    /// to the system, and the part that new data use, reduce the overhead.
    #[test]
    fn freed_memory_is_free() {
        follows(&[(320, 200, 120), (322, 100, 120), (250, 100, 120), (250, 150, 100)]);
        follows(&[(320, 200, 120), (320, 0, 120), (60, 0, 60)]);
    }

    /// Deletes pass through the log like all writes, whose buffers may find no room between the
    /// keys that are left. What was deleted is free for new keys nevertheless.
    #[test]
    fn growth_by_deletes_leaves_their_memory_free() {
        follows(&[(320, 200, 120), (335, 150, 135), (335, 185, 135)]);
    }

    /// Data of another kind may need more memory than the deleted ones.
    #[test]
    fn growth_after_deletes_counts() {
        follows(&[(320, 200, 120), (320, 100, 120), (340, 110, 140), (360, 120, 160)]);
    }

    /// Memory that was used for a moment, for example for long replies, is free for data
    /// afterwards.
    #[test]
    fn growth_that_is_over_does_not_count() {
        follows(&[(320, 280, 40), (320, 200, 40), (340, 200, 60), (325, 200, 40)]);
        follows(&[(100, 80, 20), (200, 150, 50), (300, 150, 150), (150, 90, 50), (105, 90, 15)]);
    }

    /// A checkpoint makes a full node grow, keys are deleted, and the allocator returns most of the
    /// checkpoint's buffers. What was deleted is free, although the process is still at its limit.
    #[test]
    fn growth_that_is_partly_over_counts_in_part() {
        follows(&[(305, 200, 105), (370, 200, 170), (370, 150, 170), (320, 150, 120)]);
    }
}
