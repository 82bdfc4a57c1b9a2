//! The write path: records are appended to batches, each batch becomes one write, and its
//! completion makes the records durable.

use std::io;

use coracle_raft::{BatchSeq, GroupId, Incarnation, LogLocation, Payload, Record};
use coracle_ring::AlignedBuf;

use super::Wal;
use super::batch::{Batch, Buffer, DurableEffect, Restated, WriteOp};
use super::groups::Group;
use super::segment::Segment;
use crate::format::{
    BATCH_HEADER_BYTES, BLOCK_BYTES, RECORD_HEADER_BYTES, RecordHeader, RecordKind, SegmentHeader,
    SegmentId, aligned, record_bytes,
};
use crate::planted::{Bug, planted};
use crate::{Disk, WalError};

impl<D: Disk> Wal<D> {
    /// Copies a record into the open batch, and returns its location; see [`Wal::locate_value`].
    /// The record is durable once [`Wal::written`] returns this batch number or a later one.
    ///
    /// Append all records of one batch number before the next call of [`Wal::next_write`], which
    /// treats that number as complete.
    ///
    /// A latched log drops the record: it never becomes durable, and its location means nothing.
    ///
    /// # Panics
    /// If the payload is longer than [`Options::payload_bytes_max`](crate::Options), or if there
    /// are records of more groups than [`Options::groups_max`](crate::Options).
    pub fn append(&mut self, batch: BatchSeq, record: &Record) -> LogLocation {
        if self.latched {
            return LogLocation::default();
        }
        if self.unpromised != Some(batch) {
            self.start_batch_number(batch);
        }
        match record {
            Record::Entry { group, entry } => {
                let kind = RecordKind::Entry { kind: entry.kind, position: entry.position() };
                self.put(*group, kind, Some(&entry.payload))
            }
            Record::HardState { group, hard_state } => {
                let of = self.groups.get(group).map_or(Incarnation::ZERO, |it| it.incarnation);
                self.put(*group, RecordKind::HardState(*hard_state, of), None)
            }
            Record::State { group, payload } => self.put(*group, RecordKind::State, Some(payload)),
            Record::Value { group, payload } => self.put(*group, RecordKind::Value, Some(payload)),
            Record::Purge { group, base } => {
                let restart = self.groups.get(group).is_some_and(|state| state.restarts_at(*base));
                self.put(*group, RecordKind::Purge { base: *base, restart }, None)
            }
            Record::Reset { group, hard_state, incarnation } => {
                self.put(*group, RecordKind::Reset(*hard_state, *incarnation), None)
            }
        }
    }

    /// Whether the next `records`, with so many bytes of payload, go into one write, of which a
    /// crash keeps all or nothing. It opens a batch for them.
    pub fn fits_in_one_write(&mut self, records: usize, payload_bytes: usize) -> bool {
        if self.latched {
            return false;
        }
        self.ensure_room(0);
        // One byte has the most padding.
        let bytes = records * record_bytes(1) + payload_bytes;
        self.open.as_ref().is_some_and(|batch| batch.has_room(bytes))
    }

    /// Makes the next `records` go into one write, by closing the open batch if it lacks the room.
    ///
    /// # Panics
    /// If they need more room than a record of [`Options::payload_bytes_max`](crate::Options).
    pub fn begin_write(&mut self, records: usize, payload_bytes: usize) {
        let (bytes, limit) =
            (records * record_bytes(1) + payload_bytes, record_bytes(self.payload_bytes_max));
        assert!(bytes <= limit, "a write of {bytes} bytes, at most {limit} fit");
        if !self.latched {
            self.ensure_room(bytes);
        }
    }

    /// Whether [`Wal::next_write`] would return a write.
    pub fn can_write(&self) -> bool {
        let next = self.closed.front().or(self.open.as_ref());
        !self.latched
            && self.inflight.len() < self.options.inflight_max
            && next.is_some_and(|batch| self.file(batch.segment()).is_some())
    }

    /// Prefetches the memory that [`Wal::append`] touches for records of these groups.
    pub fn prefetch(&self, groups: &[GroupId]) {
        groups.iter().filter_map(|id| self.groups.get(id)).for_each(Group::prefetch);
    }

