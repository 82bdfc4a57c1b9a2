//! Parsers of the commands on hashes.

use crate::command::arguments::Arguments;
use crate::command::decimal::check_increment;
use crate::command::encoding::Header;
use crate::command::error::CommandError;
use crate::command::parse::{Parsed, collection};

/// `HSET key field value [field value ...]`.
pub(super) fn set(args: Arguments<'_>, header: Header) -> Parsed {
    if args.rest().len().is_multiple_of(2) {
        return Err(CommandError::WrongArity(args.spec.name));
    }
    Ok(header.encode(args.rest()))
}

/// `HINCRBYFLOAT key field increment`.
pub(super) fn incr_by_float(mut args: Arguments<'_>, header: Header) -> Parsed {
    let [key, field, increment] = args.array()?;
    match check_increment(increment) {
        Err(CommandError::NotFinite) => Err(CommandError::other("value is NaN or Infinity")),
        checked => checked.map(|()| header.encode(&[key, field, increment])),
    }
}

/// `HRANDFIELD key [count [WITHVALUES]]`.
pub(super) fn random(args: Arguments<'_>, header: Header) -> Parsed {
    collection::random(args, header, Some("withvalues"))
}
