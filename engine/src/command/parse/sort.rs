//! The parser of `SORT` and `SORT_RO`.

use crate::command::arguments::{Arguments, integer};
use crate::command::encoding::Header;
use crate::command::error::CommandError;
use crate::command::flags::sort::{ALPHA, DESCENDING, UNSORTED};
use crate::command::parse::Parsed;
use crate::command::table::Op;

/// `SORT key [BY pattern] [LIMIT offset count] [GET pattern ...] [ASC | DESC] [ALPHA]
/// [STORE destination]`, and `SORT_RO`, which has no `STORE`.
pub(super) fn sort(mut args: Arguments<'_>, mut header: Header) -> Parsed {
    let (key, mut destination) = (args.bytes()?, None);
    let (mut offset, mut count, mut columns) = (0, -1, Vec::new());
    loop {
        if let Some(order) = args.choice(&[("asc", 0), ("desc", DESCENDING)]) {
            header.flags = header.flags & !DESCENDING | order;
        } else if args.keyword("alpha") {
            header.flags |= ALPHA;
        } else if args.keyword("limit") {
            let [first, second] = args.array()?;
            (offset, count) = (integer(first)?, integer(second)?);
        } else if args.keyword("by") {
            constant(&mut args, "BY")?;
            header.flags |= UNSORTED;
        } else if args.keyword("get") {
            columns.push(u8::from(constant(&mut args, "GET")? == b"#"));
        } else if header.op == Op::Sort && args.keyword("store") {
            destination = Some(args.bytes()?);
        } else {
            break args.finish()?;
        }
    }
    if columns.is_empty() {
        columns.push(1);
    }
    let [offset, count] = [offset, count].map(i64::to_le_bytes);
    Ok(header.encode(&[&[&offset, &count, &columns[..], key], destination.as_slice()].concat()))
}

/// Takes a pattern that names no other keys: those would not be known before the command runs.
fn constant<'a>(args: &mut Arguments<'a>, option: &str) -> Result<&'a [u8], CommandError> {
    Some(args.bytes()?).filter(|pattern| !pattern.contains(&b'*')).ok_or_else(|| {
        CommandError::limit(format!(
            "{option} option of SORT denied in Cluster mode: patterns with '*' are not supported \
             by Coracle"
        ))
    })
}