    /// Completes the previous batch number. This happens once for each number, not for each record.
    fn start_batch_number(&mut self, batch: BatchSeq) {
        if let Some(previous) = self.unpromised {
            assert!(
                previous < batch,
                "batch numbers must not go back: {batch:?} after {previous:?}"
            );
        }
        self.promise_batch_number();
        self.unpromised = Some(batch);
    }

    /// Lets the open batch promise the newest batch number, whose last record is in it. Earlier
    /// batches must not: with them, only a part of its records would be durable.
    fn promise_batch_number(&mut self) {
        if let Some(batch) = self.unpromised.take() {
            let open = self.open.as_mut().expect("the newest record is in the open batch");
            open.promise.batch = Some(batch);
        }
    }

    /// Opens an empty batch to persist the watermark, if the log is idle and no batch on disk says
    /// that the last records are durable, or after [`Wal::flush_trailer`]. Returns whether there is
    /// something to write.
    ///
    /// Recovery needs the watermark to distinguish corruption from a torn write: only a bad batch
    /// below it counts as damage.
    pub fn idle_watermark(&mut self) -> bool {
        let is_due = self.recorded < self.data_end || self.trailer.is_due;
        if self.latched || !self.is_idle() || !is_due {
            return false;
        }
        self.ensure_room(0);
        true
    }

    /// Continues in the next segment if the log is idle, that segment is ready, and the newest
    /// segment start makes recovery read two or more segments that it does not need any more.
    /// Returns whether there is something to write.
    pub fn restate_log_start(&mut self) -> bool {
        let passed = self.log_start.number().saturating_sub(self.recorded_log_start.number());
        passed >= 2 && self.record_log_start()
    }

    /// The next write, if one may start now. Closes the open batch: call it when nothing is in
    /// flight, or when enough records have gathered.
    pub fn next_write(&mut self) -> Option<WriteOp> {
        if !self.can_write() {
            return None;
        }
        if self.closed.is_empty() {
            self.promise_batch_number();
            self.close();
        }
        let batch = self.closed.pop_front()?;
        self.next_id += 1;
        let prev = std::mem::replace(&mut self.prev, batch.lsn());
        let (op, flight) = batch.seal(self.next_id, self.durable, prev, &mut self.trailer);
        self.inflight.push_back(flight);
        Some(op)
    }

    /// Completes a write with its result. Returns the newest batch number that became durable, if
    /// any: all batches up to it are on disk.
    ///
    /// # Errors
    /// An error or a short write, the first time; from then on [`WalError::Latched`].
    ///
    /// # Panics
    /// If `id` is not in flight.
    pub fn written(
        &mut self,
        id: u64,
        result: io::Result<usize>,
        buffer: AlignedBuf,
    ) -> Result<Option<BatchSeq>, WalError> {
        let flight = self.inflight.iter_mut().find(|flight| flight.id == id);
        let flight = flight.expect("the driver returns each write that it was given, once");
        assert!(!flight.done, "write {id} was returned before");
        flight.done = true;
        let (segment, offset, len) = (flight.segment, flight.offset, flight.len);
        let buffer = Buffer::after(flight, buffer);
        self.recycle_buffer(buffer);
        if self.latched {
            return Err(WalError::Latched);
        }
        match result {
            Ok(written) if written == len => {}
            Ok(written) => {
                self.latched = true;
                let file = self.file_name(segment);
                return Err(WalError::ShortWrite { file, offset, len, written });
            }
            Err(_) if planted(Bug::FailedWriteAcked) => {}
            Err(source) => {
                self.latched = true;
                let file = self.file_name(segment);
                return Err(WalError::Write { file, offset, len, source });
            }
        }
        Ok(self.advance())
    }

    /// Moves the durable position to the end of the completed prefix of the writes in flight.
    fn advance(&mut self) -> Option<BatchSeq> {
        let mut newest = None;
        let mut moved = false;
        while self.inflight.front().is_some_and(|flight| flight.done) {
            let Some(flight) = self.inflight.pop_front() else { break };
            assert!(flight.end > self.durable, "{} is durable before {}", flight.end, self.durable);
            self.durable = flight.end;
            self.recorded = self.recorded.max(flight.recorded);
            if flight.has_records {
                self.data_end = flight.end;
            }
            newest = flight.promise.batch.or(newest);
            if let Some(Restated { segment, log_start }) = flight.promise.restated {
                (self.restated, self.recorded_log_start) = (Some(segment), log_start);
            }
            for effect in flight.promise.effects {
                self.apply_durable(effect);
            }
            moved = true;
        }
        if moved {
            self.apply_releases();
            self.retire_segments();
        }
        if planted(Bug::DurableOutOfOrder) {
            let done = self.inflight.iter().rfind(|flight| flight.done);
            newest = done.and_then(|flight| flight.promise.batch).or(newest);
        }
        newest
    }

