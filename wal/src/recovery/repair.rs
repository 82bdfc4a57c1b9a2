//! Recovery step 4: cleans up the files, truncates a torn tail, and opens the log for writing.
//! Also the sync before step 1, which an inspection leaves out too.

use std::collections::VecDeque;

use super::deliver::Delivered;
use super::evidence::Evidence;
use super::report::RecoveryReport;
use super::survey::{SegmentFile, Span, SpanKind, Survey};
use crate::disk::{TEMPORARY_SUFFIX, write_all};
use crate::format::{BLOCK_BYTES, BatchHeader, Lsn, SegmentHeader, SegmentId, aligned};
use crate::log::{HeaderCopies, Recovered, Retired, Segment};
use crate::planted::{Bug, planted};
use crate::{Disk, Options, RecoverError, Wal, WalError};

/// Added to the sequence number of a group that lost records: the gap stays visible in the log, so
/// that later records do not make the group look undamaged.
const SEQ_JUMP: u64 = 1 << 32;

/// Makes durable what recovery is about to read: its records will be acknowledged, and later
/// segments will build on them. Which segments it replays is known only from their bytes.
pub(super) fn sync_segments<D: Disk>(disk: &D) -> Result<(), RecoverError> {
    for name in disk.list().map_err(io(disk, "", "list"))? {
        if SegmentId::of_file_name(&name).is_some() && !planted(Bug::RecoveryWithoutSync) {
            disk.sync_for_recovery(&name).map_err(io(disk, &name, "sync"))?;
        }
    }
    Ok(())
}

/// Whether the part of the log that counts records the watermark itself. If not, a torn write may
/// be the only proof that a bad batch before it is damage and not another torn write: without it,
/// the next recovery would drop acknowledged records.
fn has_watermark(survey: &Survey) -> bool {
    let records_it = |batch: &BatchHeader| batch.durable >= survey.watermark;
    let is_whole = |span: &Span| matches!(span.kind, SpanKind::Whole(_));
    survey.spans.iter().filter_map(Span::batch).any(records_it) || survey.spans.iter().all(is_whole)
}

/// Number of segments that stay: those up to the end of the log, and if a later one holds the only
/// proof of damage, all up to that one.
fn kept_segments(survey: &Survey) -> usize {
    let used = survey.spans.last().map_or(0, |span| span.segment + 1);
    if has_watermark(survey) { used } else { used.max(survey.watermark_segment + 1) }
}

/// Removes the segments after the end of the log, then opens the log for writing. [`cut_tail`]
/// removes what follows the end in the segments that stay.
pub(super) fn open<D: Disk>(
    disk: D,
    options: Options,
    survey: &Survey,
    mut delivered: Delivered,
    evidence: &Evidence,
    header_copies: HeaderCopies,
    report: &mut RecoveryReport,
) -> Result<Wal<D>, RecoverError> {
    let kept = kept_segments(survey);
    let retired = clear(&disk, survey, kept, report)?;
    let mut segments = VecDeque::with_capacity(kept);
    for file in &survey.segments[..kept] {
        segments.push_back(open_segment(&disk, &options, file)?);
    }
    let next_segment = next_segment(survey, kept, report.end);
    let log_start = match kept {
        0 => SegmentId::new(next_segment.0),
        _ => survey.segments[survey.log_start].id,
    };
    // Only batches that count: a durable position from a write that is cut off is not on disk then.
    let recorded = survey.spans.iter().filter_map(|span| span.batch().map(|batch| batch.durable));
    // The next batch must name the last one even if that is damaged, so that the next recovery
    // misses it. For a hole it names the last block: otherwise only the first batch in it would be
    // missed.
    let prev = survey.spans.last().map_or(Lsn::ZERO, |span| match span.kind {
        SpanKind::Hole => span.last_block(),
        SpanKind::Whole(_) | SpanKind::Damaged(_) | SpanKind::NoHeader => span.lsn,
    });
    mark_damage(&mut delivered, evidence);
    let mut unattributed: Vec<_> = evidence.unattributed.iter().map(|loss| loss.segment).collect();
    unattributed.dedup();
    let recovered = Recovered {
        segments,
        next_segment,
        log_start,
        durable: report.end,
        data_end: if survey.spans.is_empty() { Lsn::ZERO } else { report.end },
        found_end: report.end.max(survey.traces_end),
        recorded: recorded.max().unwrap_or_default(),
        prev,
        header_copies,
        groups: delivered.groups,
        uses: delivered.uses,
        // A group that lost all its records must not look new in the log.
        first_seq: if unattributed.is_empty() { 0 } else { SEQ_JUMP },
        unattributed,
        retired,
    };
    Ok(Wal::resume(disk, options, recovered))
}

