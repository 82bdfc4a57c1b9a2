//! Parsers of the commands on strings and counters.

use crate::command::arguments::Arguments;
use crate::command::decimal;
use crate::command::encoding::Header;
use crate::command::error::CommandError;
use crate::command::flags::{getex, lcs, set};
use crate::command::limits::{REDIS_VALUE_BYTES_MAX, STRING_BYTES_MAX};
use crate::command::parse::Parsed;
use crate::command::parse::expiry::Unit;
use crate::command::table::Op;
use crate::command::tiny_limits::effective;

/// `SET key value [NX | XX] [GET] [EX s | PX ms | EXAT s | PXAT ms | KEEPTTL]`.
pub(super) fn set(mut args: Arguments<'_>, mut header: Header) -> Parsed {
    let pair = args.array::<2>()?;
    let mut expiry: Option<(Unit, &[u8])> = None;
    while !args.is_empty() {
        let lacks = |flag: u8| header.flags & flag == 0;
        if lacks(set::XX) && args.keyword("nx") {
            header.flags |= set::NX;
        } else if lacks(set::NX) && args.keyword("xx") {
            header.flags |= set::XX;
        } else if args.keyword("get") {
            header.flags |= set::GET;
        } else if expiry.is_none() && args.keyword("keepttl") {
            header.flags |= set::KEEP_TTL;
        } else {
            // The same option again replaces the first, as in Redis.
            let fits = |unit: &Unit| lacks(set::KEEP_TTL) && expiry.is_none_or(|it| it.0 == *unit);
            let unit = Unit::take(&mut args).filter(fits).ok_or_else(|| args.unknown_option())?;
            expiry = Some((unit, args.bytes()?));
        }
    }
    if let Some((unit, number)) = expiry {
        header = unit.apply_positive(number, args.spec.name, header)?;
    }
    Ok(header.encode(&pair))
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
