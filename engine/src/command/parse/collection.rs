//! The arguments that commands on several types of collections have in common.

use crate::command::arguments::{Arguments, parse_integer};
use crate::command::encoding::Header;
use crate::command::error::CommandError;
use crate::command::flags::random::{HAS_COUNT, WITH_VALUES};
use crate::command::parse::Parsed;
use crate::command::parse::keyspace::scan_options;

/// `…SCAN key cursor [MATCH pattern] [COUNT count]`, as key, cursor, count and pattern.
pub(super) fn scan(mut args: Arguments<'_>, mut header: Header) -> Parsed {
    let [key, cursor] = args.array()?;
    let cursor = str::from_utf8(cursor).ok().and_then(|text| text.parse::<u64>().ok());
    let cursor = cursor.ok_or_else(|| CommandError::other("invalid cursor"))?;
    let (count, wanted) = scan_options(&mut args, &mut header)?;
    Ok(header.encode(&[key, &cursor.to_le_bytes(), &count.to_le_bytes(), wanted]))
}

/// `key [count [word]]`, as key and count, with the flags of [`crate::command::flags::random`].
pub(super) fn random(mut args: Arguments<'_>, mut header: Header, word: Option<&str>) -> Parsed {
    let (key, mut count) = (args.bytes()?, 1);
    if !args.is_empty() {
        header.flags |= HAS_COUNT;
        count = negatable(args.integer()?)?;
    }
    let has_values = word.is_some_and(|word| args.keyword(word));
    args.finish()?;
    if has_values && count.abs() > i64::MAX / 2 {
        return Err(CommandError::other("value is out of range"));
    }
    header.flags |= u8::from(has_values) * WITH_VALUES;
    Ok(header.encode(&[key, &count.to_le_bytes()]))
}

/// Refuses the one integer whose opposite is none.
pub(super) fn negatable(number: i64) -> Result<i64, CommandError> {
    if number != i64::MIN {
        return Ok(number);
    }
    let (min, max) = (-i64::MAX, i64::MAX);
    Err(CommandError::other(format!("value is out of range, value must between {min} and {max}")))
}

/// Takes an integer of at least `min`. Anything else is the error `text`.
pub(super) fn at_least(
    args: &mut Arguments<'_>,
    min: i64,
    text: &'static str,
) -> Result<i64, CommandError> {
    parse_integer(args.bytes()?).filter(|&n| n >= min).ok_or_else(|| CommandError::other(text))
}

/// Takes the count of a pop.
pub(super) fn pop_count(args: &mut Arguments<'_>) -> Result<i64, CommandError> {
    at_least(args, 0, "value is out of range, must be positive")
}

/// Takes `numkeys key [key ...]`. If there are fewer keys, the error is `too_few`.
pub(super) fn counted_keys<'a>(
    args: &mut Arguments<'a>,
    too_few: CommandError,
) -> Result<&'a [&'a [u8]], CommandError> {
    let count = at_least(args, 1, "numkeys should be greater than 0")?;
    usize::try_from(count).ok().and_then(|count| args.take(count)).ok_or(too_few)
}
