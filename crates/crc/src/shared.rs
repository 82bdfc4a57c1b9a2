//! Builds shared bytes and their checksum from pieces.
//!
//! Safe code cannot make an `Arc<[u8]>` of several slices without zeroing it, or copying twice.

use std::mem::MaybeUninit;
use std::sync::Arc;

/// The part of a new allocation that is not written yet.
#[derive(Debug)]
pub struct Room<'a>(&'a mut [MaybeUninit<u8>]);

impl Room<'_> {
    /// Writes the next bytes. Panics if they do not fit.
    #[inline]
    pub fn put(&mut self, bytes: &[u8]) {
        let next = self.0.split_off_mut(..bytes.len()).expect("room was made for all pieces");
        next.write_copy_of_slice(bytes);
    }
}

/// The `len` bytes that `fill` puts, and their CRC32C. Panics if it puts more or fewer.
#[inline]
#[expect(unsafe_code, reason = "the allocation is not zeroed")]
pub fn concat(len: usize, fill: impl FnOnce(&mut Room<'_>)) -> (Arc<[u8]>, u32) {
    let shared = Arc::<[u8]>::new_uninit_slice(len);
    // SAFETY: The allocation is new, so nothing else refers to it until `room` is gone.
    let mut room = Room(unsafe { &mut *Arc::as_ptr(&shared).cast_mut() });
    fill(&mut room);
    assert!(room.0.is_empty(), "{} of {len} bytes were not written", room.0.len());
    // SAFETY: A `Room` shrinks only by what it writes, and `fill` cannot exchange it for another,
    // because it knows nothing of its lifetime.
    let shared = unsafe { shared.assume_init() };
    let checksum = crate::crc32c(&shared);
    (shared, checksum)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn concat_joins_its_pieces() {
        let pieces = [&b"1234"[..], b"", b"56789"];
        let (bytes, checksum) = concat(9, |room| pieces.iter().for_each(|it| room.put(it)));
        assert_eq!((&*bytes, checksum), (&b"123456789"[..], 0xE306_9283));
    }

    #[test]
    fn concat_refuses_too_few_and_too_many_bytes() {
        for len in [2, 4] {
            assert!(std::panic::catch_unwind(|| concat(len, |room| room.put(b"abc"))).is_err());
        }
    }
}
