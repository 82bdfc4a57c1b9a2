//! Reads segments for recovery in chunks, so that its memory does not depend on their length. A
//! second thread reads the next chunk.

use std::collections::BTreeSet;
use std::mem;
use std::ops::Range;
use std::thread::JoinHandle;

use coracle_ring::AlignedBuf;

use super::survey::{SegmentFile, Span, SpanKind, Survey};
use crate::format::{BLOCK_BYTES, Lsn};
use crate::read::records::{Frame, Piece, pieces};
use crate::{Disk, RecoverError};

/// Bytes of one read. Disks are slower with smaller reads.
const CHUNK_BYTES_MAX: usize = 4 << 20;

/// The index of a segment, and the offset of a chunk in it.
type ChunkId = (usize, usize);

impl SegmentFile {
    /// The bytes of the file that belong to the log.
    pub(super) fn readable_bytes(&self) -> usize {
        self.file_bytes.min(self.segment_bytes) as usize
    }

    /// Short segments have several chunks too, so that all tests cross their borders.
    fn chunk_bytes(&self) -> usize {
        (self.readable_bytes() / 4).clamp(1, CHUNK_BYTES_MAX).next_multiple_of(BLOCK_BYTES)
    }
}

/// A part of a segment, with zeros in place of blocks that cannot be read.
struct Chunk {
    buffer: AlignedBuf,
    /// Offsets in the segment of the blocks that cannot be read.
    unreadable: Vec<u64>,
}

impl Chunk {
    /// Reads the chunk at `start` into `buffer`, or into a new one if that is too short.
    fn read<D: Disk>(
        disk: &D,
        segment: &SegmentFile,
        start: usize,
        mut buffer: AlignedBuf,
    ) -> std::io::Result<Self> {
        let file = disk.open_for_bulk(&segment.name)?;
        if buffer.len() < segment.chunk_bytes() {
            buffer = AlignedBuf::zeroed(segment.chunk_bytes());
        }
        let len = segment.chunk_bytes().min(segment.readable_bytes() - start);
        let (bytes, mut unreadable) =
            (&mut buffer[..len.next_multiple_of(BLOCK_BYTES)], Vec::new());
        if let Ok(read) = disk.read_at(&file, start as u64, bytes) {
            bytes[read..].fill(0);
            return Ok(Self { buffer, unreadable });
        }
        for (number, block) in bytes.chunks_mut(BLOCK_BYTES).enumerate() {
            let offset = (start + number * BLOCK_BYTES) as u64;
            match disk.read_at(&file, offset, block) {
                Ok(read) => block[read..].fill(0),
                Err(_) => {
                    block.fill(0);
                    unreadable.push(offset);
                }
            }
        }
        Ok(Self { buffer, unreadable })
    }
}

/// Reads ranges of segments, fastest in ascending order.
pub(super) struct Reader<'a, D: Disk> {
    pub(super) disk: &'a D,
    buffer: AlignedBuf,
    /// The chunk in `buffer`.
    loaded: Option<ChunkId>,
    /// The chunk that is being read ahead, and the thread that reads it.
    ahead: Option<(ChunkId, JoinHandle<std::io::Result<Chunk>>)>,
    /// Buffer for the next chunk that is read ahead.
    spare: AlignedBuf,
    /// A copy of the last range that lay in several chunks.
    joined: Vec<u8>,
    unreadable: BTreeSet<(usize, u64)>,
    /// Chunks whose unreadable blocks are known.
    known: BTreeSet<ChunkId>,
    bytes_read: u64,
    /// Number of headers that may still be cached.
    pub(super) headers_left: usize,
    /// The newest trailer that a scan has met, and the start of its batch.
    pub(super) trailer: (Lsn, Vec<u8>),
}

