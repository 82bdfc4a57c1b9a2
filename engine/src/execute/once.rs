//! Deduplication: a write of a session is executed only if the bucket has no saved reply to it.

use std::collections::BTreeMap;

use crate::Reply;
use crate::command::encoding::{CommandView, Op};
use crate::command::field::Fields;
use crate::command::{SessionTag, VALUE_BYTES_MAX};
use crate::execute::REPLY_BYTES_MAX;
use crate::execute::log_command::LogCommand;
use crate::execute::value::{Entry, StringValue};
use crate::store::{Attempt, Bucket, REPLY_BYTES};

/// The bytes counted for each number in the reply to a `BITFIELD`. This is a part of the log
/// format.
const FIELD_BYTES: usize = 9;

/// Begins a write of a session. The error is its reply if it must not be executed.
#[inline(never)]
pub(super) fn begin(
    bucket: &Bucket,
    command: &LogCommand<'_>,
    (tag, fingerprint): (SessionTag, u32),
) -> Result<Attempt, Reply> {
    let reply_bytes = u32::try_from(reply_bytes_max(bucket, command)).unwrap_or(u32::MAX);
    let attempt = Attempt { tag, fingerprint, reply_bytes };
    bucket.sessions().answer(&attempt).map_or(Ok(attempt), Err)
}

/// Saves the reply to a first attempt.
#[inline(never)]
pub(super) fn finish(
    bucket: &mut Bucket,
    command: &LogCommand<'_>,
    mut attempt: Attempt,
    reply: &Reply,
) {
    let elements = u32::try_from(element_bytes(&command.view, reply)).unwrap_or(u32::MAX);
    attempt.reply_bytes = attempt.reply_bytes.saturating_add(elements);
    bucket.change_tables(|tables| tables.sessions.save(&attempt, reply, command.clock.log));
}

/// Bytes of the replies that hold elements of collections. No useful bound on them is known in
/// advance, so they count from the next command on; the table keeps half of its room spare.
fn element_bytes(view: &CommandView<'_>, reply: &Reply) -> usize {
    let replies = match reply {
        Reply::Array(replies) if view.op == Op::Exec => replies,
        _ => std::slice::from_ref(reply),
    };
    let steps = view.steps().filter(|step| step.op != Op::Unchanged).zip(replies);
    steps.filter(|(step, _)| step.returns_elements()).map(|(_, reply)| reply.bytes()).sum()
}

/// An upper bound of the reply's size without elements of collections. It uses only lengths, which
/// every replica knows.
fn reply_bytes_max(bucket: &Bucket, command: &LogCommand<'_>) -> usize {
    let view = &command.view;
    let old = |key| {
        let string = bucket.get(key, command.clock).and_then(|item| Entry(item).string());
        string.filter(|it| !it.is_long()).map_or(0, StringValue::len)
    };
    if view.op != Op::Exec {
        return REPLY_BYTES
            + field_bytes(view)
            + if view.returns_values() { old(view.key()) } else { 0 };
    }
    let (mut lengths, mut values) = (BTreeMap::new(), 0);
    for part in view.parts() {
        let offset = match part.op {
            Op::SetRange => part.number(1).unsigned_abs() as usize,
            _ => part.written_end(),
        };
        let growth = if part.adds_memory() { offset + part.bytes().len() } else { 0 };
        values += field_bytes(&part);
        for key in part.keys() {
            let len = lengths.entry(key).or_insert_with(|| old(key));
            values += if part.returns_values() { *len } else { 0 };
            *len = (*len + growth).min(VALUE_BYTES_MAX);
        }
    }
    let overhead = REPLY_BYTES * view.parts().count();
    overhead + (values + 8 * view.keys().count()).min(REPLY_BYTES_MAX)
}

fn field_bytes(view: &CommandView<'_>) -> usize {
    match view.op {
        Op::BitField | Op::BitFieldRead => FIELD_BYTES * Fields::of(view.arg(1)).count(),
        _ => 0,
    }
}
