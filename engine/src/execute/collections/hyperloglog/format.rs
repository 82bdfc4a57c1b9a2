//! The string that holds a HyperLogLog. It is the format of Redis, so values can move both ways.
//!
//! A header of 16 bytes has `HYLL`, the encoding, three unused bytes and a cached cardinality
//! (little-endian; the top bit marks it stale). The 16,384 registers follow, in one encoding:
//!
//! | encoding | registers |
//! |---|---|
//! | 0, dense | six bits each, from the lowest bit of the first byte on |
//! | 1, sparse | runs: `00nnnnnn` or `01nnnnnn nnnnnnnn` zeros, `1vvvvvnn` equal values |
//!
//! A run's length `n` and value `v` are stored less one.

use std::collections::BTreeMap;

use crate::command::HYPERLOGLOG_BYTES;
use crate::command::error::CommandError;

/// Bits of a hash that select a register.
pub(super) const INDEX_BITS: u32 = 14;
pub(super) const REGISTERS: usize = 1 << INDEX_BITS;

/// A sparse HyperLogLog without elements.
pub(super) const EMPTY: &[u8] = b"HYLL\x01\0\0\0\0\0\0\0\0\0\0\0\x7f\xff";

const HEADER_BYTES: usize = 16;
const ENCODING_AT: usize = 4;
const DENSE: u8 = 0;
const SPARSE: u8 = 1;
/// In the last byte of the header.
const STALE: u8 = 0x80;

const LONG_ZEROS: u8 = 0x40;
const VALUES: u8 = 0x80;
const SHORT_ZEROS_MAX: usize = 64;
const VALUE_RUN_MAX: u8 = 4;
const SPARSE_VALUE_MAX: u8 = 32;

const _: () = assert!(HEADER_BYTES + REGISTERS * 6 / 8 == HYPERLOGLOG_BYTES);

/// A string whose header is that of a HyperLogLog. Sparse runs are checked when they are read.
#[derive(Clone, Copy)]
pub(super) struct Sketch<'a> {
    header: &'a [u8; HEADER_BYTES],
    body: &'a [u8],
}

impl<'a> Sketch<'a> {
    pub(super) fn parse(value: &'a [u8]) -> Result<Self, CommandError> {
        match value.split_first_chunk::<HEADER_BYTES>() {
            Some((header @ [b'H', b'Y', b'L', b'L', encoding, ..], body))
                if *encoding == SPARSE
                    || (*encoding, value.len()) == (DENSE, HYPERLOGLOG_BYTES) =>
            {
                Ok(Self { header, body })
            }
            _ => Err(CommandError::Coded(
                "WRONGTYPE Key is not a valid HyperLogLog string value.".into(),
            )),
        }
    }

    pub(super) const fn is_dense(self) -> bool {
        self.header[ENCODING_AT] == DENSE
    }

    /// The cardinality that Redis has noted in the header, unless it is stale.
    pub(super) fn cached_cardinality(self) -> Option<i64> {
        let cached = i64::from_le_bytes(self.header.as_chunks().0[1]);
        (cached >= 0).then_some(cached)
    }

    /// Calls `visit` with the index and value of each register that is not zero, in their order.
    pub(super) fn for_each(self, visit: impl FnMut(usize, u8)) -> Result<(), CommandError> {
        if self.is_dense() {
            for_each_dense(self.body, visit);
            return Ok(());
        }
        for_each_sparse(self.body, visit)
            .ok_or_else(|| CommandError::Coded("INVALIDOBJ Corrupted HLL object detected".into()))
    }

    /// A copy in the dense encoding, with a stale cardinality.
    pub(super) fn to_dense(self) -> Result<Vec<u8>, CommandError> {
        let mut dense = vec![0; HYPERLOGLOG_BYTES];
        dense[..HEADER_BYTES].copy_from_slice(self.header);
        dense[ENCODING_AT] = DENSE;
        dense[HEADER_BYTES - 1] |= STALE;
        self.merge_into(&mut dense)?;
        Ok(dense)
    }

