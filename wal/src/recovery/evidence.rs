//! Recovery step 2: attributes damage to the groups that lost records.
//!
//! Usually the header copies in the next batch identify the records of a damaged region. Then only
//! the payloads of entries, values and states are lost. Without these copies, the per-group
//! sequence numbers help. Where records of unknown groups are lost, the damage affects only the
//! groups with a gap in their sequence numbers there, and those without later records.

use std::collections::BTreeMap;

use coracle_raft::{EntryKind, GroupId, Incarnation, LogIndex, LogPosition};

use super::reader::Reader;
use super::report::{Damage, DamageKind, LostEntry, RecoveryReport};
use super::restore::{Restorations, Restored};
use super::survey::{Span, SpanKind, Survey};
use crate::format::{BATCH_HEADER_BYTES, Lsn, RecordHeader, RecordKind, SegmentId, aligned};
use crate::planted::{Bug, planted};
use crate::read::records::Piece;
use crate::{Disk, RecoverError};

/// The result of attributing damage to groups.
#[derive(Debug, Default)]
pub(super) struct Evidence {
    pub(super) groups: BTreeMap<GroupId, GroupEvidence>,
    /// Losses of records of unknown groups, in log order.
    pub(super) unattributed: Vec<Loss>,
    /// The records of damaged spans, as far as they are known.
    pub(super) restored: Restorations,
    records: u64,
}

/// The recovered state and the losses of one group.
#[derive(Debug, Default)]
pub(super) struct GroupEvidence {
    /// Sequence number of the group's newest record.
    pub(super) seq: u64,
    /// Position of that record.
    last_lsn: Lsn,
    /// The group's newest base.
    pub(super) base: Option<LogPosition>,
    /// Entries before this position do not count, even if their indexes are after the base: the
    /// entries that replaced them are at or before the base and are not delivered.
    pub(super) entries_from: Lsn,
    /// The group's newest entry, and the runs of consecutive entries that no later entry has
    /// replaced.
    last: LogIndex,
    runs: Vec<Run>,
    /// Position of the group's newest reset, which voids all older records.
    pub(super) reset_at: Lsn,
    /// That of the newest reset or hard state.
    pub(super) incarnation: Incarnation,
    /// Losses that cannot be restored.
    pub(super) losses: Vec<Loss>,
    /// Entries whose contents are lost.
    lost_entries: Vec<LostEntry>,
    healed: u64,
}

/// Index and position of the first of consecutive entries.
#[derive(Clone, Copy, Debug)]
struct Run {
    first: LogIndex,
    lsn: Lsn,
}

/// A place where records were lost.
#[derive(Clone, Debug)]
pub(super) struct Loss {
    pub(super) lsn: Lsn,
    pub(super) segment: SegmentId,
    damage: Damage,
}

impl GroupEvidence {
    /// The first loss in the log, if there is one.
    pub(super) fn first_loss(&self) -> Option<&Loss> {
        self.losses.iter().min_by_key(|loss| loss.lsn)
    }
}

