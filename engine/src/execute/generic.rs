//! Handlers of the commands on keys of any type.

use coracle_rdb::payload;

use crate::Reply;
use crate::command::error::CommandError;
use crate::command::flags::{ANY_TYPE, IF_ABSENT, describe, expire, ttl};
use crate::execute::collections::restore;
use crate::execute::keys::{Keys, Transfer};
use crate::execute::operands::{Expiry, KeyList};
use crate::execute::stop::{CommandResult, Stop};
use crate::execute::usage;
use crate::execute::value::Entry;
use crate::planted::{Bug, planted};
use crate::store::Kind;

/// Longest value that Redis calls `embstr`.
const EMBEDDED_BYTES_MAX: usize = 44;
/// Rows of a collection that Redis would keep in a `listpack`, about.
const PACKED_ROWS_MAX: usize = 128;

pub(super) fn del(keys: &mut Keys<'_>, list: KeyList<'_>) -> CommandResult {
    if planted(Bug::UnaskedDeleteSkipped) && !keys.needs_reply() {
        return Ok(Reply::OK);
    }
    Ok(Reply::count(list.filter(|key| keys.delete(key)).count()))
}

pub(super) fn exists(keys: &Keys<'_>, list: KeyList<'_>) -> CommandResult {
    let found = list.map(|key| Ok(usize::from(keys.entry(key)?.is_some())));
    Ok(Reply::count(found.sum::<Result<_, Stop>>()?))
}

pub(super) fn type_name(keys: &Keys<'_>, key: &[u8]) -> CommandResult {
    Ok(Reply::Status(keys.entry(key)?.map_or("none", Entry::type_name)))
}

/// `WATCH`: the version of each key, or 0 if it is missing.
pub(super) fn versions(keys: &Keys<'_>, list: KeyList<'_>) -> CommandResult {
    let versions = list.map(|key| Ok(Reply::Integer(keys.entry(key)?.map_or(0, Entry::version))));
    Ok(Reply::Array(versions.collect::<Result<_, Stop>>()?))
}

pub(super) fn expire(keys: &mut Keys<'_>, key: &[u8], flags: u8, expiry: Expiry) -> CommandResult {
    let Some(current) = keys.entry(key)?.map(Entry::expires_at) else {
        return Ok(Reply::Integer(0));
    };
    let (deadline, has) = (keys.deadline(expiry), |flag| flags & flag != 0);
    // One may be a time to live and the other a Unix time, so the remaining times are compared.
    let (old_left, new_left) =
        (keys.now().left(current), deadline.map_or(0, |at| keys.now().left(at)));
    let is_refused = (has(expire::NX) && current != 0)
        || (has(expire::XX) && current == 0)
        || (has(expire::GT) && (current == 0 || new_left <= old_left))
        || (has(expire::LT) && current != 0 && new_left >= old_left);
    if !is_refused {
        keys.set_expiry(key, deadline);
    }
    Ok(Reply::Integer(i64::from(!is_refused)))
}

pub(super) fn persist(keys: &mut Keys<'_>, key: &[u8]) -> CommandResult {
    let had_expiry = keys.entry(key)?.is_some_and(|entry| entry.expires_at() != 0);
    if had_expiry {
        keys.set_expiry(key, Some(0));
    }
    Ok(Reply::Integer(i64::from(had_expiry)))
}

pub(super) fn ttl(keys: &Keys<'_>, key: &[u8], flags: u8) -> CommandResult {
    let ms = match keys.entry(key)?.map(Entry::expires_at) {
        None => return Ok(Reply::Integer(-2)),
        Some(0) => return Ok(Reply::Integer(-1)),
        Some(expires_at) if flags & ttl::ABSOLUTE != 0 => keys.now().unix(expires_at),
        Some(expires_at) => keys.now().left(expires_at),
    };
    let shown = if flags & ttl::MILLIS != 0 { ms } else { ms.saturating_add(500) / 1000 };
    Ok(Reply::Integer(i64::try_from(shown).unwrap_or(i64::MAX)))
}

