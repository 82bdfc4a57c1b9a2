//! Handlers of the writes of strings that depend on the old value, or on all keys of the command.

use xxhash_rust::xxh3::Xxh3Default;

use crate::command::COMPARED_BYTES_MAX;
use crate::command::error::CommandError;
use crate::command::flags::compare::{DIFFERS, DIGEST, WRONG_TYPE};
use crate::command::flags::set;
use crate::execute::keys::Keys;
use crate::execute::operands::{Argument, Expiry, Pairs};
use crate::execute::stop::{CommandResult, Stop};
use crate::execute::value::{Entry, StringValue};
use crate::store::SMALL_VALUE_BYTES;
use crate::{EventName, Reply};

const _: () = assert!(COMPARED_BYTES_MAX <= SMALL_VALUE_BYTES, "no replica lacks such a value");

/// Hexadecimal digits of a digest.
const DIGEST_BYTES: usize = 16;

pub(super) fn digest(keys: &Keys<'_>, key: &[u8]) -> CommandResult {
    let Some(value) = keys.string(key)? else { return Ok(Reply::Null) };
    Ok(Reply::Bulk(digest_of(keys, value)?.into_bytes()))
}

pub(super) fn del_if(keys: &mut Keys<'_>, key: &[u8], other: &[u8], flags: u8) -> CommandResult {
    let Some(entry) = keys.entry(key)? else { return Ok(Reply::Integer(0)) };
    let old = entry.string().ok_or_else(|| match flags & WRONG_TYPE {
        0 => CommandError::other("Key should be of string type if conditions are specified"),
        _ => CommandError::WrongType,
    })?;
    Ok(Reply::Integer((meets(keys, old, other, flags)? && keys.remove(key)).into()))
}

pub(super) fn set_if(
    keys: &mut Keys<'_>,
    key: &[u8],
    value: Argument<'_>,
    other: &[u8],
    flags: u8,
    expiry: Expiry,
) -> CommandResult {
    let has = |flag| flags & flag != 0;
    let returned = has(set::GET).then(|| keys.reply(keys.string(key)?)).transpose()?;
    let old = keys.entry(key)?;
    let is_met = match old {
        None => !has(set::XX) && has(DIFFERS),
        Some(_) if has(set::NX) => false,
        Some(old) => meets(keys, old.string().ok_or(CommandError::WrongType)?, other, flags)?,
    };
    if is_met {
        match deadline(keys, old, flags, expiry) {
            Some(expires_at) => {
                keys.set_string(key, value, expires_at)?;
                if expiry.unix_ms != 0 {
                    keys.notify(EventName::Expire, key);
                }
            }
            None => drop(keys.remove(key)),
        }
    }
    Ok(returned.unwrap_or(if is_met { Reply::OK } else { Reply::Null }))
}

pub(super) fn mset_ex(
    keys: &mut Keys<'_>,
    flags: u8,
    expiry: Expiry,
    pairs: Pairs<'_>,
) -> CommandResult {
    use EventName::{Expire, Expired, New, Set};
    for (key, _) in pairs.clone() {
        let refusing = if keys.entry(key)?.is_some() { set::NX } else { set::XX };
        if flags & refusing != 0 {
            return Ok(Reply::Integer(0));
        }
    }
    for (key, value) in pairs {
        let old = keys.entry(key)?;
        let (is_new, deadline) = (old.is_none(), deadline(keys, old, flags, expiry));
        keys.silently(|keys| match deadline {
            Some(expires_at) => keys.set_string(key, value, expires_at),
            None => Ok(_ = keys.remove(key)),
        })?;
        // Redis has them in another order than for `SET`.
        let events = [
            (New, is_new),
            (Expire, expiry.unix_ms != 0),
            (Set, true),
            (Expired, deadline.is_none()),
        ];
        events.into_iter().filter(|it| it.1).for_each(|(name, _)| keys.notify(name, key));
    }
    Ok(Reply::Integer(1))
}

/// The expiry of the new value; `None` if it has passed.
fn deadline(keys: &Keys<'_>, old: Option<Entry<'_>>, flags: u8, expiry: Expiry) -> Option<u64> {
    match expiry.unix_ms {
        0 => Some(old.filter(|_| flags & set::KEEP_TTL != 0).map_or(0, Entry::expires_at)),
        _ => keys.deadline(expiry),
    }
}

/// Whether a value meets the condition of `flags`.
fn meets(keys: &Keys<'_>, old: StringValue<'_>, other: &[u8], flags: u8) -> Result<bool, Stop> {
    let is_equal = if keys.is_applied() {
        // The parser has left all other comparisons to a coordinator.
        old.short() == Some(other)
    } else if flags & DIGEST == 0 {
        old.len() == other.len() && {
            let (bytes, mut rest) = (keys.bytes(Some(old))?, other);
            bytes.chunks(0..other.len()).all(|chunk| rest.split_off(..chunk.len()) == Some(chunk))
        }
    } else if other.len() == DIGEST_BYTES {
        digest_of(keys, old)?.as_bytes().eq_ignore_ascii_case(other)
    } else {
        Err(CommandError::other(format!("must be exactly {DIGEST_BYTES} hexadecimal characters")))?
    };
    Ok(is_equal == (flags & DIFFERS == 0))
}

fn digest_of(keys: &Keys<'_>, value: StringValue<'_>) -> Result<String, Stop> {
    let (bytes, mut hasher) = (keys.bytes(Some(value))?, Xxh3Default::new());
    bytes.count_scan(bytes.len(), keys.budget())?;
    bytes.chunks(0..bytes.len()).for_each(|chunk| hasher.update(chunk));
    Ok(format!("{:0DIGEST_BYTES$x}", hasher.digest()))
}
