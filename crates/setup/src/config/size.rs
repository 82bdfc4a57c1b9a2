//! Byte sizes with binary units or those of Redis: `64MiB`, `4gb`, `4096`.

use std::fmt;
use std::str::FromStr;

use serde::de::{Deserialize, Deserializer, Error, Visitor};

/// A number of bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ByteSize(pub u64);

/// The units in which sizes are shown, from the largest.
const UNITS: [(&str, u64); 5] =
    [("TiB", 1 << 40), ("GiB", 1 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10), ("B", 1)];
/// The units of `redis.conf`.
const REDIS_UNITS: [(&str, u64); 6] = [
    ("gb", 1 << 30),
    ("mb", 1 << 20),
    ("kb", 1 << 10),
    ("g", 1_000_000_000),
    ("m", 1_000_000),
    ("k", 1000),
];

pub(super) const fn mib(count: u64) -> ByteSize {
    ByteSize(count << 20)
}

impl ByteSize {
    /// The number.
    pub const fn bytes(self) -> u64 {
        self.0
    }
}

impl FromStr for ByteSize {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let trimmed = text.trim();
        let (digits, suffix) =
            trimmed.split_at(trimmed.trim_end_matches(char::is_alphabetic).len());
        let mut units = UNITS.into_iter().chain(REDIS_UNITS).chain([("", 1)]);
        units
            .find(|(name, _)| name.eq_ignore_ascii_case(suffix))
            .and_then(|(_, unit)| digits.trim_end().parse::<u64>().ok()?.checked_mul(unit))
            .map(Self)
            .ok_or_else(|| format!("'{text}' is not a size; write for example 64MiB or 4GiB"))
    }
}

impl fmt::Display for ByteSize {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (suffix, unit) = UNITS
            .iter()
            .find(|&&(_, unit)| self.0 >= unit && self.0.is_multiple_of(unit))
            .copied()
            .unwrap_or(("B", 1));
        write!(f, "{}{suffix}", self.0 / unit)
    }
}

impl<'de> Deserialize<'de> for ByteSize {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct SizeVisitor;
        impl Visitor<'_> for SizeVisitor {
            type Value = ByteSize;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a size such as \"64MiB\" or a number of bytes")
            }

            fn visit_str<E: Error>(self, text: &str) -> Result<ByteSize, E> {
                text.parse().map_err(E::custom)
            }

            fn visit_i64<E: Error>(self, bytes: i64) -> Result<ByteSize, E> {
                u64::try_from(bytes).map(ByteSize).map_err(|_| E::custom("a size is not negative"))
            }

            fn visit_u64<E: Error>(self, bytes: u64) -> Result<ByteSize, E> {
                Ok(ByteSize(bytes))
            }
        }
        deserializer.deserialize_any(SizeVisitor)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Sizes read back as they are shown.
    #[test]
    fn sizes_parse_and_print() {
        let cases: &[(&str, u64, &str)] = &[
            ("0", 0, "0B"),
            ("4096", 4096, "4KiB"),
            ("64MiB", 64 << 20, "64MiB"),
            ("1 GiB", 1 << 30, "1GiB"),
            ("1000B", 1000, "1000B"),
            ("4gb", 4 << 30, "4GiB"),
            ("64MB", 64 << 20, "64MiB"),
            ("2 Kb", 2048, "2KiB"),
            ("1G", 1_000_000_000, "1000000000B"),
            ("3m", 3_000_000, "3000000B"),
            ("1k", 1000, "1000B"),
            ("2gib", 2 << 30, "2GiB"),
        ];
        for &(text, bytes, shown) in cases {
            let size: ByteSize = text.parse().expect(text);
            assert_eq!(size, ByteSize(bytes), "{text}");
            assert_eq!(size.to_string(), shown);
            assert_eq!(shown.parse(), Ok(size));
        }
        for bad in
            ["", "MiB", "-1", "64Mbit", "1,024mb", "1e9", "4 g b", "1.5GiB", "99999999999GiB"]
        {
            assert!(bad.parse::<ByteSize>().is_err(), "{bad}");
        }
    }
}
