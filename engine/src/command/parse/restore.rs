//! Parsers of the commands that restore keys. Of a payload of `DUMP`, only the content is logged.

use coracle_rdb::{Error, Value, payload};

use crate::SlotId;
use crate::command::arguments::{Arguments, integer};
use crate::command::elements;
use crate::command::encoding::{Header, Op};
use crate::command::error::CommandError;
use crate::command::flags::restore::REPLACE;
use crate::command::flags::{IF_ABSENT, set};
use crate::command::limits::COMMAND_BYTES_MAX;
use crate::command::parse::Parsed;
use crate::command::parse::expiry::Unit;
use crate::command::tiny_limits::effective;

/// `RESTORE key ttl payload [REPLACE] [ABSTTL] [IDLETIME seconds] [FREQ frequency]`.
pub(super) fn restore(mut args: Arguments<'_>, mut header: Header) -> Parsed {
    let [key, ttl, payload] = args.array()?;
    let (mut unit, mut replaces, mut has_idle, mut has_freq) = (Unit::PX, false, false, false);
    loop {
        if args.keyword("replace") {
            replaces = true;
        } else if args.keyword("absttl") {
            unit = Unit::PXAT;
        } else if !has_freq && args.keyword("idletime") {
            // Both are only checked: they guide eviction, and no key is ever evicted.
            has_idle = true;
            if args.integer()? < 0 {
                return Err(CommandError::other("Invalid IDLETIME value, must be >= 0"));
            }
        } else if !has_idle && args.keyword("freq") {
            has_freq = true;
            if !(0..=255).contains(&args.integer()?) {
                return Err(CommandError::other("Invalid FREQ value, must be >= 0 and <= 255"));
            }
        } else {
            break args.finish()?;
        }
    }
    match integer(ttl)? {
        ..0 => return Err(CommandError::other("Invalid TTL value, must be >= 0")),
        0 => {}
        number => header = unit.apply(number, args.spec.name, header)?,
    }
    let replace = if replaces { REPLACE } else { 0 };
    let value = match decode(payload) {
        // However short it is, it may take long and much memory, so the handler decodes it.
        Err(Error::TooLarge) => {
            let header = Header { op: Op::RestoreLarge, ..header.with_flags(replace) };
            return Ok(header.encode(&[key, payload]));
        }
        other => other?,
    };
    match elements::encode(value) {
        Ok((kind, elements)) => {
            elements::command(header.with_flags(kind | replace), &[key], &elements)
        }
        // As a `SET`, a long value stays in the log.
        Err(string) => {
            let flags = if replaces { set::BUSY } else { set::NX | set::BUSY };
            Ok(Header { op: Op::Set, ..header.with_flags(flags) }.encode(&[key, &string]))
        }
    }
}

/// `KV.APPEND key position payload`.
pub(super) fn append(mut args: Arguments<'_>, header: Header) -> Parsed {
    let [key, position, payload] = args.array()?;
    let position @ 0.. = integer(position)? else {
        return Err(CommandError::other("Invalid position, must be >= 0"));
    };
    let Ok((kind, elements)) = elements::encode(decode(payload)?) else {
        return Err(CommandError::other(
            "the payload is a string, which has no pieces; use RESTORE",
        ));
    };
    elements::command(header.with_flags(kind), &[key, &position.to_le_bytes()], &elements)
}

/// `KV.RENAME key newkey [NX] [PXAT unix-time-milliseconds]`.
pub(super) fn rename(mut args: Arguments<'_>, mut header: Header) -> Parsed {
    let [key, new_key] = args.array()?;
    let mut flags = 0;
    loop {
        if args.keyword("nx") {
            flags = IF_ABSENT;
        } else if args.keyword("pxat") {
            header = Unit::PXAT.apply_positive(args.bytes()?, args.spec.name, header)?;
        } else {
            break args.finish()?;
        }
    }
    if key == new_key || SlotId::of_key(key) != SlotId::of_key(new_key) {
        return Err(CommandError::other("KV.RENAME needs two different keys of one slot"));
    }
    Ok(header.with_flags(flags).encode(&[key, new_key]))
}

/// Decodes a payload whose content fits a log entry.
fn decode(payload: &[u8]) -> Result<Value, Error> {
    let bytes_max = effective(COMMAND_BYTES_MAX);
    if payload.len() > bytes_max {
        Err(Error::TooLarge)
    } else {
        payload::decode(payload, bytes_max)
    }
}
