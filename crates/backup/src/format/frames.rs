//! Objects: files of frames, each compressed and with a checksum of its own.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use coracle_setup::fatal::Fatal;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::Target;
use crate::format::damaged;

/// The folder of objects.
pub(crate) const DATA: &str = "data";

/// Stored length u32, content length u32, SHA-256.
const HEADER_BYTES: usize = 40;
/// A frame ends with the item that brings it to this size.
pub(crate) const FRAME_BYTES: usize = 256 << 10;
/// More than that and the largest key and element.
const FRAME_BYTES_MAX: usize = 32 << 20;
/// An object ends with the frame that brings it to this size, so it needs no multipart upload.
const OBJECT_BYTES: usize = 16 << 20;

/// Objects are read in aligned chunks, of which the newest are kept. The layers of one backup lie
/// one behind the other, so each chunk is read about once, however small they are.
const CHUNK_BYTES: u64 = 1 << 20;
const CHUNKS_KEPT: usize = 40;

/// The sizes of objects, by their names in [`DATA`].
pub(crate) type Objects = BTreeMap<String, u64>;

/// Consecutive frames: the object, the offset and the length.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Extent(pub(crate) String, pub(crate) u64, pub(crate) u64);

/// The sum binds a frame to its place, so that objects cannot be exchanged unnoticed.
fn checksum(object: &str, offset: u64, lengths: &[u8], stored: &[u8]) -> [u8; 32] {
    let sum = Sha256::new().chain_update(object).chain_update(offset.to_le_bytes());
    sum.chain_update(lengths).chain_update(stored).finalize().into()
}

/// Appends frames to a series of objects.
pub(crate) struct FrameWriter<'a> {
    target: &'a Target,
    /// The names of its objects begin so.
    prefix: String,
    open: Vec<u8>,
    /// What it has stored.
    pub(crate) stored: Objects,
}

impl<'a> FrameWriter<'a> {
    pub(crate) const fn new(target: &'a Target, prefix: String) -> Self {
        Self { target, prefix, open: Vec::new(), stored: Objects::new() }
    }

    /// Appends a frame with `content`, which it clears, and adds it to `extents`.
    pub(crate) fn append(
        &mut self,
        content: &mut Vec<u8>,
        extents: &mut Vec<Extent>,
    ) -> Result<(), Fatal> {
        if content.is_empty() {
            return Ok(());
        }
        assert!(content.len() <= FRAME_BYTES_MAX, "a frame of {} bytes", content.len());
        let compressed = lz4_flex::block::compress(content);
        let stored = if compressed.len() < content.len() { &compressed } else { &*content };
        let (name, offset) = (self.name(), self.open.len() as u64);
        let lengths = [stored.len() as u32, content.len() as u32].map(u32::to_le_bytes);
        self.open.extend(lengths.as_flattened());
        self.open.extend(checksum(&name, offset, lengths.as_flattened(), stored));
        self.open.extend_from_slice(stored);
        content.clear();
        let len = self.open.len() as u64 - offset;
        match extents.last_mut().filter(|last| last.0 == name && last.1 + last.2 == offset) {
            Some(last) => last.2 += len,
            None => extents.push(Extent(name, offset, len)),
        }
        if self.open.len() >= OBJECT_BYTES { self.flush() } else { Ok(()) }
    }

    /// As [`Self::append`], for any length.
    pub(crate) fn append_all(&mut self, content: &[u8]) -> Result<Vec<Extent>, Fatal> {
        let mut extents = Vec::new();
        for chunk in content.chunks(FRAME_BYTES) {
            self.append(&mut chunk.to_vec(), &mut extents)?;
        }
        Ok(extents)
    }

    /// Stores the open object.
    pub(crate) fn flush(&mut self) -> Result<(), Fatal> {
        if !self.open.is_empty() {
            let name = self.name();
            self.target.put(&format!("{DATA}/{name}"), &self.open)?;
            self.stored.insert(name, self.open.len() as u64);
            self.open.clear();
        }
        Ok(())
    }

    fn name(&self) -> String {
        format!("{}{}", self.prefix, self.stored.len())
    }
}

/// Reads and checks frames.
pub(crate) struct FrameReader<'a> {
    target: &'a Target,
    /// The objects that it may read.
    pub(crate) objects: Objects,
    /// By object and offset, the newest last.
    chunks: VecDeque<(String, u64, Vec<u8>)>,
}

impl<'a> FrameReader<'a> {
    pub(crate) const fn new(target: &'a Target, objects: Objects) -> Self {
        Self { target, objects, chunks: VecDeque::new() }
    }

