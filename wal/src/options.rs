//! Configuration of a write-ahead log: segment size and limits.

use crate::Identity;
use crate::format::{
    BATCH_HEADER_BYTES, BLOCK_BYTES, COPIES_PART_BYTES, RECORD_HEADER_BYTES, aligned, record_bytes,
};

/// Segment size and limits of one core's log.
#[derive(Clone, Debug)]
pub struct Options {
    /// The core that the log belongs to.
    pub identity: Identity,
    /// Size of a new segment file. Default: 64 MiB. A multiple of 4096, at least 32 KiB.
    /// Segments of another size, written before a change of this option, stay readable.
    pub segment_bytes: u64,
    /// Maximum length of a batch. Only a single larger record makes a larger batch. Default: 4 MiB.
    /// Range: 4096..=`segment_bytes - 4096`.
    pub batch_bytes_max: usize,
    /// Maximum number of writes in flight. Default: 2. Range: 1..=16.
    pub inflight_max: usize,
    /// Number of segments that are prepared ahead of use, see also [`crate::Wal::keep_ready`].
    /// Default: 2. Range: 1..=8.
    pub spare_max: usize,
    /// Maximum number of groups with records in this log. Default: 4096. Term, vote and base of all
    /// of them are written again at the start of each segment and must fit into half of it.
    pub groups_max: usize,
    /// Maximum number of record headers that recovery keeps in memory, 56 bytes each. Seven entries
    /// that follow others in their batch count as one. If there are more, recovery reads parts of
    /// the log twice. Default: 2^20.
    pub recovery_headers_max: usize,
    /// Seed of the segment salts, for reproducible runs; it must differ between two runs over
    /// the same directory. Default: 0, which draws it from the operating system.
    pub salt_seed: u64,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            identity: Identity::default(),
            segment_bytes: 64 << 20,
            batch_bytes_max: 4 << 20,
            inflight_max: 2,
            spare_max: 2,
            groups_max: 4096,
            recovery_headers_max: RECOVERY_HEADERS_MAX,
            salt_seed: 0,
        }
    }
}

impl Options {
    /// Checks every range.
    ///
    /// # Errors
    /// If an option is out of range; the error names the option, its value and its range.
    pub fn validate(&self) -> Result<(), OptionsError> {
        let block = BLOCK_BYTES as u64;
        let refuse = |text: String| Err(OptionsError(text));
        if !self.segment_bytes.is_multiple_of(block)
            || self.segment_bytes < 8 * block
            || self.segment_bytes > 1 << 31
        {
            return refuse(format!(
                "segment_bytes is {}, must be a multiple of {block} in {}..={}",
                self.segment_bytes,
                8 * block,
                1u64 << 31
            ));
        }
        let batch_max = self.segment_bytes - block;
        if (self.batch_bytes_max as u64) < block || self.batch_bytes_max as u64 > batch_max {
            return refuse(format!(
                "batch_bytes_max is {}, must be in {block}..={batch_max}",
                self.batch_bytes_max
            ));
        }
        if !(1..=16).contains(&self.inflight_max) {
            return refuse(format!("inflight_max is {}, must be in 1..=16", self.inflight_max));
        }
        if !(1..=8).contains(&self.spare_max) {
            return refuse(format!("spare_max is {}, must be in 1..=8", self.spare_max));
        }
        let restated = self.groups_max as u64 * RESTATED_BYTES_PER_GROUP;
        if self.groups_max == 0 || restated > self.segment_bytes / 2 {
            return refuse(format!(
                "groups_max is {}, must be in 1..={} for segments of {} bytes",
                self.groups_max,
                self.segment_bytes / 2 / RESTATED_BYTES_PER_GROUP,
                self.segment_bytes
            ));
        }
        Ok(())
    }

    /// The longest payload that a record may have: it must fit into a segment beside the records
    /// that are written again at the segment's start.
    pub fn payload_bytes_max(&self) -> usize {
        let restated =
            BATCH_HEADER_BYTES as u64 + self.groups_max as u64 * RESTATED_BYTES_PER_GROUP;
        // The start of the log is recorded there too.
        let restated = aligned(restated + RECORD_HEADER_BYTES as u64);
        let copies = record_bytes(self.copied_parts_max() * COPIES_PART_BYTES);
        // Restated records may be split over several batches, each rounded up to a block.
        let batch_bytes = (self.batch_bytes_max - copies.min(self.batch_bytes_max / 2)) as u64;
        let batches = restated / batch_bytes + 1;
        let used = BLOCK_BYTES as u64 + restated + batches * (BLOCK_BYTES + copies) as u64;
        (self.segment_bytes.saturating_sub(used) as usize)
            .saturating_sub(BATCH_HEADER_BYTES + RECORD_HEADER_BYTES + 8 + copies)
    }

    /// The length of the shortest segment, with which a log on a full disk goes on.
    pub fn least_segment_bytes(&self) -> u64 {
        let restated = self.segment_bytes - self.payload_bytes_max() as u64;
        let bytes = (self.segment_bytes / 8).max(8 * BLOCK_BYTES as u64).max(2 * restated);
        aligned(bytes).min(self.segment_bytes)
    }

    /// Maximum number of parts in the header copies of a batch, so that they take only a small part
    /// of a segment.
    pub(crate) fn copied_parts_max(&self) -> usize {
        (self.segment_bytes as usize / 64 / COPIES_PART_BYTES).min(COPIED_PARTS_MAX)
    }
}

/// The headers of a batch with more parts are not repeated.
const COPIED_PARTS_MAX: usize = 512;

/// Default of [`Options::recovery_headers_max`].
pub(crate) const RECOVERY_HEADERS_MAX: usize = 1 << 20;

/// A hard state and a purge.
const RESTATED_BYTES_PER_GROUP: u64 = 2 * RECORD_HEADER_BYTES as u64;

/// An option outside its range.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct OptionsError(String);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_bound_is_checked_and_named() {
        Options::default().validate().expect("defaults are valid");
        type Case = (&'static str, fn(&mut Options));
        let cases: [Case; 7] = [
            ("segment_bytes is 5000", |o| o.segment_bytes = 5000),
            ("segment_bytes is 4096", |o| o.segment_bytes = 4096),
            ("batch_bytes_max is 100", |o| o.batch_bytes_max = 100),
            ("batch_bytes_max is 67108864", |o| o.batch_bytes_max = 64 << 20),
            ("inflight_max is 0", |o| o.inflight_max = 0),
            ("spare_max is 9", |o| o.spare_max = 9),
            ("groups_max is 1000000", |o| o.groups_max = 1_000_000),
        ];
        for (want, change) in cases {
            let mut options = Options::default();
            change(&mut options);
            let text = options.validate().expect_err(want).to_string();
            assert!(text.starts_with(want), "{text}");
        }
    }

    #[test]
    fn default_segments_have_room_for_the_largest_value() {
        assert!(Options::default().payload_bytes_max() > (8 << 20) + (64 << 10) + 4096);
    }
}
