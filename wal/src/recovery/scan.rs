//! Recovery step 1: finds the segments and their batches, verifies their checksums and links, and
//! finds the end of the log.

use std::ops::Range;

use super::header_cache::HeaderCache;
use super::reader::Reader;
use super::report::Torn;
use super::survey::{SegmentFile, Span, SpanKind, Survey};
use crate::disk::TEMPORARY_SUFFIX;
use crate::format::{
    BATCH_HEADER_BYTES, BLOCK_BYTES, BatchHeader, FORMAT_VERSION, Lsn, RecordHeader, SegmentHeader,
    SegmentHeaderError, SegmentId, aligned, record_seed,
};
use crate::log::trailer_in;
use crate::planted::{Bug, planted};
use crate::read::records::{Frame, is_whole};
use crate::{Disk, Identity, RecoverError};

const BLOCK: u64 = BLOCK_BYTES as u64;

/// To derive a damaged segment header, recovery looks for a batch in this part of the segment. It
/// is longer than the part whose records can be restored from later batches.
const SEARCHED_BYTES: u64 = 2 << 20;

/// Maximum length of a segment, even if its file is longer.
const SEGMENT_BYTES_MAX: u64 = 1 << 31;

/// Finds the segments and reads their headers.
pub(super) fn list_segments<D: Disk>(
    reader: &Reader<'_, D>,
    identity: Option<Identity>,
) -> Result<Survey, RecoverError> {
    let mut survey = Survey::default();
    let names = reader.disk.list().map_err(|source| reader.error("list", "", source))?;
    let mut ids: Vec<SegmentId> = Vec::new();
    for name in names {
        match SegmentId::of_file_name(&name) {
            Some(id) => ids.push(id),
            None if name.ends_with(TEMPORARY_SUFFIX) => {
                survey.unfinished.push(name);
            }
            None => {}
        }
    }
    ids.sort_unstable();
    survey.unfinished.sort_unstable();
    for pair in ids.windows(2) {
        if pair[0].number() + 1 != pair[1].number() {
            return Err(RecoverError::Gap {
                file: reader.disk.display(&pair[1].file_name()),
                first_missing: pair[0].number() + 1,
                last_missing: pair[1].number() - 1,
            });
        }
    }
    for id in ids {
        let segment = open_segment(reader, id, identity)?;
        survey.segments.push(segment);
    }
    set_positions(reader, &mut survey.segments)?;
    Ok(survey)
}

fn open_segment<D: Disk>(
    reader: &Reader<'_, D>,
    id: SegmentId,
    identity: Option<Identity>,
) -> Result<SegmentFile, RecoverError> {
    let name = id.file_name();
    let disk = reader.disk;
    let file = disk.open_for_scan(&name).map_err(|source| reader.error("open", &name, source))?;
    let file_bytes = disk.len(&file).map_err(|source| reader.error("measure", &name, source))?;
    let mut block = [0; BLOCK_BYTES];
    // Bytes that cannot be read count as damaged.
    let mut read = |offset| {
        let read = disk.read_at(&file, offset, &mut block).unwrap_or(0);
        block[..read.min(BLOCK_BYTES)].to_vec()
    };
    let (mut is_header_derived, mut has_sound_start) = (false, true);
    let header = match SegmentHeader::decode(&read(0)) {
        Ok(header) => Some(header),
        Err(SegmentHeaderError::Damaged) => {
            let mut offsets = (BLOCK..file_bytes.min(SEARCHED_BYTES)).step_by(BLOCK_BYTES);
            let header = offsets.find_map(|at| {
                let batch = BatchHeader::decode_anywhere(&read(at))?;
                derived_header(&batch, at, id, file_bytes)
            });
            is_header_derived = header.is_some();
            let first = read(BLOCK);
            let is_blank = first.len() == BLOCK_BYTES && first.iter().all(|&byte| byte == 0);
            has_sound_start = is_blank || BatchHeader::decode_anywhere(&first).is_some();
            header
        }
        Err(SegmentHeaderError::Version(found)) => {
            let known = u32::from(FORMAT_VERSION);
            return Err(RecoverError::Version { file: disk.display(&name), found, known });
        }
    };
    if let Some(header) = header.as_ref().filter(|_| !is_header_derived) {
        let file = disk.display(&name);
        if let Some(wanted) = identity.filter(|wanted| *wanted != header.identity) {
            return Err(RecoverError::Identity { file, found: header.identity, wanted });
        }
        if header.number != id.number() {
            let (found, wanted) = (header.number, id.number());
            return Err(RecoverError::Misplaced { file, what: "segment number", found, wanted });
        }
    }
    let segment_bytes = header.map_or(file_bytes, |header| header.segment_bytes);
    Ok(SegmentFile {
        id,
        name,
        first_lsn: header.map_or(Lsn::ZERO, |header| header.first_lsn),
        segment_bytes: segment_bytes.min(SEGMENT_BYTES_MAX),
        header,
        is_header_derived,
        has_sound_start,
        file_bytes,
    })
}