/// Reads all record headers and determines each group's losses.
pub(super) fn gather<D: Disk>(
    reader: &mut Reader<'_, D>,
    survey: &Survey,
    restored: Restorations,
    report: &mut RecoveryReport,
) -> Result<Evidence, RecoverError> {
    let mut evidence = Evidence::default();
    for (at, span) in survey.spans.iter().enumerate() {
        let segment = &survey.segments[span.segment];
        let file = reader.disk.display(&segment.name);
        let loss_at = |offset: u64, kind| Loss {
            lsn: segment.first_lsn.plus(offset),
            segment: segment.id,
            damage: Damage { file: file.clone(), offset, kind },
        };
        if let Some(records) = restored.of_span(at) {
            report.restored += u64::from(!matches!(span.kind, SpanKind::Whole(_)));
            evidence.restored_records(reader.disk, survey, records);
            continue;
        }
        match span.kind {
            SpanKind::NoHeader => {
                evidence.unattributed.push(loss_at(0, DamageKind::Segment));
                continue;
            }
            SpanKind::Hole => evidence.unattributed.push(loss_at(span.offset, DamageKind::Batch)),
            SpanKind::Whole(_) | SpanKind::Damaged(_) => {}
        }
        let record = |evidence: &mut Evidence, header: &RecordHeader, payload_ok| {
            let offset = span.offset + u64::from(header.offset);
            let kind = if payload_ok { DamageKind::Missing } else { DamageKind::Payload };
            let lsn = segment.first_lsn.plus(offset);
            evidence.record(header, payload_ok, lsn, &|| loss_at(offset, kind));
        };
        if let Some(runs) = survey.cached(span) {
            for run in runs {
                record(&mut evidence, &run.first, true);
                let last = segment.first_lsn.plus(span.offset + u64::from(run.last_offset()));
                evidence.followers(run.first.group, run.follower_count(), last);
            }
            continue;
        }
        // A hole may hold more than one batch, and records are found only in the first one. The
        // next batch names the start of the last one.
        let (end, next) = (span.last_block(), survey.spans[at + 1..].iter().find_map(Span::batch));
        let last_batch = next.map_or(end, |batch| batch.prev.min(end));
        let mut is_batch_over = false;
        reader.each_piece(survey, span, &mut |piece| match piece {
            Piece::Record { header, payload_ok, .. } => {
                is_batch_over = matches!(header.kind, RecordKind::HeaderCopies { .. });
                record(&mut evidence, &header, payload_ok);
            }
            Piece::Lost(range) => {
                let batch_end = span.lsn.plus(aligned(range.start as u64));
                let is_padding = is_batch_over && last_batch < batch_end;
                // The loss of the first records of a hole is recorded already.
                let is_known = range.start == BATCH_HEADER_BYTES || is_padding;
                if span.batch().is_some() || !is_known {
                    let offset = span.offset + range.start as u64;
                    evidence.unattributed.push(loss_at(offset, DamageKind::Records));
                }
            }
        })?;
    }
    evidence.finish(report);
    evidence.restored = restored;
    Ok(evidence)
}

impl Evidence {
    /// Adds restored records.
    fn restored_records<D: Disk>(&mut self, disk: &D, survey: &Survey, records: &[Restored]) {
        for Restored { header, segment, batch, lsn, is_found, is_whole } in records {
            let file = &survey.segments[*segment];
            let (kind, offset) = match is_found {
                true => (DamageKind::Payload, batch + u64::from(header.offset)),
                false => (DamageKind::Batch, *batch),
            };
            let loss = || Loss {
                lsn: *lsn,
                segment: file.id,
                damage: Damage { file: disk.display(&file.name), offset, kind },
            };
            self.record(header, *is_whole, *lsn, &loss);
        }
    }

    fn record(
        &mut self,
        header: &RecordHeader,
        payload_ok: bool,
        lsn: Lsn,
        loss: &dyn Fn() -> Loss,
    ) {
        if header.kind.is_internal() {
            return;
        }
        self.records += u64::from(payload_ok);
        let group = self.groups.entry(header.group).or_default();
        let first = group.seq == 0;
        let unattributed = first_loss_after(&self.unattributed, group.last_lsn);
        let follows = header.seq == group.seq + 1;
        if !follows && (!first || unattributed.is_some()) {
            group.losses.push(unattributed.cloned().unwrap_or_else(|| {
                let mut missing = loss();
                missing.damage.kind = DamageKind::Missing;
                missing
            }));
        }
        group.seq = header.seq;
        group.last_lsn = lsn;
        if let RecordKind::Entry { position, .. } = header.kind {
            group.add_entry(position.index, lsn);
        }
        if !payload_ok {
            return group.lose_content(header.kind, loss());
        }
        match header.kind {
            RecordKind::HardState(_, incarnation) => group.incarnation = incarnation,
            RecordKind::Purge { base, restart } => group.purge(base, restart, lsn),
            RecordKind::Reset(_, incarnation) => {
                group.incarnation = incarnation;
                group.healed += (group.losses.len() + group.lost_entries.len()) as u64;
                group.losses.clear();
                group.lost_entries.clear();
                group.runs.clear();
                group.last = LogIndex::ZERO;
                group.base = None;
                group.reset_at = lsn;
            }
            RecordKind::Entry { .. }
            | RecordKind::State
            | RecordKind::Value
            | RecordKind::LogStart { .. }
            | RecordKind::HeaderCopies { .. } => {}
        }
    }

