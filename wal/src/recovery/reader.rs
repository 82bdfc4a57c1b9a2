//! Reads segments for recovery: one at a time, while a second thread reads the next one.

use std::collections::BTreeSet;
use std::ops::Range;
use std::thread::JoinHandle;

use coracle_ring::AlignedBuf;

use super::header_cache::HeaderCache;
use super::survey::{SegmentFile, Span, SpanKind, Survey};
use crate::format::BLOCK_BYTES;
use crate::read::records::{Frame, Piece, pieces};
use crate::{Disk, RecoverError};

/// Bytes of one read. Disks are slower with smaller reads.
const CHUNK_BYTES: usize = 4 << 20;

/// The bytes of one segment, with zeros in place of blocks that cannot be read.
struct SegmentBytes {
    buffer: AlignedBuf,
    len: usize,
    /// Offsets of the blocks that cannot be read.
    unreadable: Vec<u64>,
}

impl SegmentBytes {
    const fn new(buffer: AlignedBuf) -> Self {
        Self { buffer, len: 0, unreadable: Vec::new() }
    }

    fn get(&self) -> &[u8] {
        &self.buffer[..self.len]
    }

    /// Reads a segment into `buffer`, or into a new one if that is too short.
    fn read<D: Disk>(disk: &D, segment: &SegmentFile, buffer: AlignedBuf) -> std::io::Result<Self> {
        let file = disk.open_for_bulk(&segment.name)?;
        let mut bytes = Self::new(buffer);
        bytes.len = segment.file_bytes.min(segment.segment_bytes) as usize;
        if bytes.buffer.len() < bytes.len {
            bytes.buffer = AlignedBuf::zeroed(bytes.len);
        }
        bytes.fill(disk, &file);
        Ok(bytes)
    }

    fn fill<D: Disk>(&mut self, disk: &D, file: &D::File) {
        let bytes = &mut self.buffer[..self.len.next_multiple_of(BLOCK_BYTES)];
        for (number, chunk) in bytes.chunks_mut(CHUNK_BYTES).enumerate() {
            let start = number * CHUNK_BYTES;
            if let Ok(read) = disk.read_at(file, start as u64, chunk) {
                chunk[read..].fill(0);
                continue;
            }
            for (block_number, block) in chunk.chunks_mut(BLOCK_BYTES).enumerate() {
                let offset = (start + block_number * BLOCK_BYTES) as u64;
                match disk.read_at(file, offset, block) {
                    Ok(read) => block[read..].fill(0),
                    Err(_) => {
                        block.fill(0);
                        self.unreadable.push(offset);
                    }
                }
            }
        }
    }
}

/// Reads segments, one at a time.
pub(super) struct Reader<'a, D: Disk> {
    pub(super) disk: &'a D,
    bytes: SegmentBytes,
    /// Index of the segment in `bytes`.
    loaded: Option<usize>,
    /// The segment that is being read ahead, and the thread that reads it.
    ahead: Option<(usize, JoinHandle<std::io::Result<SegmentBytes>>)>,
    /// Buffer for the next segment that is read ahead.
    spare: AlignedBuf,
    unreadable: BTreeSet<(usize, u64)>,
    /// Segments whose unreadable blocks are known.
    known: BTreeSet<usize>,
    bytes_read: u64,
    /// Number of headers that may still be cached.
    headers_left: usize,
}

impl<'a, D: Disk> Reader<'a, D> {
    pub(super) fn new(disk: &'a D, headers_max: usize) -> Self {
        Self {
            disk,
            bytes: SegmentBytes::new(AlignedBuf::zeroed(0)),
            loaded: None,
            ahead: None,
            spare: AlignedBuf::zeroed(0),
            unreadable: BTreeSet::new(),
            known: BTreeSet::new(),
            bytes_read: 0,
            headers_left: headers_max,
        }
    }

    pub(super) fn unreadable_blocks(&self) -> u64 {
        self.unreadable.len() as u64
    }

    /// Reads a segment if it has not been read yet: after that, [`Self::is_unreadable`] knows it.
    pub(super) fn find_unreadable(
        &mut self,
        segments: &[SegmentFile],
        at: usize,
    ) -> Result<(), RecoverError> {
        if self.known.contains(&at) { Ok(()) } else { self.load(segments, at).map(|_| ()) }
    }

    /// Whether the disk refused to read some of these bytes of a segment.
    pub(super) fn is_unreadable(&self, at: usize, bytes: &Range<u64>) -> bool {
        let first = bytes.start - bytes.start % BLOCK_BYTES as u64;
        self.unreadable.range((at, first)..(at, bytes.end)).next().is_some()
    }

    /// Bytes of segments read so far. Bytes that were read twice count twice.
    pub(super) const fn bytes_read(&self) -> u64 {
        self.bytes_read
    }

