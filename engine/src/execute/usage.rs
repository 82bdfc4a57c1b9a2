//! The reply of `MEMORY USAGE`: about what a key would take in Redis.
//!
//! Applications compare it with limits that they have chosen for Redis, and drop data above those.
//! The memory that a key takes here can be twice as much. Sessions save the reply, so this is a
//! part of the log format.

use crate::execute::value::Entry;
use crate::store::{Collection, Kind};

/// A key beside its name and its value.
const KEY_BYTES: usize = 32;
/// Up to so many elements Redis packs a collection, with few bytes around each.
const PACKED_MAX: usize = 128;
/// Rows of times whose mean length stands for all.
const SAMPLES: usize = 16;

pub(super) fn as_in_redis(name: &[u8], entry: Entry<'_>) -> usize {
    KEY_BYTES + name.len() + entry.collection().map_or(entry.0.value().string_len(), of_collection)
}

fn of_collection(rows: &Collection) -> usize {
    // The elements, what their rows have around each, and what Redis has if packed and if not.
    let (count, bytes, (ours, packed, unpacked)) = match rows.kind() {
        Kind::List | Kind::String => (rows.len(), rows.bytes(), (0, 2, 2)),
        Kind::Set => (rows.len(), rows.bytes(), (5, 2, 16)),
        Kind::Hash => {
            (rows.field_count(), rows.bytes().saturating_sub(time_bytes(rows)), (5, 4, 20))
        }
        Kind::SortedSet => (rows.len() / 2, rows.bytes() / 2, (11, 4, 56)),
        Kind::Stream => (rows.len(), rows.bytes(), (17, 6, 6)),
    };
    bytes.saturating_sub(count * ours) + count * if count <= PACKED_MAX { packed } else { unpacked }
}

/// About the bytes of the rows in which a hash has the times of its fields.
fn time_bytes(rows: &Collection) -> usize {
    let ranks = rows.field_count()..rows.len();
    let samples = ranks.clone().step_by(ranks.len().div_ceil(SAMPLES).max(1));
    let sampled: usize = samples.clone().map(|rank| rows.row(rank).len()).sum();
    (sampled * ranks.len()).checked_div(samples.len()).unwrap_or(0)
}
