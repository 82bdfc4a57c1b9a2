//! The payloads of `DUMP` and `RESTORE`, which Redis reads and writes too.
//!
//! Layout: type u8, the string as in an RDB file, RDB version u16, CRC-64 of all before it; the
//! last two little-endian.

use std::borrow::Cow;

use crc::{CRC_64_REDIS, Crc, Table};

use crate::command::arguments::parse_integer;
use crate::command::error::CommandError;
use crate::command::limits::VALUE_BYTES_MAX;

/// Bytes that a payload has at most beside its value.
pub(crate) const OVERHEAD_BYTES: usize = 1 + 5 + 2 + 8;

static CHECKSUM: Crc<u64, Table<16>> = Crc::<u64, Table<16>>::new(&CRC_64_REDIS);

const TYPE_STRING: u8 = 0;
/// Redis refuses versions above its own, and every Redis that has `RESTORE` knows this one. Strings
/// are the same in all versions, so any is read.
const VERSION: u16 = 6;

// The first byte of a string. Below `LENGTH_14` it is the length.
const LENGTH_14: u8 = 0x40;
const LENGTH_32: u8 = 0x80;
const LENGTH_64: u8 = 0x81;
const INTEGER_8: u8 = 0xC0;
const INTEGER_16: u8 = 0xC1;
const INTEGER_32: u8 = 0xC2;
const COMPRESSED: u8 = 0xC3;

/// The payload for a value. It is not compressed: that would hold up the core.
pub(crate) fn serialize(value: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(value.len() + OVERHEAD_BYTES);
    out.push(TYPE_STRING);
    if let Some(number) = parse_integer(value).and_then(|number| i32::try_from(number).ok()) {
        let (kind, bytes) = match () {
            () if i8::try_from(number).is_ok() => (INTEGER_8, 1),
            () if i16::try_from(number).is_ok() => (INTEGER_16, 2),
            () => (INTEGER_32, 4),
        };
        out.push(kind);
        out.extend(&number.to_le_bytes()[..bytes]);
    } else {
        match u32::try_from(value.len()).expect("values are bounded").to_be_bytes() {
            [0, 0, 0, low] if low < LENGTH_14 => out.push(low),
            [0, 0, high, low] if high < LENGTH_14 => out.extend([LENGTH_14 | high, low]),
            all => out.extend([LENGTH_32].into_iter().chain(all)),
        }
        out.extend_from_slice(value);
    }
    out.extend(VERSION.to_le_bytes());
    out.extend(CHECKSUM.checksum(&out).to_le_bytes());
    out
}

/// Extracts the value from a payload, which may be any bytes.
pub(super) fn deserialize(payload: &[u8]) -> Result<Cow<'_, [u8]>, CommandError> {
    let body = payload
        .split_last_chunk()
        .filter(|(summed, sum)| CHECKSUM.checksum(summed) == u64::from_le_bytes(**sum))
        .and_then(|(summed, _)| Some(summed.split_last_chunk::<2>()?.0))
        .ok_or_else(|| CommandError::other("DUMP payload version or checksum are wrong"))?;
    let bad = || CommandError::other("Bad data format");
    let number = |number: i32| Ok(number.to_string().into_bytes().into());
    match *body {
        [TYPE_STRING, INTEGER_8, a] => number(a.cast_signed().into()),
        [TYPE_STRING, INTEGER_16, a, b] => number(i16::from_le_bytes([a, b]).into()),
        [TYPE_STRING, INTEGER_32, a, b, c, d] => number(i32::from_le_bytes([a, b, c, d])),
        [TYPE_STRING, COMPRESSED, ref rest @ ..] => {
            let (packed_len, rest) = length(rest).ok_or_else(bad)?;
            let (len, packed) =
                length(rest).filter(|it| it.1.len() == packed_len).ok_or_else(bad)?;
            if len > VALUE_BYTES_MAX {
                return Err(CommandError::ValueTooLong);
            }
            // Three bytes of LZF stand for at most 264, so a short payload gets little memory.
            if len > 88 * packed_len {
                return Err(bad());
            }
            lzf_rust::decompress_into_vec(packed, len).map(Cow::Owned).map_err(|_| bad())
        }
        [TYPE_STRING, ref rest @ ..] => match length(rest) {
            Some((len, _)) if len > VALUE_BYTES_MAX => Err(CommandError::ValueTooLong),
            Some((len, value)) if value.len() == len => Ok(value.into()),
            _ => Err(bad()),
        },
        [] => Err(bad()),
        _ => Err(CommandError::other("Bad data format: Coracle can restore only strings")),
    }
}