    /// A copy whose registers are at least these, and whether any was lower. It is sparse if that
    /// takes at most `bytes_max` bytes.
    pub(super) fn raised(
        self,
        registers: &BTreeMap<usize, u8>,
        bytes_max: usize,
    ) -> Result<(Vec<u8>, bool), CommandError> {
        let (mut runs, mut new) = (Runs::new(self.header, bytes_max), registers.iter().peekable());
        let mut unchanged = 0;
        self.for_each(|index, mut value| {
            while let Some((&at, &higher)) = new.next_if(|it| *it.0 <= index) {
                if at < index {
                    runs.push(at, higher);
                } else {
                    unchanged += usize::from(higher <= value);
                    value = value.max(higher);
                }
            }
            runs.push(index, value);
        })?;
        new.for_each(|(&index, &value)| runs.push(index, value));
        let has_changed = unchanged < registers.len();
        if let Some(sparse) = runs.finish() {
            return Ok((sparse, has_changed));
        }
        let mut dense = self.to_dense()?;
        for (&index, &value) in registers {
            raise(&mut dense, index, value);
        }
        Ok((dense, has_changed))
    }

    /// Raises the registers of a dense value, whose cardinality is stale, to its own.
    pub(super) fn merge_into(self, dense: &mut [u8]) -> Result<(), CommandError> {
        if !self.is_dense() {
            return self.for_each(|index, value| {
                raise(dense, index, value);
            });
        }
        let groups = dense[HEADER_BYTES..].as_chunks_mut().0;
        for (group, own) in groups.iter_mut().zip(self.body.as_chunks().0) {
            let (old, own) = (unpack(*group), unpack(*own));
            *group = pack(std::array::from_fn(|at| old[at].max(own[at])));
        }
        Ok(())
    }
}

/// Sets a register of a dense value, unless it is as high already; whether it has changed.
pub(super) fn raise(dense: &mut [u8], index: usize, value: u8) -> bool {
    let group = &mut dense[HEADER_BYTES..].as_chunks_mut().0[index / 4];
    let mut registers = unpack(*group);
    if registers[index % 4] >= value {
        return false;
    }
    registers[index % 4] = value;
    *group = pack(registers);
    dense[HEADER_BYTES - 1] |= STALE;
    true
}

/// A dense value in the sparse encoding, if that can hold it in at most `bytes_max` bytes.
pub(super) fn to_sparse(dense: &[u8], bytes_max: usize) -> Option<Vec<u8>> {
    let (header, body) = dense.split_at(HEADER_BYTES);
    let mut runs = Runs::new(header, bytes_max);
    for_each_dense(body, |index, value| runs.push(index, value));
    runs.finish()
}

/// Writes the sparse encoding, with a stale cardinality.
struct Runs {
    sparse: Vec<u8>,
    bytes_max: usize,
    /// The index after the last register, and the value of that.
    last: (usize, u8),
    fits: bool,
}

impl Runs {
    fn new(header: &[u8], bytes_max: usize) -> Self {
        let mut sparse = header.to_vec();
        sparse[ENCODING_AT] = SPARSE;
        sparse[HEADER_BYTES - 1] |= STALE;
        Self { sparse, bytes_max, last: (0, 0), fits: true }
    }

    /// Takes the registers that are not zero, in their order.
    #[inline]
    fn push(&mut self, index: usize, value: u8) {
        self.fits &= value <= SPARSE_VALUE_MAX && self.sparse.len() <= self.bytes_max;
        if !self.fits {
            return;
        }
        match self.sparse.last_mut().filter(|_| (index, value) == self.last) {
            Some(run) if *run % VALUE_RUN_MAX < VALUE_RUN_MAX - 1 => *run += 1,
            _ => {
                push_zeros(&mut self.sparse, index - self.last.0);
                self.sparse.push(VALUES | (value - 1) << 2);
            }
        }
        self.last = (index + 1, value);
    }

    fn finish(mut self) -> Option<Vec<u8>> {
        push_zeros(&mut self.sparse, REGISTERS - self.last.0);
        (self.fits && self.sparse.len() <= self.bytes_max).then_some(self.sparse)
    }
}

fn push_zeros(sparse: &mut Vec<u8>, count: usize) {
    let Some(stored) = count.checked_sub(1) else { return };
    if count > SHORT_ZEROS_MAX {
        sparse.push(LONG_ZEROS | (stored >> 8) as u8);
    }
    sparse.push(stored as u8);
}

