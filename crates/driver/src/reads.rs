//! Read requests for the host, and the context for issuing them.

use std::collections::VecDeque;

use coracle_wal::{AlignedBuf, Disk, SegmentId, Wal};

use crate::event::Event;

/// A read for the host: `len` bytes at `offset` of the segment's file into the start of `buffer`;
/// both are multiples of 4 KiB.
#[derive(Debug)]
pub struct BlockRead {
    /// Identifies this read.
    pub id: u64,
    /// The segment, whose file is [`Driver::file`](crate::Driver::file).
    pub segment: SegmentId,
    /// Offset in the file.
    pub offset: u64,
    /// At least `len` bytes, with arbitrary content.
    pub buffer: AlignedBuf,
    /// Number of bytes to read.
    pub len: usize,
}

/// The context for issuing reads: the log, the host's read queue, and the event list.
pub(crate) struct Log<'a, D: Disk> {
    pub(crate) wal: &'a Wal<D>,
    pub(crate) reads: &'a mut VecDeque<BlockRead>,
    pub(crate) events: &'a mut Vec<Event>,
}

impl<D: Disk> Log<'_, D> {
    /// Queues a read for the host. Fails if the segment's file is gone.
    pub(crate) fn read(
        &mut self,
        id: u64,
        segment: SegmentId,
        (offset, len): (u64, usize),
        buffer: impl FnOnce(usize) -> AlignedBuf,
    ) -> Result<(), String> {
        if self.wal.file(segment).is_none() {
            return Err(format!("{segment} is gone"));
        }
        self.reads.push_back(BlockRead { id, segment, offset, buffer: buffer(len), len });
        Ok(())
    }
}
