//! Encodes hashes whose fields expire.

use super::{number, string};
use crate::format::{Dialect, kind};

/// Redis counts times from one that is not after any of them. A file has it before the first piece
/// is followed by the others, so it is the earliest possible one.
const BASE_MS: u64 = 1;

pub(crate) const fn kind_of(dialect: Dialect) -> u8 {
    match dialect {
        Dialect::Redis => kind::HASH_EXPIRING_2,
        Dialect::Valkey => kind::VALKEY_HASH_EXPIRING,
    }
}

/// Appends what comes before the number of fields.
pub(crate) fn head(dialect: Dialect, out: &mut Vec<u8>) {
    if dialect == Dialect::Redis {
        out.extend(BASE_MS.to_le_bytes());
    }
}

/// Appends the fields. One without an element in `times` does not expire.
pub(crate) fn rows(
    fields: &[(Vec<u8>, Vec<u8>)],
    times: &[u64],
    dialect: Dialect,
    out: &mut Vec<u8>,
) {
    for ((field, value), &at) in fields.iter().zip(times.iter().chain(std::iter::repeat(&0))) {
        if dialect == Dialect::Redis {
            number(at, out);
        }
        string(field, out);
        string(value, out);
        if dialect == Dialect::Valkey {
            out.extend(if at == 0 { u64::MAX } else { at }.to_le_bytes());
        }
    }
}
