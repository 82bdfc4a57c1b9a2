//! Parsers of the commands that set, show or remove the times of fields. As in Redis 8, options may
//! come before or after the fields.

use smallvec::SmallVec;

use crate::command::FIELD_TIME_MS_MAX;
use crate::command::arguments::Arguments;
use crate::command::encoding::Header;
use crate::command::error::{CommandError, excerpt};
use crate::command::flags::field_time::{ALL_NEW, ALL_OLD, KEEP, PERSIST, RELATIVE};
use crate::command::flags::{TIMED, expire};
use crate::command::parse::Parsed;
use crate::command::parse::expiry::Unit;
use crate::command::unsupported::option_error;

type Fields<'a> = &'a [&'a [u8]];

/// `HEXPIRE key seconds [NX | XX | GT | LT] FIELDS numfields field [field ...]`.
pub(super) fn expire(args: Arguments<'_>, header: Header) -> Parsed {
    expire_in(args, header, Unit::EX)
}

/// `HPEXPIRE`.
pub(super) fn pexpire(args: Arguments<'_>, header: Header) -> Parsed {
    expire_in(args, header, Unit::PX)
}

/// `HEXPIREAT`.
pub(super) fn expire_at(args: Arguments<'_>, header: Header) -> Parsed {
    expire_in(args, header, Unit::EXAT)
}

/// `HPEXPIREAT`.
pub(super) fn pexpire_at(args: Arguments<'_>, header: Header) -> Parsed {
    expire_in(args, header, Unit::PXAT)
}

fn expire_in(mut args: Arguments<'_>, mut header: Header, unit: Unit) -> Parsed {
    const CONDITIONS: &[(&str, u8)] =
        &[("nx", expire::NX), ("xx", expire::XX), ("gt", expire::GT), ("lt", expire::LT)];
    let (key, time) = (args.bytes()?, take_time(&mut args, unit, &mut header)?);
    let (mut condition, mut fields) = (0u8, None);
    while !args.is_empty() {
        if take_fields_keyword(&mut args, fields)? {
            if args.rest().len() < 2 {
                let text = "FIELDS requires at least numfields and one field argument";
                return Err(CommandError::other(text));
            }
            let count = args.count("Parameter `numFields` should be greater than 0")?;
            fields = Some(args.take(count).ok_or_else(too_few_fields)?);
        } else {
            condition |= args.choice(CONDITIONS).ok_or_else(|| unknown_argument(&args))?;
        }
    }
    let fields = fields.ok_or_else(no_fields)?;
    if condition.count_ones() > 1 {
        return Err(CommandError::other("Multiple condition flags specified"));
    }
    encode(header.with_flags(condition), &[key, &time.to_le_bytes()], fields)
}

/// `HGETEX key [EX s | PX ms | EXAT s | PXAT ms | PERSIST] FIELDS numfields field [field ...]`.
pub(super) fn get_ex(args: Arguments<'_>, header: Header) -> Parsed {
    with_options(args, header, 1, ("PERSIST", PERSIST), &[])
}

/// `HSETEX key [FNX | FXX] [EX s | PX ms | EXAT s | PXAT ms | KEEPTTL] FIELDS numfields field value
/// [field value ...]`.
pub(super) fn set_ex(args: Arguments<'_>, header: Header) -> Parsed {
    with_options(args, header, 2, ("KEEPTTL", KEEP), &[("fnx", ALL_NEW), ("fxx", ALL_OLD)])
}

/// Each field has `width` arguments. `timeless` is the option that stands in place of a time.
fn with_options(
    mut args: Arguments<'_>,
    mut header: Header,
    width: usize,
    timeless: (&str, u8),
    conditions: &[(&str, u8)],
) -> Parsed {
    let (key, mut time, mut fields) = (args.bytes()?, 0, None);
    while !args.is_empty() {
        let has_time = header.flags & (TIMED | timeless.1) != 0;
        let second_time = || {
            let options = format!("EX, PX, EXAT, PXAT or {}", timeless.0);
            CommandError::other(format!("Only one of {options} arguments can be specified"))
        };
        if take_fields_keyword(&mut args, fields)? {
            if args.is_empty() {
                return Err(CommandError::WrongArity(args.spec.name));
            }
            let count = args.count("invalid number of fields")?;
            fields = Some(args.take(count.saturating_mul(width)).ok_or_else(too_few_fields)?);
        } else if let Some(unit) = Unit::take(&mut args) {
            if has_time {
                return Err(second_time());
            } else if args.is_empty() {
                return Err(CommandError::other("missing expire time"));
            }
            time = take_time(&mut args, unit, &mut header)?;
        } else if args.keyword(timeless.0) {
            if has_time {
                return Err(second_time());
            }
            header.flags |= timeless.1;
        } else {
            let condition = args.choice(conditions).ok_or_else(|| unknown_argument(&args))?;
            if header.flags & (ALL_NEW | ALL_OLD) != 0 {
                return Err(CommandError::other(
                    "Only one of FXX or FNX arguments can be specified",
                ));
            }
            header.flags |= condition;
        }
    }
    encode(header, &[key, &time.to_le_bytes()], fields.ok_or_else(no_fields)?)
}

/// `key FIELDS numfields field [field ...]`, of the commands without options.
pub(super) fn fields(mut args: Arguments<'_>, header: Header) -> Parsed {
    let key = args.bytes()?;
    if !args.keyword("fields") {
        let text = "Mandatory argument FIELDS is missing or not at the right position";
        return Err(CommandError::other(text));
    }
    if args.long_count("Number of fields must be a positive integer")? != args.rest().len() {
        let text = "The `numfields` parameter must match the number of arguments";
        return Err(CommandError::other(text));
    }
    encode(header, &[key], args.rest())
}

/// Takes a time as milliseconds, and sets its flags. Even a Unix time needs the leader's stamp,
/// which tells whether it has passed.
fn take_time(
    args: &mut Arguments<'_>,
    unit: Unit,
    header: &mut Header,
) -> Result<i64, CommandError> {
    let number @ 0.. = args.integer()? else {
        return Err(CommandError::other("invalid expire time, must be >= 0"));
    };
    let from = if unit.is_relative { header.at.0 } else { 0 };
    header.flags |= TIMED | (u8::from(unit.is_relative) * RELATIVE);
    let fits = |ms: &i64| ms.cast_unsigned().saturating_add(from) <= FIELD_TIME_MS_MAX;
    number.checked_mul(unit.ms).filter(fits).ok_or(CommandError::InvalidExpiry(args.spec.name))
}

fn take_fields_keyword(
    args: &mut Arguments<'_>,
    earlier: Option<Fields<'_>>,
) -> Result<bool, CommandError> {
    match args.keyword("fields") {
        true if earlier.is_some() => {
            Err(CommandError::other("FIELDS keyword specified multiple times"))
        }
        is_next => Ok(is_next),
    }
}

fn encode(header: Header, first: &[&[u8]], fields: Fields<'_>) -> Parsed {
    let mut all = SmallVec::<[&[u8]; 8]>::from_slice(first);
    all.extend_from_slice(fields);
    Ok(header.encode(&all))
}

fn unknown_argument(args: &Arguments<'_>) -> CommandError {
    let word = args.rest()[0];
    option_error(
        args.spec,
        word,
        CommandError::other(format!("unknown argument: {}", excerpt(word))),
    )
}

fn too_few_fields() -> CommandError {
    CommandError::other("wrong number of arguments")
}

fn no_fields() -> CommandError {
    CommandError::other("missing FIELDS argument")
}
