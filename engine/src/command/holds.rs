//! The commands of redelivery, and the layout of holds (`docs/internals/failover.md`).
//!
//! The holds of a queue are an ordinary hash in its slot. Each has two fields: its id with the
//! element, and a [`Counter`]. So no renewal copies an element. An element that is back in its
//! queue leaves a field with the number of its failed deliveries.

use std::sync::Arc;

use crate::command::encoding::{CommandView, Header, Op};
use crate::command::flags::list::FROM_TAIL;
use crate::command::{Command, KEY_BYTES_MAX, glob, parse_integer};
use crate::{Database, Reply, SlotId, WallMillis};

/// Begins the name of such a hash. Its CRC16 is 0 and it opens no hash tag, so it keeps the slot.
const KEY_PREFIX: &[u8] = b"coracle:held:ardp:";
/// The same for the list of a queue's dead jobs.
const DEAD_PREFIX: &[u8; KEY_PREFIX.len()] = b"coracle:dead:bpbp:";
/// The longest name of a queue that can have these keys.
pub(crate) const QUEUE_NAME_BYTES_MAX: usize = KEY_BYTES_MAX - KEY_PREFIX.len();
/// Follows the id in the field of a counter.
const COUNTER_SUFFIX: &[u8] = b":renewals";
/// Follows the checksum in the field of a returned element.
const FAILURES_SUFFIX: &str = ":failures";
/// Fields of one page.
const PAGE_FIELDS: i64 = 1024;
/// Steps of a pattern on one name.
const PATTERN_FUEL: u32 = 1_000_000;

/// Flag of [`Op::PopAndHold`] and [`Op::Requeue`]: the count of failed deliveries follows the
/// element. Log entries of earlier releases lack the flag.
pub(crate) const COUNTS_FAILURES: u8 = 32;
/// Flag of [`Op::RenewHolds`]: see [`Counter::excused`].
pub(crate) const EXCUSES: u8 = 1;

/// The name of the queue whose holds or dead jobs a key has; for any other key its own name.
#[inline]
pub fn owning_queue(mut name: &[u8]) -> &[u8] {
    while let Some(rest) = queue_of_holds(name).or_else(|| name.strip_prefix(DEAD_PREFIX)) {
        name = rest;
    }
    name
}

/// The name of the queue whose holds a key has, if it is such a key.
#[inline]
pub fn queue_of_holds(name: &[u8]) -> Option<&[u8]> {
    name.strip_prefix(KEY_PREFIX)
}

/// What a field in a hash of holds has as its value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HoldField {
    /// An element that was taken from the head of its queue.
    FromHead,
    /// One from the tail.
    FromTail,
    /// The renewals of a hold, or the failed deliveries of an element.
    Counter,
}

impl HoldField {
    /// Tells it from the name of the field.
    pub fn of(field: &[u8]) -> Self {
        if counted_id(field).is_some() || is_failures_field(field) {
            Self::Counter
        } else if is_from_tail(field) {
            Self::FromTail
        } else {
            Self::FromHead
        }
    }
}

/// The glob patterns of the queues with redelivery.
#[derive(Clone, Debug, Default)]
pub(crate) struct Protected(Option<Arc<[Box<[u8]>]>>);

impl Protected {
    pub(crate) fn new(patterns: &[impl AsRef<[u8]>]) -> Self {
        Self((!patterns.is_empty()).then(|| patterns.iter().map(|it| it.as_ref().into()).collect()))
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    /// Whether the elements of a queue are held. In doubt they are.
    pub(crate) fn contains(&self, queue: &[u8]) -> bool {
        let (name, mut fuel) = (Database::split(queue).1, PATTERN_FUEL);
        let patterns = self.0.as_deref().unwrap_or_default();
        patterns.iter().any(|it| glob::matches(it, name, &mut fuel).unwrap_or(true))
    }

    /// The keys that a client's command or transaction deletes, and that may have holds.
    pub(crate) fn deleted_by<'a>(&self, view: &CommandView<'a>) -> impl Iterator<Item = &'a [u8]> {
        let deletions = view.steps().filter(|step| step.op == Op::Del);
        deletions.flat_map(|step| step.own_keys()).filter(|key| {
            self.contains(key)
                && !is_holds_key(key)
                && Database::split(key).1.len() <= QUEUE_NAME_BYTES_MAX
        })
    }

    /// Whether [`Self::deleted_by`] applies to an operation, and can find anything.
    #[inline]
    pub(crate) const fn may_be_deleted_by(&self, op: Op) -> bool {
        !self.is_empty() && matches!(op, Op::Del | Op::Exec)
    }
}

/// The counter of a hold: 40 bits of renewals, a bit that excuses it, and above those the earlier
/// deliveries of its element that have failed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Counter(i64);

impl Counter {
    const EXCUSED: i64 = 1 << 40;
    const FAILURE: i64 = 1 << 41;

    /// Clients can write anything into the hash, which then counts as 0.
    pub(crate) fn parse(text: &[u8]) -> Self {
        Self(parse_integer(text).unwrap_or(0))
    }

    /// The counter of a new hold, given the value of its element's [`failures_field`].
    pub(crate) fn first(failures: Option<&[u8]>) -> Self {
        Self(failures.and_then(parse_integer).unwrap_or(0).saturating_mul(Self::FAILURE))
    }

    pub(crate) const fn renewed(self) -> Self {
        Self(self.0.wrapping_add(1))
    }

    /// Its node sends clients away, so the element is not to blame if the hold is abandoned.
    pub(crate) const fn excused(self) -> Self {
        Self(self.0 | Self::EXCUSED)
    }

