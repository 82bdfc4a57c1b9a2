//! Moves popped elements into the holds of their bucket, and out of them
//! (`docs/internals/holds.md`).
//!
//! A hold is made from the reply to its pop, so handlers know nothing of it. A coordinator logs it
//! beside the change of the queue.

use crate::command::Command;
use crate::command::encoding::CommandView;
use crate::command::hold_tag::HoldTag;
use crate::command::holds::{EXCUSES, PURGES, Popped, UNDOES, dead_key, hold_part};
use crate::command::span::Score;
use crate::command::step::StepLimits;
use crate::execute::collections::sorted_set;
use crate::execute::keys::Keys;
use crate::execute::stop::{CommandResult, Stop};
use crate::planted::{Bug, planted};
use crate::store::collection::put_row;
use crate::store::{Bucket, Hold, HoldId, Kind};
use crate::{EventName, Reply};

/// Bytes of a piece that applying a pop makes, unless it has one element. This and the next are a
/// part of the log format.
const PIECE_BYTES: usize = 64 << 10;
/// A `Return` takes no further piece after so many bytes, with [`ROW_WEIGHT`] for each row.
const RETURN_BYTES: usize = 1 << 20;
const ROW_WEIGHT: usize = 128;

/// Applies a pop with a hold tag, which `execute` does.
pub(super) fn pop(
    bucket: &mut Bucket,
    view: &CommandView<'_>,
    execute: impl FnOnce(&mut Bucket) -> Reply,
) -> Reply {
    let tag = view.hold_tag().expect("the caller has seen it");
    let expires_at = first_expiry(bucket, view);
    let reply = execute(bucket);
    let popped = view.popped(&reply);
    bucket.change_tables(|tables| {
        tables.holds.release(tag.released);
        if let Some(popped) = &popped {
            let add = |id, hold| tables.holds.add(id, Hold { expires_at, ..hold });
            cut(&tag, popped, PIECE_BYTES, add);
        }
    });
    popped.inspect(|popped| forget_failures_if_empty(bucket, popped.queue));
    reply
}

/// The parts with which a coordinator logs the hold of a step, if that has a tag and has popped.
pub(super) fn parts(step: &CommandView<'_>, reply: &Reply) -> Vec<Command> {
    let mut parts = Vec::new();
    let tag = step.hold_tag().filter(|_| !planted(Bug::CoordinatorHoldsNothing));
    if let Some((tag, popped)) = tag.and_then(|tag| Some((tag, step.popped(reply)?))) {
        cut(&tag, &popped, PIECE_BYTES.min(StepLimits::current().piece_bytes), |id, hold| {
            let released = if parts.is_empty() { tag.released } else { &[] };
            parts.push(hold_part(popped.queue, 0, &hold.encode(id), released));
        });
    }
    parts
}

/// Applies a `Hold`, before the change of its queue.
pub(super) fn apply_part(bucket: &mut Bucket, part: &CommandView<'_>) {
    let expires_at = first_expiry(bucket, part);
    let hold = Hold::decode(part.arg(1)).filter(|(_, hold)| hold.queue() == part.key());
    bucket.change_tables(|tables| {
        tables.holds.release(part.arg(2).as_chunks().0);
        if let Some((id, hold)) = hold {
            tables.holds.add(id, Hold { expires_at, ..hold });
        } else if part.flags & PURGES != 0 && tables.holds.may_have(part.key()) {
            tables.holds.purge(part.key());
        }
    });
}

/// Removes the counts of elements that have left without a hold for redelivery, as by `LPOP`. Only
/// an empty queue proves that.
pub(super) fn forget_failures_if_empty(bucket: &mut Bucket, queue: &[u8]) {
    if bucket.tables().holds.has_failures() && bucket.peek(queue).is_none() {
        bucket.change_tables(|tables| tables.holds.forget_failures(queue));
    }
}

/// Applies a `Release`.
pub(super) fn release(bucket: &mut Bucket, view: &CommandView<'_>) -> Reply {
    let numbers = view.arg(0).as_chunks().0;
    bucket.change_tables(|tables| match view.flags & EXCUSES {
        0 => tables.holds.release(numbers),
        _ => tables.holds.excuse(numbers),
    });
    Reply::OK
}

