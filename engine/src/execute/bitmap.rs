//! Handlers of the commands on bits. Bit 0 is the highest of the first byte of a string, and all
//! bits after its end are clear.

use std::collections::BTreeMap;
use std::ops::Range;
use std::slice;

use crate::command::field::{Action, Field, Fields, Overflow};
use crate::command::flags::{SINGLE, combine, search};
use crate::execute::keys::Keys;
use crate::execute::long_string;
use crate::execute::operands::KeyList;
use crate::execute::stop::{CommandResult, Stop};
use crate::execute::value::{Bytes, StringValue};
use crate::execute::values::unknown_here;
use crate::{EventName, Reply};

/// Bytes that the widest field can touch.
const WINDOW_BYTES: usize = 9;

/// `GETBIT`, and a `BITFIELD` that only reads.
pub(super) fn read_fields(
    keys: &Keys<'_>,
    key: &[u8],
    fields: Fields<'_>,
    flags: u8,
) -> CommandResult {
    let value = keys.bytes(keys.string(key)?)?;
    let get = |field| {
        let (start, field) = in_window(field);
        Reply::Integer(load(&value.array::<WINDOW_BYTES>(start), &field))
    };
    Ok(reply(flags, fields.map(get)))
}

/// `SETBIT` and `BITFIELD`. The key gets a new version even if no bit changes: a replica that
/// cannot read the value would not know.
pub(super) fn write_fields(
    keys: &mut Keys<'_>,
    key: &[u8],
    fields: Fields<'_>,
    flags: u8,
) -> CommandResult {
    let end = fields.clone().written_end();
    if end == 0 {
        return read_fields(keys, key, fields, flags);
    }
    let old = keys.string(key)?;
    let old_len = old.map_or(0, StringValue::len);
    let (len, mut has_changed) = (old_len.max(end), false);
    let mut step = |value: &mut [u8], field: &Field| {
        let (old, reply) = (load(value, field), step(value, field));
        let has_written = field.action != Action::Get && reply != Reply::Null;
        has_changed |= has_written && (len > old_len || load(value, field) != old);
        reply
    };
    let reply = if long_string::edits_rows(keys, old, len) {
        Some(write_rows(keys, key, len, fields, flags, step)?)
    } else {
        keys.edit_string(key, len, |value| reply(flags, fields.map(|field| step(value, &field))))
    };
    if has_changed || reply.is_none() {
        keys.notify(EventName::SetBit, key);
    }
    Ok(reply.unwrap_or_else(unknown_here))
}

/// Collects the bytes that the fields change, so that each row is written once.
fn write_rows(
    keys: &mut Keys<'_>,
    key: &[u8],
    len: usize,
    fields: Fields<'_>,
    flags: u8,
    mut step: impl FnMut(&mut [u8], &Field) -> Reply,
) -> CommandResult {
    if long_string::is_long(len) {
        long_string::check_len(keys, len)?;
    }
    if !keys.is_applied() {
        keys.budget().change(fields.clone().count())?;
    }
    let (old, mut changed) = (keys.bytes(keys.string(key)?)?, BTreeMap::new());
    let execute = |field| {
        let (start, field) = in_window(field);
        let mut window = old.array::<WINDOW_BYTES>(start);
        for (at, byte) in changed.range(start..start + WINDOW_BYTES) {
            window[at - start] = *byte;
        }
        let reply = step(&mut window, &field);
        if field.action != Action::Get {
            changed.extend((start..start + field.end_bytes()).zip(window));
        }
        reply
    };
    let reply = reply(flags, fields.map(execute));
    let parts = changed.iter().map(|(at, byte)| (*at, slice::from_ref(byte)));
    long_string::write(keys, key, len, parts)?;
    Ok(reply)
}

/// The first byte of a field, and the field in a window that begins there.
const fn in_window(field: Field) -> (usize, Field) {
    (field.offset as usize / 8, Field { offset: field.offset % 8, ..field })
}

fn reply(flags: u8, replies: impl Iterator<Item = Reply>) -> Reply {
    match flags & SINGLE {
        0 => Reply::Array(replies.collect()),
        _ => replies.fold(Reply::Null, |_, reply| reply),
    }
}

fn step(value: &mut [u8], field: &Field) -> Reply {
    let old = load(value, field);
    let wanted = match field.action {
        Action::Get => return Reply::Integer(old),
        Action::Set if field.is_signed => i128::from(field.operand),
        // Redis takes a negative number for a huge one here, which matters when it saturates.
        Action::Set => i128::from(field.operand.cast_unsigned()),
        Action::IncrBy => i128::from(old) + i128::from(field.operand),
    };
    let max = (1i128 << (field.width - u8::from(field.is_signed))) - 1;
    let min = if field.is_signed { -max - 1 } else { 0 };
    let new = match field.overflow {
        Overflow::Fail if !(min..=max).contains(&wanted) => return Reply::Null,
        Overflow::Saturate => wanted.clamp(min, max),
        Overflow::Wrap | Overflow::Fail => wanted,
    };
    for (bit, shift) in bits_of(field).zip((0..field.width).rev()) {
        let (byte, mask) = (&mut value[bit / 8], 0x80 >> (bit % 8));
        *byte = if new >> shift & 1 == 1 { *byte | mask } else { *byte & !mask };
    }
    Reply::Integer(if field.action == Action::Set { old } else { load(value, field) })
}

fn load(value: &[u8], field: &Field) -> i64 {
    let is_negative = field.is_signed && is_set(value, field.offset as usize);
    bits_of(field)
        .fold(-i64::from(is_negative), |high, at| high << 1 | i64::from(is_set(value, at)))
}

const fn bits_of(field: &Field) -> Range<usize> {
    field.offset as usize..field.offset as usize + field.width as usize
}

