//! Parsing and verifying the records of a batch or segment, which may be corrupt.

use std::ops::Range;

use coracle_raft::{GroupId, Payload, Record};

use crate::format::{
    BATCH_HEADER_BYTES, BLOCK_BYTES, BatchHeader, Lsn, RECORD_HEADER_BYTES, RecordHeader,
    SegmentHeader, record_seed,
};
use crate::planted::{Bug, planted};

/// One piece of a batch.
#[derive(Debug)]
pub(crate) enum Piece<'a> {
    /// A record with a valid header.
    Record { header: RecordHeader, payload: &'a [u8], payload_ok: bool },
    /// Bytes without a valid record; offsets in the batch.
    Lost(Range<usize>),
}

/// The context needed to parse the records of a batch.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Frame {
    pub(crate) salt: u64,
    pub(crate) lsn: Lsn,
    /// End of the records, relative to the batch.
    pub(crate) len: usize,
    /// Whether verification of the payload checksums is skipped.
    pub(crate) verified: bool,
}

/// Calls `each` with the pieces of the batch at the start of `bytes`, in order. After damage it
/// continues with the next valid record. No bytes inside a payload can pass for one: a record names
/// its own offset, under a checksum that depends on the position of the batch.
pub(crate) fn pieces<'a>(bytes: &'a [u8], frame: &Frame, each: &mut dyn FnMut(Piece<'a>)) {
    let seed = record_seed(frame.salt, frame.lsn);
    let end = frame.len;
    let mut at = BATCH_HEADER_BYTES;
    let mut lost = None;
    while at < end {
        let Some((header, payload)) = record_at(bytes, seed, at, end) else {
            lost.get_or_insert(at);
            at += 8;
            continue;
        };
        if let Some(start) = lost.take() {
            each(Piece::Lost(start..at));
        }
        let payload_ok = frame.verified || coracle_crc::crc32c(payload) == header.payload_crc;
        at += header.record_bytes();
        each(Piece::Record { header, payload, payload_ok });
    }
    if let Some(start) = lost {
        each(Piece::Lost(start..end));
    }
}

/// The record at `at`, if there is a valid header and the record ends within `end`.
fn record_at(bytes: &[u8], seed: u32, at: usize, end: usize) -> Option<(RecordHeader, &[u8])> {
    let record = bytes.get(at..end.min(bytes.len()))?;
    let header = RecordHeader::decode(record, seed, at)?;
    let payload = record[RECORD_HEADER_BYTES..].get(..header.payload_len as usize)?;
    (header.record_bytes() <= end - at).then_some((header, payload))
}

/// Whether all checksums of the batch match. Appends its record headers to `headers`; on failure,
/// only the first ones.
pub(crate) fn is_whole(
    bytes: &[u8],
    frame: &Frame,
    batch: &BatchHeader,
    headers: &mut Vec<RecordHeader>,
) -> bool {
    let seed = record_seed(frame.salt, frame.lsn);
    let mut at = BATCH_HEADER_BYTES;
    let mut crc = 0;
    for _ in 0..batch.count {
        let Some((header, payload)) = record_at(bytes, seed, at, frame.len) else { return false };
        let is_trusted = planted(Bug::PayloadChecksumIgnored);
        if !is_trusted && coracle_crc::crc32c(payload) != header.payload_crc {
            return false;
        }
        let checksum = &bytes[at + RECORD_HEADER_BYTES - 4..at + RECORD_HEADER_BYTES];
        crc = coracle_crc::crc32c_append(crc, checksum);
        at += header.record_bytes();
        headers.push(header);
    }
    at == frame.len && crc == batch.records_crc
}

/// The header of the record at `offset` of the segment, whose bytes start there. Any valid record
/// can be found this way: it names its offset in the batch, which gives the position of the batch,
/// and the seed confirms both.
pub(crate) fn self_located(
    segment: &SegmentHeader,
    offset: u64,
    record: &[u8],
) -> Option<RecordHeader> {
    let claimed = RecordHeader::claimed_offset(record)?;
    let batch = offset.checked_sub(claimed as u64)?;
    if !batch.is_multiple_of(BLOCK_BYTES as u64) || batch < BLOCK_BYTES as u64 {
        return None;
    }
    let seed = record_seed(segment.salt, segment.first_lsn.plus(batch));
    let header = RecordHeader::decode(record, seed, claimed)?;
    (claimed >= BATCH_HEADER_BYTES).then_some(header)
}

/// The length of a [part](coracle_raft::LogLocation::part), from the bytes at its offset.
pub(crate) fn part_len(bytes: &[u8]) -> Option<usize> {
    let prefix = bytes.get(..RECORD_HEADER_BYTES)?.last_chunk()?;
    Some(u32::from_le_bytes(*prefix) as usize)
}

/// A part is given out as a value record with the checksum of what was read. Its group is unknown.
pub(crate) fn part_record(bytes: &[u8]) -> Record {
    let payload = Payload::new(bytes, coracle_crc::crc32c(bytes));
    Record::Value { group: GroupId::new(0), payload }
}
