//! Reading a log offline, for checks and dumps: every segment, batch and record, including the
//! segments that are kept for their values only; and single values by their locations.
//!
//! It modifies no file. It holds one segment at a time in memory, and a few dozen bytes per batch.
//! Single values are read through memory maps: there may be millions, and a system call for each
//! would cost several times as much as processing the value.

use std::collections::BTreeMap;

use coracle_raft::{LogLocation, Record};

use super::reader::Reader;
use super::report::{Damage, DamageKind, RecoveryReport};
use super::scan::scan_segment;
use super::survey::{Span, SpanKind, Survey};
use super::{evidence, log_start, restore};
use crate::format::{Lsn, RECORD_HEADER_BYTES, RecordKind};
use crate::options::RECOVERY_HEADERS_MAX;
use crate::read::records::{Piece, self_located};
use crate::read::records::{part_len, part_record};
use crate::{Disk, Identity, LoadError, RecoverError};

/// An item that an offline read of a log finds.
#[derive(Debug)]
pub enum Found {
    /// The start of a segment.
    Segment {
        /// The segment's number.
        number: u64,
        /// Length of the file in bytes.
        file_bytes: u64,
        /// Whether the segment is kept for its values only.
        values_only: bool,
    },
    /// A batch with a valid header.
    Batch,
    /// A record that passed every check.
    Record {
        /// The record's location.
        location: LogLocation,
        /// The record.
        record: Record,
        /// Whether the record is a purge that discards the group's whole log, voiding all older
        /// entries.
        ends_log: bool,
    },
    /// A damaged region.
    Damage(Damage),
}

/// Why a value cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum ValueError {
    /// There is no valid record at the location.
    #[error(transparent)]
    Load(#[from] LoadError),
    /// Reading the value failed with an I/O error.
    #[error(transparent)]
    Io(RecoverError),
}

/// A log that is read offline.
pub struct Examination<'a, D: Disk> {
    reader: Reader<'a, D>,
    survey: Survey,
    report: RecoveryReport,
    /// The segments in which values were looked for.
    maps: BTreeMap<usize, D::Map>,
}

impl<'a, D: Disk> Examination<'a, D> {
    /// Scans the log for its structure and damage. If `identity` is given, the log must match it.
    ///
    /// # Errors
    /// See [`RecoverError`].
    pub fn open(disk: &'a D, identity: Option<Identity>) -> Result<Self, RecoverError> {
        let mut report = RecoveryReport::default();
        let mut reader = Reader::new(disk, RECOVERY_HEADERS_MAX);
        let mut survey = log_start::survey(&mut reader, identity, &mut report)?;
        let restored = restore::restore(&mut reader, &mut survey)?;
        evidence::gather(&mut reader, &survey, restored, &mut report)?;
        report.unreadable_blocks = reader.unreadable_blocks();
        Ok(Self { reader, survey, report, maps: BTreeMap::new() })
    }

    /// What [`recover`](crate::recover) would report.
    pub const fn report(&self) -> &RecoveryReport {
        &self.report
    }

    /// What [`Wal::trailer`](crate::Wal::trailer) would return.
    pub fn trailer(&self) -> &[u8] {
        &self.reader.trailer.1
    }

    /// What [`Wal::found_end`](crate::Wal::found_end) would return.
    pub fn found_end(&self) -> Lsn {
        self.report.end.max(self.survey.traces_end)
    }

    /// The core that the log belongs to, from the first segment with a valid header.
    pub fn identity(&self) -> Option<Identity> {
        let headers = self.survey.segments.iter().filter(|segment| !segment.is_header_derived);
        headers.filter_map(|segment| segment.header).map(|header| header.identity).next()
    }

    /// Total length of the segment files.
    pub fn file_bytes(&self) -> u64 {
        self.survey.segments.iter().map(|segment| segment.file_bytes).sum()
    }

    /// Number of blocks of 4 KiB that could not be read so far.
    pub fn unreadable_blocks(&self) -> u64 {
        self.reader.unreadable_blocks()
    }

    /// Calls `visit` with every item, in the order of the log, up to its end.
    ///
    /// # Errors
    /// [`RecoverError::Io`] if a file cannot be opened. Bytes that cannot be read are damage.
    pub fn each(&mut self, visit: &mut dyn FnMut(Found)) -> Result<(), RecoverError> {
        let used = self.report.segments.max(self.survey.log_start);
        for at in 0..used {
            let segment = &self.survey.segments[at];
            let values_only = at < self.survey.log_start;
            let (number, file_bytes) = (segment.id.number(), segment.file_bytes);
            visit(Found::Segment { number, file_bytes, values_only });
            let spans: Vec<Span> = if values_only {
                scan_segment(&mut self.reader, &self.survey.segments, at)?.0
            } else {
                let spans = self.survey.spans.iter();
                spans.filter(|span| span.segment == at).cloned().collect()
            };
            for span in &spans {
                self.visit_span(span, visit)?;
            }
        }
        Ok(())
    }

