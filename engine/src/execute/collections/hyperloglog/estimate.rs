//! From elements to registers, and from registers to a cardinality. Both give the results of Redis.
//!
//! The estimator is that of Otmar Ertl, "New cardinality estimation algorithms for HyperLogLog
//! sketches". It uses only operations that IEEE 754 defines exactly, so all replicas agree.

use std::f64::consts::LOG2_E;

use super::format::{INDEX_BITS, REGISTERS, Sketch};
use crate::command::error::CommandError;

/// Bits of a hash that give a register its value.
const VALUE_BITS: u32 = u64::BITS - INDEX_BITS;

/// The index of an element's register, and the least value that it has with the element.
pub(super) fn register_of(element: &[u8]) -> (usize, u8) {
    let hash = murmur_hash_64a(element);
    let zeros = (hash >> INDEX_BITS).trailing_zeros().min(VALUE_BITS);
    (hash as usize % REGISTERS, zeros as u8 + 1)
}

/// The estimated number of distinct elements.
pub(super) fn cardinality(sketch: Sketch<'_>) -> Result<i64, CommandError> {
    const ALL: f64 = REGISTERS as f64;
    let mut histogram = [0u32; 64];
    sketch.for_each(|_, value| histogram[usize::from(value)] += 1)?;
    let zeros = ALL - f64::from(histogram.iter().sum::<u32>());
    let saturated = f64::from(histogram[VALUE_BITS as usize + 1]);
    let between = histogram[1..=VALUE_BITS as usize].iter().rev();
    let sum = between
        .fold(ALL * tau(1.0 - saturated / ALL), |sum, count| f64::midpoint(sum, f64::from(*count)));
    Ok((LOG2_E / 2.0 * ALL * ALL / (sum + ALL * sigma(zeros / ALL))).round() as i64)
}

/// The correction for the share of registers that are zero: x + Σ x^(2^k) 2^(k-1).
fn sigma(share: f64) -> f64 {
    if share >= 1.0 {
        return f64::INFINITY;
    }
    let (mut power, mut weight) = (share, 0.5);
    sum_series(share, || {
        (power, weight) = (power * power, weight * 2.0);
        power * weight
    })
}

/// The correction for the share that is not saturated: (1 - x - Σ (1 - x^(2^-k))² 2^-k) / 3.
fn tau(share: f64) -> f64 {
    if share <= 0.0 {
        return 0.0;
    }
    let (mut root, mut weight) = (share, 1.0);
    let sum = sum_series(1.0 - share, || {
        (root, weight) = (root.sqrt(), weight / 2.0);
        -((1.0 - root) * (1.0 - root) * weight)
    });
    sum / 3.0
}

/// Adds terms until one is too small to change the sum.
fn sum_series(mut sum: f64, mut term: impl FnMut() -> f64) -> f64 {
    loop {
        let next = sum + term();
        if next.to_bits() == sum.to_bits() {
            return sum;
        }
        sum = next;
    }
}

/// Austin Appleby's MurmurHash64A, with the seed that Redis uses.
fn murmur_hash_64a(bytes: &[u8]) -> u64 {
    const SEED: u64 = 0xadc8_3b19;
    let multiply = |word: u64| word.wrapping_mul(0xc6a4_a793_5bd1_e995);
    let shift = |word: u64| word ^ word >> 47;
    let (words, tail) = bytes.as_chunks();
    let mut hash = SEED ^ multiply(bytes.len() as u64);
    for word in words {
        hash = multiply(hash ^ multiply(shift(multiply(u64::from_le_bytes(*word)))));
    }
    if !tail.is_empty() {
        hash =
            multiply(hash ^ tail.iter().rev().fold(0, |word, byte| word << 8 | u64::from(*byte)));
    }
    shift(multiply(shift(hash)))
}
