//! Helpers for the engine's binary formats, which are little-endian.

use coracle_raft::Payload;

/// A copy of `bytes` with their checksum.
pub(crate) fn checksummed(bytes: &[u8]) -> Payload {
    Payload::new(bytes, coracle_crc::crc32c(bytes))
}
