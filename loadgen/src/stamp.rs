//! Stamps: every written value that has room for one begins with the key's number and the write's
//! sequence number, each as 16 hexadecimal digits.

/// Length of a stamp.
pub(crate) const STAMP_BYTES: usize = 32;

/// The stamp of one write.
pub(crate) fn stamp(number: u64, sequence: u64) -> [u8; STAMP_BYTES] {
    let mut stamp = [0; STAMP_BYTES];
    let both = u128::from(number) << 64 | u128::from(sequence);
    hex::encode_to_slice(both.to_be_bytes(), &mut stamp).expect("two digits for each byte");
    stamp
}

/// Key and sequence number of a stamped value.
pub(crate) fn read_stamp(value: &[u8]) -> Option<(u64, u64)> {
    let both = u128::from_be_bytes(hex::FromHex::from_hex(value.get(..STAMP_BYTES)?).ok()?);
    Some(((both >> 64) as u64, both as u64))
}
