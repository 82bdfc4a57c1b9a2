//! Sequential scans of old segments, so that garbage collection can relocate their live values.

use coracle_raft::{EntryKind, GroupId, LogLocation, Record};

use super::records::{Frame, Piece, pieces, self_located};
use crate::format::{
    BATCH_HEADER_BYTES, BLOCK_BYTES, BatchHeader, RECORD_HEADER_BYTES, RecordHeader, RecordKind,
    SegmentId, aligned,
};
use crate::log::Segment;
use crate::{Disk, Wal};

const BLOCK: u64 = BLOCK_BYTES as u64;

/// A read for the driver: `len` bytes at `offset` of the segment's file, both multiples of 4 KiB.
/// The result goes to [`Wal::decode_scan`]; it may be shorter if the file ends early. If the log
/// releases the segment during the read, as described at [`ValueRead`](crate::ValueRead), the scan
/// finds nothing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScanRead {
    /// The segment, whose file is [`Wal::file`].
    pub segment: SegmentId,
    /// Offset in the file.
    pub offset: u64,
    /// Number of bytes.
    pub len: usize,
    from: Cursor,
}

/// A command or a value that a scan has found. The checksum of its payload is not verified yet.
#[derive(Clone, Copy, Debug)]
pub struct ScanCandidate<'a> {
    /// The record's location.
    pub location: LogLocation,
    /// The group that the record belongs to.
    pub group: GroupId,
    /// True for a command, false for a value.
    pub is_command: bool,
    /// The payload as it was read.
    pub payload: &'a [u8],
}

/// The result of a [`ScanRead`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Scanned {
    /// The commands and values that the caller wants, in log order.
    pub records: Vec<(LogLocation, Record)>,
    /// Where to continue, for [`Wal::locate_scan`]; `None` at the end of the segment. It encodes
    /// more than an offset, so it does not always grow.
    pub next: Option<u64>,
    /// Whether a record that the caller may want cannot be read. A scan does not detect that the
    /// last batches of a segment are missing.
    pub damaged: bool,
}

/// Where a scan continues; encoded as one number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Cursor {
    /// Offset in the file: of a batch, or any offset in a hole.
    at: u64,
    /// Minimum number of blocks to read.
    blocks: u64,
    /// Whether the scan is in a hole: it found no batch before this offset, though there may have
    /// been one.
    in_hole: bool,
}

impl Cursor {
    const HOLE: u64 = 1 << 63;

    fn decode(raw: u64) -> Self {
        let at = (raw & 0xFFFF_FFFF) & !7;
        Self {
            at: at.max(BLOCK),
            blocks: (raw & !Self::HOLE) >> 32,
            in_hole: raw & Self::HOLE != 0,
        }
    }

    const fn encode(self) -> u64 {
        let hole = if self.in_hole { Self::HOLE } else { 0 };
        hole | self.blocks << 32 | self.at
    }
}

impl<D: Disk> Wal<D> {
    /// The read that fetches about `bytes` of a complete segment, from its start (0) or from the
    /// end of the previous part ([`Scanned::next`]), but at least one batch. Pass its result to
    /// [`Wal::decode_scan`].
    ///
    /// `None` if there is no such segment, if it still gets batches or has writes in flight, or if
    /// `from` is after its end.
    pub fn locate_scan(&self, segment: u64, from: u64, bytes: usize) -> Option<ScanRead> {
        let id = SegmentId::new(segment);
        let home = self.segment(id).filter(|_| self.is_complete(id))?;
        let from = Cursor::decode(from);
        let end = scan_end(home);
        let offset = from.at & !(BLOCK - 1);
        if from.at >= end {
            return None;
        }
        let wanted = aligned(bytes as u64).max(from.blocks * BLOCK).max(BLOCK);
        let len = wanted.min(end - offset) as usize;
        Some(ScanRead { segment: id, offset, len, from })
    }

    /// Decodes the commands and values for which `wants` returns true. Searches damaged regions as
    /// recovery does, and returns only fully verified records.
    pub fn decode_scan(
        &self,
        read: &ScanRead,
        buffer: &[u8],
        wants: &dyn Fn(&ScanCandidate<'_>) -> bool,
    ) -> Scanned {
        let segment = self.segment(read.segment).filter(|segment| !segment.is_released());
        let Some(segment) = segment else { return Scanned::default() };
        if !segment.readable {
            return Scanned { damaged: true, ..Scanned::default() };
        }
        let bytes = &buffer[..buffer.len().min(read.len)];
        let end = read.offset + read.len as u64;
        let scan = Scan {
            segment,
            bytes,
            offset: read.offset,
            end,
            at: read.from.at,
            in_hole: read.from.in_hole,
            wants,
            scanned: Scanned::default(),
        };
        scan.run()
    }
}

/// The offset at which a scan ends: the end of the file, but never before the first batch.
fn scan_end<F>(segment: &Segment<F>) -> u64 {
    aligned(segment.file_bytes.min(segment.header.segment_bytes)).max(2 * BLOCK)
}

/// The decoding of one part of a segment.
struct Scan<'a, F> {
    segment: &'a Segment<F>,
    bytes: &'a [u8],
    /// Offsets of the read in the file. `bytes` is shorter if the file ends early.
    offset: u64,
    end: u64,
    at: u64,
    in_hole: bool,
    wants: &'a dyn Fn(&ScanCandidate<'_>) -> bool,
    scanned: Scanned,
}

