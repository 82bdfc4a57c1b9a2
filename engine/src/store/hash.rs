//! A hash function that is the same in every build and on every machine.

pub(super) const KEY_SEED: u64 = 0xD6E8_FEB8_6659_FD93;

/// Multiplies into 128 bits and folds.
pub(crate) const fn mix(a: u64, b: u64) -> u64 {
    let wide = (a as u128) * (b as u128);
    (wide as u64) ^ ((wide >> 64) as u64)
}

/// A hash of bytes that is the same in every version.
pub(crate) fn stable_hash(bytes: &[u8], seed: u64) -> u64 {
    let word = |bytes: &[u8]| {
        let mut word = [0; 8];
        word[..bytes.len()].copy_from_slice(bytes);
        u64::from_le_bytes(word)
    };
    let mut hash = seed ^ mix(bytes.len() as u64 ^ 0xA076_1D64_78BD_642F, KEY_SEED);
    let mut chunks = bytes.chunks_exact(16);
    for chunk in &mut chunks {
        let (low, high) = (word(&chunk[..8]), word(&chunk[8..]));
        hash = mix(low ^ 0xE703_7ED1_A0B4_28DB ^ hash, high ^ 0x8EBC_6AF0_9C88_C6E3);
    }
    let (low, high) = chunks.remainder().split_at(chunks.remainder().len().min(8));
    mix(word(low) ^ 0x5899_65CC_7537_4CC3 ^ hash, word(high) ^ 0x1D8E_4E27_C47D_124F)
}
