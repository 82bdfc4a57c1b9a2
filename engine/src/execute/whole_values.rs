//! Commands that take the value of one key to another, or compare two. Only a coordinator executes
//! them, on copies that are all in memory.

use coracle_raft::LogIndex;

use crate::Reply;
use crate::command::encoding::{Op, View};
use crate::command::generic::IF_ABSENT;
use crate::execute::keys::Keys;
use crate::execute::{bits, lcs};
use crate::store::{Item, Key, LogClock, Value};

/// Executes `RENAME`, `COPY`, `BITOP` or `LCS`. What it writes gets this `version`.
pub(super) fn execute(
    keys: &mut impl Keys,
    clock: LogClock,
    view: &View<'_>,
    version: LogIndex,
) -> Reply {
    let bytes = |key| match keys.get(key, clock).map(|item| &item.value) {
        None => &[][..],
        Some(Value::Memory(bytes)) => bytes,
        Some(Value::Log(_) | Value::Missing(_)) => unreachable!("copies are in memory"),
    };
    match view.op {
        Op::Lcs => lcs::answer(view, bytes(view.arg(0)), bytes(view.arg(1))),
        Op::Bitwise => {
            let sources: Vec<_> = view.keys().skip(1).map(bytes).collect();
            let result = bits::combined(view.flags, &sources);
            let (len, key, value) = (result.len(), Key::new(view.key()), Value::Memory(result));
            match len {
                0 => keys.remove(view.key()),
                _ => keys.insert(Item { key, value, version, expires_at: 0, checksum: 0 }),
            };
            Reply::count(len)
        }
        _ => transfer(keys, clock, view, version),
    }
}

/// `RENAME` and `COPY`: the expiry goes with the value.
fn transfer(keys: &mut impl Keys, clock: LogClock, view: &View<'_>, version: LogIndex) -> Reply {
    let (source, destination) = (view.arg(0), view.arg(1));
    let (is_copy, if_absent) = (view.op == Op::Copy, view.flags & IF_ABSENT != 0);
    let item = match keys.get(source, clock) {
        None if !is_copy => return Reply::error("ERR no such key"),
        _ if source == destination || (if_absent && keys.get(destination, clock).is_some()) => None,
        item if is_copy => item.cloned(),
        _ => keys.remove(source),
    };
    let reply =
        if is_copy || if_absent { Reply::Integer(item.is_some().into()) } else { Reply::OK };
    if let Some(item) = item {
        keys.insert(Item { key: Key::new(destination), version, ..item });
    }
    reply
}
