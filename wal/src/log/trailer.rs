//! The trailer: a few bytes of the caller, which batches repeat in their padding. So they become
//! durable without a write or a byte of log of their own, and older versions ignore them.

use super::Wal;
use crate::Disk;

/// The longest trailer. It fits into a batch without records.
pub const TRAILER_BYTES_MAX: usize = 2048;
/// Length and checksum.
const HEADER_BYTES: usize = 8;

/// The trailer of an open log.
#[derive(Debug, Default)]
pub(super) struct Trailer {
    pub(super) bytes: Vec<u8>,
    /// No batch has these bytes yet.
    is_new: bool,
    /// They are worth a write of their own.
    pub(super) is_due: bool,
}

impl<D: Disk> Wal<D> {
    /// The trailer: after recovery the newest one in the log proper, or nothing.
    pub fn trailer(&self) -> &[u8] {
        &self.trailer.bytes
    }

    /// Sets the bytes that each later write carries if its padding has room. This causes no write.
    /// After a crash [`Wal::trailer`] may return older ones, or those of a write that was cut off.
    ///
    /// # Panics
    /// If there are more than [`TRAILER_BYTES_MAX`].
    pub fn set_trailer(&mut self, bytes: &[u8]) {
        assert!(bytes.len() <= TRAILER_BYTES_MAX, "a trailer of {} bytes", bytes.len());
        if self.trailer.bytes != bytes {
            bytes.clone_into(&mut self.trailer.bytes);
            self.trailer.is_new = true;
        }
    }

    /// Lets [`Wal::idle_watermark`] write the trailer, unless another write carries it before.
    pub const fn flush_trailer(&mut self) {
        self.trailer.is_due = self.trailer.is_new;
    }

    pub(crate) fn restore_trailer(&mut self, bytes: Vec<u8>) {
        self.trailer.bytes = bytes;
    }
}

impl Trailer {
    /// Puts the trailer into the zeroed padding of a batch, whose checksums start from `seed`.
    /// Returns the number of bytes written.
    pub(super) fn put(&mut self, padding: &mut [u8], seed: u32) -> usize {
        let Some(room) = padding.get_mut(..HEADER_BYTES + self.bytes.len()) else { return 0 };
        (self.is_new, self.is_due) = (false, false);
        if self.bytes.is_empty() {
            return 0;
        }
        let checksum = coracle_crc::crc32c_append(seed, &self.bytes);
        room[..4].copy_from_slice(&(self.bytes.len() as u32).to_le_bytes());
        room[4..8].copy_from_slice(&checksum.to_le_bytes());
        room[HEADER_BYTES..].copy_from_slice(&self.bytes);
        room.len()
    }
}

/// The trailer in the padding of a batch, if that has an intact one.
pub(crate) fn trailer_in(padding: &[u8], seed: u32) -> Option<&[u8]> {
    let (len, rest) = padding.split_first_chunk()?;
    let (checksum, rest) = rest.split_first_chunk()?;
    let bytes = rest.get(..u32::from_le_bytes(*len) as usize)?;
    let is_intact = (1..=TRAILER_BYTES_MAX).contains(&bytes.len())
        && coracle_crc::crc32c_append(seed, bytes) == u32::from_le_bytes(*checksum);
    is_intact.then_some(bytes)
}