fn is_set(value: &[u8], bit: usize) -> bool {
    value.get(bit / 8).is_some_and(|byte| byte & 0x80 >> (bit % 8) != 0)
}

/// As [`is_set`], for any string.
fn has_bit(value: &Bytes<'_>, bit: usize) -> bool {
    is_set(&value.array::<1>(bit / 8), bit % 8)
}

/// `BITCOUNT`.
pub(super) fn count(keys: &Keys<'_>, key: &[u8], start: i64, end: i64, flags: u8) -> CommandResult {
    let value = &keys.bytes(keys.string(key)?)?;
    // Before they are cut to the value, which could make them equal.
    if start < 0 && start > end {
        return Ok(Reply::Integer(0));
    }
    let (head, bytes, tail) = split(range_of(value, start, end, flags));
    value.count_scan(bytes.len(), keys.budget())?;
    let whole: usize = value.chunks(bytes).map(count_ones).sum();
    Ok(Reply::count(whole + head.chain(tail).filter(|&bit| has_bit(value, bit)).count()))
}

fn count_ones(bytes: &[u8]) -> usize {
    let (words, rest) = bytes.as_chunks::<8>();
    let words = words.iter().map(|word| u64::from_ne_bytes(*word).count_ones());
    words.chain(rest.iter().map(|byte| byte.count_ones())).sum::<u32>() as usize
}

/// `BITPOS`.
pub(super) fn position(
    keys: &Keys<'_>,
    key: &[u8],
    start: i64,
    end: i64,
    flags: u8,
) -> CommandResult {
    let wanted = flags & search::ONE != 0;
    let Some(value) = keys.string(key)? else { return Ok(Reply::Integer(-i64::from(wanted))) };
    let value = &keys.bytes(Some(value))?;
    let range = range_of(value, start, end, flags);
    let (head, bytes, tail) = split(range.clone());
    let other = if wanted { 0 } else { u8::MAX };
    let mut from = bytes.start;
    for chunk in value.chunks(bytes.clone()) {
        value.count_scan(chunk.len(), keys.budget())?;
        let words = chunk.as_chunks::<8>().0;
        let skipped = 8 * words.iter().take_while(|&&word| word == [other; 8]).count();
        let skipped = skipped + chunk[skipped..].iter().take_while(|&&it| it == other).count();
        from += skipped;
        if skipped < chunk.len() {
            break;
        }
    }
    // The next byte has the bit, if there is any.
    let within = 8 * from..8 * bytes.end;
    let found = head.chain(within).chain(tail).find(|&bit| has_bit(value, bit) == wanted);
    let goes_on = !wanted && flags & search::HAS_END == 0 && !range.is_empty();
    Ok(found.or(goes_on.then_some(range.end)).map_or(Reply::Integer(-1), Reply::count))
}

/// The bits that a command searches. Both its ends are inclusive; negative ones count from the end.
fn range_of(value: &Bytes<'_>, start: i64, end: i64, flags: u8) -> Range<usize> {
    let unit = if flags & search::IN_BITS != 0 { 1 } else { 8 };
    let len = value.len() * 8 / unit;
    let index = |n: i64| {
        let distance = usize::try_from(n.unsigned_abs()).unwrap_or(usize::MAX);
        if n < 0 { len.saturating_sub(distance) } else { distance }
    };
    let (start, end) = (index(start), index(end).saturating_add(1).min(len));
    if start < end { start * unit..end * unit } else { 0..0 }
}

/// A range of bits as the bits before its whole bytes, those bytes, and the bits behind them.
fn split(bits: Range<usize>) -> (Range<usize>, Range<usize>, Range<usize>) {
    let (first, end) = (bits.start.div_ceil(8), bits.end / 8);
    if first > end {
        return (bits, 0..0, 0..0);
    }
    (bits.start..8 * first, first..end, 8 * end..bits.end)
}

/// `BITOP`.
pub(super) fn combine(
    keys: &mut Keys<'_>,
    destination: &[u8],
    sources: KeyList<'_>,
    flags: u8,
) -> CommandResult {
    let sources = sources.map(|key| keys.bytes(keys.string(key)?));
    let sources = sources.collect::<Result<Vec<_>, Stop>>()?;
    for source in &sources {
        source.count_scan(source.len(), keys.budget())?;
    }
    // The result is as long as the longest source.
    let len = sources.iter().map(Bytes::len).max().unwrap_or(0);
    if long_string::is_long(len) {
        keys.budget().allocate(len)?;
        let result = combined(flags, &sources, len);
        long_string::set(keys, destination, &result, 0)?;
    } else if len > 0 {
        let result = combined(flags, &sources, len);
        keys.put_string(destination, result);
        keys.silently(|keys| keys.set_expiry(destination, Some(0)));
    } else {
        keys.remove(destination);
    }
    Ok(Reply::count(len))
}

fn combined(flags: u8, sources: &[Bytes<'_>], len: usize) -> Vec<u8> {
    let is_from_ones = flags & (combine::AND | combine::NOT) != 0;
    let mut result = vec![if is_from_ones { u8::MAX } else { 0 }; len];
    for source in sources {
        let mut rest = &mut result[..];
        for chunk in source.chunks(0..source.len()) {
            let shared = rest.split_off_mut(..chunk.len()).expect("no source is longer");
            let pairs = shared.iter_mut().zip(chunk);
            if flags & combine::AND != 0 {
                pairs.for_each(|(byte, other)| *byte &= other);
            } else if flags & combine::OR != 0 {
                pairs.for_each(|(byte, other)| *byte |= other);
            } else {
                pairs.for_each(|(byte, other)| *byte ^= other);
            }
        }
        if flags & combine::AND != 0 {
            rest.fill(0);
        }
    }
    result
}
