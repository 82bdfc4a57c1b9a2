//! Transactions on one bucket. They are one log entry, and are executed atomically, or not at all
//! if a watched key has changed (Redis, "Transactions").
//!
//! What must be read from the disk is read before the first of them changes anything. Nothing is
//! undone: one that fails leaves the others as they are, as in Redis. So a core sends only
//! transactions that meet no limit, see [`super::bounds`]. Earlier releases sent any, and their
//! entries are applied as they were then.

use std::cell::OnceCell;
use std::collections::BTreeMap;

use coracle_raft::{LogLocation, Payload};

use crate::Reply;
use crate::command::encoding::{CommandView, Op};
use crate::command::properties::Old;
use crate::command::sweep::sweep_of;
use crate::command::tiny_limits::effective;
use crate::command::{Access, VALUE_BYTES_MAX};
use crate::execute::keys::Items;
use crate::execute::log_command::LogCommand;
use crate::execute::values::Values;
use crate::execute::work_budget::WorkBudget;
use crate::execute::{REPLY_BYTES_MAX, dispatch, version};
use crate::planted::{Bug, planted};
use crate::reply::{ErrorKind, ErrorKinds};
use crate::store::{Bucket, SMALL_VALUE_BYTES};
use crate::values::located::{Fetched, Wanted};

/// Bytes of old values that one transaction may need, with what `SETRANGE` and `BITFIELD` add to
/// them: all of them are in memory at once.
pub(crate) const OLD_BYTES_MAX: usize = REPLY_BYTES_MAX;

/// Executes the parts of an [`Op::Exec`], or changes nothing if values must be read first.
pub(super) fn execute(
    bucket: &mut Bucket,
    values: &mut Values<'_>,
    command: LogCommand<'_>,
    kinds: &mut ErrorKinds,
) -> Result<Reply, Vec<Wanted>> {
    let is_unchanged = |part: &CommandView<'_>| {
        let current = version(bucket.get(part.key(), command.clock));
        part.op != Op::Unchanged || part.number(1) == current
    };
    if !command.view.parts().all(|part| is_unchanged(&part)) {
        return Ok(Reply::Null);
    }
    let Some(old) = gather(bucket, values, &command)? else {
        values.has_met_limit = true;
        return Ok(Reply::error(format!(
            "ERR the transaction needs more than {OLD_BYTES_MAX} bytes of old values and was not \
             executed; use fewer keys at once"
        )));
    };
    let (lookups, work, events) = (&mut values.lookups, &mut values.work, &mut values.events);
    let has_met_limit = &mut values.has_met_limit;
    let mut values = Values::new(values.cache, values.raft, &old);
    values.events = std::mem::take(events);
    // Only a replica that needs the reply executes the reads, so they share nothing with writes.
    let (reads, writes) = (WorkBudget::new(!command.seed()), WorkBudget::new(command.seed()));
    let (mut results, mut bytes, mut taken_bytes) = (Vec::new(), 0, 0);
    let last_uses = OnceCell::new();
    for part in command.view.parts().filter(|part| part.op != Op::Unchanged) {
        let needs_reply = command.needs_reply && bytes <= effective(REPLY_BYTES_MAX);
        if planted(Bug::AnsweringReplicaSweeps)
            && needs_reply
            && let Some(sweep) = sweep_of(command.clock.wall() + 60_000, (1 << 10, 0), part.keys())
        {
            write_part(
                bucket,
                &mut values,
                LogCommand { view: sweep.view(), location: None, ..command },
                &writes,
            );
        }
        let (reply, kind) = match part.op.access() {
            Access::Write => {
                writes.begin_reply(taken_bytes);
                let location = location_of(&part, &command, &last_uses);
                let part = LogCommand { view: part, location, needs_reply, ..command };
                (write_part(bucket, &mut values, part, &writes), None)
            }
            Access::Read if needs_reply => read_part(bucket, &mut values, &part, &command, &reads),
            Access::Read => (Reply::Null, None),
        };
        let has_taken = part.op.access() == Access::Write && part.old() == Old::Elements;
        taken_bytes += if has_taken { reply.bytes() } else { 0 };
        if command.needs_reply {
            bytes += reply.bytes();
            results.push(PartResult { reply, kind, has_taken });
        }
    }
    *lookups += values.lookups;
    *has_met_limit = values.has_met_limit || bytes > effective(REPLY_BYTES_MAX);
    *events = values.events;
    *work += reads.work() + writes.work();
    Ok(fit(results, taken_bytes, kinds))
}

