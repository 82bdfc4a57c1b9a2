//! Parsers of the commands on strings and counters.

use crate::command::arguments::Arguments;
use crate::command::decimal;
use crate::command::encoding::Header;
use crate::command::error::CommandError;
use crate::command::flags::{getex, lcs, set};
use crate::command::limits::{REDIS_VALUE_BYTES_MAX, STRING_BYTES_MAX};
use crate::command::parse::Parsed;
use crate::command::parse::conditional::{self, CONDITIONS};
use crate::command::parse::expiry::Unit;
use crate::command::table::Op;
use crate::command::tiny_limits::effective;

/// `SET key value [NX | XX | condition] [GET] [EX s | PX ms | EXAT s | PXAT ms | KEEPTTL]`.
pub(super) fn set(mut args: Arguments<'_>, mut header: Header) -> Parsed {
    let pair = args.array::<2>()?;
    let (mut expiry, mut condition) = (None, None::<(u8, &[u8])>);
    while !args.is_empty() {
        if take_set_option(&mut args, &mut header, &mut expiry)? {
            continue;
        } else if args.keyword("get") {
            header.flags |= set::GET;
            continue;
        }
        // As in Redis, `NX` and `XX` may follow a condition, but not come before it.
        let fits = |flags: &u8| {
            header.flags & (set::NX | set::XX) == 0 && condition.is_none_or(|it| it.0 == *flags)
        };
        let flags = args.choice(CONDITIONS).filter(fits).ok_or(CommandError::Syntax)?;
        condition = Some((flags, args.bytes()?));
    }
    if let Some((unit, number)) = expiry {
        header = unit.apply_positive(number, args.spec.name, header)?;
    }
    match condition {
        Some((flags, other)) => conditional::set(header.with_flags(flags), pair, other),
        None => Ok(header.encode(&pair)),
    }
}

/// `MSETEX numkeys key value [key value ...] [NX | XX] [EX s | PX ms | EXAT s | PXAT ms |
/// KEEPTTL]`.
pub(super) fn mset_ex(mut args: Arguments<'_>, mut header: Header) -> Parsed {
    let count = args.count("invalid numkeys value")?;
    let pairs = args.take(count.saturating_mul(2));
    let pairs = pairs.ok_or_else(|| CommandError::other("wrong number of key-value pairs"))?;
    let mut expiry = None;
    while take_set_option(&mut args, &mut header, &mut expiry)? {}
    args.finish()?;
    if let Some((unit, number)) = expiry {
        header = unit.apply_positive(number, args.spec.name, header)?;
    }
    Ok(header.on(pairs[0]).encode(pairs))
}

/// Takes an option that `SET` and `MSETEX` share, if one is next. The same option again replaces
/// the first, as in Redis.
#[inline]
fn take_set_option<'a>(
    args: &mut Arguments<'a>,
    header: &mut Header,
    expiry: &mut Option<(Unit, &'a [u8])>,
) -> Result<bool, CommandError> {
    let lacks = |flag: u8| header.flags & flag == 0;
    if lacks(set::XX) && args.keyword("nx") {
        header.flags |= set::NX;
    } else if lacks(set::NX) && args.keyword("xx") {
        header.flags |= set::XX;
    } else if let Some(unit) = Unit::take(args) {
        if !lacks(set::KEEP_TTL) || expiry.is_some_and(|it| it.0 != unit) {
            return Err(CommandError::Syntax);
        }
        *expiry = Some((unit, args.bytes()?));
    } else if expiry.is_none() && args.keyword("keepttl") {
        header.flags |= set::KEEP_TTL;
    } else {
        return Ok(false);
    }
    Ok(true)
}

/// `SETEX key seconds value`.
pub(super) fn set_ex(args: Arguments<'_>, header: Header) -> Parsed {
    set_expiring(args, header, Unit::EX)
}

/// `PSETEX key milliseconds value`.
pub(super) fn pset_ex(args: Arguments<'_>, header: Header) -> Parsed {
    set_expiring(args, header, Unit::PX)
}