impl<F> Scan<'_, F> {
    fn run(mut self) -> Scanned {
        let file_end = scan_end(self.segment);
        // A complete segment has a batch at its start.
        let short = (self.offset + self.bytes.len() as u64) < self.end.min(self.written_end());
        self.scanned.damaged = short || (self.at == BLOCK && self.batch().is_none());
        while self.at < self.end {
            // A record or batch that was read in part is read again with more blocks, unless the
            // file ends there.
            let missing = match self.batch() {
                Some(batch) => {
                    let end = self.at + aligned(u64::from(batch.len));
                    if end <= self.end || self.end == file_end {
                        self.read_batch(&batch);
                        None
                    } else {
                        Some(end)
                    }
                }
                None => self.search(file_end),
            };
            if let Some(end) = missing {
                let blocks = (end - (self.at & !(BLOCK - 1))).div_ceil(BLOCK);
                let from = Cursor { at: self.at, blocks, in_hole: self.in_hole };
                self.scanned.next = Some(from.encode());
                return self.scanned;
            }
        }
        if self.end < file_end {
            let from = Cursor { at: self.at, blocks: 0, in_hole: self.in_hole };
            self.scanned.next = (self.at < file_end).then(|| from.encode());
        }
        self.scanned
    }

    fn written_end(&self) -> u64 {
        self.segment.file_bytes.min(self.segment.header.segment_bytes)
    }

    fn here(&self) -> &[u8] {
        self.bytes.get((self.at - self.offset) as usize..).unwrap_or_default()
    }

    /// The header of the batch that starts here, if one does.
    fn batch(&self) -> Option<BatchHeader> {
        if !self.at.is_multiple_of(BLOCK) {
            return None;
        }
        let header = &self.segment.header;
        let batch = BatchHeader::decode(self.here(), header.salt, header.first_lsn.plus(self.at))?;
        (self.at + aligned(u64::from(batch.len)) <= header.segment_bytes).then_some(batch)
    }

    fn read_batch(&mut self, batch: &BatchHeader) {
        // The hole before this batch held batches too.
        self.scanned.damaged |= self.in_hole;
        self.in_hole = false;
        let len = batch.len as usize;
        // Most payloads of an old segment are not wanted: `take` checks only those that are.
        let frame = Frame { salt: batch.salt, lsn: batch.lsn, len, verified: true };
        let (number, start) = (self.segment.header.number, self.at);
        let bytes = self.bytes.get((start - self.offset) as usize..).unwrap_or_default();
        let (scanned, wants) = (&mut self.scanned, self.wants);
        pieces(bytes, &frame, &mut |piece| match piece {
            Piece::Record { header, payload, .. } => {
                let location = LogLocation::new(number, start + u64::from(header.offset));
                scanned.take(location, &header, payload, wants);
            }
            Piece::Lost(_) => scanned.damaged = true,
        });
        self.at += aligned(u64::from(batch.len));
    }

    /// Looks for a record without a valid batch header at this offset. If the record was read in
    /// part, returns its end.
    fn search(&mut self, file_end: u64) -> Option<u64> {
        self.in_hole = true;
        let found = self_located(&self.segment.header, self.at, self.here());
        let Some(header) = found.filter(|header| {
            self.at + header.record_bytes() as u64 <= self.segment.header.segment_bytes
        }) else {
            self.at += 8;
            // A header that was read in part is read again.
            let left = self.end.saturating_sub(self.at);
            let cut = left < RECORD_HEADER_BYTES as u64 && left > 0 && self.end < file_end;
            return cut.then_some(self.end + BLOCK);
        };
        self.scanned.damaged = true;
        let end = self.at + header.record_bytes() as u64;
        if end > self.end && self.end < file_end {
            return Some(end);
        }
        let payload = self.here()[RECORD_HEADER_BYTES..].get(..header.payload_len as usize);
        if let Some(payload) = payload {
            let payload = payload.to_vec();
            let location = LogLocation::new(self.segment.header.number, self.at);
            self.scanned.take(location, &header, &payload, self.wants);
        }
        self.at = end;
        None
    }
}

impl Scanned {
    fn take(
        &mut self,
        location: LogLocation,
        header: &RecordHeader,
        payload: &[u8],
        wants: &dyn Fn(&ScanCandidate<'_>) -> bool,
    ) {
        let is_command = match header.kind {
            RecordKind::Entry { kind: EntryKind::Command, .. } => true,
            RecordKind::Value => false,
            _ => return,
        };
        if !wants(&ScanCandidate { location, group: header.group, is_command, payload }) {
            return;
        }
        if coracle_crc::crc32c(payload) == header.payload_crc {
            self.records.extend(header.to_record(payload).map(|record| (location, record)));
        } else {
            self.damaged = true;
        }
    }
}

const _: () = assert!(BATCH_HEADER_BYTES.is_multiple_of(8), "records start at multiples of 8");
