//! Parsers of the commands on bits.
//!
//! `GETBIT` and `SETBIT` are a `BITFIELD` with one field of one bit.

use crate::command::arguments::{Arguments, integer, parse_integer};
use crate::command::encoding::Header;
use crate::command::error::CommandError;
use crate::command::field::{Action, Field, Overflow, is_width};
use crate::command::flags::{combine, search};
use crate::command::limits::STRING_BYTES_MAX;
use crate::command::parse::Parsed;
use crate::command::table::Op;
use crate::command::tiny_limits::effective;

/// `GETBIT key offset`.
pub(super) fn get_bit(mut args: Arguments<'_>, header: Header) -> Parsed {
    let (key, offset) = (args.bytes()?, offset(args.bytes()?, 1)?);
    encode_fields(key, &[bit(Action::Get, offset, 0)], header)
}

/// `SETBIT key offset value`.
pub(super) fn set_bit(mut args: Arguments<'_>, header: Header) -> Parsed {
    let (key, offset) = (args.bytes()?, offset(args.bytes()?, 1)?);
    let Ok(value @ (0 | 1)) = args.integer() else {
        return Err(CommandError::other("bit is not an integer or out of range"));
    };
    encode_fields(key, &[bit(Action::Set, offset, value)], header)
}

const fn bit(action: Action, offset: u32, operand: i64) -> Field {
    Field { action, overflow: Overflow::Wrap, is_signed: false, width: 1, offset, operand }
}

/// `BITFIELD key [GET type offset | SET type offset value | INCRBY type offset increment |
/// OVERFLOW WRAP | SAT | FAIL] …`, and `BITFIELD_RO` if the header is that of a read.
pub(super) fn fields(mut args: Arguments<'_>, header: Header) -> Parsed {
    const ACTIONS: &[(&str, Action)] =
        &[("get", Action::Get), ("set", Action::Set), ("incrby", Action::IncrBy)];
    const OVERFLOWS: &[(&str, Overflow)] =
        &[("wrap", Overflow::Wrap), ("sat", Overflow::Saturate), ("fail", Overflow::Fail)];
    let (key, mut overflow, mut fields) = (args.bytes()?, Overflow::Wrap, Vec::new());
    while !args.is_empty() {
        if args.rest().len() > 1 && args.keyword("overflow") {
            let invalid = || CommandError::other("Invalid OVERFLOW type specified");
            overflow = args.choice(OVERFLOWS).ok_or_else(invalid)?;
            continue;
        }
        let action = args.choice(ACTIONS).ok_or(CommandError::Syntax)?;
        let [kind, place] = args.array()?;
        let operand = if action == Action::Get { b"0" } else { args.bytes()? };
        let (is_signed, width) = field_type(kind)?;
        let offset = match place.strip_prefix(b"#") {
            Some(count) => offset(count, width)?,
            None => offset(place, 1)?,
        };
        fields.push(Field {
            action,
            overflow,
            is_signed,
            width,
            offset,
            operand: integer(operand)?,
        });
    }
    let writes = fields.iter().any(|field| field.action != Action::Get);
    if writes && header.op == Op::BitFieldRead {
        return Err(CommandError::other("BITFIELD_RO only supports the GET subcommand"));
    }
    // A session saves the reply, which only the log can do.
    let op = if writes || header.tag.is_some() { Op::BitField } else { Op::BitFieldRead };
    encode_fields(key, &fields, Header { op, ..header })
}

/// `BITCOUNT key [start end [BYTE | BIT]]`.
pub(super) fn count(mut args: Arguments<'_>, header: Header) -> Parsed {
    let key = args.bytes()?;
    if !matches!(args.rest().len(), 0 | 2 | 3) {
        return Err(match args.rest() {
            // Valkey takes a start without an end.
            [start] if integer(start).is_ok() => {
                CommandError::Syntax.missing(b"BITCOUNT key start")
            }
            _ => CommandError::Syntax,
        });
    }
    let (start, end) = (args.integer_or(0)?, args.integer_or(-1)?);
    Ok(header.with_flags(unit(args)?).encode(&[key, &start.to_le_bytes(), &end.to_le_bytes()]))
}

/// `BITPOS key bit [start [end [BYTE | BIT]]]`.
pub(super) fn position(mut args: Arguments<'_>, mut header: Header) -> Parsed {
    let key = args.bytes()?;
    header.flags |= match args.integer()? {
        0 => 0,
        1 => search::ONE,
        _ => return Err(CommandError::other("The bit argument must be 1 or 0.")),
    };
    if args.rest().len() > 3 {
        return Err(CommandError::Syntax);
    }
    let (start, mut end) = (args.integer_or(0)?, -1);
    if !args.is_empty() {
        // Redis reports a wrong unit before a wrong end.
        let text = args.bytes()?;
        header.flags |= unit(args)? | search::HAS_END;
        end = integer(text)?;
    }
    Ok(header.encode(&[key, &start.to_le_bytes(), &end.to_le_bytes()]))
}

/// `BITOP AND | OR | XOR | NOT destination source …`.
pub(super) fn combine(mut args: Arguments<'_>, header: Header) -> Parsed {
    use combine::{AND, NOT, OR, XOR};
    let operation = args.choice(&[("and", AND), ("or", OR), ("xor", XOR), ("not", NOT)]);
    let operation = operation.ok_or_else(|| args.unknown_option())?;
    if operation == NOT && args.rest().len() != 2 {
        return Err(CommandError::other("BITOP NOT must be called with a single source key."));
    }
    Ok(header.with_flags(operation).encode(args.rest()))
}

fn encode_fields(key: &[u8], fields: &[Field], header: Header) -> Parsed {
    if !fields.iter().all(|field| field.fits(effective(STRING_BYTES_MAX))) {
        return Err(CommandError::StringTooLong);
    }
    let mut encoded = Vec::with_capacity(fields.len() * Field::BYTES);
    fields.iter().for_each(|field| field.encode(&mut encoded));
    Ok(header.encode(&[key, &encoded]))
}

/// The bit that lies `text` times `step` bits from the start. Offsets end at 2^32, as in Redis.
fn offset(text: &[u8], step: u8) -> Result<u32, CommandError> {
    let bit = parse_integer(text).and_then(|count| count.checked_mul(step.into()));
    bit.and_then(|bit| u32::try_from(bit).ok())
        .ok_or_else(|| CommandError::other("bit offset is not an integer or out of range"))
}

/// Whether a type such as `i16` or `u8` is signed, and its width.
fn field_type(text: &[u8]) -> Result<(bool, u8), CommandError> {
    let parse = || {
        let (is_signed, digits) = match text.split_first()? {
            (b'i' | b'I', digits) => (true, digits),
            (b'u' | b'U', digits) => (false, digits),
            _ => return None,
        };
        let width = u8::try_from(parse_integer(digits)?).ok()?;
        is_width(width, is_signed).then_some((is_signed, width))
    };
    parse().ok_or_else(|| {
        CommandError::other(
            "Invalid bitfield type. Use something like i16 u8. Note that u64 is not supported but \
             i64 is.",
        )
    })
}

/// The flag of a last argument `[BYTE | BIT]`.
fn unit(mut args: Arguments<'_>) -> Result<u8, CommandError> {
    let flag = args.choice(&[("byte", 0), ("bit", search::IN_BITS)]).unwrap_or(0);
    args.finish().map(|()| flag)
}
