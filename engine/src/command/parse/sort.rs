//! The parser of `SORT` and `SORT_RO`.

use crate::command::arguments::{Arguments, integer};
use crate::command::encoding::Header;
use crate::command::flags::sort::{ALPHA, DESCENDING, PATTERNS, UNSORTED};
use crate::command::parse::Parsed;
use crate::command::sort::{Column, Pattern};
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
            match Pattern::parse(args.bytes()?) {
                Some(pattern) => columns.push(Column::By(pattern)),
                None => header.flags |= UNSORTED,
            }
        } else if args.keyword("get") {
            columns.push(match args.bytes()? {
                b"#" => Column::Element,
                text => Pattern::parse(text).map_or(Column::Null, Column::Get),
            });
        } else if header.op == Op::Sort && args.keyword("store") {
            destination = Some(args.bytes()?);
        } else {
            break args.finish()?;
        }
    }
    if columns.iter().all(|it| matches!(it, Column::By(_))) {
        columns.push(Column::Element);
    }
    if columns.iter().any(|it| matches!(it, Column::By(_) | Column::Get(_))) {
        header.flags |= PATTERNS;
    }
    let mut encoded = Vec::new();
    columns.into_iter().for_each(|column| column.encode(&mut encoded));
    let [offset, count] = [offset, count].map(i64::to_le_bytes);
    Ok(header.encode(&[&[&offset, &count, &encoded[..], key], destination.as_slice()].concat()))
}
