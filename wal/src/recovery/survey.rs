//! The structure of a log as found by recovery step 1: its segments and their batches.

use std::collections::BTreeMap;

use super::header_cache::{CachedRun, HeaderCache};
use crate::format::{BLOCK_BYTES, BatchHeader, Lsn, SegmentHeader, SegmentId};

/// A segment file.
#[derive(Clone, Debug)]
pub(super) struct SegmentFile {
    pub(super) id: SegmentId,
    pub(super) name: String,
    /// `None` if both copies are damaged and no batch has the same data.
    pub(super) header: Option<SegmentHeader>,
    /// Both copies are damaged; `header` was derived from a batch.
    pub(super) is_header_derived: bool,
    /// The first block after the header holds zeros or a batch, perhaps one of an earlier use of
    /// the file.
    pub(super) has_sound_start: bool,
    pub(super) first_lsn: Lsn,
    /// Length of the segment in positions of the log.
    pub(super) segment_bytes: u64,
    pub(super) file_bytes: u64,
}

/// A byte range of a segment: one batch, or a damaged region.
#[derive(Clone, Debug)]
pub(super) struct Span {
    /// Index in [`Survey::segments`].
    pub(super) segment: usize,
    /// Offset in the segment; `end` is rounded up to a block.
    pub(super) offset: u64,
    pub(super) end: u64,
    pub(super) lsn: Lsn,
    pub(super) kind: SpanKind,
}

/// The condition of a [`Span`].
#[derive(Clone, Copy, Debug)]
pub(super) enum SpanKind {
    /// A batch that passed every check.
    Whole(BatchHeader),
    /// A batch with a valid header and damage in it.
    Damaged(BatchHeader),
    /// No valid batch header where one must be. It starts at the start of a batch.
    Hole,
    /// All of a segment without a valid header.
    NoHeader,
}

impl Span {
    pub(super) const fn batch(&self) -> Option<&BatchHeader> {
        match &self.kind {
            SpanKind::Whole(header) | SpanKind::Damaged(header) => Some(header),
            SpanKind::Hole | SpanKind::NoHeader => None,
        }
    }

    /// Start of its last block. In a hole, this block certainly belongs to the last batch.
    pub(super) fn last_block(&self) -> Lsn {
        self.lsn.plus((self.end - self.offset).saturating_sub(BLOCK_BYTES as u64))
    }

    /// Position after its end.
    pub(super) const fn end_lsn(&self) -> Lsn {
        self.lsn.plus(self.end - self.offset)
    }

    /// Offset of a position in the segment, limited to the span.
    pub(super) fn offset_of(&self, lsn: Lsn) -> u64 {
        self.end.min(self.offset + lsn.get().saturating_sub(self.lsn.get()))
    }
}

/// The structure of a log.
#[derive(Debug, Default)]
pub(super) struct Survey {
    pub(super) segments: Vec<SegmentFile>,
    /// Index of the first segment of the log proper.
    pub(super) log_start: usize,
    /// From the start of the log proper to the end of the log, in order.
    pub(super) spans: Vec<Span>,
    /// The end of the last trace of a write, also of one that is cut off.
    pub(super) traces_end: Lsn,
    /// Everything before this position was durable.
    pub(super) watermark: Lsn,
    /// Index of the first segment with a batch that records the watermark. It may be after the end
    /// of the log.
    pub(super) watermark_segment: usize,
    /// Cached record headers by index of the segment; not for all segments, see
    /// [`Options::recovery_headers_max`](crate::Options).
    pub(super) headers: BTreeMap<usize, HeaderCache>,
    /// Temporary files.
    pub(super) unfinished: Vec<String>,
}

impl Survey {
    /// The record headers of a whole batch, if they are cached.
    pub(super) fn cached(&self, span: &Span) -> Option<impl Iterator<Item = CachedRun<'_>>> {
        match span.kind {
            SpanKind::Whole(_) => self.headers.get(&span.segment)?.batch(span.offset),
            SpanKind::Damaged(_) | SpanKind::Hole | SpanKind::NoHeader => None,
        }
    }
}