/// The length at the start of `bytes`, and what follows it.
fn length(bytes: &[u8]) -> Option<(usize, &[u8])> {
    let (&first, rest) = bytes.split_first()?;
    let (high, more) = match first {
        ..LENGTH_14 => (first, 0),
        LENGTH_14..LENGTH_32 => (first - LENGTH_14, 1),
        LENGTH_32 => (0, 4),
        LENGTH_64 => (0, 8),
        _ => return None,
    };
    let (low, rest) = rest.split_at_checked(more)?;
    let len = low.iter().fold(u64::from(high), |len, &byte| len << 8 | u64::from(byte));
    Some((usize::try_from(len).ok()?, rest))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn sealed(body: &[u8]) -> Vec<u8> {
        let summed = [body, &[10, 0]].concat();
        [&summed[..], &CHECKSUM.checksum(&summed).to_le_bytes()].concat()
    }

    #[test]
    fn values_round_trip_at_every_border_of_the_format() {
        let numbers = [0, 127, 128, -128, -129, 32767, 32768, 1 << 31, -(1i64 << 31)];
        let numbers = numbers.map(|number| number.to_string().into_bytes());
        let texts = [0, 63, 64, 16383, 16384].map(|len| vec![b'x'; len]);
        for value in numbers.iter().chain(&texts).chain(&[b"007".to_vec(), b"-0".to_vec()]) {
            let payload = serialize(value);
            assert!(payload.len() <= value.len() + OVERHEAD_BYTES);
            assert_eq!(deserialize(&payload).unwrap(), &value[..]);
        }
    }

    #[test]
    fn bad_payloads_are_refused_with_their_reason() {
        let mut flipped = serialize(b"value");
        flipped[3] ^= 1;
        let cases: &[(&[u8], &str)] = &[
            (b"", "checksum are wrong"),
            (&flipped, "checksum are wrong"),
            (&sealed(b""), "Bad data format"),
            (&sealed(b"\x00\x05four"), "Bad data format"),
            (&sealed(b"\x00\xC1\x01"), "Bad data format"),
            (&sealed(b"\x00\xC3\x02\x09\x20\x05"), "Bad data format"),
            (&sealed(b"\x00\xC3\x02\x80\x7F\x00\x00\x00\x00a"), "exceeds maximum"),
            (&sealed(b"\x02\x01\x01a"), "only strings"),
        ];
        for (payload, want) in cases {
            let text = deserialize(payload).expect_err("the payload is bad").to_string();
            assert!(text.contains(want), "{payload:?}: {text}");
        }
    }

    proptest! {
        /// A right checksum does not make the bytes before it trustworthy.
        #[test]
        fn no_payload_panics(len: u8, packed in prop::collection::vec(any::<u8>(), 0..20)) {
            let head = [TYPE_STRING, COMPRESSED, packed.len() as u8, len % LENGTH_14];
            if let Ok(value) = deserialize(&sealed(&[&head[..], &packed].concat())) {
                prop_assert_eq!(value.len(), usize::from(head[3]));
            }
            let _ = deserialize(&sealed(&[&[TYPE_STRING, len][..], &packed].concat()));
        }
    }
}
