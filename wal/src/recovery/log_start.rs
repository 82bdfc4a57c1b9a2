//! Part of recovery step 1: finds the segment where replay starts (the start of the log proper),
//! and the batches from there on.
//!
//! The first record of each segment names the segment with which the log proper started at that
//! time. The newest such record that belongs to the log counts. Recovery looks for it from the
//! newest segment down, so that it reads nothing but headers before the start of the log proper.

use std::cmp::Reverse;

use super::header_cache::HeaderCache;
use super::reader::Reader;
use super::report::{Damage, DamageKind, RecoveryReport};
use super::scan::{cut_torn_tail, find_torn_write, join_segments, list_segments, scan_segment};
use super::survey::{SegmentFile, Span, Survey};
use crate::format::{BATCH_HEADER_BYTES, BLOCK_BYTES, Lsn, RecordHeader, RecordKind, record_seed};
use crate::{Disk, Identity, RecoverError};

const BLOCK: u64 = BLOCK_BYTES as u64;

/// The content of one segment.
#[derive(Clone, Debug)]
struct Scanned {
    spans: Vec<Span>,
    headers: Option<HeaderCache>,
    /// Number of the segment that it names as the start of the log proper.
    log_start: Option<u64>,
}

/// Finds all segments and the log in them.
pub(super) fn survey<D: Disk>(
    reader: &mut Reader<'_, D>,
    identity: Option<Identity>,
    report: &mut RecoveryReport,
) -> Result<Survey, RecoverError> {
    let mut survey = list_segments(reader, identity)?;
    let mut scanned = vec![None; survey.segments.len()];
    // Log starts that later segments name do not belong to the log.
    let mut end = survey.segments.len();
    loop {
        let source = find_start(reader, &mut survey, end, &mut scanned)?;
        let mut parts = Vec::new();
        for at in survey.log_start..survey.segments.len() {
            parts.push(scan(reader, &survey.segments, at, &mut scanned)?.spans.clone());
        }
        survey.spans = join_segments(&survey.segments, survey.log_start, parts);
        let recorded =
            survey.spans.iter().filter_map(|span| Some((span.batch()?.durable, span.segment)));
        let first_of_highest = recorded.max_by_key(|&(durable, at)| (durable, Reverse(at)));
        (survey.watermark, survey.watermark_segment) = first_of_highest.unwrap_or_default();
        survey.traces_end = survey.spans.last().map_or(Lsn::ZERO, Span::end_lsn);
        report.torn = cut_torn_tail(&mut survey, reader.disk);
        // A log start in a torn write does not count: try an older segment.
        let is_in_log =
            |at| survey.spans.iter().any(|span| span.segment == at && span.offset == BLOCK);
        match source {
            Some(at) if !is_in_log(at) => end = at,
            _ => break,
        }
    }
    let headers = scanned.into_iter().map(|scanned| scanned?.headers).enumerate();
    survey.headers = headers.filter_map(|(at, headers)| Some((at, headers?))).collect();
    report.watermark = survey.watermark;
    if report.torn.is_none() {
        report.torn = find_torn_write(reader, &mut survey)?;
    }
    fill_report(reader, &survey, report);
    Ok(survey)
}

/// Sets the start of the log proper to what the newest segment before index `end` names, and
/// returns the index of that segment. If no segment names a start, the log starts at the oldest
/// one.
fn find_start<D: Disk>(
    reader: &mut Reader<'_, D>,
    survey: &mut Survey,
    end: usize,
    scanned: &mut [Option<Scanned>],
) -> Result<Option<usize>, RecoverError> {
    survey.log_start = 0;
    for at in (0..end).rev() {
        let segments = &survey.segments;
        let Some(number) = scan(reader, segments, at, scanned)?.log_start else { continue };
        // Segments may have been released since; then the oldest one is the start.
        let start = number.saturating_sub(segments[0].id.number());
        if start <= at as u64 {
            survey.log_start = start as usize;
            skip_released(reader, survey, at, scanned)?;
            return Ok(Some(at));
        }
    }
    Ok(None)
}

/// If a later segment than `source` has lost its record of the start, that one may have allowed
/// segments to be cut to their headers. The log proper then starts behind them.
fn skip_released<D: Disk>(
    reader: &mut Reader<'_, D>,
    survey: &mut Survey,
    source: usize,
    scanned: &mut [Option<Scanned>],
) -> Result<(), RecoverError> {
    if scanned[source + 1..].iter().flatten().all(|later| later.spans.is_empty()) {
        return Ok(());
    }
    let segments = &survey.segments;
    for at in (survey.log_start..source).rev().filter(|&at| segments[at].file_bytes == BLOCK) {
        // Recovery also cuts segments to their headers, but no batch ever names one in those.
        let next = scan(reader, segments, at + 1, scanned)?.spans.first().and_then(Span::batch);
        if next.is_some_and(|batch| batch.prev > segments[at].first_lsn) {
            survey.log_start = at + 1;
            break;
        }
    }
    Ok(())
}

/// Scans a segment, or returns the result of an earlier scan.
fn scan<'a, D: Disk>(
    reader: &mut Reader<'_, D>,
    segments: &[SegmentFile],
    at: usize,
    scanned: &'a mut [Option<Scanned>],
) -> Result<&'a Scanned, RecoverError> {
    if scanned[at].is_none() {
        let start = reader.bytes(segments, at, 0, 2 * BLOCK_BYTES)?;
        let log_start = named_log_start(&segments[at], start);
        let (spans, headers) = scan_segment(reader, segments, at)?;
        scanned[at] = Some(Scanned { spans, headers, log_start });
    }
    Ok(scanned[at].as_ref().expect("it was scanned just now"))
}

/// The start of the log proper that the first record of the segment names, if the record is valid.
fn named_log_start(segment: &SegmentFile, bytes: &[u8]) -> Option<u64> {
    let seed = record_seed(segment.header?.salt, segment.first_lsn.plus(BLOCK));
    let record = bytes.get(BLOCK_BYTES + BATCH_HEADER_BYTES..)?;
    match RecordHeader::decode(record, seed, BATCH_HEADER_BYTES)?.kind {
        RecordKind::LogStart { segment } => Some(segment),
        _ => None,
    }
}

fn fill_report<D: Disk>(reader: &Reader<'_, D>, survey: &Survey, report: &mut RecoveryReport) {
    let last = survey.spans.last();
    let start = survey.segments.first().map(|segment| segment.first_lsn.plus(BLOCK));
    report.end = last
        .map(|span| survey.segments[span.segment].first_lsn.plus(span.end))
        .or(start)
        .unwrap_or(Lsn::ZERO);
    report.segments = last.map_or(0, |span| span.segment + 1);
    report.newest_segment = last.map_or(0, |span| survey.segments[span.segment].id.number());
    report.value_segments = survey.log_start;
    let used = &survey.segments[..report.segments];
    let derived = used.iter().filter(|segment| segment.is_header_derived);
    report.headers_restored = derived.count() as u64;
    report.batches = survey.spans.iter().filter(|span| span.batch().is_some()).count() as u64;
    report.bytes = survey.spans.iter().map(|span| span.end - span.offset).sum();
    let values_only = &survey.segments[..survey.log_start];
    let unreadable = values_only.iter().filter(|segment| segment.header.is_none());
    report.values_damaged = unreadable
        .map(|segment| Damage {
            file: reader.disk.display(&segment.name),
            offset: 0,
            kind: DamageKind::Segment,
        })
        .collect();
}
