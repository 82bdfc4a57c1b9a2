//! A row of a core's answer: some numbers, little-endian, and then a key.

use crate::broadcast::{push_string, strings};

pub(super) fn push_row<const N: usize>(numbers: [u64; N], key: &[u8], answer: &mut Vec<u8>) {
    push_string(&[numbers.map(u64::to_le_bytes).as_flattened(), key].concat(), answer);
}

pub(super) fn rows<const N: usize>(answer: &[u8]) -> impl Iterator<Item = ([u64; N], &[u8])> {
    strings(answer).filter_map(|row| {
        let (numbers, key) = row.split_at_checked(8 * N)?;
        Some((numbers.as_chunks().0.first_chunk::<N>()?.map(u64::from_le_bytes), key))
    })
}
