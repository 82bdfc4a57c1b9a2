//! Handlers of the commands on HyperLogLogs, which are strings.
//!
//! As in Redis, a value is sparse up to 3,000 bytes, and a dense one stays dense. A dense value
//! counts as changed even if no register does.
//!
//! Whether `PFADD` changes a value in the log at all depends on its bytes, so a replica that
//! cannot read them does not apply it (see [`crate::group::blocked::missing_values`]).

mod estimate;
mod format;

use std::borrow::Cow;
use std::collections::BTreeMap;

use estimate::{cardinality, register_of};
use format::{EMPTY, Sketch, raise, to_sparse};

use crate::command::HYPERLOGLOG_BYTES;
use crate::command::encoding::EncodedArgs;
use crate::command::flags::STAYS_SPARSE;
use crate::execute::keys::Keys;
use crate::execute::operands::KeyList;
use crate::execute::stop::{CommandResult, Stop};
use crate::execute::value::{Bytes, StringValue};
use crate::execute::values::unknown_here;
use crate::store::SMALL_VALUE_BYTES;
use crate::{EventName, Reply};

/// The default of `hll-sparse-max-bytes` in Redis. This is a part of the log format.
const SPARSE_BYTES_MAX: usize = 3000;
/// Merging a byte counts as searching so many. That allows a union of 4,000 dense values.
const MERGE_WEIGHT: usize = 10;

/// `PFADD`.
pub(in crate::execute) fn add(
    keys: &mut Keys<'_>,
    key: &[u8],
    flags: u8,
    elements: EncodedArgs<'_>,
) -> CommandResult {
    let old = keys.string(key)?;
    if old.is_some_and(|old| elements.len() == 0 || old.is_long()) {
        Sketch::parse(&content(&keys.bytes(old)?))?;
        return Ok(Reply::Integer(0));
    }
    let stays_sparse = flags & STAYS_SPARSE != 0;
    let short = old.map_or(Some(EMPTY), StringValue::short);
    let bytes = short.map(Bytes::Borrowed).or_else(|| keys.deciding_bytes(key));
    let bytes = bytes.as_ref().map(content);
    let sparse = match bytes.as_deref().map(Sketch::parse).transpose()?.filter(|it| !it.is_dense())
    {
        Some(sparse) if stays_sparse || short.is_some() => sparse,
        sparse => {
            let converted = sparse.map(Sketch::to_dense).transpose()?;
            return add_to_dense(keys, key, converted, elements);
        }
    };
    let mut registers = BTreeMap::new();
    for (index, value) in elements.map(register_of) {
        let highest = registers.entry(index).or_default();
        *highest = value.max(*highest);
    }
    let bytes_max = if stays_sparse { SPARSE_BYTES_MAX } else { SMALL_VALUE_BYTES };
    let (value, has_changed) = sparse.raised(&registers, bytes_max)?;
    let has_changed = has_changed || old.is_none();
    if has_changed {
        keys.put_string(key, value);
    }
    Ok(Reply::Integer(has_changed.into()))
}

/// Changes a dense value in place, or replaces a sparse one with its `converted` form.
fn add_to_dense(
    keys: &mut Keys<'_>,
    key: &[u8],
    converted: Option<Vec<u8>>,
    elements: EncodedArgs<'_>,
) -> CommandResult {
    keys.with_event(EventName::Changed);
    let has_changed = keys.edit_string(key, HYPERLOGLOG_BYTES, |dense| {
        if let Some(converted) = converted {
            dense.copy_from_slice(&converted);
        }
        let registers = elements.map(register_of);
        registers
            .fold(false, |has_changed, (index, value)| raise(dense, index, value) | has_changed)
    });
    if has_changed != Some(false) {
        keys.notify(EventName::PfAdd, key);
    }
    Ok(has_changed.map_or_else(unknown_here, |has_changed| Reply::Integer(has_changed.into())))
}

/// `PFCOUNT`. Unlike Redis, it does not note its result in the value.
pub(in crate::execute) fn count(keys: &Keys<'_>, mut sources: KeyList<'_>) -> CommandResult {
    if sources.len() > 1 {
        return Ok(Reply::Integer(cardinality(Sketch::parse(&union(keys, sources)?.0)?)?));
    }
    let key = sources.next().expect("checked by parse");
    let Some(value) = keys.string(key)? else { return Ok(Reply::Integer(0)) };
    let bytes = keys.bytes(Some(value))?;
    let bytes = content(&bytes);
    let sketch = Sketch::parse(&bytes)?;
    Ok(Reply::Integer(sketch.cached_cardinality().map_or_else(|| cardinality(sketch), Ok)?))
}

/// `PFMERGE`. The first source is also the destination.
pub(in crate::execute) fn merge(keys: &mut Keys<'_>, mut sources: KeyList<'_>) -> CommandResult {
    let (dense, has_dense) = union(keys, sources.clone())?;
    let sparse = if has_dense { None } else { to_sparse(&dense, SPARSE_BYTES_MAX) };
    keys.put_string(sources.next().expect("checked by parse"), sparse.unwrap_or(dense));
    Ok(Reply::OK)
}

/// The union in the dense encoding, and whether any source is dense.
fn union(keys: &Keys<'_>, sources: KeyList<'_>) -> Result<(Vec<u8>, bool), Stop> {
    let (mut dense, mut has_dense) = (Sketch::parse(EMPTY)?.to_dense()?, false);
    for key in sources {
        if let Some(value) = keys.string(key)? {
            let bytes = keys.bytes(Some(value))?;
            let bytes = content(&bytes);
            let sketch = Sketch::parse(&bytes)?;
            keys.budget().search_bytes(MERGE_WEIGHT * bytes.len())?;
            sketch.merge_into(&mut dense)?;
            has_dense |= sketch.is_dense();
        }
    }
    Ok((dense, has_dense))
}

/// What is parsed of a string. No long one is a HyperLogLog, and no other is copied in vain.
fn content<'a>(bytes: &'a Bytes<'_>) -> Cow<'a, [u8]> {
    let is_other = bytes.contiguous().is_none() && !EMPTY.starts_with(&bytes.array::<4>(0));
    if is_other { Cow::Borrowed(&[]) } else { bytes.unless_long() }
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

    /// This is a part of the log format. The lengths are those of Redis.
    #[test]
    fn a_value_stays_sparse_up_to_3000_bytes() {
        let mut shard = Shard::new();
        for (end, len) in [(30, "103"), (1_000, "1910"), (1_600, "2867")] {
            assert_eq!(add_numbers(&mut shard, "h", 0..end), "1");
            let version = shard.run("WATCH h");
            assert_eq!(add_numbers(&mut shard, "h", 0..end), "0");
            shard.check(&[("STRLEN h", len), ("WATCH h", &version)]);
        }
        assert_eq!(add_numbers(&mut shard, "h", 0..1_800), "1");
        shard.check(&[("STRLEN h", "12304")]);
    }

    /// This is a part of the log format.
    #[test]
    fn in_the_old_form_a_long_value_becomes_dense_and_always_gets_a_new_version() {
        let mut shard = Shard::new();
        shard.has_old_forms = true;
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