/// Where the long strings of a part stay. Those that a later part uses must be in memory.
/// `last_uses` has the start of the last part with each key.
fn location_of<'a>(
    part: &CommandView<'a>,
    LogCommand { view, location, .. }: &LogCommand<'a>,
    last_uses: &OnceCell<BTreeMap<&'a [u8], usize>>,
) -> Option<LogLocation> {
    let sets_long = matches!(part.op, Op::Set | Op::MSet)
        && part.args().any(|arg| arg.len() > SMALL_VALUE_BYTES);
    let (entry, start) = (location.filter(|_| sets_long)?, view.start_of(part));
    let uses = |part: CommandView<'a>| part.keys().map(move |key| (key, view.start_of(&part)));
    let last_uses = last_uses.get_or_init(|| view.parts().flat_map(uses).collect());
    part.keys().all(|key| last_uses[key] == start).then(|| entry.part(start))
}

struct PartResult {
    reply: Reply,
    kind: Option<ErrorKind>,
    /// The reply holds elements that a pop has taken, which would be lost without it.
    has_taken: bool,
}

/// The reply of a transaction. Pops have checked that their `taken_bytes` fit; the other replies
/// get the room that is left.
fn fit(results: Vec<PartResult>, taken_bytes: usize, kinds: &mut ErrorKinds) -> Reply {
    let mut bytes = taken_bytes;
    let reply = |(position, PartResult { mut reply, mut kind, has_taken })| {
        if !has_taken {
            bytes += reply.bytes();
            if bytes > effective(REPLY_BYTES_MAX) {
                (reply, kind) = (too_long(), Some(ErrorKind::ReplyTooLong));
            }
        }
        kinds.parts.extend(kind.map(|kind| (position, kind)));
        reply
    };
    Reply::Array(results.into_iter().enumerate().map(reply).collect())
}

fn read_part(
    bucket: &Bucket,
    values: &mut Values<'_>,
    part: &CommandView<'_>,
    &LogCommand { clock, .. }: &LogCommand<'_>,
    budget: &WorkBudget,
) -> (Reply, Option<ErrorKind>) {
    let items = Items::Shared(bucket);
    if let Err(refusal) = dispatch::count_strings(&items, clock, part, budget) {
        return (refusal.into(), None);
    }
    budget.begin_reply(0);
    match dispatch::read(items, values, part, (clock, clock), budget) {
        Ok(reply) => (reply, None),
        Err(_) => {
            (Reply::uncertain("a value cannot be read on this replica"), Some(ErrorKind::Uncertain))
        }
    }
}

/// One write, as if it were an entry of its own at the location of its part.
fn write_part(
    bucket: &mut Bucket,
    values: &mut Values<'_>,
    command: LogCommand<'_>,
    budget: &WorkBudget,
) -> Reply {
    let bytes = command.view.bytes();
    let payload = Payload::new(bytes, coracle_crc::crc32c(bytes));
    let command = LogCommand { payload: &payload, ..command };
    dispatch::apply(bucket, values, &command, budget)
}

fn too_long() -> Reply {
    Reply::error(format!(
        "ERR executed, but the transaction answers with more than {REPLY_BYTES_MAX} bytes"
    ))
}

/// The old values that the parts need; `None` if they are too long together. That must not depend
/// on where this replica has them, nor on whether a client waits for the answer.
fn gather(
    bucket: &Bucket,
    values: &mut Values<'_>,
    command: &LogCommand<'_>,
) -> Result<Option<Fetched>, Vec<Wanted>> {
    let (mut old, mut missing) = (Fetched::new(), Vec::new());
    // How long the values are, as far as it matters.
    let (mut lengths, mut bytes) = (BTreeMap::new(), 0);
    for part in command.view.parts() {
        if !matches!(part.old(), Old::Returned | Old::Bytes) {
            continue;
        }
        let changes = part.old() == Old::Bytes && part.op.access() == Access::Write;
        for key in part.keys() {
            let item = bucket.get(key, command.clock);
            let old_len = item.map_or(0, |item| item.value().len());
            let len = lengths.entry(key).or_insert_with(|| {
                bytes += old_len;
                old_len
            });
            let grown = part.written_end().min(VALUE_BYTES_MAX).max(*len);
            bytes += grown - *len;
            *len = grown;
            let Some(item) = item else { continue };
            let located = item.value().located().filter(|_| changes || command.needs_reply);
            let Some(located) = located else { continue };
            match values.slice(item, &located) {
                Ok(slice) => drop(old.insert(located.location, slice.payload().clone())),
                Err(wanted) => missing.push(wanted),
            }
        }
        if bytes > effective(OLD_BYTES_MAX) {
            return Ok(None);
        }
    }
    if missing.is_empty() { Ok(Some(old)) } else { Err(missing) }
}
