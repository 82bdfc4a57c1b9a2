//! Part of recovery step 2: restores the records of damaged regions from what is still readable
//! there, and from the header copies in the next batch.

use std::collections::{BTreeMap, BTreeSet};

use coracle_raft::{EntryKind, GroupId};

use super::reader::Reader;
use super::survey::{Span, SpanKind, Survey};
use crate::format::{
    BATCH_HEADER_BYTES, BLOCK_BYTES, Lsn, RECORD_HEADER_BYTES, RecordHeader, RecordKind,
};
use crate::log::{HeaderCopies, Part, WINDOW_BYTES, decode, from_segment};
use crate::read::records::{Piece, self_located};
use crate::{Disk, RecoverError};

/// A record of a damaged region, or between two of them.
#[derive(Clone, Copy, Debug)]
pub(super) struct Restored {
    /// The record's header; its offset is 0 if the record was not found.
    pub(super) header: RecordHeader,
    /// Index of the segment.
    pub(super) segment: usize,
    /// Offset of its batch in the segment. If it was not found, start of the damage.
    pub(super) batch: u64,
    /// The record's position. If it was not found, one just after its group's previous record.
    pub(super) lsn: Lsn,
    /// Whether the record itself could be read; otherwise it is known from header copies.
    pub(super) is_found: bool,
    /// Whether the record is complete: its payload was read, or it has none.
    pub(super) is_whole: bool,
}

/// Sequences of damaged spans, and of whole ones between them, whose records are all known.
#[derive(Debug, Default)]
pub(super) struct Restorations {
    /// The records of each sequence, by the index of its first span.
    records: BTreeMap<usize, Vec<Restored>>,
    /// Indexes of all spans in them.
    spans: BTreeSet<usize>,
}

impl Restorations {
    /// The records to use in place of those in this span; `None` if the span itself counts.
    pub(super) fn of_span(&self, span: usize) -> Option<&[Restored]> {
        let records = self.records.get(&span).map(Vec::as_slice);
        self.spans.contains(&span).then(|| records.unwrap_or_default())
    }

    /// Inserts a span into the survey, and updates the indexes of later ones.
    fn insert_span(&mut self, survey: &mut Survey, at: usize, span: Span) {
        survey.spans.insert(at, span);
        let moved = |index: usize| if index < at { index } else { index + 1 };
        self.spans = std::mem::take(&mut self.spans).into_iter().map(moved).collect();
        let records = std::mem::take(&mut self.records).into_iter();
        self.records = records.map(|(index, records)| (moved(index), records)).collect();
    }
}

const fn is_damaged(span: &Span) -> bool {
    matches!(span.kind, SpanKind::Damaged(_) | SpanKind::Hole)
}

/// Restores the records of damaged spans, as far as later batches have copies of their headers.
/// Splits holes at the first batch with copied headers.
pub(super) fn restore<D: Disk>(
    reader: &mut Reader<'_, D>,
    survey: &mut Survey,
) -> Result<Restorations, RecoverError> {
    let mut restored = Restorations::default();
    let mut end = 0;
    while let Some(more) = survey.spans[end..].iter().position(is_damaged) {
        let first = end + more;
        end = first + survey.spans[first..].iter().take_while(|span| is_damaged(span)).count();
        // From the last damaged span backwards, because its records may include copies of earlier
        // headers.
        let mut known = end;
        while known > first {
            let Some(next) = survey.spans.get(known).cloned() else { break };
            let Some((copied_from, parts)) = copies_in(reader, survey, &next)? else { break };
            if let Some(gap) = gap_before(survey, first, copied_from) {
                restored.insert_span(survey, first, gap);
                (known, end) = (known + 1, end + 1);
            }
            let spans = &survey.spans[first..known];
            let from = first + spans.iter().take_while(|span| span.lsn < copied_from).count();
            if from > first
                && let Some(tail) = split(&mut survey.spans[from - 1], copied_from)
            {
                restored.insert_span(survey, from, tail);
                (known, end) = (known + 1, end + 1);
            }
            if from == known {
                break;
            }
            let records = merged(reader, survey, &restored, from..known, copied_from, &parts)?;
            restored.spans.extend(from..known);
            restored.records.insert(from, records);
            known = from;
        }
    }
    Ok(restored)
}