    fn visit_span(
        &mut self,
        span: &Span,
        visit: &mut dyn FnMut(Found),
    ) -> Result<(), RecoverError> {
        let segment = &self.survey.segments[span.segment];
        let (number, file) = (segment.id.number(), self.reader.disk.display(&segment.name));
        let damage = |offset, kind| Found::Damage(Damage { file: file.clone(), offset, kind });
        match span.kind {
            SpanKind::NoHeader => {
                visit(damage(0, DamageKind::Segment));
                return Ok(());
            }
            SpanKind::Hole => visit(damage(span.offset, DamageKind::Batch)),
            SpanKind::Whole(_) | SpanKind::Damaged(_) => visit(Found::Batch),
        }
        let mut is_reported = !matches!(span.kind, SpanKind::Damaged(_));
        self.reader.each_piece(&self.survey, span, &mut |piece| match piece {
            Piece::Record { header, payload, payload_ok: true } => {
                let location = LogLocation::new(number, span.offset + u64::from(header.offset));
                let ends_log = matches!(header.kind, RecordKind::Purge { restart: true, .. });
                if let Some(record) = header.to_record(payload) {
                    visit(Found::Record { location, record, ends_log });
                }
            }
            Piece::Record { header, .. } => {
                is_reported = true;
                visit(damage(span.offset + u64::from(header.offset), DamageKind::Payload));
            }
            Piece::Lost(range) if span.batch().is_some() => {
                is_reported = true;
                visit(damage(span.offset + range.start as u64, DamageKind::Records));
            }
            // The hole itself is reported already.
            Piece::Lost(_) => {}
        })?;
        if !is_reported {
            visit(damage(span.offset, DamageKind::Batch));
        }
        Ok(())
    }

    /// Reads the record at a location, with the same checks as recovery.
    ///
    /// # Errors
    /// See [`ValueError`].
    pub fn value(&mut self, location: LogLocation) -> Result<Record, ValueError> {
        let first = self.survey.segments.first().map_or(0, |segment| segment.id.number());
        let at = location.segment().checked_sub(first).and_then(|at| usize::try_from(at).ok());
        let at = at.filter(|&at| at < self.survey.segments.len());
        let at = at.ok_or(LoadError::NoRecord { location })?;
        let segment = &self.survey.segments[at];
        let file = || self.reader.disk.display(&segment.name);
        let damaged = || LoadError::Damaged { file: file(), offset: location.offset() };
        let header = segment.header.ok_or_else(damaged)?;
        if header.first_lsn.plus(location.offset()) >= self.report.end {
            return Err(LoadError::NoRecord { location }.into());
        }
        if !self.maps.contains_key(&at) {
            // To touch a block through a map that the disk cannot read ends the process.
            self.reader.find_unreadable(&self.survey.segments, at).map_err(ValueError::Io)?;
            let map = self.reader.disk.map(&segment.name);
            let map = map.map_err(|source| self.reader.error("map", &segment.name, source));
            self.maps.insert(at, map.map_err(ValueError::Io)?);
        }
        let end = segment.file_bytes.min(segment.segment_bytes);
        let read = |len: usize| {
            let range = location.offset()..location.offset() + len as u64;
            if self.reader.is_unreadable(at, &range) {
                let refused = std::io::Error::other("the disk has refused it before");
                return Err(ValueError::Io(self.reader.error("read", &segment.name, refused)));
            }
            let bytes = self.maps[&at].get(range.start as usize..range.end as usize);
            Ok(bytes.filter(|_| range.end <= end).ok_or_else(damaged)?)
        };
        if location.is_part() {
            let len = part_len(read(RECORD_HEADER_BYTES)?).ok_or_else(damaged)?;
            return Ok(part_record(&read(RECORD_HEADER_BYTES + len)?[RECORD_HEADER_BYTES..]));
        }
        let found = self_located(&header, location.offset(), read(RECORD_HEADER_BYTES)?);
        let found = found.ok_or_else(damaged)?;
        let record = read(RECORD_HEADER_BYTES + found.payload_len as usize)?;
        let payload = &record[RECORD_HEADER_BYTES..];
        if coracle_crc::crc32c(payload) != found.payload_crc {
            return Err(damaged().into());
        }
        Ok(found.to_record(payload).ok_or_else(damaged)?)
    }
}
