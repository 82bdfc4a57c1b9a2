//! Rows as bytes, in log entries, snapshots and checkpoints: each is its length and its content.
//! Numbers are unsigned LEB128.

use crate::store::collection::rows::Collection;

/// Appends a number.
pub(crate) fn put_number(mut number: usize, out: &mut impl Extend<u8>) {
    while number >= 0x80 {
        out.extend([number as u8 | 0x80]);
        number >>= 7;
    }
    out.extend([number as u8]);
}

/// Takes a number off the front of untrusted bytes.
pub(crate) fn take_number(bytes: &mut &[u8]) -> Option<usize> {
    let mut number = 0;
    for shift in (0..usize::BITS).step_by(7) {
        let byte = *bytes.split_off_first()?;
        number |= usize::from(byte & 0x7F) << shift;
        if byte < 0x80 {
            return Some(number);
        }
    }
    None
}

pub(crate) fn put_row(row: &[u8], out: &mut Vec<u8>) {
    put_number(row.len(), out);
    out.extend_from_slice(row);
}

/// Takes a length and so many bytes off the front of untrusted bytes.
pub(crate) fn take_row<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let len = take_number(bytes)?;
    bytes.split_off(..len)
}

/// Appends the rows from rank `first` on, until `out` has `bytes_max`, but at least one. Returns
/// the next rank.
pub(crate) fn encode_rows(
    collection: &Collection,
    first: usize,
    bytes_max: usize,
    out: &mut Vec<u8>,
) -> usize {
    let mut rows = collection.range(first..collection.len());
    for row in rows.by_ref() {
        put_row(row, out);
        if out.len() >= bytes_max {
            break;
        }
    }
    collection.len() - rows.len()
}

/// Decodes one or more rows from untrusted bytes.
pub(crate) fn decode_rows(mut bytes: &[u8]) -> Option<Vec<&[u8]>> {
    let mut rows = vec![take_row(&mut bytes)?];
    while !bytes.is_empty() {
        rows.push(take_row(&mut bytes)?);
    }
    Some(rows)
}
