//! The replies of `KV.HOTKEYS` and `KV.QUEUES`, for `ctl top` and the console.

use std::collections::BTreeMap;

use coracle_engine::Reply;
use coracle_text::one_line;
use serde::Serialize;

/// A map that begins with a name, and the numbers in it.
pub(crate) struct KeyRow {
    pub(crate) key: Vec<u8>,
    figures: BTreeMap<Vec<u8>, i64>,
}

#[derive(Serialize)]
pub(crate) struct HotKey {
    /// Escaped, and with an ellipsis if it is cut.
    pub(crate) key: String,
    pub(crate) database: u64,
    pub(crate) shard: u64,
    pub(crate) reads_per_second: u64,
    pub(crate) writes_per_second: u64,
    pub(crate) error_per_second: u64,
}

impl KeyRow {
    /// The rows of a reply in RESP2.
    pub(crate) fn all(reply: &Reply) -> Vec<Self> {
        let Reply::Array(rows) = reply else { return Vec::new() };
        rows.iter().filter_map(Self::of).collect()
    }

    fn of(row: &Reply) -> Option<Self> {
        let Reply::Array(fields) = row else { return None };
        let [_, Reply::Bulk(key), rest @ ..] = &fields[..] else { return None };
        let figures = rest.chunks(2).filter_map(|pair| match pair {
            [Reply::Bulk(name), Reply::Integer(value)] => Some((name.clone(), *value)),
            _ => None,
        });
        Some(Self { key: key.clone(), figures: figures.collect() })
    }

    pub(crate) fn figure(&self, name: &str) -> u64 {
        self.known(name).unwrap_or(0)
    }

    pub(crate) fn known(&self, name: &str) -> Option<u64> {
        self.figures.get(name.as_bytes()).map(|value| value.unsigned_abs())
    }
}

impl HotKey {
    pub(crate) fn all(reply: &Reply) -> Vec<Self> {
        let of = |row: KeyRow| Self {
            key: one_line(&row.key).into_owned() + if row.figure("cut") > 0 { "…" } else { "" },
            database: row.figure("database"),
            shard: row.figure("shard"),
            reads_per_second: row.figure("reads"),
            writes_per_second: row.figure("writes"),
            error_per_second: row.figure("error"),
        };
        KeyRow::all(reply).into_iter().map(of).collect()
    }
}
