//! Handlers of the commands on HyperLogLogs, which are strings.
//!
//! A value is sparse only while it is so short that every replica has its bytes in the index. A
//! longer one becomes dense, and counts as changed even if no register does.
//!
//! Whether `PFADD` changes a long string at all depends on its bytes, so a replica that cannot read
//! them does not apply it (see [`crate::group::missing_values`]).

mod estimate;
mod format;

use estimate::{cardinality, register_of};
use format::{EMPTY, Sketch, raise, to_sparse};

use crate::Reply;
use crate::command::HYPERLOGLOG_BYTES;
use crate::command::encoding::EncodedArgs;
use crate::execute::keys::Keys;
use crate::execute::operands::KeyList;
use crate::execute::stop::{CommandResult, Stop};
use crate::execute::value::StringValue;
use crate::execute::values::unknown_here;
use crate::store::SMALL_VALUE_BYTES;

/// Merging a byte counts as searching so many. That allows a union of 4,000 dense values.
const MERGE_WEIGHT: usize = 10;

/// `PFADD`.
pub(in crate::execute) fn add(
    keys: &mut Keys<'_>,
    key: &[u8],
    elements: EncodedArgs<'_>,
) -> CommandResult {
    let old = keys.string(key)?;
    if old.is_some() && elements.len() == 0 {
        Sketch::parse(&keys.bytes(old)?)?;
        return Ok(Reply::Integer(0));
    }
    let Some(short) = old.map_or(Some(EMPTY), StringValue::short) else {
        return add_to_long(keys, key, elements);
    };
    let mut dense = Sketch::parse(short)?.to_dense()?;
    let has_changed = add_all(&mut dense, elements) || old.is_none();
    if has_changed {
        put(keys, key, dense);
    }
    Ok(Reply::Integer(has_changed.into()))
}

fn add_to_long(keys: &mut Keys<'_>, key: &[u8], elements: EncodedArgs<'_>) -> CommandResult {
    let mut converted = None;
    if let Some(bytes) = keys.deciding_bytes(key) {
        let sketch = Sketch::parse(&bytes)?;
        converted = (!sketch.is_dense()).then(|| sketch.to_dense()).transpose()?;
    }
    let has_changed = keys.edit_string(key, HYPERLOGLOG_BYTES, |dense| {
        if let Some(converted) = converted {
            dense.copy_from_slice(&converted);
        }
        add_all(dense, elements)
    });
    Ok(has_changed.map_or_else(unknown_here, |has_changed| Reply::Integer(has_changed.into())))
}

/// Whether any register has changed.
fn add_all(dense: &mut [u8], elements: EncodedArgs<'_>) -> bool {
    let registers = elements.map(register_of);
    registers.fold(false, |has_changed, (index, value)| raise(dense, index, value) | has_changed)
}

/// `PFCOUNT`. Unlike Redis, it does not note its result in the value.
pub(in crate::execute) fn count(keys: &Keys<'_>, mut sources: KeyList<'_>) -> CommandResult {
    if sources.len() > 1 {
        return Ok(Reply::Integer(cardinality(Sketch::parse(&union(keys, sources)?)?)?));
    }
    let key = sources.next().expect("checked by parse");
    let Some(value) = keys.string(key)? else { return Ok(Reply::Integer(0)) };
    let bytes = keys.bytes(Some(value))?;
    let sketch = Sketch::parse(&bytes)?;
    Ok(Reply::Integer(sketch.cached_cardinality().map_or_else(|| cardinality(sketch), Ok)?))
}

/// `PFMERGE`. The first source is also the destination.
pub(in crate::execute) fn merge(keys: &mut Keys<'_>, mut sources: KeyList<'_>) -> CommandResult {
    let dense = union(keys, sources.clone())?;
    put(keys, sources.next().expect("checked by parse"), dense);
    Ok(Reply::OK)
}

