//! Parsers of the commands on sets.

use crate::command::arguments::Arguments;
use crate::command::encoding::Header;
use crate::command::error::CommandError;
use crate::command::parse::Parsed;
use crate::command::parse::collection::{self, at_least, counted_keys};

/// `SPOP key [count]`.
pub(super) fn pop(args: Arguments<'_>, header: Header) -> Parsed {
    if args.rest().len() > 2 {
        return Err(CommandError::Syntax);
    }
    super::list::pop(args, header)
}

/// `SRANDMEMBER key [count]`.
pub(super) fn random(args: Arguments<'_>, header: Header) -> Parsed {
    if args.rest().len() > 2 {
        return Err(CommandError::Syntax);
    }
    collection::random(args, header, None)
}

/// `SINTERCARD numkeys key [key ...] [LIMIT limit]`.
pub(super) fn count_common(mut args: Arguments<'_>, header: Header) -> Parsed {
    let too_few = CommandError::other("Number of keys can't be greater than number of args");
    let (keys, mut limit) = (counted_keys(&mut args, too_few)?, 0);
    while args.keyword("limit") {
        limit = at_least(&mut args, 0, "LIMIT can't be negative")?;
    }
    args.finish()?;
    Ok(header.on(keys[0]).encode(&[&[&limit.to_le_bytes()[..]], keys].concat()))
}
