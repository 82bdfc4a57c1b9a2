//! Handlers of the commands on bits. Bit 0 is the highest of the first byte of a string, and all
//! bits after its end are clear.

use std::ops::Range;

use crate::Reply;
use crate::command::field::{Action, Field, Fields, Overflow};
use crate::command::flags::{SINGLE, combine, search};
use crate::execute::keys::Keys;
use crate::execute::operands::KeyList;
use crate::execute::stop::{CommandResult, Stop};
use crate::execute::value::{Bytes, StringValue};
use crate::execute::values::unknown_here;

/// `GETBIT`, and a `BITFIELD` that only reads.
pub(super) fn read_fields(
    keys: &Keys<'_>,
    key: &[u8],
    fields: Fields<'_>,
    flags: u8,
) -> CommandResult {
    let value = keys.bytes(keys.string(key)?)?;
    Ok(reply(flags, fields.map(|field| Reply::Integer(load(&value, &field)))))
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
    let len = keys.string(key)?.map_or(0, StringValue::len).max(end);
    let edit = |value: &mut [u8]| reply(flags, fields.map(|field| step(value, &field)));
    Ok(keys.edit_string(key, len, edit).unwrap_or_else(unknown_here))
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

/// `BITCOUNT`.
pub(super) fn count(keys: &Keys<'_>, key: &[u8], start: i64, end: i64, flags: u8) -> CommandResult {
    let value = &*keys.bytes(keys.string(key)?)?;
    // Before they are cut to the value, which could make them equal.
    if start < 0 && start > end {
        return Ok(Reply::Integer(0));
    }
    let (head, bytes, tail) = split(range_of(value, start, end, flags));
    let (words, rest) = value[bytes].as_chunks::<8>();
    let words = words.iter().map(|word| u64::from_ne_bytes(*word).count_ones());
    let whole: u32 = words.chain(rest.iter().map(|byte| byte.count_ones())).sum();
    Ok(Reply::count(whole as usize + head.chain(tail).filter(|&bit| is_set(value, bit)).count()))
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
    let value = &*keys.bytes(Some(value))?;
    let range = range_of(value, start, end, flags);
    let (head, bytes, tail) = split(range.clone());
    let other = if wanted { 0 } else { u8::MAX };
    let words = value[bytes.clone()].as_chunks::<8>().0;
    let from = bytes.start + 8 * words.iter().take_while(|&&word| word == [other; 8]).count();
    // The next word has the bit, or is the last one.
    let within = 8 * from..8 * bytes.end;
    let found = head.chain(within).chain(tail).find(|&bit| is_set(value, bit) == wanted);
    let goes_on = !wanted && flags & search::HAS_END == 0 && !range.is_empty();
    Ok(found.or(goes_on.then_some(range.end)).map_or(Reply::Integer(-1), Reply::count))
}

/// The bits that a command searches. Both its ends are inclusive; negative ones count from the end.
fn range_of(value: &[u8], start: i64, end: i64, flags: u8) -> Range<usize> {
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
    let result = combined(flags, &sources.collect::<Result<Vec<_>, Stop>>()?);
    let len = result.len();
    keys.remove(destination);
    if len > 0 {
        keys.put_string(destination, result);
    }
    Ok(Reply::count(len))
}

/// The result is as long as the longest source.
fn combined(flags: u8, sources: &[Bytes<'_>]) -> Vec<u8> {
    let len = sources.iter().map(|source| source.len()).max().unwrap_or(0);
    let is_from_ones = flags & (combine::AND | combine::NOT) != 0;
    let mut result = vec![if is_from_ones { u8::MAX } else { 0 }; len];
    for source in sources {
        let (shared, beyond) = result.split_at_mut(source.len());
        let pairs = shared.iter_mut().zip(source.iter());
        if flags & combine::AND != 0 {
            pairs.for_each(|(byte, other)| *byte &= other);
            beyond.fill(0);
        } else if flags & combine::OR != 0 {
            pairs.for_each(|(byte, other)| *byte |= other);
        } else {
            pairs.for_each(|(byte, other)| *byte ^= other);
        }
    }
    result
}
