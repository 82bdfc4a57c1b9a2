//! Handlers of the commands on strings and counters.

use std::ops::Range;

use crate::command::decimal::{Decimal, sum_out_of_range};
use crate::command::encoding::{CommandView, Op};
use crate::command::error::CommandError;
use crate::command::flags::{ROUNDS, TIMED, TOUCHES, getex, set};
use crate::command::parse_integer;
use crate::execute::collections::restore;
use crate::execute::keys::Keys;
use crate::execute::operands::{Argument, Expiry, KeyList, Pairs};
use crate::execute::stop::CommandResult;
use crate::execute::value::{Entry, StringValue};
use crate::execute::work_budget::Allowance;
use crate::execute::{REPLY_BYTES_MAX, long_string};
use crate::{EventName, Reply};

#[inline]
pub(super) fn get(keys: &Keys<'_>, key: &[u8]) -> CommandResult {
    keys.reply(keys.string(key)?)
}

pub(super) fn mget(keys: &Keys<'_>, list: KeyList<'_>) -> CommandResult {
    let (mut values, mut bytes) = (Vec::with_capacity(list.len()), 0);
    for key in list {
        let value = keys.entry(key)?.and_then(Entry::string);
        bytes += value.map_or(0, StringValue::len);
        keys.budget().check_reply(bytes).map_err(|error| match keys.budget().allowance() {
            // Sessions have saved this text.
            Allowance::Log => CommandError::limit(format!(
                "the values of these keys are too long for one reply, which holds \
                 {REPLY_BYTES_MAX} bytes of them; ask for fewer keys at once"
            )),
            Allowance::Step | Allowance::Large(_) => error,
        })?;
        values.push(value);
    }
    keys.list_reply(&values)
}

pub(super) fn len(keys: &Keys<'_>, key: &[u8]) -> CommandResult {
    Ok(Reply::count(keys.string(key)?.map_or(0, StringValue::len)))
}

pub(super) fn get_range(keys: &Keys<'_>, key: &[u8], start: i64, end: i64) -> CommandResult {
    let bytes = keys.bytes(keys.string(key)?)?;
    Ok(bytes.reply(range_of(bytes.len(), start, end), keys.budget())?)
}

#[inline]
pub(super) fn set(
    keys: &mut Keys<'_>,
    key: &[u8],
    value: Argument<'_>,
    flags: u8,
    expiry: Expiry,
) -> CommandResult {
    let has = |flag| flags & flag != 0;
    // A plain SET needs no lookup.
    let old = if flags & !TIMED == 0 { None } else { keys.entry(key)? };
    let is_refused = (has(set::NX) && old.is_some()) || (has(set::XX) && old.is_none());
    let kept = if has(set::KEEP_TTL) { old.map_or(0, Entry::expires_at) } else { 0 };
    let reply = match () {
        () if has(set::GET) => keys.reply(keys.string(key)?)?,
        () if has(set::COUNT) => Reply::Integer(i64::from(!is_refused)),
        () if is_refused && has(set::BUSY) => Err(CommandError::BusyKey)?,
        () if is_refused => Reply::Null,
        () => Reply::OK,
    };
    match if expiry.unix_ms == 0 { Some(kept) } else { keys.deadline(expiry) } {
        _ if is_refused => {}
        deadline if has(set::BUSY) => restore::restoring(keys, key, |keys| {
            match deadline {
                Some(expires_at) => keys.set_string(key, value, expires_at)?,
                None => drop(keys.remove(key)),
            }
            Ok(())
        })?,
        Some(expires_at) => {
            keys.set_string(key, value, expires_at)?;
            if expiry.unix_ms != 0 {
                keys.notify(EventName::Expire, key);
            }
        }
        None => set_expired(keys, key),
    }
    Ok(reply)
}

/// Redis stores a key whose time has passed, and then lets it expire.
fn set_expired(keys: &mut Keys<'_>, key: &[u8]) {
    use EventName::{Expire, Expired, New, Set};
    let existed = keys.silently(|keys| keys.remove(key));
    [New, Set, Expire, Expired][existed.into()..].iter().for_each(|&name| keys.notify(name, key));
}

pub(super) fn mset(keys: &mut Keys<'_>, mut pairs: Pairs<'_>) -> CommandResult {
    pairs.try_for_each(|(key, value)| keys.set_string(key, value, 0))?;
    Ok(Reply::OK)
}

pub(super) fn mset_nx(keys: &mut Keys<'_>, pairs: Pairs<'_>) -> CommandResult {
    for (key, _) in pairs.clone() {
        if keys.entry(key)?.is_some() {
            return Ok(Reply::Integer(0));
        }
    }
    mset(keys, pairs)?;
    Ok(Reply::Integer(1))
}

