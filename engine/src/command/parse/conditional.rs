//! Parsers of the writes that depend on the value of a string.

use crate::command::COMPARED_BYTES_MAX;
use crate::command::arguments::Arguments;
use crate::command::encoding::{Header, Op};
use crate::command::error::CommandError;
use crate::command::flags::compare::{DIFFERS, DIGEST};
use crate::command::flags::set;
use crate::command::parse::Parsed;

/// The keywords of conditions, with their flags.
pub(super) const CONDITIONS: &[(&str, u8)] =
    &[("ifeq", 0), ("ifne", DIFFERS), ("ifdeq", DIGEST), ("ifdne", DIGEST | DIFFERS)];

/// `DELEX key [IFEQ value | IFNE value | IFDEQ digest | IFDNE digest]`.
pub(super) fn del_ex(mut args: Arguments<'_>, header: Header) -> Parsed {
    let key = args.bytes()?;
    match args.rest().len() {
        0 => return Ok(Header { op: Op::Del, ..header }.encode(&[key])),
        2 => {}
        _ => return Err(CommandError::WrongArity(args.spec.name)),
    }
    let flags = args
        .choice(CONDITIONS)
        .ok_or_else(|| CommandError::other("Invalid condition. Use IFEQ, IFNE, IFDEQ, or IFDNE"))?;
    del(header.with_flags(flags), key, args.bytes()?)
}

/// `DELIFEQ key value`.
pub(super) fn del_if_eq(mut args: Arguments<'_>, header: Header) -> Parsed {
    del(header, args.bytes()?, args.bytes()?)
}

/// Encodes a `SET` whose header has the flags of a condition.
pub(super) fn set(header: Header, [key, value]: [&[u8]; 2], other: &[u8]) -> Parsed {
    let is_long = is_long(header, other) || header.flags & set::GET != 0;
    let op = if is_long { Op::SetIfLong } else { Op::SetIf };
    Ok(Header { op, ..header }.encode(&[key, value, other]))
}

fn del(header: Header, key: &[u8], other: &[u8]) -> Parsed {
    let op = if is_long(header, other) { Op::DelIfLong } else { Op::DelIf };
    Ok(Header { op, ..header }.encode(&[key, other]))
}

/// Whether the comparison may need bytes that a replica does not have in memory.
const fn is_long(header: Header, other: &[u8]) -> bool {
    header.flags & DIGEST != 0 || other.len() > COMPARED_BYTES_MAX
}