impl<'a, D: Disk> Reader<'a, D> {
    pub(super) const fn new(disk: &'a D, headers_max: usize) -> Self {
        Self {
            disk,
            buffer: AlignedBuf::empty(),
            loaded: None,
            ahead: None,
            spare: AlignedBuf::empty(),
            joined: Vec::new(),
            unreadable: BTreeSet::new(),
            known: BTreeSet::new(),
            bytes_read: 0,
            headers_left: headers_max,
            trailer: (Lsn::ZERO, Vec::new()),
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
        for start in (0..segments[at].readable_bytes()).step_by(segments[at].chunk_bytes()) {
            if !self.known.contains(&(at, start)) {
                self.load(segments, (at, start))?;
            }
        }
        Ok(())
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

    /// `len` bytes of a segment, or fewer at its end. Blocks that cannot be read are zeros, which
    /// are never valid.
    pub(super) fn bytes(
        &mut self,
        segments: &[SegmentFile],
        at: usize,
        offset: u64,
        len: usize,
    ) -> Result<&[u8], RecoverError> {
        let (from, chunk_bytes) = (offset as usize, segments[at].chunk_bytes());
        let (first, end) =
            (from - from % chunk_bytes, segments[at].readable_bytes().min(from + len));
        if from >= end {
            return Ok(&[]);
        }
        if end <= first + chunk_bytes {
            self.load(segments, (at, first))?;
            return Ok(&self.buffer[from - first..end - first]);
        }
        self.joined.clear();
        self.joined.reserve(end - from);
        for start in (first..end).step_by(chunk_bytes) {
            self.load(segments, (at, start))?;
            let part = from.saturating_sub(start)..chunk_bytes.min(end - start);
            self.joined.extend_from_slice(&self.buffer[part]);
        }
        Ok(&self.joined)
    }

    fn load(&mut self, segments: &[SegmentFile], id: ChunkId) -> Result<(), RecoverError> {
        if self.loaded == Some(id) {
            return Ok(());
        }
        let ((at, start), segment) = (id, &segments[id.0]);
        let is_next = self.loaded.take().and_then(|last| next_chunk(segments, last)) == Some(id);
        let old = mem::replace(&mut self.buffer, AlignedBuf::empty());
        let ahead = self.ahead.take().map(|(ahead, reading)| {
            (ahead, reading.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
        });
        let read = match ahead {
            Some((ahead, read)) if ahead == id => {
                self.spare = old;
                read
            }
            Some((_, Ok(unwanted))) => {
                self.spare = unwanted.buffer;
                Chunk::read(self.disk, segment, start, old)
            }
            _ => Chunk::read(self.disk, segment, start, old),
        };
        let chunk = read.map_err(|source| self.error("open", &segment.name, source))?;
        self.unreadable.extend(chunk.unreadable.iter().map(|&offset| (at, offset)));
        self.known.insert(id);
        self.bytes_read += segment.chunk_bytes().min(segment.readable_bytes() - start) as u64;
        (self.buffer, self.loaded) = (chunk.buffer, Some(id));
        if let Some(next) = next_chunk(segments, id).filter(|_| is_next && self.disk.reads_ahead())
        {
            self.read_ahead(&segments[next.0], next);
        }
        Ok(())
    }

    /// Starts to read a chunk while recovery checks the one before it.
    fn read_ahead(&mut self, segment: &SegmentFile, id: ChunkId) {
        let (disk, segment) = (self.disk.clone(), segment.clone());
        let buffer = mem::replace(&mut self.spare, AlignedBuf::empty());
        let read = move || Chunk::read(&disk, &segment, id.1, buffer);
        // If no thread can be started, `load` reads the chunk later.
        let thread = std::thread::Builder::new().name("read-ahead".to_owned());
        self.ahead = thread.spawn(read).ok().map(|reading| (id, reading));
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
        if span.offset as usize > segment.readable_bytes() {
            // The file ends before this batch.
            each(Piece::Lost(0..len));
            return Ok(());
        }
        let bytes = self.bytes(&survey.segments, span.segment, span.offset, len)?;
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

fn next_chunk(segments: &[SegmentFile], (at, start): ChunkId) -> Option<ChunkId> {
    let exists =
        |&(at, start): &ChunkId| segments.get(at).is_some_and(|it| start < it.readable_bytes());
    [(at, start + segments[at].chunk_bytes()), (at + 1, 0)].into_iter().find(exists)
}
