//! The fixed-size frame header, encoded without rkyv.

use coracle_engine::CoreId;

use super::{FRAME_BYTES_MAX, FrameError, HEADER_BYTES_MAX, VERSION};

/// The frame magic. No text begins with it, so a client on the wrong port is detected at its first
/// byte.
pub(crate) const MAGIC: [u8; 4] = [0xc7, b'C', b'R', b'C'];

/// Bytes of the fixed header.
pub(crate) const FIXED_BYTES: usize = 32;
/// Bytes of the fixed header that the checksum covers; the checksum follows.
const COVERED_BYTES: usize = 28;
/// Bytes of the fixed header in use; zeros follow up to `COVERED_BYTES`.
const USED_BYTES: usize = 26;
/// The rkyv header is padded to a multiple of this.
const HEADER_ALIGN: usize = 16;

const _: () = assert!(FIXED_BYTES.is_multiple_of(HEADER_ALIGN), "the rkyv header starts aligned");
const _: () = assert!(USED_BYTES + 2 == COVERED_BYTES, "the zeros are read as one field");
const _: () = assert!(COVERED_BYTES + 4 == FIXED_BYTES, "the checksum is the last field");
const _: () = assert!(FRAME_BYTES_MAX <= u32::MAX as usize, "lengths have 32 bits");

/// The type of a frame, with its code in the fixed header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Hello = 1,
    Refusal = 2,
    Messages = 3,
    Challenge = 4,
    Proof = 5,
    Greeting = 6,
    Layout = 7,
    Admission = 8,
    Provenance = 9,
    Handover = 10,
    Evidence = 11,
    Timeline = 12,
}

impl Kind {
    const fn from_code(code: u16) -> Option<Self> {
        match code {
            1 => Some(Self::Hello),
            2 => Some(Self::Refusal),
            3 => Some(Self::Messages),
            4 => Some(Self::Challenge),
            5 => Some(Self::Proof),
            6 => Some(Self::Greeting),
            7 => Some(Self::Layout),
            8 => Some(Self::Admission),
            9 => Some(Self::Provenance),
            10 => Some(Self::Handover),
            11 => Some(Self::Evidence),
            12 => Some(Self::Timeline),
            _ => None,
        }
    }
}

/// The fields of a fixed header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Fixed {
    pub(crate) kind: Kind,
    pub(crate) header_bytes: usize,
    pub(crate) tail_bytes: usize,
    /// How far the log of the sender is durable; 0 if it does not say.
    pub(crate) lsn: u64,
    /// The receiver's sibling that the messages are for.
    pub(crate) sibling: Option<CoreId>,
    /// The sender's checksum over this header and the rkyv header.
    pub(crate) checksum: u32,
    /// CRC32C of the bytes covered in this header alone.
    pub(crate) own_checksum: u32,
}

impl Fixed {
    /// Length of the rkyv header with its padding.
    pub(crate) const fn padded_bytes(&self) -> usize {
        padded(self.header_bytes)
    }
}

/// `len` rounded up to where a tail may begin.
pub(crate) const fn padded(len: usize) -> usize {
    len.next_multiple_of(HEADER_ALIGN)
}

/// Appends the fixed header, the rkyv header and its padding.
pub(crate) fn push_headers(kind: Kind, header: &[u8], tail_bytes: usize, out: &mut Vec<u8>) {
    push_headers_at((0, None), kind, tail_bytes, out, |out| out.extend_from_slice(header));
}