    /// Copies one record into the open batch; the log makes no other copy of a payload. Returns the
    /// record's location.
    fn put(&mut self, group: GroupId, kind: RecordKind, payload: Option<&Payload>) -> LogLocation {
        let bytes = payload.map_or(&[][..], |payload| payload.bytes());
        let limit = self.payload_bytes_max;
        assert!(bytes.len() <= limit, "payload of {} bytes, at most {limit} fit", bytes.len());
        let size = record_bytes(bytes.len());
        self.ensure_room(size);
        let batch = self.open.as_mut().expect("room was just made");
        let groups_max = self.options.groups_max;
        let (groups_len, first_seq) = (self.groups.len(), self.first_seq);
        let state = self.groups.entry(group).or_insert_with(|| {
            assert!(groups_len < groups_max, "more than {groups_max} groups in one log");
            Group::starting_at(first_seq)
        });
        state.seq += 1;
        let extent = batch.next_extent(size);
        let header = RecordHeader {
            group,
            seq: state.seq,
            kind,
            payload_len: bytes.len() as u32,
            payload_crc: payload.map_or(0, Payload::checksum),
            offset: extent.offset,
        };
        batch.put(&header, bytes, size);
        self.header_copies.push(&header);
        let segment = extent.segment;
        let mut is_newly_used = false;
        match kind {
            RecordKind::Entry { kind, position } => {
                is_newly_used = state.add_entry(kind, position, extent);
            }
            RecordKind::HardState(hard_state, _) => state.hard_state = Some(hard_state),
            RecordKind::State => {
                let batch = self.unpromised.expect("only `append` adds state records");
                is_newly_used = state.add_state(extent, batch);
            }
            RecordKind::Purge { base, .. } => {
                state.purge(base);
                batch.promise.effects.push(DurableEffect::Purge(group, base.index));
            }
            RecordKind::Reset(hard_state, incarnation) => {
                state.incarnation = incarnation;
                batch.promise.effects.push(DurableEffect::Reset(group, segment));
                if state.reset(segment, hard_state) {
                    self.release_use(segment);
                }
            }
            RecordKind::Value => {}
            RecordKind::LogStart { .. } | RecordKind::HeaderCopies { .. } => {
                unreachable!("these belong to no group: see put_log_start and close")
            }
        }
        if is_newly_used {
            self.add_use(segment);
        }
        extent.location()
    }

    /// Records the start of the log proper, as the first record of a segment.
    fn put_log_start(&mut self) {
        let late = u64::from(planted(Bug::LogStartTooLate));
        let segment = self.log_start.number() + late;
        let batch = self.open.as_mut().expect("a batch is open in the new segment");
        assert_eq!(batch.used(), BATCH_HEADER_BYTES, "recovery looks for it in one place only");
        let header = RecordHeader {
            group: GroupId::new(0),
            seq: 0,
            kind: RecordKind::LogStart { segment },
            payload_len: 0,
            payload_crc: 0,
            offset: batch.used() as u32,
        };
        batch.put(&header, &[], RECORD_HEADER_BYTES);
        self.header_copies.start_segment(batch.segment());
    }

    /// Replaces the open batch if it has no room for `size` bytes.
    #[inline]
    fn ensure_room(&mut self, size: usize) {
        if !self.open.as_ref().is_some_and(|batch| batch.has_room(size)) {
            self.replace_batch(size);
        }
    }

    fn replace_batch(&mut self, size: usize) {
        self.close();
        let copies = record_bytes(self.header_copies.record().1.len());
        // A segment starts with a record of its own.
        let log_start = if self.restating { RECORD_HEADER_BYTES } else { 0 };
        let needed = aligned((BATCH_HEADER_BYTES + log_start + size + copies) as u64);
        if self.active.is_none() || self.remaining() < needed {
            self.roll(needed);
            // Restating may have left a batch open, with room or without.
            return self.ensure_room(size);
        }
        let wanted = needed.max(self.options.batch_bytes_max as u64 & !(BLOCK_BYTES as u64 - 1));
        let bytes = wanted.min(self.remaining()) as usize;
        self.open_batch(bytes, bytes - copies);
    }

