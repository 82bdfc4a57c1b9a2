//! Parsers of the commands that restore keys. Of a payload of `DUMP`, only the content is logged.

use coracle_rdb::{Error, Value, payload};

use crate::SlotId;
use crate::command::arguments::{Arguments, integer};
use crate::command::elements;
use crate::command::encoding::{Header, Op};
use crate::command::error::CommandError;
use crate::command::flags::restore::REPLACE;
use crate::command::flags::{IF_ABSENT, set};
use crate::command::limits::{COMMAND_BYTES_MAX, VALUE_BYTES_MAX};
use crate::command::parse::Parsed;
use crate::command::parse::expiry::Unit;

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
    match elements::encode(decode(payload)?) {
        Ok((kind, elements)) => {
            let flags = if replaces { kind | REPLACE } else { kind };
            encode(header.with_flags(flags), &[key], &elements)
        }
        // As a `SET` it needs no new feature level, and a long value stays in the log.
        Err(string) => {
            let flags = if replaces { 0 } else { set::NX | set::BUSY };
            encode(Header { op: Op::Set, ..header.with_flags(flags) }, &[key], &[string])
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
    encode(header.with_flags(kind), &[key, &position.to_le_bytes()], &elements)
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

fn decode(payload: &[u8]) -> Result<Value, CommandError> {
    payload::decode(payload, COMMAND_BYTES_MAX).map_err(|error| match error {
        Error::Checksum | Error::Version(_) => {
            CommandError::other("DUMP payload version or checksum are wrong")
        }
        Error::TooLarge => CommandError::limit(format!(
            "the value exceeds maximum allowed size: a payload may hold {COMMAND_BYTES_MAX} bytes, \
             counting 4 more for each string; use 'coracle import'"
        )),
        Error::Unsupported(_) => CommandError::limit(format!("Bad data format: {error}")),
        _ => CommandError::BadPayload,
    })
}

/// A payload may be compressed, so the limits of a command are checked again for its content.
fn encode(header: Header, first: &[&[u8]], elements: &[Vec<u8>]) -> Parsed {
    if elements.iter().any(|element| element.len() > VALUE_BYTES_MAX) {
        return Err(CommandError::ValueTooLong);
    }
    let args = Vec::from_iter(first.iter().copied().chain(elements.iter().map(Vec::as_slice)));
    let command = header.encode(&args);
    match command.payload().len() {
        bytes if bytes > COMMAND_BYTES_MAX => Err(CommandError::CommandTooLong(bytes)),
        _ => Ok(command),
    }
}
