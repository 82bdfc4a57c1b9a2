//! Reading single records by location: the log also stores the values.

use coracle_raft::{LogLocation, Record};

use super::records::{part_len, part_record, self_located};
use crate::format::{
    BATCH_HEADER_BYTES, BLOCK_BYTES, RECORD_HEADER_BYTES, SegmentId, aligned, record_bytes,
};
use crate::log::Segment;
use crate::planted::{Bug, planted};
use crate::{Disk, LoadError, Wal};

/// A read for the driver: `len` bytes at `offset` of the segment's file, both multiples of 4 KiB.
/// The result goes to [`Wal::decode_value`]; it may be shorter if the file ends early.
///
/// The log may release the segment during the read. Its file stays open until
/// [`Wal::take_released`] returns it; then the driver closes its own handle after the reads in
/// flight. A read that comes too late fails with [`LoadError::Recycled`]. It never returns bytes of
/// a later use of the file, because a record's checksum depends on the salt of that use.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ValueRead {
    /// The segment, whose file is [`Wal::file`].
    pub segment: SegmentId,
    /// Offset in the file.
    pub offset: u64,
    /// Number of bytes.
    pub len: usize,
    location: LogLocation,
}

/// The result of a [`ValueRead`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Decoded {
    /// The record.
    Record(Record),
    /// The payload is longer than expected: issue this read instead.
    Longer(ValueRead),
}

impl<D: Disk> Wal<D> {
    /// The read that fetches the record at `location`, if its payload has at most `payload_len`
    /// bytes. Pass its result to [`Wal::decode_value`].
    ///
    /// # Errors
    /// [`LoadError::NotDurableAt`], [`LoadError::NoRecord`], [`LoadError::Recycled`], or
    /// [`LoadError::Damaged`] if the header of the segment was unreadable at recovery.
    pub fn locate_value(
        &self,
        location: LogLocation,
        payload_len: usize,
    ) -> Result<ValueRead, LoadError> {
        let segment = self.segment_of(location)?;
        let at = segment.header.first_lsn.plus(location.offset());
        // Recovery may have cut the file.
        let end = segment.file_bytes.min(segment.header.segment_bytes);
        let may_be = FIRST_RECORD_AT..=end.saturating_sub(RECORD_HEADER_BYTES as u64);
        if at >= self.position() || !may_be.contains(&location.offset()) {
            return Err(LoadError::NoRecord { location });
        }
        if at >= self.durable() {
            return Err(LoadError::NotDurableAt { location });
        }
        Ok(value_read(location, payload_len, aligned(end)))
    }

    /// Decodes the record. It makes the same checks as recovery: the record starts at exactly this
    /// offset, in this use of the file, and its payload is what was appended. For a
    /// [part](LogLocation::part), the caller compares the checksum.
    ///
    /// # Errors
    /// [`LoadError::Recycled`] or [`LoadError::Damaged`]; the latter also if no record starts
    /// there.
    pub fn decode_value(&self, read: &ValueRead, buffer: &[u8]) -> Result<Decoded, LoadError> {
        let location = read.location;
        let segment = self.segment_of(location)?;
        let damaged =
            || LoadError::Damaged { file: self.file_name(read.segment), offset: location.offset() };
        let buffer = &buffer[..buffer.len().min(read.len)];
        let start = (location.offset() - read.offset) as usize;
        let record = buffer.get(start..).ok_or_else(damaged)?;
        let header = match location.is_part() {
            true => None,
            false => {
                Some(self_located(&segment.header, location.offset(), record).ok_or_else(damaged)?)
            }
        };
        let payload_len = header.as_ref().map(|it| it.payload_len as usize);
        let payload_len = payload_len.or_else(|| part_len(record)).ok_or_else(damaged)?;
        let Some(payload) = record[RECORD_HEADER_BYTES..].get(..payload_len) else {
            let end = aligned(segment.file_bytes.min(segment.header.segment_bytes));
            let longer = value_read(location, payload_len, end);
            let fits = location.offset() + (RECORD_HEADER_BYTES + payload_len) as u64 <= end;
            // The read was too short for the payload; otherwise the file is.
            return if fits && longer.len > read.len {
                Ok(Decoded::Longer(longer))
            } else {
                Err(damaged())
            };
        };
        let Some(header) = header else { return Ok(Decoded::Record(part_record(payload))) };
        if coracle_crc::crc32c(payload) != header.payload_crc && !planted(Bug::ValueReadUnchecked) {
            return Err(damaged());
        }
        header.to_record(payload).map(Decoded::Record).ok_or_else(damaged)
    }

    /// The segment of a location, if its records can be checked.
    fn segment_of(&self, location: LogLocation) -> Result<&Segment<D::File>, LoadError> {
        let id = SegmentId::new(location.segment());
        match self.segment(id) {
            Some(segment) if segment.is_released() => {
                Err(LoadError::Recycled { file: self.file_name(id) })
            }
            Some(segment) if segment.readable => Ok(segment),
            Some(_) => {
                let offset = location.offset();
                Err(LoadError::Damaged { file: self.file_name(id), offset })
            }
            None if self.is_future(id) => Err(LoadError::NoRecord { location }),
            None => Err(LoadError::Recycled { file: self.file_name(id) }),
        }
    }
}

/// No record starts before this offset in a segment.
const FIRST_RECORD_AT: u64 = (BLOCK_BYTES + BATCH_HEADER_BYTES) as u64;

fn value_read(location: LogLocation, payload_len: usize, end: u64) -> ValueRead {
    let offset = location.offset() & !(BLOCK_BYTES as u64 - 1);
    let record_end = location.offset() + record_bytes(payload_len.min(end as usize)) as u64;
    let len = (aligned(record_end).min(end) - offset) as usize;
    ValueRead { segment: SegmentId::new(location.segment()), offset, len, location }
}