    /// Ends the open batch, if there is one, with the header copies of the batches before it.
    fn close(&mut self) {
        let Some(batch) = &mut self.open else { return };
        let (kind, payload) = self.header_copies.record();
        let header = RecordHeader {
            group: GroupId::new(0),
            seq: 0,
            kind,
            payload_len: payload.len() as u32,
            payload_crc: coracle_crc::crc32c(payload),
            offset: batch.used() as u32,
        };
        batch.put(&header, payload, record_bytes(payload.len()));
        self.header_copies.close(batch.lsn(), batch.lsn().plus(aligned(batch.used() as u64)));
        self.next_offset = batch.end_offset();
        // The size of new segments depends on how much a small log holds.
        self.is_supplied = false;
        self.closed.push_back(self.open.take().expect("it was open above"));
    }

    fn open_batch(&mut self, bytes: usize, limit: usize) {
        let id = self.active.expect("a segment is active before a batch is opened");
        let header = self.segment(id).expect("the active segment is known").header;
        let buffer = self.buffer(bytes);
        self.open = Some(Batch::new(buffer, &header, self.next_offset, limit));
    }

    /// Rolls over to the next segment, and restates every group there.
    pub(super) fn roll(&mut self, needed_bytes: u64) {
        assert!(
            !self.restating,
            "segments of {} bytes are too small for {} groups",
            self.options.segment_bytes,
            self.groups.len()
        );
        self.restating = true;
        let next = self.active.map_or_else(
            || self.segments.front().map_or(self.next_number, |segment| segment.header.number),
            |active| active.number() + 1,
        );
        if next == self.next_number {
            self.plan_segment(self.unprepared_segment_bytes(needed_bytes));
        }
        let (id, end) = (SegmentId::new(next), self.next_offset);
        if let Some(left) = self.active.and_then(|active| self.segment_mut(active)) {
            left.used_bytes = Some(end);
        }
        (self.active, self.is_supplied) = (Some(id), false);
        self.next_offset = BLOCK_BYTES as u64;
        self.ensure_room(0);
        self.put_log_start();
        let mut groups: Vec<_> =
            self.groups.iter().map(|(id, g)| (*id, g.hard_state, g.incarnation, g.base)).collect();
        groups.sort_unstable_by_key(|&(group, ..)| group);
        for (group, hard_state, incarnation, base) in groups {
            let of =
                if planted(Bug::IncarnationNotRestated) { Incarnation::ZERO } else { incarnation };
            if let Some(hard_state) = hard_state.filter(|_| !planted(Bug::HardStateNotRestated)) {
                self.put(group, RecordKind::HardState(hard_state, of), None);
            }
            if let Some(base) = base.filter(|_| !planted(Bug::BaseNotRestated)) {
                self.put(group, RecordKind::Purge { base, restart: false }, None);
            }
        }
        let open = self.open.as_mut().expect("a batch is open in the new segment");
        open.promise.restated = Some(Restated { segment: id, log_start: self.log_start });
        self.restating = false;
    }

    /// Adds a segment at the end. Its salt is fixed here; its file is made later.
    pub(super) fn plan_segment(&mut self, segment_bytes: u64) -> SegmentHeader {
        let header = SegmentHeader {
            identity: self.options.identity,
            number: self.next_number,
            salt: self.salts.next(),
            first_lsn: self.next_first_lsn,
            segment_bytes,
        };
        self.next_number += 1;
        self.next_first_lsn = self.next_first_lsn.plus(header.segment_bytes);
        self.segments.push_back(Segment::planned(header));
        header
    }

    fn buffer(&mut self, bytes: usize) -> Buffer {
        let usual = aligned(self.options.batch_bytes_max as u64) as usize;
        if bytes > usual {
            return Buffer::new(bytes);
        }
        self.pool.pop().unwrap_or_else(|| Buffer::new(usual))
    }

    /// Keeps as many buffers as can be in use at once. Larger ones are rare and are not kept.
    fn recycle_buffer(&mut self, buffer: Buffer) {
        let usual = aligned(self.options.batch_bytes_max as u64) as usize;
        if buffer.bytes.len() == usual && self.pool.len() <= self.options.inflight_max {
            self.pool.push(buffer);
        }
    }
}
