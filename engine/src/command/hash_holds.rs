//! Holds in the form of release 0.5.0, which its log entries and all backups have
//! (`docs/internals/holds.md`).
//!
//! The holds of a queue are an ordinary hash in its slot. Each has two fields: its name with the
//! element, and a [`Counter`]. So no renewal copies an element. An element that is back in its
//! queue leaves a field with the number of its failed deliveries.

use crate::command::encoding::{CommandView, Header, Op};
use crate::command::flags::list::FROM_TAIL;
use crate::command::holds::{DEAD_PREFIX, prefixed};
use crate::command::{Command, parse_integer};
use crate::{Database, SlotId, WallMillis};

/// Begins the name of such a hash. Its CRC16 is 0 and it opens no hash tag, so it keeps the slot.
const KEY_PREFIX: &[u8] = b"coracle:held:ardp:";
/// Follows the name in the field of a counter.
const COUNTER_SUFFIX: &[u8] = b":renewals";
/// Follows the checksum in the field of a returned element.
const FAILURES_SUFFIX: &str = ":failures";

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
        if counted_name(field).is_some() || is_failures_field(field) {
            Self::Counter
        } else if is_from_tail(field) {
            Self::FromTail
        } else {
            Self::FromHead
        }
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
        Self::after(failures.and_then(parse_integer).unwrap_or(0))
    }

    /// The counter of a new hold whose element has failed so often.
    pub(crate) const fn after(failures: i64) -> Self {
        Self(failures.saturating_mul(Self::FAILURE))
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
pub(crate) type HoldName = Box<[u8]>;

/// The name for the element of a `BLPOP` or `BRPOP` with this number.
pub(crate) fn hold_name(pop: &CommandView<'_>, number: u64) -> HoldName {
    name_of(pop.flags & FROM_TAIL != 0, format_args!("{number:x}"))
}

pub(crate) fn name_of(is_from_tail: bool, unique: std::fmt::Arguments<'_>) -> HoldName {
    format!("{}-{unique}", if is_from_tail { 'R' } else { 'L' }).into_bytes().into()
}

pub(crate) fn is_from_tail(name: &[u8]) -> bool {
    name.starts_with(b"R")
}

pub(crate) fn counter_field(name: &[u8]) -> Vec<u8> {
    [name, COUNTER_SUFFIX].concat()
}

/// The inverse of [`counter_field`].
pub(crate) fn counted_name(field: &[u8]) -> Option<&[u8]> {
    field.strip_suffix(COUNTER_SUFFIX)
}

/// The field with the failed deliveries of an element. In its queue it has no id but its content.
pub(crate) fn failures_field(element: &[u8]) -> Vec<u8> {
    format!("{:08x}-{}{FAILURES_SUFFIX}", coracle_crc::crc32c(element), element.len()).into_bytes()
}

pub(crate) fn is_failures_field(field: &[u8]) -> bool {
    field.ends_with(FAILURES_SUFFIX.as_bytes())
}

/// The key of a queue's holds; `None` if its name would be too long.
pub(crate) fn holds_key(queue: &[u8]) -> Option<Vec<u8>> {
    prefixed(KEY_PREFIX, queue)
}

/// The inverse of [`holds_key`].
pub(crate) fn queue_key(holds: &[u8]) -> Vec<u8> {
    let (database, name) = Database::split(holds);
    database.key(queue_of_holds(name).unwrap_or(name)).to_vec()
}

#[inline]
pub(crate) fn is_holds_key(key: &[u8]) -> bool {
    queue_of_holds(Database::split(key).1).is_some()
}

/// A pop that also holds its element under `name`. Each queue is followed by the key of its holds,
/// or by itself if it is not to have any.
pub(crate) fn pop_and_hold(
    pop: &CommandView<'_>,
    name: &[u8],
    flags: u8,
    has_holds: impl Fn(&[u8]) -> bool,
) -> Command {
    let second = |queue| holds_key(queue).filter(|_| has_holds(queue));
    let seconds: Vec<_> = pop.keys().map(second).collect();
    let pairs = pop.keys().zip(&seconds);
    let pairs = pairs.flat_map(|(queue, second)| [queue, second.as_deref().unwrap_or(queue)]);
    // It ends no earlier hold.
    let args: Vec<_> = [name, b""].into_iter().chain(pairs).collect();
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

pub(crate) fn acknowledge(queue: &[u8], names: &[HoldName], at: WallMillis) -> Option<Command> {
    let (key, counters) = (holds_key(queue)?, names.iter().map(|it| counter_field(it)));
    let counters: Vec<_> = counters.collect();
    let fields = names.iter().zip(&counters).flat_map(|(name, counter)| [&name[..], counter]);
    Some(encode(Op::HDel, 0, [&key[..]].into_iter().chain(fields), at))
}

pub(crate) fn renew(
    queue: &[u8],
    names: &[HoldName],
    flags: u8,
    at: WallMillis,
) -> Option<Command> {
    let (key, names) = (holds_key(queue)?, names.iter().map(|name| &**name));
    Some(encode(Op::RenewHolds, flags, [&key[..]].into_iter().chain(names), at))
}

/// Moves an element to a list, if its hold still has this counter. The arguments are the key of the
/// holds, that of the list, the name of the hold and the counter.
pub(crate) fn requeue(args: [&[u8]; 4], flags: u8, at: WallMillis) -> Command {
    encode(Op::Requeue, flags, args.into_iter(), at)
}

/// Removes counts of failures, if the queue is empty. The keys are its hash and itself.
pub(crate) fn forget_failures(keys: [&[u8]; 2], fields: &[&[u8]], at: WallMillis) -> Command {
    encode(Op::ForgetFailures, 0, keys.into_iter().chain(fields.iter().copied()), at)
}

fn encode<'a>(op: Op, flags: u8, args: impl Iterator<Item = &'a [u8]>, at: WallMillis) -> Command {
    let args: Vec<_> = args.collect();
    Header::new(op, SlotId::of_key(args[0]), at).with_flags(flags).encode(&args)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::holds::dead_key;

    #[test]
    fn holds_have_the_slot_and_the_database_of_their_queue() {
        for database in Database::every() {
            for name in [&b""[..], b"celery", b"celery\x06\x163", b"a{tag}b", b"{}x", b"}{"] {
                let (queue, key) = (database.key(name), holds_key(&database.key(name)).unwrap());
                assert_eq!(SlotId::of_key(&key), SlotId::of_key(&queue));
                assert_eq!(queue_key(&key), &queue[..]);
                assert!(is_holds_key(&key) && !is_holds_key(&queue));
                let of_dead = holds_key(&dead_key(&queue).unwrap()).unwrap();
                assert_eq!(owning_queue(Database::split(&of_dead).1), name);
            }
        }
    }
}
