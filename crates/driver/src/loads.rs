//! Loading Raft log entries from disk, to apply them or to send them to other replicas.

use std::collections::BTreeMap;
use std::io;

use coracle_raft::{Entry, GroupId, LoadRange, LogIndex};
use coracle_wal::{AlignedBuf, Disk, ReadAround, ReadOp};

use crate::keys::{Read, key};
use crate::reads::Log;

/// Bits of a read's id that number the pieces of one load.
const PIECE_BITS: u32 = 16;
/// Bytes that a load may read, however few it asks for.
const READ_BYTES_MIN: usize = 64 << 10;

/// The result of [`LogDriver::load`](crate::LogDriver::load).
#[derive(Debug)]
pub struct Loaded {
    /// The group that the entries belong to.
    pub group: GroupId,
    /// Index of the first requested entry.
    pub first: LogIndex,
    /// The entries, at least the first one; or why that cannot be read.
    pub entries: Result<Vec<Entry>, String>,
}

/// A load in progress; its pieces arrive one by one.
struct OpenLoad {
    group: GroupId,
    first: LogIndex,
    pieces: Vec<(ReadOp, ReadAround)>,
    /// Number of reads in flight.
    missing: usize,
    /// The error of the first read that failed.
    failed: Option<String>,
}

/// All loads in progress.
#[derive(Default)]
pub(crate) struct Loads {
    open: BTreeMap<u64, OpenLoad>,
    next: u64,
}

impl Loads {
    /// Starts a load. Returns the result at once if it needs no read or cannot be started.
    pub(crate) fn start<D: Disk>(
        &mut self,
        group: GroupId,
        range: LoadRange,
        log: &mut Log<'_, D>,
    ) -> Option<Loaded> {
        let LoadRange { first, last, bytes_max } = range;
        let ops = match log.wal.locate(group, first, last, bytes_max) {
            Ok(ops) => ops,
            Err(error) => return Some(Loaded { group, first, entries: Err(error.to_string()) }),
        };
        // Reads are of whole blocks, so scattered short entries need many times their own bytes.
        let mut left_bytes = bytes_max.saturating_mul(2).max(READ_BYTES_MIN);
        let fits = |op: &ReadOp| {
            let has_room = left_bytes > 0;
            left_bytes = left_bytes.saturating_sub(op.len);
            has_room
        };
        let pieces = ops.into_iter().take((1 << PIECE_BITS) - 1).take_while(fits);
        let pieces: Vec<_> = pieces
            .map(|op| {
                let around = ReadAround::new(op.offset, op.len);
                (op, around)
            })
            .collect();
        let mut open = OpenLoad { group, first, missing: 0, failed: None, pieces };
        for piece in 0..open.pieces.len() {
            open.read(self.next, piece, log);
            if open.failed.is_some() {
                break;
            }
        }
        if open.missing == 0 {
            return Some(open.finish(log));
        }
        self.open.insert(self.next, open);
        self.next += 1;
        None
    }

    /// Completes a read. Returns the result of the load if this was its last read.
    pub(crate) fn read_done<D: Disk>(
        &mut self,
        key: u64,
        result: io::Result<usize>,
        buffer: AlignedBuf,
        log: &mut Log<'_, D>,
    ) -> Option<Loaded> {
        let number = key >> PIECE_BITS;
        let open = self.open.get_mut(&number)?;
        let piece = (key & ((1 << PIECE_BITS) - 1)) as usize;
        open.missing -= 1;
        let read = match result {
            Ok(_) => Some(buffer),
            Err(error) => {
                open.failed.get_or_insert_with(|| error.to_string());
                None
            }
        };
        open.pieces[piece].1.take(read);
        open.read(number, piece, log);
        if open.missing > 0 {
            return None;
        }
        let open = self.open.remove(&number)?;
        Some(open.finish(log))
    }
}

impl OpenLoad {
    /// Reads what is still wanted of a piece, if that can be read.
    fn read<D: Disk>(&mut self, number: u64, piece: usize, log: &mut Log<'_, D>) {
        let (op, around) = &self.pieces[piece];
        let Some(part) = around.wanted() else { return };
        let id = key(Read::Entries, (number << PIECE_BITS) | piece as u64);
        match log.read(id, op.segment, part, AlignedBuf::zeroed) {
            Ok(()) => self.missing += 1,
            Err(error) => {
                self.failed.get_or_insert(error);
            }
        }
    }

    fn finish<D: Disk>(self, log: &Log<'_, D>) -> Loaded {
        let (ops, buffers): (Vec<_>, Vec<_>) =
            self.pieces.into_iter().map(|(op, around)| (op, around.into_content())).unzip();
        let entries = log.wal.decode_entries(&ops, &buffers);
        let why = |error| self.failed.unwrap_or_else(|| format!("{error}"));
        Loaded { group: self.group, first: self.first, entries: entries.map_err(why) }
    }
}
