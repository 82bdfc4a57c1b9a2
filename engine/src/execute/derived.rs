//! Reads whose reply is computed from one value, or from what the index knows about it.

use crate::Reply;
use crate::command::encoding::{Op, View};
use crate::command::generic::describe;
use crate::command::{dump, parse_integer};
use crate::execute::bits;
use crate::store::{Item, Totals, Value};

/// Longest value that Redis calls `embstr`.
const EMBEDDED_BYTES_MAX: usize = 44;

/// The reply to a read for which [`Op::is_derived`] holds; `None` if the key does not exist.
pub(super) fn answer(view: &View<'_>, value: Option<&[u8]>) -> Reply {
    match view.op {
        Op::BitFieldRead => bits::read_fields(view, value.unwrap_or_default()),
        Op::BitCount => bits::count(view, value.unwrap_or_default()),
        Op::BitPos => bits::position(view, value),
        Op::Dump => value.map_or(Reply::Null, |value| Reply::Bulk(dump::serialize(value))),
        op => unreachable!("{op:?} is not derived from a value"),
    }
}

/// The reply to `OBJECT` or `MEMORY USAGE`. Sessions save it, so it must not depend on where this
/// replica has the value.
pub(super) fn description(flags: u8, item: &Item) -> Reply {
    match flags {
        describe::ENCODING => Reply::Bulk(match &item.value {
            Value::Memory(bytes) if parse_integer(bytes).is_some() => b"int".to_vec(),
            value if value.len() <= EMBEDDED_BYTES_MAX => b"embstr".to_vec(),
            _ => b"raw".to_vec(),
        }),
        describe::REFCOUNT => Reply::Integer(1),
        describe::IDLETIME => Reply::error(
            "ERR 'object|idletime' is not supported by Coracle, which does not track accesses",
        ),
        describe::FREQ => Reply::error(
            "ERR An LFU maxmemory policy is not selected, access frequency not tracked. Coracle \
             never evicts keys.",
        ),
        _ => Reply::count(Totals::index_bytes(item) + item.value.len()),
    }
}