/// Derives the header of a segment from salt and position of a batch at `offset`. The batch may be
/// a remnant of an earlier use of the file; [`join_segments`] finds that out.
fn derived_header(
    batch: &BatchHeader,
    offset: u64,
    id: SegmentId,
    file_bytes: u64,
) -> Option<SegmentHeader> {
    let first_lsn = Lsn::new(batch.lsn.get().checked_sub(offset)?);
    Some(SegmentHeader {
        identity: Identity::default(),
        number: id.number(),
        salt: batch.salt,
        first_lsn,
        segment_bytes: file_bytes.min(SEGMENT_BYTES_MAX),
    })
}

/// Sets the first position of every segment, and checks that they follow each other.
fn set_positions<D: Disk>(
    reader: &Reader<'_, D>,
    segments: &mut [SegmentFile],
) -> Result<(), RecoverError> {
    // The position of a segment without a header follows from the next one, or from the one before.
    for at in (1..segments.len()).rev() {
        let before = segments[at - 1].header.map(|header| header.first_lsn);
        if segments[at].is_header_derived && before >= Some(segments[at].first_lsn) {
            // Positions only grow: the batch is of an earlier use of the file.
            drop_header(&mut segments[at]);
        }
        let next = segments[at].first_lsn;
        let segment = &mut segments[at - 1];
        if let Some(header) = segment.header.as_mut().filter(|_| segment.is_header_derived) {
            // The file may have been cut, but the log continued after its full length.
            let bytes = next.get().checked_sub(header.first_lsn.get());
            match bytes.filter(|bytes| (segment.file_bytes..=SEGMENT_BYTES_MAX).contains(bytes)) {
                Some(bytes) => (header.segment_bytes, segment.segment_bytes) = (bytes, bytes),
                None if next > Lsn::ZERO => drop_header(segment),
                None => {}
            }
        }
        if segment.header.is_none() && next > Lsn::ZERO {
            segment.first_lsn = Lsn::new(next.get().saturating_sub(segment.segment_bytes));
        }
    }
    for at in 1..segments.len() {
        let expected = segments[at - 1].first_lsn.plus(segments[at - 1].segment_bytes);
        let both = segments[at - 1].header.is_some() && segments[at].header.is_some();
        let segment = &mut segments[at];
        let is_stale = segment.first_lsn < expected || both && segment.first_lsn != expected;
        if segment.is_header_derived && is_stale {
            drop_header(segment);
        }
        if segment.header.is_none() {
            segment.first_lsn = segment.first_lsn.max(expected);
        } else if both && segment.first_lsn != expected {
            return Err(RecoverError::Misplaced {
                file: reader.disk.display(&segment.name),
                what: "first position",
                found: segment.first_lsn.get(),
                wanted: expected.get(),
            });
        }
    }
    Ok(())
}

/// Drops a derived header that cannot be right.
fn drop_header(segment: &mut SegmentFile) {
    (segment.header, segment.is_header_derived, segment.first_lsn) = (None, false, Lsn::ZERO);
    segment.segment_bytes = segment.file_bytes.min(SEGMENT_BYTES_MAX);
}