    /// Returns the cached headers of a segment, or `None` if the limit is reached.
    pub(super) fn keep(&mut self, headers: HeaderCache) -> Option<HeaderCache> {
        self.headers_left = self.headers_left.checked_sub(headers.len())?;
        Some(headers)
    }

    /// The bytes of a segment. Blocks that cannot be read are zeros, which are never valid.
    pub(super) fn load(
        &mut self,
        segments: &[SegmentFile],
        at: usize,
    ) -> Result<&[u8], RecoverError> {
        if self.loaded != Some(at) {
            let segment = &segments[at];
            let is_next = at > 0 && self.loaded.take() == Some(at - 1);
            let old = std::mem::replace(&mut self.bytes.buffer, AlignedBuf::zeroed(0));
            let read = match self.ahead.take_if(|(ahead, _)| *ahead == at) {
                Some((_, reading)) => {
                    self.spare = old;
                    reading.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
                }
                None => SegmentBytes::read(self.disk, segment, old),
            };
            self.bytes = read.map_err(|source| self.error("open", &segment.name, source))?;
            let unreadable = self.bytes.unreadable.iter().map(|&offset| (at, offset));
            self.unreadable.extend(unreadable);
            self.known.insert(at);
            self.bytes_read += self.bytes.len as u64;
            self.loaded = Some(at);
            if is_next && let Some(next) = segments.get(at + 1) {
                self.read_ahead(at + 1, next);
            }
        }
        Ok(self.bytes.get())
    }

    /// Starts to read a segment while recovery checks the one before it.
    fn read_ahead(&mut self, at: usize, segment: &SegmentFile) {
        if !self.disk.reads_ahead() || self.ahead.is_some() {
            return;
        }
        let (disk, segment) = (self.disk.clone(), segment.clone());
        let buffer = std::mem::replace(&mut self.spare, AlignedBuf::zeroed(0));
        let read = move || SegmentBytes::read(&disk, &segment, buffer);
        // If no thread can be started, `load` reads the segment later.
        let thread = std::thread::Builder::new().name("read-ahead".to_owned());
        self.ahead = thread.spawn(read).ok().map(|reading| (at, reading));
    }

    /// A few bytes of a segment that was loaded before; `offset` is a multiple of a block.
    pub(super) fn peek(
        &mut self,
        segment: &SegmentFile,
        at: usize,
        offset: u64,
        len: usize,
    ) -> Result<Vec<u8>, RecoverError> {
        if self.loaded == Some(at) {
            let bytes = self.bytes.get();
            let from = (offset as usize).min(bytes.len());
            return Ok(bytes[from..bytes.len().min(from + len)].to_vec());
        }
        let file = self.disk.open_for_bulk(&segment.name);
        let file = file.map_err(|source| self.error("open", &segment.name, source))?;
        let mut block = AlignedBuf::zeroed(BLOCK_BYTES);
        let mut bytes = Vec::with_capacity(len);
        for part in (0..len).step_by(BLOCK_BYTES) {
            // `load` has counted the unreadable blocks.
            let read = self.disk.read_at(&file, offset + part as u64, &mut block).unwrap_or(0);
            block[read..].fill(0);
            bytes.extend_from_slice(&block[..(len - part).min(BLOCK_BYTES)]);
        }
        self.bytes_read += len as u64;
        Ok(bytes)
    }

    /// Calls `each` with the records of a span whose headers are valid, and with the bytes between
    /// them.
    pub(super) fn each_piece(
        &mut self,
        survey: &Survey,
        span: &Span,
        each: &mut dyn FnMut(Piece<'_>),
    ) -> Result<(), RecoverError> {
        let segment = &survey.segments[span.segment];
        let Some(header) = segment.header else { return Ok(()) };
        let (len, verified) = match span.kind {
            SpanKind::Whole(batch) => (batch.len as usize, true),
            SpanKind::Damaged(batch) => (batch.len as usize, false),
            SpanKind::Hole => ((span.end - span.offset) as usize, false),
            // The salt may be that of an earlier use of the file, whose records do not count.
            SpanKind::NoHeader => return Ok(()),
        };
        let bytes = self.load(&survey.segments, span.segment)?;
        let Some(bytes) = bytes.get(span.offset as usize..) else {
            // The file ends before this batch.
            each(Piece::Lost(0..len));
            return Ok(());
        };
        let frame = Frame { salt: header.salt, lsn: span.lsn, len, verified };
        pieces(bytes, &frame, each);
        Ok(())
    }

    pub(super) fn error(
        &self,
        action: &'static str,
        name: &str,
        source: std::io::Error,
    ) -> RecoverError {
        RecoverError::Io { file: self.disk.display(name), action, source }
    }
}
