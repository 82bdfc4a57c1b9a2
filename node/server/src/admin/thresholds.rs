//! The sizes at which Redis changes the encoding of a collection. Coracle has one encoding for each
//! type, so they have no effect. They are validated and kept, because provisioning tools and test
//! suites set them and read them back.

use std::sync::atomic::{AtomicI64, Ordering};

use coracle_engine::command::parse_integer;

/// One setting, with the default and the range that it has in Redis 7.2.
pub(super) struct Threshold {
    /// Its name, and the one that it had before Redis 7.
    names: &'static [&'static str],
    default: i64,
    kind: Kind,
}

#[derive(Clone, Copy)]
enum Kind {
    Count,
    /// It may have a unit, as in `4kb`.
    Bytes,
    /// A 32-bit integer of at least this value.
    From(i32),
}

const fn threshold(names: &'static [&'static str], default: i64, kind: Kind) -> Threshold {
    Threshold { names, default, kind }
}

const ALL: [Threshold; 12] = [
    threshold(&["hash-max-listpack-entries", "hash-max-ziplist-entries"], 512, Kind::Count),
    threshold(&["hash-max-listpack-value", "hash-max-ziplist-value"], 64, Kind::Bytes),
    threshold(&["hll-sparse-max-bytes"], 3000, Kind::Bytes),
    threshold(&["list-compress-depth"], 0, Kind::From(0)),
    threshold(&["list-max-listpack-size", "list-max-ziplist-size"], -2, Kind::From(i32::MIN)),
    threshold(&["set-max-intset-entries"], 512, Kind::Count),
    threshold(&["set-max-listpack-entries"], 128, Kind::Count),
    threshold(&["set-max-listpack-value"], 64, Kind::Count),
    threshold(&["stream-node-max-bytes"], 4096, Kind::Bytes),
    threshold(&["stream-node-max-entries"], 100, Kind::Count),
    threshold(&["zset-max-listpack-entries", "zset-max-ziplist-entries"], 128, Kind::Count),
    threshold(&["zset-max-listpack-value", "zset-max-ziplist-value"], 64, Kind::Bytes),
];

impl Threshold {
    /// The least and the greatest value.
    pub(super) fn range(&self) -> (i64, i64) {
        match self.kind {
            Kind::Count | Kind::Bytes => (0, i64::MAX),
            Kind::From(min) => (min.into(), i32::MAX.into()),
        }
    }

    /// Returns `None` for a text that is no number in the range.
    pub(super) fn parse(&self, text: &[u8]) -> Option<i64> {
        let (min, max) = self.range();
        let value = match self.kind {
            Kind::Bytes => parse_bytes(text),
            Kind::Count | Kind::From(_) => parse_integer(text),
        };
        value.filter(|value| (min..=max).contains(value))
    }
}

/// Parses a size with the units of `redis.conf`: `1k` is 1000 bytes, and `1kb` is 1024.
fn parse_bytes(text: &[u8]) -> Option<i64> {
    let (digits, unit) = text.split_at(text.iter().take_while(|it| it.is_ascii_digit()).count());
    let factor = match &unit.to_ascii_lowercase()[..] {
        b"" | b"b" => 1,
        b"k" => 1_000,
        b"m" => 1_000_000,
        b"g" => 1_000_000_000,
        b"kb" => 1 << 10,
        b"mb" => 1 << 20,
        b"gb" => 1 << 30,
        _ => return None,
    };
    parse_integer(digits)?.checked_mul(factor)
}

/// The values of the thresholds on one node, until it restarts.
pub(crate) struct Thresholds([AtomicI64; ALL.len()]);

impl Default for Thresholds {
    fn default() -> Self {
        Self(ALL.map(|threshold| AtomicI64::new(threshold.default)))
    }
}

impl Thresholds {
    /// Every name with its value.
    pub(super) fn values(&self) -> impl Iterator<Item = (&'static str, i64)> {
        ALL.iter().zip(&self.0).flat_map(|(threshold, value)| {
            let value = value.load(Ordering::Relaxed);
            threshold.names.iter().map(move |name| (*name, value))
        })
    }

    /// The threshold that has this name in lower case, and its value.
    pub(super) fn find(&self, name: &str) -> Option<(&'static Threshold, &AtomicI64)> {
        ALL.iter().zip(&self.0).find(|(threshold, _)| threshold.names.contains(&name))
    }
}