    /// The failed deliveries of the element, once this hold is abandoned.
    pub(crate) const fn failures(self) -> i64 {
        self.0 / Self::FAILURE + (self.0 & Self::EXCUSED == 0) as i64
    }

    pub(crate) fn encode(self) -> Vec<u8> {
        self.0.to_string().into_bytes()
    }
}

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

/// The inverse of [`counter_field`].
pub(crate) fn counted_id(field: &[u8]) -> Option<&[u8]> {
    field.strip_suffix(COUNTER_SUFFIX)
}

/// The field with the failed deliveries of an element. In its queue it has no id but its content.
pub(crate) fn failures_field(element: &[u8]) -> Vec<u8> {
    format!("{:08x}-{}{FAILURES_SUFFIX}", coracle_crc::crc32c(element), element.len()).into_bytes()
}

pub(crate) fn is_failures_field(field: &[u8]) -> bool {
    field.ends_with(FAILURES_SUFFIX.as_bytes())
}

/// The key of a queue's holds.
pub(crate) fn holds_key(queue: &[u8]) -> Vec<u8> {
    prefixed(KEY_PREFIX, queue)
}

fn prefixed(prefix: &[u8], queue: &[u8]) -> Vec<u8> {
    let (database, name) = queue.split_at(queue.len() - Database::split(queue).1.len());
    [database, prefix, name].concat()
}

pub(super) fn is_holds_key(key: &[u8]) -> bool {
    queue_of_holds(Database::split(key).1).is_some()
}

/// A pop that also holds its element as `id`, and ends the hold `acknowledged` of the same queue.
/// Each queue is followed by the key of its holds, or by itself if it is not to have any.
pub(crate) fn pop_and_hold(
    pop: &CommandView<'_>,
    [id, acknowledged]: [&[u8]; 2],
    flags: u8,
    has_holds: impl Fn(&[u8]) -> bool,
) -> Command {
    let second = |queue| if has_holds(queue) { holds_key(queue) } else { queue.to_vec() };
    let seconds: Vec<_> = pop.keys().map(second).collect();
    let pairs = pop.keys().zip(&seconds).flat_map(|(queue, second)| [queue, second]);
    let args: Vec<_> = [id, acknowledged].into_iter().chain(pairs).collect();
    Header::new(Op::PopAndHold, pop.slot, pop.at).with_flags(pop.flags | flags).encode(&args)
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
    on_holds(Op::HDel, 0, queue, ids.iter().zip(&counters).flat_map(|(id, it)| [&id[..], it]), at)
}

pub(crate) fn renew(queue: &[u8], ids: &[HoldId], flags: u8, at: WallMillis) -> Command {
    on_holds(Op::RenewHolds, flags, queue, ids.iter().map(|id| &**id), at)
}

/// Returns an element to its queue, if its hold still has this counter.
pub(crate) fn requeue(
    queue: &[u8],
    [id, counter]: [&[u8]; 2],
    flags: u8,
    at: WallMillis,
) -> Command {
    on_holds(Op::Requeue, flags, queue, [queue, id, counter], at)
}

/// As [`requeue`], to the list of dead jobs.
pub(crate) fn bury(queue: &[u8], [id, counter]: [&[u8]; 2], at: WallMillis) -> Command {
    on_holds(Op::Requeue, 0, queue, [&prefixed(DEAD_PREFIX, queue)[..], id, counter], at)
}

/// Removes counts of failures, if the queue is empty.
pub(crate) fn forget_failures(queue: &[u8], fields: &[&[u8]], at: WallMillis) -> Command {
    on_holds(Op::ForgetFailures, 0, queue, [queue].into_iter().chain(fields.iter().copied()), at)
}

/// Deletes all holds of these queues; `None` if there is no queue.
pub(crate) fn purge<'a>(queues: impl Iterator<Item = &'a [u8]>, at: WallMillis) -> Option<Command> {
    let keys: Vec<_> = queues.map(holds_key).collect();
    let header = Header::new(Op::Del, SlotId::of_key(keys.first()?), at);
    Some(header.encode(&keys.iter().map(Vec::as_slice).collect::<Vec<_>>()))
}

/// Reads a page of counters. The first one has the cursor 0.
pub(crate) fn read_counters(queue: &[u8], cursor: i64, at: WallMillis) -> Command {
    let (cursor, count) = (cursor.to_le_bytes(), PAGE_FIELDS.to_le_bytes());
    // No id has a colon.
    on_holds(Op::HScan, 0, queue, [&cursor[..], &count, b"*:*"], at)
}

/// The next cursor, which is 0 at the end, and the fields and values of such a page.
pub(crate) fn parse_counters(page: &Reply) -> Option<(i64, impl Iterator<Item = [&[u8]; 2]>)> {
    let Reply::Array(parts) = page else { return None };
    let [cursor, Reply::Array(fields)] = &parts[..] else { return None };
    let counters = fields
        .as_chunks()
        .0
        .iter()
        .filter_map(|[field, counter]| Some([field.as_bytes()?, counter.as_bytes()?]));
    Some((parse_integer(cursor.as_bytes()?)?, counters))
}

fn on_holds<'a>(
    op: Op,
    flags: u8,
    queue: &[u8],
    rest: impl IntoIterator<Item = &'a [u8]>,
    at: WallMillis,
) -> Command {
    let key = holds_key(queue);
    let mut args: Vec<&[u8]> = rest.into_iter().collect();
    args.insert(0, &key);
    Header::new(op, SlotId::of_key(queue), at).with_flags(flags).encode(&args)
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
                let dead = prefixed(DEAD_PREFIX, &queue);
                assert_eq!(SlotId::of_key(&dead), SlotId::of_key(&queue));
                assert_eq!(owning_queue(Database::split(&holds_key(&dead)).1), name);
            }
        }
    }
}