/// The hole between the last known batch and the one at `batch`, if that one was lost at the end of
/// the segment before the damage, which starts at span `first`.
fn gap_before(survey: &Survey, first: usize, batch: Lsn) -> Option<Span> {
    let last = survey.spans[..first].last()?;
    let lsn = last.end_lsn();
    let end = last.end + batch.get().checked_sub(lsn.get()).filter(|&bytes| bytes > 0)?;
    let is_inside = end < survey.segments[last.segment].segment_bytes;
    let gap = Span { offset: last.end, end, lsn, kind: SpanKind::Hole, ..*last };
    (is_inside && survey.spans[first].segment > last.segment).then_some(gap)
}

/// Splits a hole at the batch at `lsn`, and returns the second part.
fn split(span: &mut Span, lsn: Lsn) -> Option<Span> {
    let offset = span.offset + lsn.get().checked_sub(span.lsn.get())?;
    if !matches!(span.kind, SpanKind::Hole) || offset >= span.end {
        return None;
    }
    let tail = Span { offset, lsn, ..span.clone() };
    span.end = offset;
    Some(tail)
}

/// The header copies in this batch, and the position of the first batch that they cover.
fn copies_in<D: Disk>(
    reader: &mut Reader<'_, D>,
    survey: &Survey,
    span: &Span,
) -> Result<Option<(Lsn, Vec<Part>)>, RecoverError> {
    let covered_bytes_max = survey.segments[span.segment].segment_bytes.max(WINDOW_BYTES);
    let records_max = covered_bytes_max as usize / RECORD_HEADER_BYTES;
    let mut found = None;
    reader.each_piece(survey, span, &mut |piece| {
        let Piece::Record { header, payload, payload_ok: true } = piece else { return };
        if let RecordKind::HeaderCopies { from, whole: true } = header.kind {
            found = decode(payload, records_max).map(|parts| (from, parts));
        }
    })?;
    Ok(found)
}

/// The records of the spans in `range`: those in `parts`, which are copied from the batch at
/// `copied_from` on, completed with what can still be read. Those of each group are in order.
fn merged<D: Disk>(
    reader: &mut Reader<'_, D>,
    survey: &Survey,
    restored: &Restorations,
    range: std::ops::Range<usize>,
    copied_from: Lsn,
    parts: &[Part],
) -> Result<Vec<Restored>, RecoverError> {
    let mut found: BTreeMap<(GroupId, u64), Restored> = BTreeMap::new();
    for at in range.clone() {
        let mut take = |record: Restored| {
            found.insert((record.header.group, record.header.seq), record);
        };
        salvage(reader, survey, &survey.spans[at], &mut take)?;
    }
    let before = newest_before(reader, survey, restored, range.start, copied_from)?;
    let mut newest: BTreeMap<GroupId, (Lsn, u64)> = BTreeMap::new();
    let mut records = Vec::new();
    // The copies may start before the log proper, where nothing needs to be restored.
    let parts = from_segment(parts, survey.segments[survey.log_start].id);
    for (copy, start) in with_loss_starts(survey, range.start, parts) {
        if before.get(&copy.group).is_some_and(|&newest| copy.seq <= newest) {
            continue;
        }
        let (lsn, missing) = newest.entry(copy.group).or_default();
        if *lsn < start.lsn {
            (*lsn, *missing) = (start.lsn, 0);
        }
        let same = found.get(&(copy.group, copy.seq));
        if let Some(record) = same.filter(|record| record.header.kind == copy.kind) {
            (*lsn, *missing) = (record.lsn, 0);
            records.push(*record);
            continue;
        }
        // Records have at least 48 bytes, so this position is before the next record that was
        // found.
        *missing += 1;
        let (segment, batch, lsn) = (start.segment, start.offset, lsn.plus(*missing));
        let (is_found, is_whole) = (false, !has_content(copy.kind));
        records.push(Restored { header: copy, segment, batch, lsn, is_found, is_whole });
    }
    Ok(records)
}

/// Where a loss starts.
#[derive(Clone, Copy)]
struct LossStart {
    /// Index of the segment.
    segment: usize,
    offset: u64,
    lsn: Lsn,
}

/// The copied headers, each with the earliest place where its record can have been if it is lost.
///
/// `first` is the first damaged span. No span shows that the last batches of a segment are lost, so
/// records from before the segment of `first` were after the span before it.
fn with_loss_starts(
    survey: &Survey,
    first: usize,
    parts: &[Part],
) -> impl Iterator<Item = (RecordHeader, LossStart)> {
    let start = &survey.spans[first];
    let here = LossStart { segment: start.segment, offset: start.offset, lsn: start.lsn };
    let last = survey.spans[..first].last().filter(|last| last.segment < start.segment);
    let earlier = last.map_or(here, |last| LossStart {
        segment: last.segment,
        offset: last.end,
        lsn: last.end_lsn(),
    });
    let inside = from_segment(parts, survey.segments[start.segment].id).len();
    let (before, inside) = parts.split_at(parts.len() - inside);
    let before = before.iter().flat_map(|part| part.headers()).map(move |copy| (copy, earlier));
    before.chain(inside.iter().flat_map(|part| part.headers()).map(move |copy| (copy, here)))
}