/// The first pair is a version. All pairs are set if it is higher than the one that its key has.
pub(super) fn mset_if_newer(keys: &mut Keys<'_>, pairs: Pairs<'_>) -> CommandResult {
    if let Some((key, version)) = pairs.clone().next() {
        let old = keys.string(key)?.map_or(Ok(0), StringValue::integer)?;
        if parse_integer(version.bytes).is_some_and(|version| version > old) {
            return mset(keys, pairs);
        }
    }
    Ok(Reply::Null)
}

pub(super) fn get_del(keys: &mut Keys<'_>, key: &[u8]) -> CommandResult {
    let reply = keys.reply(keys.string(key)?)?;
    keys.remove(key);
    Ok(reply)
}

pub(super) fn get_ex(keys: &mut Keys<'_>, key: &[u8], flags: u8, expiry: Expiry) -> CommandResult {
    let reply = keys.reply(keys.string(key)?)?;
    if flags & getex::KEEP == 0 {
        let deadline = if flags & getex::PERSIST != 0 { Some(0) } else { keys.deadline(expiry) };
        match keys.entry(key)?.map(Entry::expires_at) {
            Some(old) if Some(old) != deadline => keys.set_expiry(key, deadline),
            Some(1..) if flags & TOUCHES != 0 => keys.set_expiry(key, deadline),
            Some(1..) => keys.notify(EventName::Expire, key),
            _ => {}
        }
    }
    Ok(reply)
}

pub(super) fn append(keys: &mut Keys<'_>, key: &[u8], suffix: Argument<'_>) -> CommandResult {
    let Some(old) = keys.string(key)? else {
        keys.set_string(key, suffix, 0)?;
        return Ok(Reply::count(suffix.bytes.len()));
    };
    let (start, len) = (old.len(), old.len() + suffix.bytes.len());
    let in_rows = long_string::edits_rows(keys, Some(old), len);
    overwrite(keys, key, (len, in_rows), start, suffix.bytes)
}

pub(super) fn set_range(
    keys: &mut Keys<'_>,
    key: &[u8],
    offset: i64,
    part: &[u8],
) -> CommandResult {
    let old = keys.string(key)?;
    let len = old.map_or(0, StringValue::len);
    if part.is_empty() {
        return Ok(Reply::count(len));
    }
    let start = usize::try_from(offset).map_err(|_| CommandError::OffsetOutOfRange)?;
    let len = len.max(start.saturating_add(part.len()));
    let in_rows = long_string::edits_rows(keys, old, len);
    overwrite(keys, key, (len, in_rows), start, part)
}

/// Writes `part` at `start` into a value that then has `len` bytes, and replies with that.
fn overwrite(
    keys: &mut Keys<'_>,
    key: &[u8],
    (len, in_rows): (usize, bool),
    start: usize,
    part: &[u8],
) -> CommandResult {
    if in_rows {
        long_string::write(keys, key, len, std::iter::once((start, part)))?;
    } else {
        keys.edit_string(key, len, |value| value[start..][..part.len()].copy_from_slice(part));
    }
    Ok(Reply::count(len))
}

pub(super) fn incr_by(keys: &mut Keys<'_>, key: &[u8], increment: i64) -> CommandResult {
    let old = keys.string(key)?.map_or(Ok(0), StringValue::integer)?;
    let sum = old.checked_add(increment).ok_or(CommandError::Overflow)?;
    keys.put_string(key, sum.to_string().into_bytes());
    Ok(Reply::Integer(sum))
}

pub(super) fn incr_by_float(
    keys: &mut Keys<'_>,
    key: &[u8],
    increment: &[u8],
    flags: u8,
) -> CommandResult {
    let parse = if flags & ROUNDS == 0 { Decimal::parse } else { Decimal::parse_rounded };
    let old = keys.string(key)?.map_or(Ok(Decimal::ZERO), |old| old.decimal(parse))?;
    let increment = parse(increment).ok_or(CommandError::NotAFloat)?;
    let text = old.add(increment).ok_or_else(sum_out_of_range)?.to_text().into_bytes();
    keys.put_string(key, text.clone());
    Ok(Reply::Bulk(text))
}

/// The bytes that a command returns of a string that has `len`.
pub(super) fn reply_len(view: &CommandView<'_>, len: usize) -> usize {
    match view.op {
        Op::GetRange => range_of(len, view.number(1), view.number(2)).len(),
        _ if view.returns_values() => len,
        _ => 0,
    }
}

/// The range that `GETRANGE` returns: both ends are inclusive, negative ones count
/// from the end.
fn range_of(len: usize, start: i64, end: i64) -> Range<usize> {
    let len = i64::try_from(len).unwrap_or(i64::MAX);
    if start < 0 && end < 0 && start > end {
        return 0..0;
    }
    let from_end = |n: i64| if n < 0 { len.saturating_add(n).max(0) } else { n };
    let (start, end) = (from_end(start), from_end(end).min(len - 1));
    if len == 0 || start > end {
        return 0..0;
    }
    let index = |n: i64| usize::try_from(n).expect("within the value");
    index(start)..index(end) + 1
}
