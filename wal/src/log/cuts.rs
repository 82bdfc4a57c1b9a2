//! Frees disk space in the middle of the log, by shortening files.
//!
//! Segments go only from the front, so one live value keeps all garbage behind it. A log that is
//! short of space cannot wait for that. Others do, because a file that was cut is not recycled.

use super::Wal;
use super::segment::Job;
use crate::Disk;
use crate::format::{BLOCK_BYTES, SegmentId};

/// The unused end of a segment is cut off if it is at least one of so many parts of the file.
const UNUSED_PARTS: u64 = 16;

impl<D: Disk> Wal<D> {
    /// The numbers of the complete segments, oldest first, each with the length that its file has
    /// once the cuts are done. Those that are [released](Wal::release_segment) have 0.
    pub fn complete_segments(&self) -> impl Iterator<Item = (u64, u64)> {
        let lengths = self.segments.iter().map(|segment| {
            let bytes = segment.cut_at.unwrap_or(segment.file_bytes);
            (segment.header.number, if segment.is_released() { 0 } else { bytes })
        });
        lengths.take_while(|&(number, _)| self.is_complete(SegmentId::new(number)))
    }

    /// Where the next recovery would start to replay. It follows [`Wal::log_start`] whenever the
    /// log continues in another segment.
    pub const fn recorded_log_start(&self) -> SegmentId {
        self.recorded_log_start
    }

    /// Continues in the next segment, whose start records [`Wal::log_start`], if the log is idle
    /// and that segment is ready. Returns whether there is something to write.
    pub fn record_log_start(&mut self) -> bool {
        let rolls = !self.latched && self.is_idle() && self.has_spare();
        if rolls {
            self.roll(0);
        }
        rolls
    }

    /// Releases all values in one segment, whose file is then cut to its header. The copies of
    /// values that were moved out of it must be durable.
    ///
    /// It does nothing unless the segment is before the [recorded](Wal::recorded_log_start) start
    /// of the log proper, nor if it may be needed as evidence of damage.
    pub fn release_segment(&mut self, segment: u64) {
        let id = SegmentId::new(segment);
        if id < self.recorded_log_start && !self.is_needed_as_proof(id) {
            self.cut(id, BLOCK_BYTES as u64);
        }
    }

    /// Cuts the files of complete segments that have left much unused.
    pub fn cut_unused_ends(&mut self) {
        let wasteful = self.segments.iter().filter_map(|segment| {
            let (id, end) = (SegmentId::new(segment.header.number), segment.used_bytes?);
            let is_worth = end <= segment.file_bytes - segment.file_bytes / UNUSED_PARTS;
            (is_worth && self.is_complete(id)).then_some((id, end))
        });
        for (id, end) in wasteful.collect::<Vec<_>>() {
            self.cut(id, end);
        }
    }

    /// Whether files are still to be cut.
    pub fn is_cutting(&self) -> bool {
        !self.cuts.is_empty()
    }

    fn cut(&mut self, id: SegmentId, end: u64) {
        let Some(segment) = self.segment_mut(id) else { return };
        if end < segment.cut_at.unwrap_or(segment.file_bytes) {
            segment.cut_at = Some(end);
            self.cuts.push_back((id, end));
            self.is_supplied = false;
        }
    }

    pub(super) fn wanted_cut(&self) -> Option<Job> {
        self.cuts.front().map(|&(id, end)| Job::Cut { id, end })
    }

    /// The segment may have been retired meanwhile.
    pub(super) fn cut_done(&mut self, id: SegmentId, end: u64) {
        self.cuts.retain(|&cut| cut != (id, end));
        if let Some(segment) = self.segment_mut(id) {
            segment.file_bytes = end;
        } else if let Some(old) = self.retired.iter_mut().find(|old| old.segment == Some(id)) {
            old.file_bytes = end;
        }
    }
}
