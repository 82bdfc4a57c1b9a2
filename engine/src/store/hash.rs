//! A hash function that is the same in every build and on every machine.

pub(super) const KEY_SEED: u64 = 0xD6E8_FEB8_6659_FD93;

/// Multiplies into 128 bits and folds.
pub(crate) const fn mix(a: u64, b: u64) -> u64 {
    let wide = (a as u128) * (b as u128);
    (wide as u64) ^ ((wide >> 64) as u64)
}

/// A hash of bytes that is the same in every version, so its values must not change.
///
/// It does not withstand chosen input: eight bytes that equal one of its constants make a factor
/// zero, and the result then depends neither on the seed nor on the bytes before them.
#[inline(always)]
pub(crate) fn stable_hash(bytes: &[u8], seed: u64) -> u64 {
    let mut hash = seed ^ mix(bytes.len() as u64 ^ 0xA076_1D64_78BD_642F, KEY_SEED);
    let (chunks, rest) = bytes.as_chunks();
    for chunk in chunks.iter().map(|chunk| u128::from_le_bytes(*chunk)) {
        let (low, high) = (chunk as u64, (chunk >> 64) as u64);
        hash = mix(low ^ 0xE703_7ED1_A0B4_28DB ^ hash, high ^ 0x8EBC_6AF0_9C88_C6E3);
    }
    let (low, high) = rest.split_at(rest.len().min(8));
    mix(word(low) ^ 0x5899_65CC_7537_4CC3 ^ hash, word(high) ^ 0x1D8E_4E27_C47D_124F)
}

/// Up to eight bytes as a little-endian number. Overlapping loads are faster than `memcpy`.
#[inline]
fn word(bytes: &[u8]) -> u64 {
    let len = bytes.len();
    if let Some((low, high)) = bytes.first_chunk().zip(bytes.last_chunk()) {
        let (low, high) = (u32::from_le_bytes(*low), u32::from_le_bytes(*high));
        return u64::from(low) | u64::from(high) << (8 * (len - 4));
    }
    bytes.iter().rev().fold(0, |word, &byte| word << 8 | u64::from(byte))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_short_word_is_padded_with_zeros() {
        let bytes = [0x81, 2, 0xF3, 4, 5, 0x66, 7, 0xC8];
        for len in 0..=bytes.len() {
            let padded = std::array::from_fn(|at| if at < len { bytes[at] } else { 0 });
            assert_eq!(word(&bytes[..len]), u64::from_le_bytes(padded), "{len} bytes");
        }
    }
}