pub(super) fn rename(keys: &mut Keys<'_>, key: &[u8], new_key: &[u8], flags: u8) -> CommandResult {
    keys.entry(key)?.ok_or(CommandError::NoSuchKey)?;
    let is_moved = transfer(keys, key, new_key, flags, Transfer::Rename)?;
    Ok(if flags & IF_ABSENT != 0 { Reply::Integer(is_moved.into()) } else { Reply::OK })
}

pub(super) fn copy(keys: &mut Keys<'_>, source: &[u8], target: &[u8], flags: u8) -> CommandResult {
    let is_copied =
        keys.entry(source)?.is_some() && transfer(keys, source, target, flags, Transfer::Copy)?;
    Ok(Reply::Integer(is_copied.into()))
}

pub(super) fn move_key(keys: &mut Keys<'_>, key: &[u8], target: &[u8]) -> CommandResult {
    let is_moved =
        keys.entry(key)?.is_some() && transfer(keys, key, target, IF_ABSENT, Transfer::Move)?;
    Ok(Reply::Integer(is_moved.into()))
}

/// Whether `target` has got the value of `source`, which exists.
fn transfer(
    keys: &mut Keys<'_>,
    source: &[u8],
    target: &[u8],
    flags: u8,
    how: Transfer,
) -> Result<bool, Stop> {
    let is_refused = source == target || (flags & IF_ABSENT != 0 && keys.entry(target)?.is_some());
    if !is_refused {
        keys.transfer(source, target, how);
    }
    Ok(!is_refused)
}

pub(super) fn dump(keys: &Keys<'_>, key: &[u8], flags: u8) -> CommandResult {
    if let Some(collection) = keys.entry(key)?.and_then(Entry::collection) {
        if flags & ANY_TYPE != 0 {
            return Ok(restore::dump(collection, keys.budget())?);
        }
        let name = collection.kind().name();
        Err(CommandError::limit(format!("DUMP of a {name} is not supported; only strings are")))?;
    }
    let Some(value) = keys.string(key)? else { return Ok(Reply::Null) };
    let (bytes, len) = (keys.bytes(Some(value))?, value.len());
    if let Some(bytes) = bytes.contiguous() {
        return Ok(Reply::Bulk(payload::encode_string(bytes)));
    }
    keys.budget().allocate(len + payload::STRING_OVERHEAD_BYTES)?;
    Ok(Reply::Bulk(payload::encode_chunks(len, bytes.chunks(0..len))))
}

/// `OBJECT` and `MEMORY USAGE`. Sessions save the reply, so it does not depend on where this
/// replica has the value.
pub(super) fn describe(keys: &Keys<'_>, key: &[u8], flags: u8) -> CommandResult {
    let Some(entry) = keys.entry(key)? else { return Ok(Reply::Null) };
    match flags {
        describe::ENCODING => Ok(Reply::Bulk(encoding(entry).into())),
        describe::REFCOUNT => Ok(Reply::Integer(1)),
        describe::IDLETIME => Err(CommandError::limit(
            "'object|idletime' is not supported by Coracle, which does not track accesses",
        ))?,
        describe::FREQ => Err(CommandError::other(
            "An LFU maxmemory policy is not selected, access frequency not tracked. Coracle never \
             evicts keys.",
        ))?,
        describe::USAGE_IN_REDIS => Ok(Reply::count(usage::as_in_redis(keys.name(key), entry))),
        _ => Ok(Reply::count(entry.bytes_used())),
    }
}

/// The name of the encoding that Redis would probably choose.
fn encoding(entry: Entry<'_>) -> &'static str {
    let Some(collection) = entry.collection() else {
        return match entry.string() {
            Some(value) if value.integer().is_ok() => "int",
            Some(value) if value.len() <= EMBEDDED_BYTES_MAX => "embstr",
            _ => "raw",
        };
    };
    match collection.kind() {
        Kind::Stream => "stream",
        Kind::String => "raw",
        _ if collection.has_field_times() && collection.field_count() <= PACKED_ROWS_MAX => {
            "listpackex"
        }
        _ if collection.len() <= PACKED_ROWS_MAX => "listpack",
        Kind::Hash | Kind::Set => "hashtable",
        Kind::List => "quicklist",
        Kind::SortedSet => "skiplist",
    }
}
