//! The commands of redelivery, and the layout of holds (`docs/internals/failover.md`). From feature
//! level 6 on.
//!
//! The holds of a queue are an ordinary hash in its slot. Each has two fields: its id with the
//! element, and a counter of renewals. So no renewal copies an element.

use crate::command::Command;
use crate::command::encoding::{CommandView, Header, Op};
use crate::command::flags::list::FROM_TAIL;
use crate::{Database, Reply, SlotId, WallMillis};

/// Begins the name of such a hash. Its CRC16 is 0 and it opens no hash tag, so it keeps the slot.
const KEY_PREFIX: &[u8] = b"coracle:held:ardp:";
/// Follows the id in the field of a counter.
const COUNTER_SUFFIX: &[u8] = b":renewals";
/// Fields of one page.
const PAGE_FIELDS: i64 = 1024;

/// Names a hold. It begins with `L` or `R`, for the end of the list that the element comes from.
pub(crate) type HoldId = Box<[u8]>;

/// The id for the element of a `BLPOP` or `BRPOP`. `unique` must never be used again.
pub(crate) fn hold_id(pop: &CommandView<'_>, unique: std::fmt::Arguments<'_>) -> HoldId {
    let end = if pop.flags & FROM_TAIL == 0 { 'L' } else { 'R' };
    format!("{end}-{unique}").into_bytes().into()
}

pub(crate) fn is_from_tail(id: &[u8]) -> bool {
    id.starts_with(b"R")
}

pub(crate) fn counter_field(id: &[u8]) -> Vec<u8> {
    [id, COUNTER_SUFFIX].concat()
}

/// The key of a queue's holds.
pub(crate) fn holds_key(queue: &[u8]) -> Vec<u8> {
    let (database, name) = queue.split_at(queue.len() - Database::split(queue).1.len());
    [database, KEY_PREFIX, name].concat()
}

pub(super) fn is_holds_key(key: &[u8]) -> bool {
    Database::split(key).1.starts_with(KEY_PREFIX)
}

/// A pop that also holds its element as `id`, and ends the hold `acknowledged` of the same queue.
/// Each queue is followed by the key of its holds, or by itself if it is not to have any.
pub(crate) fn pop_and_hold(
    pop: &CommandView<'_>,
    [id, acknowledged]: [&[u8]; 2],
    has_holds: impl Fn(&[u8]) -> bool,
) -> Command {
    let second = |queue| if has_holds(queue) { holds_key(queue) } else { queue.to_vec() };
    let seconds: Vec<_> = pop.keys().map(second).collect();
    let pairs = pop.keys().zip(&seconds).flat_map(|(queue, second)| [queue, second]);
    let args: Vec<_> = [id, acknowledged].into_iter().chain(pairs).collect();
    Header::new(Op::PopAndHold, pop.slot, pop.at).with_flags(pop.flags).encode(&args)
}

/// The queues among the keys of an [`Op::PopAndHold`], each with the key of its holds, if any.
pub(crate) fn queues<'a>(
    mut keys: impl Iterator<Item = &'a [u8]>,
) -> impl Iterator<Item = (&'a [u8], Option<&'a [u8]>)> {
    std::iter::from_fn(move || {
        let queue = keys.next()?;
        Some((queue, keys.next().filter(|&second| second != queue)))
    })
}

pub(crate) fn acknowledge(queue: &[u8], ids: &[HoldId], at: WallMillis) -> Command {
    let counters: Vec<_> = ids.iter().map(|id| counter_field(id)).collect();
    on_holds(Op::HDel, queue, ids.iter().zip(&counters).flat_map(|(id, it)| [&id[..], it]), at)
}

pub(crate) fn renew(queue: &[u8], ids: &[HoldId], at: WallMillis) -> Command {
    on_holds(Op::RenewHolds, queue, ids.iter().map(|id| &**id), at)
}

/// Returns an element to its queue, if its hold still has this counter.
pub(crate) fn requeue(queue: &[u8], id: &[u8], counter: &[u8], at: WallMillis) -> Command {
    on_holds(Op::Requeue, queue, [queue, id, counter], at)
}

/// Reads a page of counters. The first one has the cursor 0.
pub(crate) fn read_counters(queue: &[u8], cursor: i64, at: WallMillis) -> Command {
    let (cursor, count) = (cursor.to_le_bytes(), PAGE_FIELDS.to_le_bytes());
    on_holds(Op::HScan, queue, [&cursor[..], &count, &counter_field(b"*")], at)
}

/// The next cursor, which is 0 at the end, and the ids and counters of such a page.
pub(crate) fn parse_counters(page: &Reply) -> Option<(i64, impl Iterator<Item = [&[u8]; 2]>)> {
    let Reply::Array(parts) = page else { return None };
    let [cursor, Reply::Array(fields)] = &parts[..] else { return None };
    let counters = fields.as_chunks().0.iter().filter_map(|[field, counter]| {
        Some([field.as_bytes()?.strip_suffix(COUNTER_SUFFIX)?, counter.as_bytes()?])
    });
    Some((super::parse_integer(cursor.as_bytes()?)?, counters))
}

fn on_holds<'a>(
    op: Op,
    queue: &[u8],
    rest: impl IntoIterator<Item = &'a [u8]>,
    at: WallMillis,
) -> Command {
    let key = holds_key(queue);
    let mut args: Vec<&[u8]> = rest.into_iter().collect();
    args.insert(0, &key);
    Header::new(op, SlotId::of_key(queue), at).encode(&args)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn holds_have_the_slot_and_the_database_of_their_queue() {
        for database in Database::every() {
            for name in [&b""[..], b"celery", b"celery\x06\x163", b"a{tag}b", b"{}x", b"}{"] {
                let (queue, key) = (database.key(name), holds_key(&database.key(name)));
                assert_eq!(SlotId::of_key(&key), SlotId::of_key(&queue));
                assert_eq!(Database::of_key(&key), database);
                assert!(is_holds_key(&key) && !is_holds_key(&queue));
            }
        }
    }
}
