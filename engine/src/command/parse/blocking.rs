//! Parsers of the blocking commands on lists and sorted sets.

use crate::command::arguments::Arguments;
use crate::command::blocking::Timeout;
use crate::command::double::parse_double;
use crate::command::encoding::{Header, Op};
use crate::command::error::CommandError;
use crate::command::parse::{Parsed, list, sorted_set};

/// `BLPOP key [key ...] timeout`, `BRPOP`, `BZPOPMIN`, `BZPOPMAX`, and `BRPOPLPUSH source
/// destination timeout`.
pub(super) fn pop(args: Arguments<'_>, header: Header) -> Parsed {
    let (timeout, keys) = args.rest().split_last().ok_or(CommandError::Syntax)?;
    Ok(header.encode(keys).blocking(Some(seconds(timeout, &header)?)))
}

/// `BLMOVE source destination LEFT | RIGHT LEFT | RIGHT timeout`.
pub(super) fn move_element(args: Arguments<'_>, header: Header) -> Parsed {
    let timeout = args.rest().last().ok_or(CommandError::Syntax)?;
    Ok(list::move_element(args, header)?.blocking(Some(seconds(timeout, &header)?)))
}

/// `BLMPOP` and `BZMPOP`: a timeout, and the arguments of `LMPOP` or `ZMPOP`.
pub(super) fn pop_first(mut args: Arguments<'_>, header: Header) -> Parsed {
    let timeout = args.bytes()?;
    let parse = if header.op == Op::LMPop { list::pop_first } else { sorted_set::pop_first };
    Ok(parse(args, header)?.blocking(Some(seconds(timeout, &header)?)))
}

fn seconds(text: &[u8], header: &Header) -> Result<Timeout, CommandError> {
    let seconds = parse_double(text);
    let seconds = seconds.ok_or(CommandError::other("timeout is not a float or out of range"))?;
    // The conversion saturates, and the greatest number is out of range.
    milliseconds((seconds * 1000.0).ceil() as i64, header)
}

/// Checks a timeout that counts from the time of `header`.
pub(super) fn milliseconds(ms: i64, header: &Header) -> Result<Timeout, CommandError> {
    if ms < 0 {
        return Err(CommandError::other("timeout is negative"));
    }
    let end = ms.checked_add_unsigned(header.at.0.max(1));
    end.map(|_| Timeout::from_ms(ms)).ok_or(CommandError::other("timeout is out of range"))
}