/// The same, for a sender whose log is durable up to `lsn`, and perhaps for a sibling.
/// `push_header` appends the rkyv header.
#[inline]
pub(crate) fn push_headers_at(
    (lsn, sibling): (u64, Option<CoreId>),
    kind: Kind,
    tail_bytes: usize,
    out: &mut Vec<u8>,
    push_header: impl FnOnce(&mut Vec<u8>),
) {
    let start = out.len();
    out.extend_from_slice(&[0; FIXED_BYTES]);
    push_header(out);
    let header_bytes = out.len() - start - FIXED_BYTES;
    let frame_bytes = FIXED_BYTES + padded(header_bytes) + tail_bytes;
    assert!(header_bytes <= HEADER_BYTES_MAX, "rkyv header of {header_bytes} bytes");
    assert!(frame_bytes <= FRAME_BYTES_MAX, "frame of {frame_bytes} bytes");
    // A fixed length needs no call of `memset`.
    out.extend_from_slice(&[0; HEADER_ALIGN]);
    out.truncate(start + FIXED_BYTES + padded(header_bytes));
    let version_and_kind = u32::from(VERSION) | (kind as u32) << 16;
    let (magic, low, high) = (u32::from_le_bytes(MAGIC), lsn as u32, (lsn >> 32) as u32);
    let to = sibling.map_or(0, |core| u32::from(core.0) + 1);
    let words = [magic, version_and_kind, header_bytes as u32, tail_bytes as u32, low, high, to];
    let words: [[u8; 4]; COVERED_BYTES / 4] = words.map(u32::to_le_bytes);
    let covered = words.as_flattened();
    let headers = out.get_mut(start..).unwrap_or_default();
    if let Some((fixed, header)) = headers.split_first_chunk_mut::<FIXED_BYTES>() {
        let checksum = coracle_crc::crc32c_append(coracle_crc::crc32c(covered), header);
        let (front, back) = fixed.split_at_mut(COVERED_BYTES);
        front.copy_from_slice(covered);
        back.copy_from_slice(&checksum.to_le_bytes());
    }
}

/// Checks the magic in a possibly incomplete header, to detect another protocol at its first byte.
pub(crate) fn check_magic(start: &[u8]) -> Result<(), FrameError> {
    for (offset, (&got, &expected)) in start.iter().zip(&MAGIC).enumerate() {
        if got != expected {
            return Err(FrameError::BadMagic { offset, got, expected });
        }
    }
    Ok(())
}

/// Reads a fixed header and checks its lengths against the limits.
#[inline]
pub(crate) fn read_fixed(bytes: &[u8; FIXED_BYTES]) -> Result<Fixed, FrameError> {
    if !bytes.starts_with(&MAGIC) {
        check_magic(bytes)?;
    }
    let (covered, checksum) = bytes.split_at(COVERED_BYTES);
    let version = u16_at(covered, 4);
    if version != VERSION {
        return Err(FrameError::UnknownVersion { version, known: VERSION });
    }
    if u16_at(covered, USED_BYTES) != 0 {
        return Err(FrameError::BadHeader("reserved bytes are not zero"));
    }
    let Some(kind) = Kind::from_code(u16_at(covered, 6)) else {
        return Err(FrameError::BadHeader("unknown kind of frame"));
    };
    let fixed = Fixed {
        kind,
        header_bytes: u32_at(covered, 8) as usize,
        tail_bytes: u32_at(covered, 12) as usize,
        lsn: u64::from(u32_at(covered, 16)) | u64::from(u32_at(covered, 20)) << 32,
        sibling: u16_at(covered, 24).checked_sub(1).map(CoreId),
        checksum: u32_at(checksum, 0),
        own_checksum: coracle_crc::crc32c(covered),
    };
    check_len("frame header", fixed.header_bytes, HEADER_BYTES_MAX)?;
    let frame_bytes = FIXED_BYTES + fixed.padded_bytes() + fixed.tail_bytes;
    check_len("frame", frame_bytes, FRAME_BYTES_MAX)?;
    Ok(fixed)
}

/// Refuses a length above its limit.
pub(crate) const fn check_len(
    what: &'static str,
    bytes: usize,
    limit: usize,
) -> Result<(), FrameError> {
    if bytes <= limit {
        return Ok(());
    }
    Err(FrameError::TooLarge { what, bytes: bytes as u64, limit_bytes: limit as u64 })
}

/// The field at `at`; the callers' offsets are constants inside the header.
fn u16_at(bytes: &[u8], at: usize) -> u16 {
    bytes.get(at..).and_then(|b| b.first_chunk()).map_or(0, |b| u16::from_le_bytes(*b))
}

/// See [`u16_at`].
fn u32_at(bytes: &[u8], at: usize) -> u32 {
    bytes.get(at..).and_then(|b| b.first_chunk()).map_or(0, |b| u32::from_le_bytes(*b))
}