/// The union in the dense encoding.
fn union(keys: &Keys<'_>, sources: KeyList<'_>) -> Result<Vec<u8>, Stop> {
    let mut dense = Sketch::parse(EMPTY)?.to_dense()?;
    for key in sources {
        if let Some(value) = keys.string(key)? {
            let bytes = keys.bytes(Some(value))?;
            let sketch = Sketch::parse(&bytes)?;
            keys.budget().search_bytes(MERGE_WEIGHT * bytes.len())?;
            sketch.merge_into(&mut dense)?;
        }
    }
    Ok(dense)
}

/// Stores a value, in the sparse encoding if that is short.
fn put(keys: &mut Keys<'_>, key: &[u8], dense: Vec<u8>) {
    keys.put_string(key, to_sparse(&dense, SMALL_VALUE_BYTES).unwrap_or(dense));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::execute::collections::tests::{Shard, show};

    const ABC: &[u8] =
        b"HYLL\x01\0\0\0\0\0\0\0\0\0\0\x80\x60\xf3\x80\x50\xb1\x84\x4b\xfb\x80\x42\x5a";

    fn add_numbers(shard: &mut Shard, key: &str, numbers: std::ops::Range<u32>) -> String {
        let numbers = Vec::from_iter(numbers.map(|n| format!("element {n}")));
        let args = ["PFADD", key].into_iter().chain(numbers.iter().map(String::as_str));
        show(&shard.call(&Vec::from_iter(args)))
    }

    /// The bytes and the counts are those of Redis 7.2.
    #[test]
    fn values_and_estimates_are_those_of_redis() {
        let mut shard = Shard::new();
        shard.check(&[("PFADD h", "1"), ("PFADD h", "0"), ("PFADD h a b c", "1")]);
        assert_eq!(shard.call(&["GET", "h"]), Reply::Bulk(ABC.to_vec()));
        for (end, estimate) in [(10, "10"), (1_000, "1003"), (50_000, "49179")] {
            assert_eq!(add_numbers(&mut shard, "n", 0..end), "1");
            assert_eq!(add_numbers(&mut shard, "n", 0..end), "0");
            shard.check(&[("PFCOUNT n", estimate), ("PFCOUNT n none n", estimate)]);
        }
    }

    /// This is a part of the log format.
    #[test]
    fn a_long_value_becomes_dense_and_always_gets_a_new_version() {
        let mut shard = Shard::new();
        shard.check(&[("PFADD h a", "1")]);
        let version = shard.run("WATCH h");
        shard.check(&[("PFADD h a", "0"), ("WATCH h", &version)]);
        // 256 runs of 64 zeros.
        shard.call(&[&b"SET"[..], b"h", &[&EMPTY[..16], &[63; 256]].concat(), b"PX", b"500"]);
        shard.check(&[("PFADD h", "0"), ("STRLEN h", "272"), ("PFADD h a", "1")]);
        shard.check(&[("STRLEN h", "12304"), ("PFCOUNT h", "1"), ("PTTL h", "500")]);
        let version = shard.run("WATCH h");
        shard.check(&[("PFADD h a", "0")]);
        assert_ne!(shard.run("WATCH h"), version);
    }

    #[test]
    fn a_string_that_is_no_hyperloglog_is_not_changed() {
        let mut shard = Shard::new();
        let cases = [
            (b"HYLL".to_vec(), "-WRONGTYPE Key is not"),
            (vec![b'x'; HYPERLOGLOG_BYTES], "-WRONGTYPE Key is not"),
            ([&b"HYLL"[..], &[0; 99]].concat(), "-WRONGTYPE Key is not"),
            (ABC[..ABC.len() - 1].to_vec(), "-INVALIDOBJ"),
            ([ABC, &[0xff; 99]].concat(), "-INVALIDOBJ"),
        ];
        for (value, error) in cases {
            shard.call(&[&b"SET"[..], b"h", &value]);
            let version = shard.run("WATCH h");
            shard.check(&[("PFADD h x", error), ("PFCOUNT h", error), ("PFMERGE d h", error)]);
            shard.check(&[("WATCH h", &version), ("EXISTS d", "0")]);
        }
    }
}