/// The handler of `Return`.
pub(super) fn return_to(
    keys: &mut Keys<'_>,
    key: &[u8],
    numbers: &[u8],
    flags: u8,
) -> CommandResult {
    let undoes = flags & UNDOES != 0;
    let (mut count, mut weight) = (0, 0);
    for number in numbers.as_chunks().0.iter().copied().map(u64::from_le_bytes) {
        while weight < RETURN_BYTES
            && let Some(hold) = take_piece(keys, key, number, undoes)
        {
            let rows: Vec<_> = hold.rows().collect();
            weight += hold.bytes.len() + ROW_WEIGHT * rows.len();
            count += put(keys, key, &hold, rows, undoes)?;
            if hold.queue() == key {
                let failures = if undoes { hold.failures } else { hold.failures_if_abandoned() };
                keys.change_holds(|holds| holds.count_failures(&hold, failures));
            }
        }
    }
    Ok(Reply::count(count))
}

/// Takes out the next piece of a pop, if `key` is a place for its elements.
fn take_piece(keys: &mut Keys<'_>, key: &[u8], number: u64, is_last: bool) -> Option<Hold> {
    let (id, hold) = {
        let mut pieces = keys.holds()?.pieces(number);
        if is_last { pieces.next_back() } else { pieces.next() }?
    };
    let is_meant = hold.queue() == key || dead_key(hold.queue()).is_some_and(|it| it == key);
    let fits = is_meant && keys.collection(key, hold.kind()).is_ok();
    fits.then(|| keys.change_holds(|holds| holds.remove(id)))??
}

/// Adds the elements of a hold to a key of its kind, and returns their count.
fn put(
    keys: &mut Keys<'_>,
    key: &[u8],
    hold: &Hold,
    mut rows: Vec<&[u8]>,
    undoes: bool,
) -> Result<usize, Stop> {
    // A queue that its pop has emptied gets its time to live back.
    let is_new = keys.collection(key, hold.kind())?.is_empty();
    let expires_at = if undoes && is_new { hold.expires_at } else { 0 };
    if keys.now().is_past(expires_at) {
        return Ok(0);
    }
    let count = if hold.is_sorted_set {
        keys.with_event(EventName::ZAdd).edit(key, Kind::SortedSet, |set| {
            for [member, score] in rows.as_chunks().0 {
                // A member that was added again has its newer score.
                Score::decode(score).inspect(|&it| sorted_set::add_if_missing(set, member, it));
            }
            Ok(rows.len() / 2)
        })?
    } else {
        // Otherwise they go to the far end, so that a job which crashes workers blocks no other.
        let is_tail = hold.is_from_tail == undoes;
        if hold.is_from_tail {
            rows.reverse();
        }
        let event = if is_tail { EventName::RPush } else { EventName::LPush };
        keys.with_event(event).edit(key, Kind::List, |list| {
            list.insert_all(if is_tail { list.len() } else { 0 }, &rows);
            Ok(rows.len())
        })?
    };
    if expires_at != 0 {
        keys.silently(|keys| keys.set_expiry(key, Some(expires_at)));
    }
    Ok(count)
}

/// That of the first key that exists, from which a pop takes.
fn first_expiry(bucket: &Bucket, view: &CommandView<'_>) -> u64 {
    if bucket.totals().expiring == 0 {
        return 0;
    }
    view.own_keys().find_map(|key| bucket.peek(key)).map_or(0, |item| item.expires_at)
}

/// Gives `take` the pieces of a hold.
fn cut(
    tag: &HoldTag<'_>,
    popped: &Popped<'_>,
    piece_bytes: usize,
    mut take: impl FnMut(HoldId, Hold),
) {
    let Popped { queue, position, is_sorted_set, is_from_tail, replies } = *popped;
    let (mut piece, mut bytes) = (0, Vec::new());
    let mut close = |bytes| {
        let hold = Hold {
            holder: tag.holder,
            fate: tag.fate(position),
            is_sorted_set,
            is_from_tail,
            is_excused: false,
            failures: 0,
            expires_at: 0,
            queue_len: u32::try_from(queue.len()).expect("keys are bounded"),
            bytes,
        };
        take((tag.number, piece), hold);
        piece += 1;
    };
    each_leaf(replies, &mut |leaf| {
        if let Reply::Double(score) = leaf {
            return put_row(&Score::new(*score).to_bytes(), &mut bytes);
        }
        let element = leaf.as_bytes().unwrap_or_default();
        if !bytes.is_empty() && bytes.len() - queue.len() + element.len() > piece_bytes {
            close(std::mem::take(&mut bytes));
        }
        if bytes.is_empty() {
            // With room for the length and a score.
            bytes = Vec::with_capacity(queue.len() + element.len() + 16);
            bytes.extend_from_slice(queue);
        }
        put_row(element, &mut bytes);
    });
    if !bytes.is_empty() {
        close(bytes);
    }
}

fn each_leaf(replies: &[Reply], take: &mut impl FnMut(&Reply)) {
    for reply in replies {
        match reply {
            Reply::Array(inner) => each_leaf(inner, take),
            leaf => take(leaf),
        }
    }
}