/// Finds the batches of one segment. Bytes after the last valid batch belong to no span.
/// Also returns their record headers, if the reader may cache so many.
pub(super) fn scan_segment<D: Disk>(
    reader: &mut Reader<'_, D>,
    segments: &[SegmentFile],
    at: usize,
) -> Result<(Vec<Span>, Option<HeaderCache>), RecoverError> {
    let (segment, mut cache) = (&segments[at], Some(HeaderCache::default()));
    let span = |range: Range<u64>, kind| Span {
        segment: at,
        offset: range.start,
        end: range.end,
        lsn: segment.first_lsn.plus(range.start),
        kind,
    };
    let Some(header) = segment.header else {
        let spans = if is_unused(reader, segments, at)? {
            Vec::new()
        } else {
            vec![no_header(at, segment)]
        };
        return Ok((spans, cache));
    };
    let mut spans: Vec<Span> = Vec::new();
    let (mut hole, mut headers) = (None, Vec::new());
    let mut trailer = (Lsn::ZERO, Vec::new());
    let mut offset = BLOCK;
    while (offset as usize) < segment.readable_bytes() {
        let lsn = segment.first_lsn.plus(offset);
        let here = reader.bytes(segments, at, offset, BATCH_HEADER_BYTES)?;
        let follows = |batch: &BatchHeader| match spans.last() {
            Some(last) if hole.is_none() => batch.prev == last.lsn,
            _ => true,
        };
        let batch = BatchHeader::decode(here, header.salt, lsn)
            .filter(|batch| offset + aligned(u64::from(batch.len)) <= segment.segment_bytes)
            .filter(follows);
        let Some(batch) = batch else {
            hole.get_or_insert(offset);
            offset += BLOCK;
            continue;
        };
        if let Some(start) = hole.take() {
            spans.push(span(start..offset, SpanKind::Hole));
        }
        let frame = Frame { salt: header.salt, lsn, len: batch.len as usize, verified: false };
        headers.clear();
        let bytes = reader.bytes(segments, at, offset, aligned(frame.len as u64) as usize)?;
        let (bytes, padding) = bytes.split_at(frame.len.min(bytes.len()));
        if let Some(found) = trailer_in(padding, record_seed(header.salt, lsn)) {
            trailer.0 = lsn;
            found.clone_into(&mut trailer.1);
        }
        let kind = if is_whole(bytes, &frame, &batch, &mut headers) {
            cache.iter_mut().for_each(|cache| cache.add(offset, &headers));
            cache.take_if(|cache| cache.len() > reader.headers_left);
            SpanKind::Whole(batch)
        } else {
            SpanKind::Damaged(batch)
        };
        let end = offset + aligned(u64::from(batch.len));
        spans.push(span(offset..end, kind));
        offset = end;
    }
    if trailer.0 > reader.trailer.0 {
        reader.trailer = trailer;
    }
    reader.headers_left -= cache.as_ref().map_or(0, HeaderCache::len);
    Ok((spans, cache))
}

/// Joins the spans of the segments. Each batch names the one before it: this shows whether batches
/// are missing at the end of a segment, or whether remains of a torn write follow there. `parts`
/// are the spans of the segments from index `start` on; older ones are ignored.
pub(super) fn join_segments(
    segments: &[SegmentFile],
    start: usize,
    parts: Vec<Vec<Span>>,
) -> Vec<Span> {
    let used = parts.iter().rposition(|part| !part.is_empty()).map_or(0, |last| last + 1);
    let mut spans: Vec<Span> = Vec::new();
    let prev = |part: &Vec<Span>| part.first()?.batch().map(|batch| batch.prev);
    let prevs: Vec<Option<Lsn>> = parts.iter().skip(1).map(prev).chain([None]).collect();
    for ((at, mut part), next_prev) in (start..).zip(parts).zip(prevs).take(used) {
        if part.is_empty() {
            // Later segments are in use, so this one was too.
            part.push(match segments[at].header {
                Some(_) => hole_after(segments, at, BLOCK),
                None => no_header(at, &segments[at]),
            });
        }
        let follows = |first: &BatchHeader| spans.last().is_none_or(|last| first.prev == last.lsn);
        // A torn write never became durable, and an earlier use of the file had another position.
        let is_in_place = match at.checked_sub(1) {
            Some(before) => segments[before].header.is_some(),
            None => segments.get(at + 1).is_some_and(|next| {
                next.header.is_some() && segments[at].segment_bytes == segments[at].file_bytes
            }),
        };
        let start = segments[at].first_lsn.plus(BLOCK);
        let is_durable =
            |span: &Span| is_in_place && span.batch().is_some_and(|batch| batch.durable > start);
        let is_tied = part.first().and_then(Span::batch).is_some_and(follows)
            || part.last().is_some_and(|last| next_prev == Some(last.lsn))
            || part.iter().any(is_durable);
        if segments[at].is_header_derived && !is_tied {
            // The batch that gave the salt may be a remnant of a torn write.
            part = vec![no_header(at, &segments[at])];
        }
        if let Some(first) = part.first().and_then(Span::batch) {
            drop_remains(&mut spans, first.prev);
            let last = spans.last().filter(|last| last.batch().is_some());
            if let Some(last) = last.filter(|last| last.lsn < first.prev) {
                spans.push(hole_after(segments, last.segment, last.end));
            }
        }
        spans.append(&mut part);
    }
    spans
}

/// Whether a segment without a valid header was prepared ahead and never written to, so that it
/// lost nothing but its header.
fn is_unused<D: Disk>(
    reader: &mut Reader<'_, D>,
    segments: &[SegmentFile],
    at: usize,
) -> Result<bool, RecoverError> {
    let (segment, mut is_used) = (&segments[at], false);
    for offset in (BLOCK..segment.readable_bytes() as u64).step_by(BLOCK_BYTES) {
        let batch =
            BatchHeader::decode_anywhere(reader.bytes(segments, at, offset, BLOCK_BYTES)?);
        is_used |= batch.is_some_and(|batch| batch.lsn == segment.first_lsn.plus(offset));
    }
    Ok(segment.has_sound_start && !is_used)
}

