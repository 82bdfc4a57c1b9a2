//! Recovery step 3: replays the records in log order, and rebuilds the writer's per-group state.

use coracle_raft::{BatchSeq, EntryKind, HardState, LogLocation, Record};

use super::evidence::{Evidence, GroupEvidence};
use super::header_cache::CachedRun;
use super::reader::Reader;
use super::restore::Restored;
use super::survey::{Span, Survey};
use super::visitor::{Brief, Visitor};
use crate::format::{Lsn, RECORD_HEADER_BYTES, RecordHeader, RecordKind, SegmentId};
use crate::log::{Extent, Group, GroupMap};
use crate::planted::{Bug, planted};
use crate::read::records::Piece;
use crate::{Disk, RecoverError};

/// The rebuilt state for the writer.
#[derive(Debug, Default)]
pub(super) struct Delivered {
    pub(super) groups: GroupMap<Group>,
    /// The segments that groups need; a segment is listed once for each group.
    pub(super) uses: Vec<SegmentId>,
}

/// Calls `visitor` with every record that is still valid, and builds the state of the groups.
pub(super) fn deliver<D: Disk>(
    reader: &mut Reader<'_, D>,
    survey: &Survey,
    evidence: &Evidence,
    visitor: &mut dyn Visitor,
) -> Result<Delivered, RecoverError> {
    let mut delivered = Delivered::default();
    let end = survey.spans.last().map_or(Lsn::ZERO, Span::end_lsn);
    for (at, span) in survey.spans.iter().enumerate() {
        if let Some(records) = evidence.restored.of_span(at) {
            for record in records {
                let batch =
                    BatchPlace { survey, segment: record.segment, offset: record.batch, end };
                delivered.restore(reader, record, &batch, evidence, visitor)?;
            }
            continue;
        }
        let batch = BatchPlace { survey, segment: span.segment, offset: span.offset, end };
        if let Some(runs) = survey.cached(span) {
            for header in runs.flat_map(CachedRun::headers) {
                let extent = batch.extent(&header);
                if !delivered.add(&header, extent, evidence, visitor) {
                    continue;
                }
                let has_payload = extent.len as usize > RECORD_HEADER_BYTES;
                if has_payload && batch.brief(&header, &extent, visitor) {
                    continue;
                }
                let payload = reload(reader, &batch, &header)?;
                visit_record(&header, payload, &extent, visitor);
            }
            continue;
        }
        reader.each_piece(survey, span, &mut |piece| {
            let Piece::Record { header, payload, payload_ok } = piece else { return };
            let extent = batch.extent(&header);
            if !payload_ok {
                return delivered.lose(&header, extent, evidence, visitor);
            }
            if !delivered.add(&header, extent, evidence, visitor) {
                return;
            }
            let has_payload = extent.len as usize > RECORD_HEADER_BYTES;
            if !has_payload || !batch.brief(&header, &extent, visitor) {
                visit_record(&header, payload, &extent, visitor);
            }
        })?;
    }
    Ok(delivered)
}

/// Reads the content of a record again.
fn reload<'a, D: Disk>(
    reader: &'a mut Reader<'_, D>,
    batch: &BatchPlace<'_>,
    header: &RecordHeader,
) -> Result<&'a [u8], RecoverError> {
    if header.payload_len == 0 {
        return Ok(&[]);
    }
    let segments = &batch.survey.segments;
    let name = &segments[batch.segment].name;
    let changed = || {
        let text = "the content has changed since the first read";
        std::io::Error::new(std::io::ErrorKind::InvalidData, text)
    };
    let error = reader.error("read again", name, changed());
    let start = batch.offset + u64::from(header.offset) + RECORD_HEADER_BYTES as u64;
    let len = header.payload_len as usize;
    let payload = reader.bytes(segments, batch.segment, start, len)?.get(..len);
    match payload.filter(|payload| coracle_crc::crc32c(payload) == header.payload_crc) {
        Some(payload) => Ok(payload),
        None => Err(error),
    }
}

fn visit_record(header: &RecordHeader, payload: &[u8], extent: &Extent, visitor: &mut dyn Visitor) {
    if let Some(record) = header.to_record(payload) {
        visitor.record(extent.location(), record);
    }
}

/// Where a batch is.
struct BatchPlace<'a> {
    survey: &'a Survey,
    /// Index of the segment.
    segment: usize,
    /// Offset in the segment.
    offset: u64,
    /// The end of the log.
    end: Lsn,
}

impl BatchPlace<'_> {
    fn extent(&self, header: &RecordHeader) -> Extent {
        let segment = &self.survey.segments[self.segment];
        Extent {
            segment: segment.id,
            batch: self.offset as u32,
            offset: header.offset,
            len: header.record_bytes() as u32,
            lsn: segment.first_lsn.plus(self.offset + u64::from(header.offset)),
        }
    }

    /// Offers a record without its content. Returns whether the visitor accepts that.
    fn brief(&self, header: &RecordHeader, extent: &Extent, visitor: &mut dyn Visitor) -> bool {
        let position = match header.kind {
            RecordKind::Entry { kind: EntryKind::Command, position } => Some(position),
            RecordKind::Value => None,
            _ => return false,
        };
        visitor.brief(&Brief {
            location: extent.location(),
            group: header.group,
            position,
            payload_len: header.payload_len as usize,
            bytes_behind: self.end.get().saturating_sub(extent.lsn.get()),
        })
    }
}

