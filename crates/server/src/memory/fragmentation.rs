//! Decides when the cores defragment their data.

use super::shares::Usage;

/// A pass is worth its time if it may free this fraction of `maxmemory`.
const WORTHWHILE_PART: u64 = 16;

/// The signs of fragmentation since the last pass began.
#[derive(Debug, Default)]
pub(super) struct Fragmentation {
    data_bytes_max: u64,
    /// The least resident memory that was neither data nor value cache.
    unused_bytes_min: u64,
}

impl Fragmentation {
    /// Takes a measurement, and returns whether a pass begins. Deletes show as less data, and data
    /// that is replaced by items of another size as more unused memory.
    pub(super) fn begins_pass(&mut self, usage: &Usage, is_running: bool) -> bool {
        let unused = usage.resident_bytes.saturating_sub(usage.data_bytes + usage.cache_bytes);
        self.data_bytes_max = self.data_bytes_max.max(usage.data_bytes);
        self.unused_bytes_min = self.unused_bytes_min.min(unused);
        let gain = (self.data_bytes_max - usage.data_bytes).max(unused - self.unused_bytes_min);
        let begins = !is_running && usage.is_tight() && gain > usage.limit_bytes / WORTHWHILE_PART;
        if begins {
            *self = Self { data_bytes_max: usage.data_bytes, unused_bytes_min: unused };
        }
        begins
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pass_begins_only_if_it_may_free_memory_that_is_needed() {
        let mut fragmentation = Fragmentation::default();
        for (name, resident_bytes, data_bytes, is_running, want) in [
            ("filled", 850, 800, false, false),
            ("deletes", 850, 600, false, true),
            ("more deletes during the pass", 800, 520, true, false),
            ("their pass", 800, 520, false, true),
            ("it freed nothing", 800, 520, false, false),
            ("replaced by other sizes", 900, 520, false, true),
            ("far from the limit", 700, 100, false, false),
        ] {
            let usage = Usage { limit_bytes: 1000, resident_bytes, data_bytes, ..Usage::default() };
            assert_eq!(fragmentation.begins_pass(&usage, is_running), want, "{name}");
        }
    }
}
