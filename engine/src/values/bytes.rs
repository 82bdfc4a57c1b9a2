//! Helpers for the engine's binary formats, which are little-endian.

use coracle_raft::Payload;

/// A copy of `bytes` with their checksum.
pub(crate) fn checksummed(bytes: &[u8]) -> Payload {
    Payload::new(bytes, coracle_crc::crc32c(bytes))
}

/// Takes `N` bytes from the front of untrusted `bytes`, if they have as many.
#[inline]
pub(crate) fn take<const N: usize>(bytes: &mut &[u8]) -> Option<[u8; N]> {
    bytes.split_off(..N)?.try_into().ok()
}

#[inline]
pub(crate) fn take_u32(bytes: &mut &[u8]) -> Option<u32> {
    take(bytes).map(u32::from_le_bytes)
}

#[inline]
pub(crate) fn take_u64(bytes: &mut &[u8]) -> Option<u64> {
    take(bytes).map(u64::from_le_bytes)
}