impl Delivered {
    /// Adds a record to the state of its group. Returns whether the visitor must see it.
    fn add(
        &mut self,
        header: &RecordHeader,
        extent: Extent,
        evidence: &Evidence,
        visitor: &mut dyn Visitor,
    ) -> bool {
        if header.kind.is_internal() {
            return false;
        }
        let Some(proof) = evidence.groups.get(&header.group) else { return false };
        if extent.lsn < proof.reset_at {
            return false;
        }
        let group = self
            .groups
            .entry(header.group)
            .or_insert_with(|| new_group(header, &extent, proof, visitor));
        if !counts(header, extent.lsn, proof, group.hard_state) {
            return false;
        }
        let newly_used = match header.kind {
            RecordKind::Entry { kind, position } => group.add_entry(kind, position, extent),
            RecordKind::State => group.add_state(extent, BatchSeq::default()),
            RecordKind::HardState(hard_state, _) => {
                group.hard_state = Some(hard_state);
                false
            }
            RecordKind::Value
            | RecordKind::Reset(..)
            | RecordKind::Purge { .. }
            | RecordKind::LogStart { .. }
            | RecordKind::HeaderCopies { .. } => false,
        };
        if newly_used {
            self.uses.push(extent.segment);
        }
        true
    }

    /// Handles a record whose content is lost.
    fn lose(
        &mut self,
        header: &RecordHeader,
        extent: Extent,
        evidence: &Evidence,
        visitor: &mut dyn Visitor,
    ) {
        let RecordKind::Entry { position, .. } = header.kind else { return };
        let extent = Extent { len: 0, ..extent };
        if self.add(header, extent, evidence, visitor) {
            visitor.lost(extent.location(), header.group, position);
        }
    }

    /// Handles a restored record.
    fn restore<D: Disk>(
        &mut self,
        reader: &mut Reader<'_, D>,
        record: &Restored,
        batch: &BatchPlace<'_>,
        evidence: &Evidence,
        visitor: &mut dyn Visitor,
    ) -> Result<(), RecoverError> {
        let Restored { header, lsn, is_found, is_whole, .. } = record;
        let is_vote = matches!(header.kind, RecordKind::HardState(..));
        if is_vote && planted(Bug::EchoedVoteDropped) {
            return Ok(());
        }
        let mut extent = Extent { lsn: *lsn, ..batch.extent(header) };
        if !is_whole {
            self.lose(header, extent, evidence, visitor);
            return Ok(());
        }
        if !is_found {
            extent.len = 0;
        }
        if !self.add(header, extent, evidence, visitor) {
            return Ok(());
        }
        let payload = reload(reader, batch, header)?;
        visit_record(header, payload, &extent, visitor);
        Ok(())
    }
}

/// The state of a group before its first record. Its log starts after its newest base, because
/// older entries may be in segments that are gone. If its first record is a reset, the visitor sees
/// that before the base.
fn new_group(
    first: &RecordHeader,
    extent: &Extent,
    proof: &GroupEvidence,
    visitor: &mut dyn Visitor,
) -> Group {
    let (mut state, group) = (Group::default(), first.group);
    state.incarnation = proof.incarnation;
    visitor.incarnation(group, proof.incarnation);
    if let RecordKind::Reset(hard_state, incarnation) = first.kind {
        state.hard_state = Some(hard_state);
        visitor.record(extent.location(), Record::Reset { group, hard_state, incarnation });
    }
    if let Some(base) = proof.base {
        state.purge(base);
        state.purge_durable(base.index);
        visitor.record(LogLocation::default(), Record::Purge { group, base });
    }
    state
}

/// Whether a record is part of the group's state at the end of the log.
fn counts(
    header: &RecordHeader,
    lsn: Lsn,
    proof: &GroupEvidence,
    hard_state: Option<HardState>,
) -> bool {
    let before_loss = proof.first_loss().is_none_or(|loss| lsn < loss.lsn);
    match header.kind {
        RecordKind::Entry { position, .. } => {
            let purged = proof.base.is_some_and(|base| position.index <= base.index);
            before_loss && !purged && lsn >= proof.entries_from
        }
        RecordKind::State | RecordKind::Value => before_loss,
        // Hard states are restated at each segment start, mostly unchanged.
        RecordKind::HardState(newer, _) => hard_state != Some(newer),
        RecordKind::Reset(..)
        | RecordKind::Purge { .. }
        | RecordKind::LogStart { .. }
        | RecordKind::HeaderCopies { .. } => false,
    }
}
