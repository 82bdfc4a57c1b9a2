//! The tail of a frame that is arriving: its payloads, each verified by its checksum.

use coracle_raft::Payload;

use super::FrameError;
use super::wire::{ArchivedBlobV1, BlobV1};

/// Buffers larger than this are not reused.
pub(super) const KEPT_BYTES_MAX: usize = 64 * 1024;

/// Cuts received bytes into the payloads that a header has declared.
#[derive(Debug, Default)]
pub(super) struct Tail {
    declared: Vec<BlobV1>,
    /// Those that are complete.
    pub(super) payloads: Vec<Payload>,
    /// The bytes received so far of the next one, and their checksum.
    pub(super) open: Vec<u8>,
    open_checksum: u32,
}

impl Tail {
    /// Begins a tail of `tail_bytes`, which the payloads must fill.
    #[inline]
    pub(super) fn begin(
        &mut self,
        blobs: &[ArchivedBlobV1],
        tail_bytes: usize,
    ) -> Result<(), FrameError> {
        self.declared.clear();
        let mut total = 0;
        for blob in blobs.iter().map(BlobV1::from) {
            total += u64::from(blob.len_bytes);
            self.declared.push(blob);
        }
        if total != tail_bytes as u64 {
            let why = "lengths of the payloads are not the length of the tail";
            return Err(FrameError::BadHeader(why));
        }
        Ok(())
    }

    /// Takes what belongs to the tail from the front of `input`. Returns whether it is complete.
    #[inline]
    pub(super) fn fill(&mut self, input: &mut &[u8]) -> Result<bool, FrameError> {
        while let Some(&blob) = self.declared.get(self.payloads.len()) {
            let missing = (blob.len_bytes as usize).saturating_sub(self.open.len());
            let piece = take(input, missing);
            let checksum = coracle_crc::crc32c_append(self.open_checksum, piece);
            if piece.len() < missing {
                self.open.extend_from_slice(piece);
                self.open_checksum = checksum;
                return Ok(false);
            }
            expect_checksum("payload", checksum, blob.checksum)?;
            let payload = if self.open.is_empty() {
                Payload::new(piece, checksum)
            } else {
                self.close(piece, checksum)
            };
            self.payloads.push(payload);
        }
        Ok(true)
    }

    /// Completes a payload that has come in several pieces.
    fn close(&mut self, last: &[u8], checksum: u32) -> Payload {
        self.open.extend_from_slice(last);
        let payload = Payload::new(self.open.as_slice(), checksum);
        self.open.clear();
        self.open_checksum = 0;
        if self.open.capacity() > KEPT_BYTES_MAX {
            self.open = Vec::new();
        }
        payload
    }
}

/// Splits off at most `len` bytes from the front.
#[inline]
pub(super) fn take<'a>(input: &mut &'a [u8], len: usize) -> &'a [u8] {
    let (piece, rest) = input.split_at_checked(len).unwrap_or((input, &[]));
    *input = rest;
    piece
}

#[inline]
pub(super) const fn expect_checksum(
    what: &'static str,
    got: u32,
    expected: u32,
) -> Result<(), FrameError> {
    if got == expected { Ok(()) } else { Err(FrameError::BadChecksum { what, got, expected }) }
}
