//! CRC32C by the instruction of SSE4.2.
//!
//! A *state* is the remainder so far: the checksum without its final inversion.

use std::arch::x86_64::{_mm_crc32_u8, _mm_crc32_u16, _mm_crc32_u32, _mm_crc32_u64};

/// Castagnoli's polynomial, with the lowest power in the highest bit.
const POLYNOMIAL: u32 = 0x82F6_3B78;
const LANE_BYTES: usize = 256;
/// The instruction takes three cycles, and one can start in each. So a long input is cut into
/// stripes of three lanes, which do not wait for each other.
const STRIPE_BYTES: usize = 3 * LANE_BYTES;

/// For each byte of a state and each of its values: the state after a lane of zeros.
static AFTER_LANE: [[u32; 256]; 4] = after_lane();

#[target_feature(enable = "sse4.2")]
pub(crate) fn append(crc: u32, bytes: &[u8]) -> u32 {
    if bytes.len() < STRIPE_BYTES { append_serial(crc, bytes) } else { append_striped(crc, bytes) }
}

#[target_feature(enable = "sse4.2")]
#[inline]
fn append_serial(crc: u32, mut bytes: &[u8]) -> u32 {
    let mut state = u64::from(!crc);
    while let Some(block) = take::<64>(&mut bytes) {
        state = add_words(state, block);
    }
    if let Some(block) = take::<32>(&mut bytes) {
        state = add_words(state, block);
    }
    if let Some(block) = take::<16>(&mut bytes) {
        state = add_words(state, block);
    }
    if let Some(block) = take::<8>(&mut bytes) {
        state = add_words(state, block);
    }
    let mut state = state as u32;
    if let Some(&block) = take(&mut bytes) {
        state = _mm_crc32_u32(state, u32::from_le_bytes(block));
    }
    if let Some(&block) = take(&mut bytes) {
        state = _mm_crc32_u16(state, u16::from_le_bytes(block));
    }
    if let Some(&byte) = bytes.first() {
        state = _mm_crc32_u8(state, byte);
    }
    !state
}

/// Not inlined, so that short inputs do not pay for saving its registers.
#[target_feature(enable = "sse4.2")]
#[inline(never)]
fn append_striped(crc: u32, mut bytes: &[u8]) -> u32 {
    let mut state = u64::from(!crc);
    while let Some(stripe) = take::<STRIPE_BYTES>(&mut bytes) {
        let blocks = stripe.as_chunks::<64>().0;
        let [mut first, mut second, mut third] = [state, 0, 0];
        for at in 0..LANE_BYTES / 64 {
            first = add_words(first, &blocks[at]);
            second = add_words(second, &blocks[at + LANE_BYTES / 64]);
            third = add_words(third, &blocks[at + 2 * LANE_BYTES / 64]);
        }
        // A CRC is linear: a lane contributes its own state, carried over the lanes behind it.
        state = skip_lane(skip_lane(first) ^ second) ^ third;
    }
    append_serial(!(state as u32), bytes)
}

#[target_feature(enable = "sse4.2")]
#[inline]
fn add_words<const N: usize>(mut state: u64, block: &[u8; N]) -> u64 {
    for &word in block.as_chunks().0 {
        state = _mm_crc32_u64(state, u64::from_le_bytes(word));
    }
    state
}

#[inline]
fn take<'a, const N: usize>(bytes: &mut &'a [u8]) -> Option<&'a [u8; N]> {
    let (block, rest) = bytes.split_first_chunk()?;
    *bytes = rest;
    Some(block)
}

#[inline]
fn skip_lane(state: u64) -> u64 {
    let part = |at: usize| AFTER_LANE[at][usize::from((state >> (8 * at)) as u8)];
    u64::from(part(0) ^ part(1) ^ part(2) ^ part(3))
}

const fn after_lane() -> [[u32; 256]; 4] {
    // The highest bit goes through the lane. Each lower bit is one step ahead of it.
    let (mut state, mut steps) = (1 << 31, 0);
    while steps < 8 * LANE_BYTES {
        (state, steps) = (add_zero_bit(state), steps + 1);
    }
    let (mut table, mut bit) = ([[0; 256]; 4], 32);
    while bit > 0 {
        bit -= 1;
        let mut value = 0;
        while value < 256 {
            if value & (1 << (bit % 8)) != 0 {
                table[bit / 8][value] ^= state;
            }
            value += 1;
        }
        state = add_zero_bit(state);
    }
    table
}

const fn add_zero_bit(state: u32) -> u32 {
    (state >> 1) ^ ((state & 1) * POLYNOMIAL)
}