/// The newest record of each group between the batch at `copied_from` and span `first`: copies up
/// to there are not needed.
fn newest_before<D: Disk>(
    reader: &mut Reader<'_, D>,
    survey: &Survey,
    restored: &Restorations,
    first: usize,
    copied_from: Lsn,
) -> Result<BTreeMap<GroupId, u64>, RecoverError> {
    let mut before: BTreeMap<GroupId, u64> = BTreeMap::new();
    let mut seen = |header: &RecordHeader| {
        let newest = before.entry(header.group).or_default();
        *newest = header.seq.max(*newest);
    };
    // The records of a restored sequence are stored at its first span, which may be before
    // `copied_from`.
    let in_sequence =
        |at: usize| restored.spans.contains(&at) && restored.spans.contains(&(at + 1));
    let earlier = survey.spans[..first].iter().enumerate().rev();
    for (at, span) in earlier.take_while(|&(at, span)| span.lsn >= copied_from || in_sequence(at)) {
        match restored.of_span(at) {
            Some(records) => records.iter().for_each(|record| seen(&record.header)),
            None => each_header(reader, survey, span, &mut seen)?,
        }
    }
    Ok(before)
}

fn each_header<D: Disk>(
    reader: &mut Reader<'_, D>,
    survey: &Survey,
    span: &Span,
    each: &mut dyn FnMut(&RecordHeader),
) -> Result<(), RecoverError> {
    reader.each_piece(survey, span, &mut |piece| {
        if let Piece::Record { header, .. } = piece {
            each(&header);
        }
    })
}

/// Finds the records of a span by the offset that each one names.
fn salvage<D: Disk>(
    reader: &mut Reader<'_, D>,
    survey: &Survey,
    span: &Span,
    take: &mut dyn FnMut(Restored),
) -> Result<(), RecoverError> {
    let (segment, file) = (span.segment, &survey.segments[span.segment]);
    let Some(segment_header) = file.header else { return Ok(()) };
    let mut at = span.offset + BATCH_HEADER_BYTES as u64;
    while at < span.end {
        let record = reader.bytes(&survey.segments, segment, at, RECORD_HEADER_BYTES)?;
        let Some(header) = self_located(&segment_header, at, record) else {
            at += 8;
            continue;
        };
        let (start, len) = (at + RECORD_HEADER_BYTES as u64, header.payload_len as usize);
        let payload = reader.bytes(&survey.segments, segment, start, len)?;
        let is_whole = payload.len() == len && coracle_crc::crc32c(payload) == header.payload_crc;
        let (batch, lsn) = (at - u64::from(header.offset), file.first_lsn.plus(at));
        take(Restored { header, segment, batch, lsn, is_found: true, is_whole });
        at += header.record_bytes() as u64;
    }
    Ok(())
}

const fn has_content(kind: RecordKind) -> bool {
    match kind {
        RecordKind::Entry { kind: EntryKind::Command | EntryKind::Membership, .. }
        | RecordKind::State
        | RecordKind::Value => true,
        RecordKind::Entry { kind: EntryKind::Empty, .. }
        | RecordKind::HardState(..)
        | RecordKind::Purge { .. }
        | RecordKind::Reset(..)
        | RecordKind::LogStart { .. }
        | RecordKind::HeaderCopies { .. } => false,
    }
}

/// The record headers of the last batch of the log, for the writer to repeat in the next one.
pub(super) fn last_batch<D: Disk>(
    reader: &mut Reader<'_, D>,
    survey: &Survey,
    parts_max: usize,
) -> Result<HeaderCopies, RecoverError> {
    let mut copies = HeaderCopies::new(parts_max);
    let Some(span) = survey.spans.last() else { return Ok(copies) };
    if matches!(span.kind, SpanKind::Whole(_)) {
        if span.offset == BLOCK_BYTES as u64 {
            copies.start_segment(survey.segments[span.segment].id);
        }
        each_header(reader, survey, span, &mut |header| copies.push(header))?;
    } else {
        copies.give_up();
    }
    copies.close(span.lsn, span.end_lsn());
    Ok(copies)
}
