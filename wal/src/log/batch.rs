//! A batch, the unit of group commit: filled with records, sealed into one write, then in flight.

use std::ops::Range;

use coracle_raft::{BatchSeq, GroupId, LogIndex};
use coracle_ring::AlignedBuf;

use super::groups::Extent;
use super::trailer::Trailer;
use crate::format::{
    BATCH_HEADER_BYTES, BatchHeader, Lsn, RecordHeader, SegmentHeader, SegmentId, aligned,
    record_seed,
};
use crate::planted::{Bug, planted};

/// A write for the driver: `buffer[..len]` at `offset` of the segment's file, as one durable
/// write (`RWF_DSYNC`). Its result goes to [`Wal::written`](crate::Wal::written), with the buffer.
#[derive(Debug)]
pub struct WriteOp {
    /// Identifies this write.
    pub id: u64,
    /// The segment, whose file is [`Wal::file`](crate::Wal::file).
    pub segment: SegmentId,
    /// Offset in the file; a multiple of 4 KiB.
    pub offset: u64,
    /// The bytes; may be longer than `len`.
    pub buffer: AlignedBuf,
    /// Number of bytes to write; a multiple of 4 KiB.
    pub len: usize,
}

/// The memory of a batch.
#[derive(Debug)]
pub(super) struct Buffer {
    pub(super) bytes: AlignedBuf,
    /// The padding of the batch that was in it before. Most small batches need no other zeros.
    zeros: Range<usize>,
}

impl Buffer {
    pub(super) fn new(len: usize) -> Self {
        Self { bytes: AlignedBuf::zeroed(len), zeros: 0..len }
    }

    /// The buffer that has come back from a write.
    pub(super) fn after(flight: &InFlight, bytes: AlignedBuf) -> Self {
        let is_same = bytes.as_ptr().addr() == flight.address;
        Self { bytes, zeros: if is_same { flight.filled..flight.len } else { 0..0 } }
    }

    /// Makes `padding` zero. Only bytes before it may have been written.
    fn pad(&mut self, padding: Range<usize>) {
        let end = if padding.end <= self.zeros.end { self.zeros.start } else { padding.end };
        self.bytes[padding.start..end.clamp(padding.start, padding.end)].fill(0);
    }
}

/// A batch that is being filled, or is full and waits for its write. Its position is fixed from the
/// start.
#[derive(Debug)]
pub(super) struct Batch {
    buffer: Buffer,
    segment: SegmentId,
    offset: u64,
    lsn: Lsn,
    /// Bytes used, with the batch header.
    used: usize,
    /// Bytes that records may use; the rest is for the header copies.
    limit: usize,
    salt: u64,
    seed: u32,
    count: u32,
    records_crc: u32,
    pub(super) promise: Promise,
}

/// A batch handed to the driver.
#[derive(Debug)]
pub(super) struct InFlight {
    pub(super) id: u64,
    pub(super) segment: SegmentId,
    pub(super) offset: u64,
    pub(super) len: usize,
    /// The address of its buffer, and the bytes of it that records and trailer take.
    address: usize,
    filled: usize,
    pub(super) end: Lsn,
    pub(super) has_records: bool,
    /// The watermark in the batch's header.
    pub(super) recorded: Lsn,
    pub(super) promise: Promise,
    pub(super) done: bool,
}

/// What becomes durable together with a batch.
#[derive(Debug, Default)]
pub(super) struct Promise {
    /// The newest batch number whose last record is in this batch.
    pub(super) batch: Option<BatchSeq>,
    pub(super) effects: Vec<DurableEffect>,
    /// Set if this batch completes the restating at the start of a segment.
    pub(super) restated: Option<Restated>,
}

/// A release of log space that takes effect once the record that causes it is durable.
#[derive(Clone, Copy, Debug)]
pub(super) enum DurableEffect {
    Purge(GroupId, LogIndex),
    Reset(GroupId, SegmentId),
}

/// The start of a segment, with the terms, votes and bases of all groups.
#[derive(Clone, Copy, Debug)]
pub(super) struct Restated {
    pub(super) segment: SegmentId,
    /// The start of the log proper that it records.
    pub(super) log_start: SegmentId,
}

impl Batch {
    /// An empty batch at `offset` of a segment. Records may use `limit` bytes of the buffer.
    pub(super) fn new(buffer: Buffer, segment: &SegmentHeader, offset: u64, limit: usize) -> Self {
        let lsn = segment.first_lsn.plus(offset);
        Self {
            buffer,
            segment: SegmentId::new(segment.number),
            offset,
            lsn,
            used: BATCH_HEADER_BYTES,
            limit,
            salt: segment.salt,
            seed: record_seed(segment.salt, lsn),
            count: 0,
            records_crc: 0,
            promise: Promise::default(),
        }
    }

    pub(super) const fn segment(&self) -> SegmentId {
        self.segment
    }

    /// Start of the batch.
    pub(super) const fn lsn(&self) -> Lsn {
        self.lsn
    }