/// The span of a segment without a header, in which nothing can be checked.
fn no_header(at: usize, segment: &SegmentFile) -> Span {
    let end = segment.segment_bytes.max(2 * BLOCK);
    let (offset, lsn) = (BLOCK, segment.first_lsn.plus(BLOCK));
    Span { segment: at, offset, end, lsn, kind: SpanKind::NoHeader }
}

/// The rest of a segment, in which there must have been batches.
fn hole_after(segments: &[SegmentFile], at: usize, offset: u64) -> Span {
    let segment = &segments[at];
    Span {
        segment: at,
        offset,
        end: segment.segment_bytes.max(offset),
        lsn: segment.first_lsn.plus(offset),
        kind: SpanKind::Hole,
    }
}

/// Drops the spans after `prev`, remains of torn writes: the log continued without them. This
/// includes holes, unless `prev` is in one.
fn drop_remains(spans: &mut Vec<Span>, prev: Lsn) {
    let is_remnant = |span: &Span| !matches!(span.kind, SpanKind::NoHeader) && span.lsn > prev;
    while spans.last().is_some_and(is_remnant) {
        spans.pop();
    }
}

/// Truncates the log at a torn write: the first bad span that was still in flight. Bad spans before
/// it are damage.
pub(super) fn cut_torn_tail<D: Disk>(survey: &mut Survey, disk: &D) -> Option<Torn> {
    let watermark = survey.watermark;
    let spans = &survey.spans;
    let in_flight = |at: usize| match spans[at].kind {
        SpanKind::Whole(_) | SpanKind::NoHeader => false,
        SpanKind::Damaged(_) if planted(Bug::TornTailTakenForDamage) => false,
        SpanKind::Damaged(_) => spans[at].lsn >= watermark || planted(Bug::DamageTakenForTornTail),
        // The next batch after a hole names the last batch in it.
        SpanKind::Hole => {
            let next = spans[at..].iter().find_map(Span::batch);
            next.is_some_and(|batch| batch.prev >= watermark)
        }
    };
    let at = (0..spans.len()).find(|&at| in_flight(at))?;
    let segment = &survey.segments[spans[at].segment];
    let dropped = spans[at..].iter().filter(|span| matches!(span.kind, SpanKind::Whole(_))).count();
    let name = disk.display(&segment.name);
    // If the watermark is in a hole, the first part of the hole was acknowledged.
    let offset = spans[at].offset_of(watermark);
    let kept = if spans[at].lsn < watermark { at + 1 } else { at };
    survey.spans.truncate(kept);
    // In a hole at the end, nothing after the watermark was acknowledged.
    if let Some(hole) = survey.spans.last_mut()
        && matches!(hole.kind, SpanKind::Hole)
    {
        hole.end = hole.offset_of(watermark);
    }
    Some(Torn { file: name, offset, batches_dropped: dropped as u64 })
}

/// How far after the end of the log the remains of a torn write are looked for.
const TORN_SEARCH_BYTES: usize = 4 * BLOCK_BYTES;

/// Looks after the end of the log for remains of a torn write whose batch header is not on disk.
pub(super) fn find_torn_write<D: Disk>(
    reader: &mut Reader<'_, D>,
    survey: &mut Survey,
) -> Result<Option<Torn>, RecoverError> {
    let (last, end) = survey.spans.last().map_or((0, BLOCK), |span| (span.segment, span.end));
    for (at, offset) in [(last, end), (last + 1, BLOCK)] {
        let Some(segment) = survey.segments.get(at) else { continue };
        let Some(header) = segment.header else { continue };
        let left = segment.file_bytes.min(segment.segment_bytes).saturating_sub(offset) as usize;
        // A record header may start at the last of these offsets.
        let bytes = reader.bytes(&survey.segments, at, offset, TORN_SEARCH_BYTES + BLOCK_BYTES)?;
        let seed = record_seed(header.salt, segment.first_lsn.plus(offset));
        if has_record(bytes, seed, left) {
            survey.traces_end = segment.first_lsn.plus(offset + TORN_SEARCH_BYTES as u64);
            let file = reader.disk.display(&segment.name);
            return Ok(Some(Torn { file, offset, batches_dropped: 0 }));
        }
    }
    Ok(None)
}

/// Whether a record starts in `bytes` that fits into the `left` bytes of its segment. Not generic,
/// so that it is optimized also where its caller is not.
fn has_record(bytes: &[u8], seed: u32, left: usize) -> bool {
    let is_record = |start: usize| {
        let header = RecordHeader::decode(bytes.get(start..)?, seed, start)?;
        (header.record_bytes() <= left - start).then_some(())
    };
    let mut offsets = (BATCH_HEADER_BYTES..left.min(TORN_SEARCH_BYTES)).step_by(8);
    offsets.any(|start| is_record(start).is_some())
}
