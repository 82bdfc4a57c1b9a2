//! Transactions on one bucket. They are one log entry, and are executed atomically, or not at all
//! if a watched key has changed (Redis, "Transactions").
//!
//! What must be read from the disk is read before the first of them changes anything. Nothing is
//! undone: one that fails leaves the others as they are, as in Redis.

use std::collections::BTreeMap;

use coracle_raft::Payload;

use crate::Reply;
use crate::command::encoding::{CommandView, Op};
use crate::command::properties::Old;
use crate::command::{Access, VALUE_BYTES_MAX};
use crate::execute::keys::Items;
use crate::execute::log_command::LogCommand;
use crate::execute::values::Values;
use crate::execute::work_budget::WorkBudget;
use crate::execute::{REPLY_BYTES_MAX, dispatch, version};
use crate::reply::{ErrorKind, ErrorKinds};
use crate::store::Bucket;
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
        return Ok(Reply::error(format!(
            "ERR the transaction needs more than {OLD_BYTES_MAX} bytes of old values and was not \
             executed; use fewer keys at once"
        )));
    };
    let mut values = Values { cache: values.cache, raft: values.raft, fetched: &old };
    let (mut replies, mut bytes, mut budget) = (Vec::new(), 0, WorkBudget::default());
    for part in command.view.parts().filter(|part| part.op != Op::Unchanged) {
        let needs_reply = command.needs_reply && bytes <= REPLY_BYTES_MAX;
        let mut kind = None;
        let mut reply = match part.op.access() {
            Access::Write => {
                write_part(bucket, &mut values, LogCommand { view: part, needs_reply, ..command })
            }
            Access::Read if needs_reply => {
                let (items, clock) = (Items::Shared(bucket), command.clock);
                budget.spend(&items, clock, &part).err().unwrap_or_else(|| {
                    dispatch::read(items, &mut values, &part, clock, clock).unwrap_or_else(|_| {
                        kind = Some(ErrorKind::Uncertain);
                        Reply::uncertain("a value cannot be read on this replica")
                    })
                })
            }
            Access::Read => Reply::Null,
        };
        if command.needs_reply {
            bytes += reply.bytes();
            if bytes > REPLY_BYTES_MAX {
                (reply, kind) = (too_long(), Some(ErrorKind::ReplyTooLong));
            }
            kinds.parts.extend(kind.map(|kind| (replies.len(), kind)));
            replies.push(reply);
        }
    }
    Ok(Reply::Array(replies))
}

/// One write. Its values stay in memory until they are written out on their own: the index does not
/// know positions within a transaction.
fn write_part(bucket: &mut Bucket, values: &mut Values<'_>, command: LogCommand<'_>) -> Reply {
    let bytes = command.view.bytes();
    let payload = Payload::new(bytes, crc32c::crc32c(bytes));
    dispatch::apply(bucket, values, &LogCommand { payload: &payload, location: None, ..command })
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
            let old_len = item.map_or(0, |item| item.value.len());
            let len = lengths.entry(key).or_insert_with(|| {
                bytes += old_len;
                old_len
            });
            let grown = part.written_end().min(VALUE_BYTES_MAX).max(*len);
            bytes += grown - *len;
            *len = grown;
            let Some(item) = item else { continue };
            let located = item.value.located().filter(|_| changes || command.needs_reply);
            let Some(located) = located else { continue };
            match values.slice(item, &located) {
                Ok(Some(slice)) => drop(old.insert(located.location, slice.payload().clone())),
                Ok(None) => {}
                Err(wanted) => missing.push(wanted),
            }
        }
        if bytes > OLD_BYTES_MAX {
            return Ok(None);
        }
    }
    if missing.is_empty() { Ok(Some(old)) } else { Err(missing) }
}
