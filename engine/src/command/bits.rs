//! The arguments of the commands on bits.
//!
//! `GETBIT` and `SETBIT` are a `BITFIELD` with one field of one bit.

use crate::Reply;
use crate::command::arguments::{SYNTAX, integer};
use crate::command::encoding::{Header, Op};
use crate::command::field::{Action, Field, Overflow, is_width};
use crate::command::{Command, TOO_LONG, VALUE_BYTES_MAX, parse_integer};

/// Flag of [`Op::BitField`] and [`Op::BitFieldRead`]: reply with the only field, not with a list.
pub(crate) const SINGLE: u8 = 1;

/// Flags of [`Op::BitCount`] and [`Op::BitPos`].
pub(crate) mod search {
    /// The range counts bits instead of bytes.
    pub(crate) const IN_BITS: u8 = 1;
    /// Look for a set bit.
    pub(crate) const ONE: u8 = 2;
    /// The client has given the end of the range, so no clear bits are assumed behind it.
    pub(crate) const HAS_END: u8 = 4;
}

/// Flags of [`Op::Bitwise`]: exactly one of them.
pub(crate) mod combine {
    /// Bits that are set in all sources.
    pub(crate) const AND: u8 = 1;
    /// Bits that are set in any source.
    pub(crate) const OR: u8 = 2;
    /// Bits that are set in an odd number of sources.
    pub(crate) const XOR: u8 = 4;
    /// Bits that are clear in the only source.
    pub(crate) const NOT: u8 = 8;
}

/// `GETBIT key offset` and `SETBIT key offset value`.
pub(super) fn decode_bit(args: &[&[u8]], header: Header) -> Result<Command, Reply> {
    let offset = offset(args[2], 1)?;
    let (action, operand) = match args.get(3).map(|text| parse_integer(text)) {
        None => (Action::Get, 0),
        Some(Some(bit @ (0 | 1))) => (Action::Set, bit),
        Some(_) => return Err(Reply::error("ERR bit is not an integer or out of range")),
    };
    let field =
        Field { action, overflow: Overflow::Wrap, is_signed: false, width: 1, offset, operand };
    encode_fields(args[1], &[field], Header { flags: SINGLE, ..header })
}

/// `BITFIELD key [GET type offset | SET type offset value | INCRBY type offset increment |
/// OVERFLOW WRAP | SAT | FAIL] …`, and `BITFIELD_RO` if the header is that of a read.
pub(super) fn decode_bitfield(args: &[&[u8]], header: Header) -> Result<Command, Reply> {
    let (mut rest, mut overflow, mut fields) = (&args[2..], Overflow::Wrap, Vec::new());
    while let Some(name) = rest.split_off_first() {
        let is = |word: &[u8]| name.eq_ignore_ascii_case(word);
        let (action, count) = match () {
            () if is(b"get") => (Some(Action::Get), 2),
            () if is(b"set") => (Some(Action::Set), 3),
            () if is(b"incrby") => (Some(Action::IncrBy), 3),
            () if is(b"overflow") => (None, 1),
            () => return Err(Reply::error(SYNTAX)),
        };
        let words = rest.split_off(..count).ok_or_else(|| Reply::error(SYNTAX))?;
        let Some(action) = action else {
            overflow = overflow_named(words[0])?;
            continue;
        };
        let (is_signed, width) = field_type(words[0])?;
        let offset = match words[1].strip_prefix(b"#") {
            Some(count) => offset(count, width)?,
            None => offset(words[1], 1)?,
        };
        let operand = words.get(2).map_or(Ok(0), |text| integer(text))?;
        fields.push(Field { action, overflow, is_signed, width, offset, operand });
    }
    let writes = fields.iter().any(|field| field.action != Action::Get);
    if writes && header.op == Op::BitFieldRead {
        return Err(Reply::error("ERR BITFIELD_RO only supports the GET subcommand"));
    }
    // A session saves the reply, which only the log can do.
    let op = if writes || header.tag.is_some() { Op::BitField } else { Op::BitFieldRead };
    encode_fields(args[1], &fields, Header { op, ..header })
}

