//! Parsers of the commands on lists.

use crate::command::arguments::Arguments;
use crate::command::encoding::Header;
use crate::command::error::CommandError;
use crate::command::flags::list::{AFTER, FROM_TAIL, TO_TAIL};
use crate::command::flags::random::HAS_COUNT;
use crate::command::parse::Parsed;
use crate::command::parse::collection::{at_least, counted_keys, negatable, pop_count};

/// `LPOP key [count]`, and `RPOP`.
pub(super) fn pop(mut args: Arguments<'_>, mut header: Header) -> Parsed {
    if args.rest().len() > 2 {
        return Err(CommandError::WrongArity(args.spec.name));
    }
    let (key, mut count) = (args.bytes()?, 1);
    if !args.is_empty() {
        header.flags |= HAS_COUNT;
        count = pop_count(&mut args)?;
    }
    Ok(header.encode(&[key, &count.to_le_bytes()]))
}

/// `LMPOP numkeys key [key ...] LEFT | RIGHT [COUNT count]`.
pub(super) fn pop_first(mut args: Arguments<'_>, header: Header) -> Parsed {
    let keys = counted_keys(&mut args, CommandError::Syntax)?;
    let (from, mut count) = (end(&mut args, FROM_TAIL)?, 1);
    if args.keyword("count") {
        count = at_least(&mut args, 1, "count should be greater than 0")?;
    }
    args.finish()?;
    Ok(header.on(keys[0]).with_flags(from).encode(&[&[&count.to_le_bytes()[..]], keys].concat()))
}

/// `LMOVE source destination LEFT | RIGHT LEFT | RIGHT`.
pub(super) fn move_element(mut args: Arguments<'_>, header: Header) -> Parsed {
    let keys = args.array::<2>()?;
    Ok(header.with_flags(end(&mut args, FROM_TAIL)? | end(&mut args, TO_TAIL)?).encode(&keys))
}

/// `LINSERT key BEFORE | AFTER pivot element`.
pub(super) fn insert(mut args: Arguments<'_>, header: Header) -> Parsed {
    let key = args.bytes()?;
    let side = args.choice(&[("before", 0), ("after", AFTER)]).ok_or(CommandError::Syntax)?;
    let [pivot, element] = args.array()?;
    Ok(header.with_flags(side).encode(&[key, pivot, element]))
}

/// `LPOS key element [RANK rank] [COUNT num-matches] [MAXLEN len]`.
pub(super) fn position(mut args: Arguments<'_>, mut header: Header) -> Parsed {
    let [key, element] = args.array()?;
    let (mut rank, mut count, mut max_len) = (1, 1, 0);
    loop {
        if args.keyword("rank") {
            rank = match_rank(&mut args)?;
        } else if args.keyword("count") {
            header.flags |= HAS_COUNT;
            count = at_least(&mut args, 0, "COUNT can't be negative")?;
        } else if args.keyword("maxlen") {
            max_len = at_least(&mut args, 0, "MAXLEN can't be negative")?;
        } else {
            break args.finish()?;
        }
    }
    let [rank, count, max_len] = [rank, count, max_len].map(i64::to_le_bytes);
    Ok(header.encode(&[key, element, &rank, &count, &max_len]))
}

fn match_rank(args: &mut Arguments<'_>) -> Result<i64, CommandError> {
    match negatable(args.integer()?)? {
        0 => Err(CommandError::other(
            "RANK can't be zero: use 1 to start from the first match, 2 from the second ... or use \
             negative to start from the end of the list",
        )),
        rank => Ok(rank),
    }
}

/// Takes `LEFT` or `RIGHT`, and returns `right` for the latter.
fn end(args: &mut Arguments<'_>, right: u8) -> Result<u8, CommandError> {
    args.choice(&[("left", 0), ("right", right)]).ok_or(CommandError::Syntax)
}
