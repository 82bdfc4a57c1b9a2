//! The input buffer of a connection: bytes that were received and not consumed yet.

use std::collections::VecDeque;

/// Buffers larger than this are given back to the allocator once they are empty.
pub(crate) const BUFFER_KEEP: usize = 256 << 10;
/// Bytes of a segment. A turn takes the commands of one.
const SEGMENT_BYTES: usize = 256 << 10;

/// A buffer that is filled at its end and emptied from its start.
#[derive(Debug, Default)]
pub(crate) struct InputBuffer {
    bytes: Vec<u8>,
    /// How many of them are consumed. They are removed when they are half of all, so that each byte
    /// is moved about once, however small the pieces are.
    consumed: usize,
    /// What follows them, and its bytes. To move all of that would block the core for too long.
    segments: VecDeque<Vec<u8>>,
    segment_bytes: usize,
}

impl InputBuffer {
    /// The unconsumed bytes, without those in segments.
    pub(crate) fn rest(&self) -> &[u8] {
        &self.bytes[self.consumed..]
    }

    /// Number of unconsumed bytes.
    pub(crate) const fn len(&self) -> usize {
        self.bytes.len() - self.consumed + self.segment_bytes
    }

    /// Bytes in memory, with those that are consumed and not removed yet.
    pub(crate) const fn memory_bytes(&self) -> usize {
        self.bytes.len() + self.segment_bytes
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Extends [`Self::rest`]. There must be no segments.
    pub(crate) fn extend(&mut self, data: &[u8]) {
        debug_assert!(self.segments.is_empty(), "a connection with segments is paused");
        self.bytes.extend_from_slice(data);
    }

    /// Adds bytes that are not needed yet.
    pub(crate) fn keep(&mut self, data: &[u8]) {
        if self.segments.is_empty() && self.bytes.len() < SEGMENT_BYTES {
            return self.extend(data);
        }
        self.segment_bytes += data.len();
        match self.segments.back_mut() {
            Some(last) if last.len() + data.len() <= SEGMENT_BYTES => last.extend_from_slice(data),
            _ => self.segments.push_back(data.to_vec()),
        }
    }

    /// Adds the next segment to [`Self::rest`]. Returns whether there was one.
    pub(crate) fn advance(&mut self) -> bool {
        let Some(segment) = self.segments.pop_front() else { return false };
        self.segment_bytes -= segment.len();
        self.bytes.extend_from_slice(&segment);
        true
    }

    /// Removes the first `count` bytes.
    #[inline]
    pub(crate) fn consume(&mut self, count: usize) {
        self.consumed += count;
        if self.consumed >= self.bytes.len() / 2 {
            self.bytes.drain(..self.consumed);
            self.consumed = 0;
        }
        // A large buffer must not be kept for half a command.
        if self.bytes.capacity() > BUFFER_KEEP.max(4 * self.bytes.len()) {
            self.bytes.shrink_to_fit();
        }
    }

    /// Releases the memory if nothing is left.
    pub(crate) fn shrink(&mut self) {
        if self.is_empty() {
            *self = Self::default();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_left_stays_in_order() {
        let (mut input, mut put, mut got) = (InputBuffer::default(), 0u8, 0u8);
        for round in 0..200usize {
            for _ in 0..round % 7 {
                input.extend(&[put]);
                put = put.wrapping_add(1);
            }
            let count = (round * 5 % 6).min(input.len());
            for &byte in &input.rest()[..count] {
                assert_eq!(byte, got);
                got = got.wrapping_add(1);
            }
            input.consume(count);
            assert_eq!(input.len(), usize::from(put.wrapping_sub(got)));
        }
        input.consume(input.len());
        assert!(input.is_empty() && input.rest().is_empty());
        input.extend(&vec![0; 4 * BUFFER_KEEP]);
        input.consume(4 * BUFFER_KEEP - 1);
        assert!(input.len() == 1 && input.bytes.capacity() <= BUFFER_KEEP);
    }

    #[test]
    fn what_is_kept_comes_segment_by_segment() {
        let sent: Vec<u8> = (0..=250).cycle().take(5 * SEGMENT_BYTES).collect();
        let (mut input, mut got) = (InputBuffer::default(), Vec::new());
        sent.chunks(10_000).for_each(|data| input.keep(data));
        while !input.is_empty() {
            assert!(
                input.rest().len() < 2 * SEGMENT_BYTES && got.len() + input.len() == sent.len()
            );
            got.extend_from_slice(input.rest());
            input.consume(input.rest().len());
            input.advance();
        }
        assert!(got == sent);
    }
}