/// `BITCOUNT key [start end [BYTE | BIT]]`.
pub(super) fn decode_bitcount(args: &[&[u8]], header: Header) -> Result<Command, Reply> {
    if args.len() == 3 || args.len() > 5 {
        return Err(Reply::error(SYNTAX));
    }
    let (start, end) = (integer_or(args.get(2), 0)?, integer_or(args.get(3), -1)?);
    let header = Header { flags: unit(args.get(4))?, ..header };
    Ok(header.encode(&[args[1], &start.to_le_bytes(), &end.to_le_bytes()]))
}

/// `BITPOS key bit [start [end [BYTE | BIT]]]`.
pub(super) fn decode_bitpos(args: &[&[u8]], header: Header) -> Result<Command, Reply> {
    let mut flags = match integer(args[2])? {
        0 => 0,
        1 => search::ONE,
        _ => return Err(Reply::error("ERR The bit argument must be 1 or 0.")),
    };
    if args.len() > 6 {
        return Err(Reply::error(SYNTAX));
    }
    let start = integer_or(args.get(3), 0)?;
    flags |= unit(args.get(5))? | args.get(4).map_or(0, |_| search::HAS_END);
    let end = integer_or(args.get(4), -1)?;
    Ok(Header { flags, ..header }.encode(&[args[1], &start.to_le_bytes(), &end.to_le_bytes()]))
}

/// `BITOP AND | OR | XOR | NOT destination source …`.
pub(super) fn decode_bitop(args: &[&[u8]], header: Header) -> Result<Command, Reply> {
    let is = |word: &[u8]| args[1].eq_ignore_ascii_case(word);
    let flags = match () {
        () if is(b"and") => combine::AND,
        () if is(b"or") => combine::OR,
        () if is(b"xor") => combine::XOR,
        () if is(b"not") && args.len() == 4 => combine::NOT,
        () if is(b"not") => {
            return Err(Reply::error("ERR BITOP NOT must be called with a single source key."));
        }
        () => return Err(Reply::error(SYNTAX)),
    };
    Ok(Header { flags, ..header }.encode(&args[2..]))
}

fn encode_fields(key: &[u8], fields: &[Field], header: Header) -> Result<Command, Reply> {
    if !fields.iter().all(|field| field.fits(VALUE_BYTES_MAX)) {
        return Err(Reply::error(TOO_LONG));
    }
    let mut encoded = Vec::with_capacity(fields.len() * Field::BYTES);
    fields.iter().for_each(|field| field.encode(&mut encoded));
    Ok(header.encode(&[key, &encoded]))
}

/// The bit that lies `text` times `step` bits from the start. Offsets end at 2^32, as in Redis.
fn offset(text: &[u8], step: u8) -> Result<u32, Reply> {
    let bit = parse_integer(text).and_then(|count| count.checked_mul(step.into()));
    bit.and_then(|bit| u32::try_from(bit).ok())
        .ok_or_else(|| Reply::error("ERR bit offset is not an integer or out of range"))
}

/// Whether a type such as `i16` or `u8` is signed, and its width.
fn field_type(text: &[u8]) -> Result<(bool, u8), Reply> {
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
        Reply::error(
            "ERR Invalid bitfield type. Use something like i16 u8. Note that u64 is not supported \
             but i64 is.",
        )
    })
}

fn overflow_named(name: &[u8]) -> Result<Overflow, Reply> {
    match () {
        () if name.eq_ignore_ascii_case(b"wrap") => Ok(Overflow::Wrap),
        () if name.eq_ignore_ascii_case(b"sat") => Ok(Overflow::Saturate),
        () if name.eq_ignore_ascii_case(b"fail") => Ok(Overflow::Fail),
        () => Err(Reply::error("ERR Invalid OVERFLOW type specified")),
    }
}

fn unit(name: Option<&&[u8]>) -> Result<u8, Reply> {
    match name {
        Some(name) if name.eq_ignore_ascii_case(b"bit") => Ok(search::IN_BITS),
        Some(name) if !name.eq_ignore_ascii_case(b"byte") => Err(Reply::error(SYNTAX)),
        _ => Ok(0),
    }
}

fn integer_or(text: Option<&&[u8]>, default: i64) -> Result<i64, Reply> {
    text.map_or(Ok(default), |text| integer(text))
}
