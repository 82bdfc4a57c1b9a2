//! Parsers of the commands that name no key.

use crate::SlotId;
use crate::command::arguments::Arguments;
use crate::command::backup::Step;
use crate::command::controller;
use crate::command::cursor::Cursor;
use crate::command::encoding::{Header, Op};
use crate::command::error::CommandError;
use crate::command::flags::{hash, scan};
use crate::command::parse::Parsed;

/// Longest pattern in bytes.
const PATTERN_BYTES_MAX: usize = 1024;
/// Keys that a scan looks at in one call unless it says otherwise (Redis, "SCAN").
const SCAN_COUNT: i64 = 10;

/// `KV.SESSION`.
pub(super) fn session(_: Arguments<'_>, header: Header) -> Parsed {
    Ok(controller::new_client(header.at))
}

/// `KV.BACKUP step slot [argument ...]`.
pub(super) fn backup(mut args: Arguments<'_>, header: Header) -> Parsed {
    let (step, count) = args.choice(&Step::ALL).ok_or(CommandError::Syntax)?;
    let slot = u16::try_from(args.integer()?).ok().and_then(SlotId::new);
    let slot = slot.ok_or_else(|| CommandError::other("Invalid or out of range slot"))?;
    let mut numbers = [[0; 8]; 4];
    for number in &mut numbers[..count] {
        *number = args.integer()?.to_le_bytes();
    }
    let committed = if step == Step::Read { args.bytes()? } else { &[] };
    args.finish()?;
    let [first, second, page, since] = &numbers;
    let header = Header { slot, flags: step as u8, ..header };
    Ok(header.encode(&[first, second, page, since, committed]))
}

/// `RANDOMKEY`. The core chooses the random number.
pub(super) fn random_key(args: Arguments<'_>, header: Header) -> Parsed {
    Ok(header.in_database(args.selection.database()).encode(&[&[0; 8]]))
}

/// `DBSIZE`.
pub(super) fn size(args: Arguments<'_>, header: Header) -> Parsed {
    Ok(header.in_database(args.selection.database()).encode(&[]))
}

/// `KEYS pattern`.
pub(super) fn keys(mut args: Arguments<'_>, header: Header) -> Parsed {
    Ok(header.in_database(args.selection.database()).encode(&[pattern(&mut args)?]))
}

/// `FLUSHALL [ASYNC | SYNC]`. The tables are dropped after the reply either way.
pub(super) fn flush(mut args: Arguments<'_>, header: Header) -> Parsed {
    args.choice(&[("async", ()), ("sync", ())]);
    args.finish()?;
    Ok(header.encode(&[]))
}

/// `FLUSHDB [ASYNC | SYNC]`.
pub(super) fn flush_database(args: Arguments<'_>, header: Header) -> Parsed {
    let database = args.selection.database();
    flush(args, header.in_database(database))
}

/// `SCAN cursor [MATCH pattern] [COUNT count] [TYPE type]`.
pub(super) fn scan(mut args: Arguments<'_>, mut header: Header) -> Parsed {
    let cursor =
        Cursor::parse(args.bytes()?).ok_or_else(|| CommandError::other("invalid cursor"))?;
    let (count, wanted) = scan_options(&mut args, &mut header)?;
    let encoded = [&cursor.position.to_le_bytes(), &count.to_le_bytes(), wanted];
    let encoded = if wanted == b"*" { &encoded[..2] } else { &encoded };
    Ok(Header { slot: cursor.slot, ..header }
        .in_database(args.selection.database())
        .encode(encoded))
}

/// The count and the pattern of a scan. Its other options become flags of the header.
pub(super) fn scan_options<'a>(
    args: &mut Arguments<'a>,
    header: &mut Header,
) -> Result<(i64, &'a [u8]), CommandError> {
    let (mut count, mut wanted) = (SCAN_COUNT, &b"*"[..]);
    while !args.is_empty() {
        if args.keyword("match") {
            wanted = pattern(args)?;
        } else if args.keyword("count") {
            count = Some(args.integer()?).filter(|&count| count > 0).ok_or(CommandError::Syntax)?;
        } else if header.op == Op::Scan && args.keyword("type") {
            header.flags = scan::of_type(args.bytes()?);
        } else if header.op == Op::HScan && args.keyword("novalues") {
            header.flags |= hash::NO_VALUES;
        } else {
            return Err(args.unknown_option());
        }
    }
    Ok((count, wanted))
}

fn pattern<'a>(args: &mut Arguments<'a>) -> Result<&'a [u8], CommandError> {
    let too_long =
        || CommandError::limit(format!("pattern is longer than {PATTERN_BYTES_MAX} bytes"));
    Some(args.bytes()?).filter(|pattern| pattern.len() <= PATTERN_BYTES_MAX).ok_or_else(too_long)
}
