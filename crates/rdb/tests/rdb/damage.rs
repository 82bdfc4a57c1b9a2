//! Damaged files and payloads of every encoding: none makes a panic, and a right checksum does not
//! make the bytes before it trustworthy.

use coracle_rdb::payload::{decode, encode};
use coracle_rdb::{Entry, Value};
use proptest::prelude::*;
use proptest::sample::{Index, select};

use crate::files::OPCODES;
use crate::samples::{self, events, file, keyed, payload};

/// The content of a file for each sample, and its version.
fn contents() -> Vec<(Vec<u8>, u16)> {
    let all = samples::all().into_iter().map(|it| (keyed(&it.body), it.version));
    all.chain([(OPCODES.to_vec(), 14)]).collect()
}

/// What the decoder accepts must be a value that can be passed on.
fn check(value: &Value) {
    assert_eq!(&decode(&encode(value), usize::MAX).unwrap(), value);
}

#[test]
fn a_cut_or_a_flipped_bit_is_noticed_at_every_byte_of_a_file() {
    for (content, version) in contents() {
        let mut bytes = file(&content, version);
        for at in 0..bytes.len() {
            assert!(events(&bytes[..at]).is_err(), "{content:?} cut at {at}");
            bytes[at] ^= 1 << (at % 8);
            assert!(events(&bytes).is_err(), "{content:?} changed at {at}");
            bytes[at] ^= 1 << (at % 8);
        }
    }
}

/// At a position, so many bytes are replaced by others.
type Edit = (Index, usize, Vec<u8>);

fn edits() -> impl Strategy<Value = Vec<Edit>> {
    let borders = &[0, 1, 2, 0x3F, 0x7F, 0x80, 0x81, 0xC3, 0xF0, 0xF4, 0xFE, 0xFF][..];
    let byte = || prop_oneof![any::<u8>(), select(borders)];
    let edit = prop_oneof![
        // Most keep the length, or the first check of a packed string would refuse them all.
        6 => (any::<Index>(), Just(1), prop::collection::vec(byte(), 1)),
        1 => (any::<Index>(), Just(9), byte().prop_map(|it| [&[it][..], &[0xFF; 8]].concat())),
        1 => (any::<Index>(), 0..9usize, prop::collection::vec(byte(), 0..9)),
    ];
    prop::collection::vec(edit, 1..4)
}

fn edited(bytes: &[u8], edits: &[Edit]) -> Vec<u8> {
    let mut bytes = bytes.to_vec();
    for (at, len, new) in edits {
        let at = at.index(bytes.len() + 1);
        bytes.splice(at..bytes.len().min(at + len), new.iter().copied());
    }
    bytes
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(1000))]

    #[test]
    fn a_damaged_payload_is_refused_or_a_valid_value(edits in edits()) {
        for sample in samples::all() {
            let damaged = payload(&edited(&sample.body, &edits), sample.version);
            if let Ok(value) = decode(&damaged, 9999) {
                check(&value);
            }
        }
    }

    #[test]
    fn a_damaged_file_is_refused_or_has_valid_values(edits in edits()) {
        for (content, version) in contents() {
            for event in events(&file(&edited(&content, &edits), version)).unwrap_or_default() {
                if let Entry::Record(record) = event {
                    check(&record.value);
                }
            }
        }
    }
}