/// Number and position of the first segment that the writer makes.
fn next_segment(survey: &Survey, kept: usize, end: Lsn) -> (u64, Lsn) {
    match (kept.checked_sub(1).map(|last| &survey.segments[last]), survey.segments.first()) {
        // Without a valid header, the file may be shorter than the segment was.
        (Some(last), _) => {
            let end = last.first_lsn.plus(last.segment_bytes).max(end);
            (last.id.number() + 1, Lsn::new(aligned(end.get())))
        }
        (None, Some(unused)) => (unused.id.number(), unused.first_lsn),
        (None, None) => (1, Lsn::ZERO),
    }
}

/// Copies the groups' sequence numbers and damage into the writer's state.
fn mark_damage(delivered: &mut Delivered, evidence: &Evidence) {
    for (&id, proof) in &evidence.groups {
        let group = delivered.groups.entry(id).or_default();
        group.seq = proof.seq;
        group.pin = proof.losses.iter().map(|loss| loss.segment).min();
        if !proof.losses.is_empty() {
            group.seq += SEQ_JUMP;
        }
    }
}

/// Truncates the files after the end of the log, once the log itself records the watermark.
pub(super) fn cut_tail<D: Disk>(wal: &mut Wal<D>, survey: &Survey) -> Result<(), RecoverError> {
    let Some(last) = survey.spans.last() else { return Ok(()) };
    if !has_watermark(survey) && !write_watermark(wal)? {
        return Ok(());
    }
    let (last, end) = (last.segment, last.end);
    if survey.segments[last].header.is_some() {
        cut(wal, &survey.segments[last], end)?;
    }
    for file in &survey.segments[last + 1..kept_segments(survey)] {
        // A derived header would be lost with the batch that it was derived from.
        if !file.is_header_derived {
            cut(wal, file, BLOCK_BYTES as u64)?;
        }
    }
    Ok(())
}

fn cut<D: Disk>(wal: &mut Wal<D>, file: &SegmentFile, end: u64) -> Result<(), RecoverError> {
    let disk = wal.disk().clone();
    wal.truncate(file.id, end).map_err(io(&disk, &file.name, "truncate"))
}

/// Writes a batch that records the watermark. Returns `false` if there is no space for it; then it
/// waits like any other batch.
fn write_watermark<D: Disk>(wal: &mut Wal<D>) -> Result<bool, WalError> {
    if !wal.idle_watermark() {
        return Ok(true);
    }
    let op = loop {
        if let Some(op) = wal.next_write() {
            break op;
        }
        let Some(task) = wal.wanted_segment() else { return Ok(false) };
        let done = task.run(wal.disk());
        match wal.segment_ready(done) {
            Err(error) if error.is_passing() => return Ok(false),
            ready => ready?,
        }
    };
    let file = wal.file(op.segment).expect("a write is handed out only if its file is open");
    let written = write_all(wal.disk(), file, op.offset, &op.buffer[..op.len])
        .and_then(|()| wal.disk().sync_data(file));
    wal.written(op.id, written.map(|()| op.len), op.buffer)?;
    Ok(true)
}

fn io<D: Disk>(
    disk: &D,
    name: &str,
    action: &'static str,
) -> impl FnOnce(std::io::Error) -> RecoverError {
    let file = disk.display(name);
    move |source| RecoverError::Io { file, action, source }
}

/// Removes unfinished files, and takes unused segments out of the log. Returns the latter for
/// reuse.
fn clear<D: Disk>(
    disk: &D,
    survey: &Survey,
    kept: usize,
    report: &mut RecoveryReport,
) -> Result<VecDeque<Retired<D::File>>, RecoverError> {
    for name in &survey.unfinished {
        disk.remove(name).map_err(io(disk, name, "remove"))?;
        report.cleared_files.push(name.clone());
    }
    let mut retired = VecDeque::new();
    // From the last one down, and each is durable before the next: a crash in between leaves no
    // gap.
    for file in survey.segments[kept..].iter().rev() {
        let name = format!("old-{}{TEMPORARY_SUFFIX}", file.id.number());
        disk.rename(&file.name, &name).map_err(io(disk, &file.name, "rename"))?;
        disk.sync_dir().map_err(io(disk, &name, "sync the directory of"))?;
        report.cleared_files.push(file.name.clone());
        retired.push_front(Retired {
            name,
            segment: None,
            _file: None,
            file_bytes: file.file_bytes,
            // If the header cannot be read, the sectors may be bad and damage the next one too.
            reusable: file.header.is_some(),
        });
    }
    disk.sync_dir().map_err(io(disk, "", "sync"))?;
    Ok(retired)
}

/// Opens a segment that stays.
fn open_segment<D: Disk>(
    disk: &D,
    options: &Options,
    found: &SegmentFile,
) -> Result<Segment<D::File>, RecoverError> {
    let file = disk.open(&found.name).map_err(io(disk, &found.name, "open"))?;
    // Nothing is ever read from a segment without a valid header; only its position matters.
    let header = found.header.unwrap_or(SegmentHeader {
        identity: options.identity,
        number: found.id.number(),
        salt: 0,
        first_lsn: found.first_lsn,
        segment_bytes: found.segment_bytes,
    });
    Ok(Segment::new(header, Some(file), found.file_bytes, found.header.is_some()))
}
