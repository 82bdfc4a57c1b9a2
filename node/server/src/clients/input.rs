//! The input buffer of a connection: bytes that were received and not consumed yet.

/// Buffers larger than this are given back to the allocator once they are empty.
pub(super) const BUFFER_KEEP: usize = 256 << 10;

/// A buffer that is filled at its end and emptied from its start.
#[derive(Debug, Default)]
pub(super) struct InputBuffer {
    bytes: Vec<u8>,
    /// How many of them are consumed. They are removed when they are half of all, so that each byte
    /// is moved about once, however small the pieces are.
    consumed: usize,
}

impl InputBuffer {
    /// The unconsumed bytes.
    pub(super) fn rest(&self) -> &[u8] {
        &self.bytes[self.consumed..]
    }

    /// Number of unconsumed bytes.
    pub(super) const fn len(&self) -> usize {
        self.bytes.len() - self.consumed
    }

    /// Bytes in memory, with those that are consumed and not removed yet.
    pub(super) const fn memory_bytes(&self) -> usize {
        self.bytes.len()
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub(super) fn extend(&mut self, data: &[u8]) {
        self.bytes.extend_from_slice(data);
    }

    /// Removes the first `count` bytes.
    pub(super) fn consume(&mut self, count: usize) {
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
    pub(super) fn shrink(&mut self) {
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
}
