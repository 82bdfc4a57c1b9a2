//! A pool of aligned read buffers.

use coracle_wal::AlignedBuf;

/// Size of the smallest pooled buffer.
const BUFFER_BYTES_MIN: usize = 4096;
/// Number of size classes, each twice the one before: up to 1 MiB.
const BUFFER_SIZES: usize = 9;
/// Maximum total size of the pooled buffers.
const BUFFERS_BYTES_MAX: usize = 8 << 20;

/// A pool of read buffers, which saves zeroing a new one for each read.
#[derive(Default)]
pub(crate) struct Buffers {
    free: [Vec<AlignedBuf>; BUFFER_SIZES],
    free_bytes: usize,
}

impl Buffers {
    /// A buffer of at least `len` bytes with arbitrary content.
    pub(crate) fn take(&mut self, len: usize) -> AlignedBuf {
        let Some(size) = Self::size_of(len) else { return AlignedBuf::zeroed(len) };
        match self.free[size].pop() {
            Some(buffer) => {
                self.free_bytes -= buffer.len();
                buffer
            }
            None => AlignedBuf::zeroed(BUFFER_BYTES_MIN << size),
        }
    }

    /// Returns a buffer to the pool, if there is room.
    pub(crate) fn give(&mut self, buffer: AlignedBuf) {
        let Some(size) = Self::size_of(buffer.len()) else { return };
        let exact = buffer.len() == BUFFER_BYTES_MIN << size;
        if exact && self.free_bytes + buffer.len() <= BUFFERS_BYTES_MAX {
            self.free_bytes += buffer.len();
            self.free[size].push(buffer);
        }
    }

    fn size_of(len: usize) -> Option<usize> {
        let size = len.div_ceil(BUFFER_BYTES_MIN).next_power_of_two().trailing_zeros() as usize;
        (size < BUFFER_SIZES).then_some(size)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buffers_are_used_again_up_to_a_bound() {
        let mut buffers = Buffers::default();
        for (len, want) in [(1, 4096), (4097, 8192), (12_288, 16_384), (1 << 20, 1 << 20)] {
            let buffer = buffers.take(len);
            assert_eq!(buffer.len(), want, "for {len}");
            let start = buffer.as_ptr();
            buffers.give(buffer);
            let again = buffers.take(len);
            assert_eq!(again.as_ptr(), start, "for {len}");
            assert_eq!(buffers.free_bytes, 0);
        }
        let large = buffers.take((1 << 20) + 1);
        assert_eq!(large.len(), (1 << 20) + 4096, "as long as it must be");
        buffers.give(large);
        assert_eq!(buffers.free_bytes, 0, "and not kept");
        for _ in 0..20 {
            buffers.give(AlignedBuf::zeroed(1 << 20));
        }
        assert_eq!(buffers.free_bytes, BUFFERS_BYTES_MAX);
    }
}
