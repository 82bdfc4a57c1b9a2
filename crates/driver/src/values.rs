//! Value reads and garbage collection scans: those in flight, and those that wait until their
//! record is durable.

use std::collections::BTreeMap;
use std::io;

use coracle_engine::{Core, Input, ReadValue, ScanSegment};
use coracle_raft::Record;
use coracle_wal::{AlignedBuf, Decoded, Disk, LoadError, ScanRead, ValueRead};

use crate::buffers::Buffers;
use crate::event::Event;
use crate::keys::{Read, key};
use crate::reads::Log;

/// A core's pending value reads and its segment scan.
#[derive(Default)]
pub(crate) struct Values {
    /// Reads in flight by the core's ids; it has at most a few hundred.
    reads: BTreeMap<u64, ValueRead>,
    /// Reads of records that are not durable yet; part of the same few hundred.
    waiting: Vec<ReadValue>,
    scan: Option<(ScanSegment, ScanRead)>,
    /// The last segment for which an error was reported, to avoid repeating it.
    told: Option<u64>,
    buffers: Buffers,
}

impl Values {
    /// Starts to read a value. Returns the error for the core at once if that is impossible.
    pub(crate) fn read<D: Disk>(
        &mut self,
        asked: ReadValue,
        log: &mut Log<'_, D>,
    ) -> Option<Input> {
        match log.wal.locate_value(asked.location, asked.payload_len) {
            Ok(read) => self.issue(asked.id, read, log),
            Err(LoadError::NotDurableAt { .. }) => {
                self.waiting.push(asked);
                None
            }
            Err(error) => Some(value(asked.id, Err(not_read(error, log)))),
        }
    }

    fn issue<D: Disk>(&mut self, id: u64, read: ValueRead, log: &mut Log<'_, D>) -> Option<Input> {
        let part = (read.offset, read.len);
        match log.read(key(Read::Value, id), read.segment, part, |len| self.buffers.take(len)) {
            Ok(()) => {
                self.reads.insert(id, read);
                None
            }
            Err(error) => Some(value(id, Err(error))),
        }
    }

    /// Retries the waiting reads after more has become durable. Immediate results go to the core.
    pub(crate) fn retry<D: Disk>(&mut self, log: &mut Log<'_, D>, core: &mut Core) {
        if self.waiting.is_empty() {
            return;
        }
        for asked in std::mem::take(&mut self.waiting) {
            if let Some(input) = self.read(asked, log) {
                core.handle(input);
            }
        }
    }

    /// Completes the read of a value.
    pub(crate) fn read_done<D: Disk>(
        &mut self,
        id: u64,
        result: io::Result<usize>,
        buffer: AlignedBuf,
        log: &mut Log<'_, D>,
    ) -> Option<Input> {
        let read = self.reads.remove(&id)?;
        let decoded = match result {
            Ok(len) => {
                let bytes = &buffer[..len.min(buffer.len())];
                log.wal.decode_value(&read, bytes).map_err(|error| not_read(error, log))
            }
            Err(error) => Err(format!("reading a value failed: {error}")),
        };
        self.buffers.give(buffer);
        match decoded {
            Ok(Decoded::Record(record)) => Some(value(id, Ok(record))),
            Ok(Decoded::Longer(longer)) => self.issue(id, longer, log),
            Err(error) => Some(value(id, Err(error))),
        }
    }

    /// Starts to scan a part of an old segment. Returns an empty result at once if that is
    /// impossible.
    pub(crate) fn scan<D: Disk>(
        &mut self,
        scan: ScanSegment,
        log: &mut Log<'_, D>,
    ) -> Option<Input> {
        let Some(read) = log.wal.locate_scan(scan.segment, scan.from, scan.bytes) else {
            return Some(Input::Scanned { scan, records: Vec::new(), next: None });
        };
        let part = (read.offset, read.len);
        match log.read(key(Read::Scan, 0), read.segment, part, |len| self.buffers.take(len)) {
            Ok(()) => {
                self.scan = Some((scan, read));
                None
            }
            Err(error) => Some(self.scan_failed(scan, error, log)),
        }
    }

    /// Completes the scan of a part of a segment.
    pub(crate) fn scan_done<D: Disk>(
        &mut self,
        result: io::Result<usize>,
        buffer: AlignedBuf,
        log: &mut Log<'_, D>,
        core: &Core,
    ) -> Option<Input> {
        let (scan, read) = self.scan.take()?;
        let len = match result {
            Ok(len) => len,
            Err(error) => return Some(self.scan_failed(scan, error.to_string(), log)),
        };
        let scanned = log.wal.decode_scan(&read, &buffer[..len.min(buffer.len())], &|seen| {
            core.refers_to(seen.location, seen.group, seen.is_command, seen.payload)
        });
        self.buffers.give(buffer);
        if scanned.damaged && self.told.replace(scan.segment) != Some(scan.segment) {
            log.events.push(Event::SegmentDamaged { segment: scan.segment });
        }
        Some(Input::Scanned { scan, records: scanned.records, next: scanned.next })
    }

    /// Gives up scanning a segment. Its live values are then read one by one, and repaired if
    /// needed.
    fn scan_failed<D: Disk>(
        &mut self,
        scan: ScanSegment,
        error: String,
        log: &mut Log<'_, D>,
    ) -> Input {
        if self.told.replace(scan.segment) != Some(scan.segment) {
            log.events.push(Event::SegmentUnreadable { segment: scan.segment, error });
        }
        Input::Scanned { scan, records: Vec::new(), next: None }
    }
}

/// Reports an unreadable value to the host, and returns the error message.
fn not_read<D: Disk>(error: LoadError, log: &mut Log<'_, D>) -> String {
    let why = error.to_string();
    log.events.push(Event::ValueNotRead(error));
    why
}

fn value(id: u64, record: Result<Record, String>) -> Input {
    Input::ValueRead { id, record }
}