fn set_expiring(mut args: Arguments<'_>, header: Header, unit: Unit) -> Parsed {
    let [key, number, value] = args.array()?;
    Ok(unit.apply_positive(number, args.spec.name, header)?.encode(&[key, value]))
}

/// `GETEX key [EX s | PX ms | EXAT s | PXAT ms | PERSIST]`. The same option again replaces the
/// first, as in Redis.
pub(super) fn get_ex(mut args: Arguments<'_>, header: Header) -> Parsed {
    let key = args.bytes()?;
    let header = if let Some(unit) = Unit::take(&mut args) {
        let mut number = args.bytes()?;
        while !args.is_empty() {
            Unit::take(&mut args).filter(|again| *again == unit).ok_or(CommandError::Syntax)?;
            number = args.bytes()?;
        }
        unit.apply_positive(number, args.spec.name, header)?
    } else if args.keyword("persist") {
        while args.keyword("persist") {}
        header.with_flags(getex::PERSIST)
    } else if header.tag.is_some() {
        // Nothing changes, but the session saves the reply.
        header.with_flags(getex::KEEP)
    } else {
        Header { op: Op::Get, ..header }
    };
    args.finish()?;
    Ok(header.encode(&[key]))
}

/// `SETRANGE key offset value`.
pub(super) fn set_range(mut args: Arguments<'_>, header: Header) -> Parsed {
    let (key, offset, value) = (args.bytes()?, args.integer()?, args.bytes()?);
    let start = usize::try_from(offset).map_err(|_| CommandError::OffsetOutOfRange)?;
    let end = if value.is_empty() { 0 } else { start.saturating_add(value.len()) };
    if end > REDIS_VALUE_BYTES_MAX {
        return Err(CommandError::ValueTooLongForRedis);
    } else if end > effective(STRING_BYTES_MAX) {
        return Err(CommandError::StringTooLong);
    }
    Ok(header.encode(&[key, &offset.to_le_bytes(), value]))
}

/// `INCR key`.
pub(super) fn incr(mut args: Arguments<'_>, header: Header) -> Parsed {
    Ok(header.encode(&[args.bytes()?, &1i64.to_le_bytes()]))
}

/// `DECR key`.
pub(super) fn decr(mut args: Arguments<'_>, header: Header) -> Parsed {
    Ok(header.encode(&[args.bytes()?, &(-1i64).to_le_bytes()]))
}

/// `DECRBY key decrement`.
pub(super) fn decr_by(mut args: Arguments<'_>, header: Header) -> Parsed {
    let (key, increment) = (args.bytes()?, args.integer()?.checked_neg());
    let increment = increment.ok_or_else(|| CommandError::other("decrement would overflow"))?;
    Ok(header.encode(&[key, &increment.to_le_bytes()]))
}

/// `INCRBYFLOAT key increment`.
pub(super) fn incr_by_float(mut args: Arguments<'_>, header: Header) -> Parsed {
    let [key, increment] = args.array()?;
    decimal::check_increment(increment)?;
    Ok(header.encode(&[key, increment]))
}

/// `LCS key1 key2 [LEN] [IDX] [MINMATCHLEN length] [WITHMATCHLEN]`.
pub(super) fn lcs(mut args: Arguments<'_>, mut header: Header) -> Parsed {
    const FLAGS: &[(&str, u8)] =
        &[("len", lcs::LEN), ("idx", lcs::IDX), ("withmatchlen", lcs::WITH_MATCH_LEN)];
    let ([first, second], mut match_bytes_min) = (args.array()?, 0);
    loop {
        if let Some(flag) = args.choice(FLAGS) {
            header.flags |= flag;
        } else if args.keyword("minmatchlen") {
            match_bytes_min = args.integer()?;
        } else {
            break args.finish()?;
        }
    }
    if header.flags & lcs::LEN != 0 && header.flags & lcs::IDX != 0 {
        let text = "If you want both the length and indexes, please just use IDX.";
        return Err(CommandError::other(text));
    }
    Ok(header.encode(&[first, second, &match_bytes_min.to_le_bytes()]))
}