    /// Adds `count` consecutive entries after the last record of the group, which is an entry too.
    /// The last one is at `lsn`.
    fn followers(&mut self, group: GroupId, count: u64, lsn: Lsn) {
        let Some(group) = self.groups.get_mut(&group).filter(|_| count > 0) else { return };
        self.records += count;
        (group.seq, group.last_lsn) = (group.seq + count, lsn);
        group.last = LogIndex::new(group.last.get() + count);
    }

    /// Fills the report. A group without records after an unattributed loss may have lost some
    /// there.
    fn finish(&mut self, report: &mut RecoveryReport) {
        report.records = self.records;
        for (&id, group) in &mut self.groups {
            if let Some(loss) = first_loss_after(&self.unattributed, group.last_lsn) {
                group.losses.push(loss.clone());
            }
            report.groups.push(id);
            report.healed += group.healed;
            if !group.losses.is_empty() && !planted(Bug::DamageNotReported) {
                let mut losses = group.losses.clone();
                losses.sort_by_key(|loss| loss.lsn);
                let damages = losses.into_iter().map(|loss| loss.damage).collect();
                report.damaged.insert(id, damages);
            } else if !group.lost_entries.is_empty() {
                report.lost_entries.insert(id, group.lost_entries.clone());
            }
        }
        report.unattributed = self.unattributed.iter().map(|loss| loss.damage.clone()).collect();
    }
}

fn first_loss_after(losses: &[Loss], lsn: Lsn) -> Option<&Loss> {
    // Nearly always there is none; then this is one comparison. A loss and a record never have the
    // same position, but a group without records is at 0, where the loss of the first segment
    // starts.
    losses.last().filter(|loss| loss.lsn >= lsn)?;
    losses.iter().find(|loss| loss.lsn >= lsn)
}

impl GroupEvidence {
    /// Adds an entry, which replaces all entries from its index on.
    fn add_entry(&mut self, index: LogIndex, lsn: Lsn) {
        while self.runs.last().is_some_and(|run| run.first >= index) {
            self.runs.pop();
        }
        if index != self.last.next() || self.runs.is_empty() {
            self.runs.push(Run { first: index, lsn });
        }
        self.last = index;
        self.heal(|lost| lost < index);
    }

    /// Handles a record whose header is known and whose content is lost.
    fn lose_content(&mut self, kind: RecordKind, loss: Loss) {
        match kind {
            // Other replicas have the content, or will find that the entry was never committed.
            RecordKind::Entry { kind: EntryKind::Command | EntryKind::Empty, position } => {
                self.lost_entries.push(LostEntry { position, damage: loss.damage });
            }
            // The engine finds the damage when it reads the value, and repairs it.
            RecordKind::Value => {}
            _ => self.losses.push(loss),
        }
    }

    /// Drops the lost entries that do not matter any more.
    fn heal(&mut self, matters: impl Fn(LogIndex) -> bool) {
        let before = self.lost_entries.len();
        self.lost_entries.retain(|lost| matters(lost.position.index));
        self.healed += (before - self.lost_entries.len()) as u64;
    }

    fn purge(&mut self, base: LogPosition, restart: bool, lsn: Lsn) {
        if self.base.is_some_and(|old| old.index >= base.index) {
            // A restated purge.
            return;
        }
        self.base = Some(base);
        if restart {
            self.entries_from = lsn;
            self.runs.clear();
            self.last = base.index;
            self.heal(|_| false);
        }
        let after = self.runs.partition_point(|run| run.first <= base.index);
        if let Some(run) = after.checked_sub(1) {
            // Between the start of the run with the base and the base itself, the group appended
            // only entries of that run.
            self.entries_from = self.entries_from.max(self.runs[run].lsn);
            self.runs.drain(..run);
        }
        self.heal(|lost| lost > base.index);
    }
}