    /// Gives `take` the content of each frame, and the bytes that it takes in its object. `take`
    /// returns `None` for content that makes no sense.
    pub(crate) fn read(
        &mut self,
        extents: &[Extent],
        mut take: impl FnMut(&[u8], u64) -> Result<Option<()>, Fatal>,
    ) -> Result<(), Fatal> {
        for Extent(object, start, len) in extents {
            let (mut offset, end) = (*start, start.saturating_add(*len));
            while offset < end {
                let (content, len) = self.frame(object, offset, end)?;
                let malformed = || self.damaged(object, offset, "has malformed content");
                take(&content, len)?.ok_or_else(malformed)?;
                offset += len;
            }
        }
        Ok(())
    }

    /// The content of all frames as one.
    pub(crate) fn read_all(&mut self, extents: &[Extent]) -> Result<Vec<u8>, Fatal> {
        let mut all = Vec::new();
        self.read(extents, |content, _| {
            all.extend_from_slice(content);
            Ok(Some(()))
        })?;
        Ok(all)
    }

    /// The error for frames that are whole, and do not fit what refers to them.
    pub(crate) fn misfit(&self, extents: &[Extent], cause: &str) -> Fatal {
        let (object, offset) = extents.first().map_or(("", 0), |it| (it.0.as_str(), it.1));
        self.damaged(object, offset, cause)
    }

    fn frame(&mut self, object: &str, offset: u64, end: u64) -> Result<(Vec<u8>, u64), Fatal> {
        let header = self.bytes(object, offset, HEADER_BYTES)?;
        let (lengths, sum) = header.split_at(8);
        let length = |n: usize| u32::from_le_bytes(lengths.as_chunks().0[n]) as usize;
        let (stored_len, len) = (length(0), length(1));
        let whole = (HEADER_BYTES + stored_len) as u64;
        if stored_len > len || len > FRAME_BYTES_MAX || whole > end - offset {
            return Err(self.damaged(object, offset, "has an impossible length"));
        }
        let stored = self.bytes(object, offset + HEADER_BYTES as u64, stored_len)?;
        if checksum(object, offset, lengths, &stored) != sum {
            return Err(self.damaged(object, offset, "fails its checksum"));
        }
        if stored_len == len {
            return Ok((stored, whole));
        }
        let mut content = vec![0; len];
        match lz4_flex::block::decompress_into(&stored, &mut content) {
            Ok(written) if written == len => Ok((content, whole)),
            _ => Err(self.damaged(object, offset, "cannot be decompressed")),
        }
    }

    fn bytes(&mut self, object: &str, offset: u64, len: usize) -> Result<Vec<u8>, Fatal> {
        let size = self.objects.get(object).copied().unwrap_or(0);
        if offset.checked_add(len as u64).is_none_or(|end| end > size) {
            return Err(self.damaged(object, offset, "lies beyond the end of its object"));
        }
        let mut bytes = Vec::new();
        while bytes.len() < len {
            let next = offset + bytes.len() as u64;
            let start = next - next % CHUNK_BYTES;
            let kept = self.chunks.iter().rposition(|it| it.1 == start && it.0 == object);
            let chunk = match kept.and_then(|kept| self.chunks.remove(kept)) {
                Some(chunk) => chunk,
                None => {
                    let (name, len) = (format!("{DATA}/{object}"), CHUNK_BYTES.min(size - start));
                    (object.to_owned(), start, self.target.get_range(&name, start, len as usize)?)
                }
            };
            let rest = &chunk.2[(next - start) as usize..];
            let is_used_up = rest.len() <= len - bytes.len();
            bytes.extend_from_slice(&rest[..rest.len().min(len - bytes.len())]);
            // What was read to its end is the first to go.
            if is_used_up {
                self.chunks.push_front(chunk);
            } else {
                self.chunks.push_back(chunk);
            }
            if self.chunks.len() > CHUNKS_KEPT {
                self.chunks.pop_front();
            }
        }
        Ok(bytes)
    }

    fn damaged(&self, object: &str, offset: u64, cause: &str) -> Fatal {
        let cause = format!("the frame at offset {offset} {cause}");
        damaged(self.target, &format!("{DATA}/{object}"), cause)
    }
}

/// The objects that these extents lie in.
pub(crate) fn objects_of<'a>(extents: impl Iterator<Item = &'a Extent>) -> BTreeSet<&'a str> {
    extents.map(|extent| extent.0.as_str()).collect()
}
