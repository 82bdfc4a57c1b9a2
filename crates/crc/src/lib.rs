//! CRC32C (Castagnoli), the checksum of records, frames and files.
//!
//! Most inputs are headers of a few dozen bytes, for which libraries spend several times more on
//! dispatch and alignment than on the checksum. So x86-64 with SSE4.2 has a loop of its own here.
//! Other CPUs use the crate `crc32c`.
//!
//! Not here: what a checksum covers (`wal`, `net`, `engine`).

mod shared;
#[cfg(target_arch = "x86_64")]
mod sse42;

pub use crc32c::{Crc32cReader, Crc32cWriter, crc32c_combine};

pub use self::shared::{Room, concat};

/// The CRC32C of `bytes`.
#[inline]
#[must_use]
pub fn crc32c(bytes: &[u8]) -> u32 {
    crc32c_append(0, bytes)
}

/// The CRC32C of some bytes whose CRC32C is `crc`, followed by `bytes`.
#[inline]
#[must_use]
pub fn crc32c_append(crc: u32, bytes: &[u8]) -> u32 {
    #[cfg(target_arch = "x86_64")]
    if is_x86_feature_detected!("sse4.2") {
        #[expect(unsafe_code, reason = "the CPU's features are known only at run time")]
        // SAFETY: The function needs nothing but SSE4.2, which this CPU has.
        return unsafe { sse42::append(crc, bytes) };
    }
    crc32c::crc32c_append(crc, bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The definition, bit by bit.
    fn append_byte(crc: u32, byte: u8) -> u32 {
        let step = |state: u32, _| (state >> 1) ^ ((state & 1) * 0x82F6_3B78);
        !(0..8).fold(!crc ^ u32::from(byte), step)
    }

    fn noise(len: u32) -> Vec<u8> {
        (0..len).map(|at| (at.wrapping_mul(at).wrapping_mul(0x9E37_79B9) >> 24) as u8).collect()
    }

    #[test]
    fn crc32c_has_the_standard_check_value() {
        assert_eq!(crc32c(b"123456789"), 0xE306_9283);
        assert_eq!(crc32c(b""), 0);
    }

    #[test]
    fn append_equals_the_definition_for_every_length_and_alignment() {
        let bytes = noise(4200);
        for seed in [0, u32::MAX, 0x1234_5678] {
            for start in 0..16 {
                let mut want = seed;
                for end in start..bytes.len() {
                    let got = crc32c_append(seed, &bytes[start..end]);
                    assert_eq!(got, want, "{start}..{end} after {seed:#x}");
                    want = append_byte(want, bytes[end]);
                }
            }
        }
    }

    #[test]
    fn parts_give_the_checksum_of_the_whole() {
        let bytes = noise(100_000);
        let want = bytes.iter().copied().fold(0, append_byte);
        for cut in [0, 1, 767, 768, 65_536, bytes.len()] {
            let (front, back) = bytes.split_at(cut);
            assert_eq!(crc32c_append(crc32c(front), back), want, "{cut}");
            assert_eq!(crc32c_combine(crc32c(front), crc32c(back), back.len()), want, "{cut}");
        }
    }
}