fn for_each_dense(body: &[u8], mut visit: impl FnMut(usize, u8)) {
    let groups = body.as_chunks().0.iter().enumerate();
    for (number, group) in groups.filter(|(_, group)| **group != [0; 3]) {
        for (index, value) in (4 * number..).zip(unpack(*group)).filter(|(_, value)| *value != 0) {
            visit(index, value);
        }
    }
}

/// `None` unless the runs cover exactly all registers.
fn for_each_sparse(body: &[u8], mut visit: impl FnMut(usize, u8)) -> Option<()> {
    let (mut bytes, mut next) = (body.iter().copied(), 0);
    while let Some(first) = bytes.next() {
        let (value, stored) = match first {
            VALUES.. => ((first - VALUES) / VALUE_RUN_MAX + 1, u16::from(first % VALUE_RUN_MAX)),
            LONG_ZEROS.. => (0, u16::from_be_bytes([first - LONG_ZEROS, bytes.next()?])),
            _ => (0, u16::from(first)),
        };
        let end = Some(next + usize::from(stored) + 1).filter(|end| *end <= REGISTERS)?;
        if value != 0 {
            (next..end).for_each(|index| visit(index, value));
        }
        next = end;
    }
    (next == REGISTERS).then_some(())
}

/// The four registers in three bytes of the dense encoding.
fn unpack([low, middle, high]: [u8; 3]) -> [u8; 4] {
    let bits = u32::from_le_bytes([low, middle, high, 0]);
    [0, 6, 12, 18].map(|shift| (bits >> shift & 63) as u8)
}

fn pack(registers: [u8; 4]) -> [u8; 3] {
    let bits = registers.iter().rev().fold(0, |bits, value| bits << 6 | u32::from(*value));
    let [low, middle, high, _] = bits.to_le_bytes();
    [low, middle, high]
}

#[cfg(test)]
mod tests {
    use proptest::collection::{btree_map, vec};
    use proptest::prelude::*;

    use super::*;

    fn registers_of(value: &[u8]) -> Result<BTreeMap<usize, u8>, CommandError> {
        let mut found = BTreeMap::new();
        Sketch::parse(value)?.for_each(|index, value| {
            found.insert(index, value);
        })?;
        Ok(found)
    }

    proptest! {
        /// Indexes are close together and values few, so that runs of values occur.
        #[test]
        fn both_encodings_keep_all_registers(
            registers in btree_map(
                prop_oneof![0..20usize, 60..90usize, REGISTERS - 3..REGISTERS],
                prop_oneof![20 => Just(1u8), 4 => Just(32u8), 1 => 1..64u8],
                0..40,
            ),
        ) {
            let mut dense = Sketch::parse(EMPTY).unwrap().to_dense().unwrap();
            for (&index, &value) in &registers {
                prop_assert!(raise(&mut dense, index, value) && !raise(&mut dense, index, value));
            }
            prop_assert_eq!(&registers_of(&dense).unwrap(), &registers);
            let sparse = to_sparse(&dense, usize::MAX);
            let lower = registers.iter().step_by(2).map(|(&at, value)| (at, value.div_ceil(2)));
            let (start, _) = Sketch::parse(EMPTY).unwrap().raised(&lower.collect(), 99).unwrap();
            let raised = Sketch::parse(&start).unwrap().raised(&registers, usize::MAX).unwrap();
            prop_assert_eq!(&raised.0, sparse.as_ref().unwrap_or(&dense));
            prop_assert_eq!(raised.1, registers_of(&start).unwrap() != registers);
            prop_assert_eq!(sparse.is_some(), registers.values().all(|value| *value <= 32));
            if let Some(sparse) = sparse {
                prop_assert_eq!(&registers_of(&sparse).unwrap(), &registers);
                prop_assert_eq!(to_sparse(&dense, sparse.len() - 1), None);
                prop_assert_eq!(to_sparse(&dense, sparse.len()), Some(sparse));
            }
        }

        /// `APPEND` and `SETRANGE` can make any runs.
        #[test]
        fn runs_beyond_the_last_register_are_corrupt(extra in vec(any::<u8>(), 1..9)) {
            let value = [EMPTY, &extra].concat();
            prop_assert!(Sketch::parse(&value).unwrap().to_dense().is_err());
        }
    }
}