    /// Bytes used so far, with the batch header.
    pub(super) const fn used(&self) -> usize {
        self.used
    }

    /// The position of the next record.
    pub(super) const fn position(&self) -> Lsn {
        self.lsn.plus(self.used as u64)
    }

    /// Offset in the segment at which the next batch starts.
    pub(super) const fn end_offset(&self) -> u64 {
        self.offset + aligned(self.used as u64)
    }

    /// Whether a record of `size` bytes fits.
    pub(super) const fn has_room(&self, size: usize) -> bool {
        self.used + size <= self.limit
    }

    /// Where the next record will be, if it has `size` bytes.
    pub(super) const fn next_extent(&self, size: usize) -> Extent {
        Extent {
            segment: self.segment,
            batch: self.offset as u32,
            offset: self.used as u32,
            len: size as u32,
            lsn: self.position(),
        }
    }

    /// Adds a record of `size` bytes, including header and padding.
    #[inline(always)]
    pub(super) fn put(&mut self, header: &RecordHeader, payload: &[u8], size: usize) {
        let record = &mut self.buffer.bytes[self.used..self.used + size];
        // The padding is within these, and the rest of them is overwritten.
        *record.last_chunk_mut().expect("the record has a header") = [0; 8];
        let (head, body) = record.split_first_chunk_mut().expect("the record has a header");
        let crc = header.encode(self.seed, head);
        body[..payload.len()].copy_from_slice(payload);
        self.records_crc = coracle_crc::crc32c_append(self.records_crc, &crc.to_le_bytes());
        self.count += 1;
        self.used += size;
    }

    /// Seals the batch by writing its header. `durable` is the watermark to record, `prev` the
    /// start of the previous batch.
    pub(super) fn seal(
        mut self,
        id: u64,
        durable: Lsn,
        prev: Lsn,
        trailer: &mut Trailer,
    ) -> (WriteOp, InFlight) {
        let len = aligned(self.used as u64) as usize;
        self.buffer.pad(self.used..len);
        let filled = self.used + trailer.put(&mut self.buffer.bytes[self.used..len], self.seed);
        let header = BatchHeader {
            salt: self.salt,
            lsn: self.lsn,
            durable: if planted(Bug::WatermarkNotWritten) { Lsn::ZERO } else { durable },
            prev,
            len: self.used as u32,
            count: self.count,
            records_crc: self.records_crc,
        };
        let head = self.buffer.bytes.first_chunk_mut().expect("a batch is at least one block");
        header.encode(head);
        let Self { segment, offset, buffer: Buffer { bytes: buffer, .. }, .. } = self;
        let flight = InFlight {
            id,
            segment,
            offset,
            len,
            address: buffer.as_ptr().addr(),
            filled,
            end: self.lsn.plus(len as u64),
            // One record is always there: the header copies.
            has_records: self.count > 1,
            recorded: durable,
            promise: self.promise,
            done: false,
        };
        (WriteOp { id, segment, offset, buffer, len }, flight)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Options;
    use crate::format::{BLOCK_BYTES, RecordKind, record_bytes};

    fn sealed(buffer: Buffer, len: usize, trailer: &mut Trailer) -> (WriteOp, InFlight) {
        let identity = Options::default().identity;
        let segment =
            SegmentHeader { identity, number: 1, salt: 7, first_lsn: Lsn::ZERO, segment_bytes: 0 };
        let mut batch = Batch::new(buffer, &segment, 4096, 3 * BLOCK_BYTES);
        let (group, kind, payload_len) = (GroupId::new(1), RecordKind::Value, len as u32);
        let header = RecordHeader { group, seq: 1, kind, payload_len, payload_crc: 0, offset: 64 };
        batch.put(&header, &vec![0xff; len], record_bytes(len));
        batch.seal(1, Lsn::ZERO, Lsn::ZERO, trailer)
    }

    #[test]
    fn a_used_buffer_gives_the_bytes_of_a_new_one() {
        let lens = [0, 1, 8, 9, 100, 3900, 3983, 3984, 3985, 5000, 8080, 9000];
        let new = || Buffer::new(3 * BLOCK_BYTES);
        let mut buffer = new();
        let pairs = lens.into_iter().flat_map(|first| lens.map(|second| [first, second]));
        for (round, len) in pairs.flatten().enumerate() {
            let mut trailer = Trailer::default();
            trailer.bytes = vec![0xee; round % 5 * 20];
            let (wanted, _) = sealed(new(), len, &mut trailer);
            let (mut op, flight) = sealed(buffer, len, &mut trailer);
            assert_eq!(op.buffer[..op.len], wanted.buffer[..wanted.len], "round {round}");
            if round % 7 == 0 {
                // A driver may return another buffer.
                op.buffer = AlignedBuf::zeroed(3 * BLOCK_BYTES);
                op.buffer.fill(0xdd);
            }
            buffer = Buffer::after(&flight, op.buffer);
        }
    }
}
