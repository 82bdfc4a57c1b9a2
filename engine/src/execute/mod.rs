//! Executes commands: what they do to keys, and what they reply.
//!
//! `string`, `bitmap`, `lcs`, `collections` and `generic` hold the handlers that the command table
//! names. They reach keys only through [`keys::Keys`]. The other modules call them: for a log
//! entry, a read, a transaction, or on a coordinator's copies of keys.

mod bitmap;
pub(crate) mod bounds;
pub(crate) mod carried_expiry;
pub(crate) mod change;
pub(crate) mod collections;
mod conditional;
mod copies;
pub(crate) mod corrections;
mod dispatch;
mod event_names;
mod executor;
pub(crate) mod expiry_times;
pub(crate) mod fetch;
mod generic;
pub(crate) mod growth;
mod holds;
mod items;
mod keys;
pub(crate) mod large;
mod lcs;
mod listing_calls;
pub(crate) mod listings;
pub(crate) mod log_command;
mod long_string;
mod lookalikes;
pub(crate) mod lookups;
pub(crate) mod node_calls;
mod notes;
mod occasion;
mod once;
mod operands;
mod partial_reply;
pub(crate) mod passes;
pub(crate) mod plain_sets;
pub(crate) mod poll;
pub(crate) mod preview;
pub(crate) mod probe;
pub(crate) mod pushes;
pub(crate) mod questions;
pub(crate) mod read;
mod read_ahead;
mod remote;
pub(crate) mod scan;
mod script_calls;
pub(crate) mod script_clock;
mod script_trace;
pub(crate) mod setting;
mod sort_keys;
mod stop;
mod string;
pub(crate) mod transaction;
pub(crate) mod two_phase;
mod usage;
mod value;
pub(crate) mod values;
mod waits;
mod watches;
pub(crate) mod work_budget;
pub(crate) mod workspace;

use crate::Reply;
use crate::command::encoding::Op;
use crate::command::forward_tag::Resolve;
use crate::execute::log_command::LogCommand;
use crate::execute::values::Values;
use crate::execute::work_budget::WorkBudget;
use crate::planted::{Bug, planted};
use crate::reply::{ErrorKind, ErrorKinds};
use crate::store::{Bucket, Item, Store};
use crate::values::located::Wanted;

/// Bytes of values in one reply: what one frame between nodes holds beside the framing of a million
/// values.
pub(crate) const REPLY_BYTES_MAX: usize = 15 << 20;

/// The index of the log entry that changed a key last; 0 if there is no such key.
pub(crate) fn version(item: Option<&Item>) -> i64 {
    item.map_or(0, |item| item.version.get().cast_signed())
}

/// Applies a command of the log to the bucket with this index in the store, or changes nothing if
/// values must be read first. `kinds` gets the kinds of errors in the reply.
#[inline(always)]
pub(crate) fn apply(
    store: &mut Store,
    bucket_index: usize,
    values: &mut Values<'_>,
    command: &LogCommand<'_>,
    kinds: &mut ErrorKinds,
) -> Result<Reply, Vec<Wanted>> {
    if matches!(command.view.op, Op::Apply | Op::Prepare | Op::Stage) {
        store.told_times.note(&command.view, command.clock.wall());
    }
    store.change(bucket_index, |bucket| {
        if command.index <= bucket.base.index && !planted(Bug::EntryAppliedTwice) {
            // What it answered was known where the snapshot was taken.
            return Ok(match command.needs_reply {
                true => {
                    kinds.whole = Some(ErrorKind::Uncertain);
                    Reply::uncertain("a snapshot holds its result")
                }
                false => Reply::OK,
            });
        }
        if command.view.op.is_two_phase() {
            return Ok(two_phase::execute(bucket, values, *command));
        }
        if command.view.op == Op::Resolve {
            let asked = Resolve::of(&command.view);
            return Ok(bucket.change_tables(|tables| tables.receipts.resolve(asked)).into_reply());
        } else if command.view.op == Op::Release {
            return Ok(holds::release(bucket, &command.view));
        }
        match command.view.has_forward_tag() || command.view.has_tag() {
            true => write_once(bucket, values, command, kinds),
            false => write(bucket, values, command, kinds),
        }
    })
}

/// Executes a write with a tag, and saves its reply.
#[inline(never)]
fn write_once(
    bucket: &mut Bucket,
    values: &mut Values<'_>,
    command: &LogCommand<'_>,
    kinds: &mut ErrorKinds,
) -> Result<Reply, Vec<Wanted>> {
    // Any replica may be asked for a receipt or get a retry, so all of them compute the reply.
    let command = &LogCommand { needs_reply: true, ..*command };
    let session = command.view.tag();
    let reply = match session.map(|it| once::begin(bucket, command, it)).transpose() {
        Err(saved) => saved,
        Ok(attempt) => {
            let reply = write(bucket, values, command, kinds)?;
            if let Some(attempt) = attempt {
                once::finish(bucket, command, attempt, &reply);
            }
            reply
        }
    };
    if let Some(tag) = command.view.forward_tag() {
        bucket.change_tables(|tables| tables.receipts.save(tag, &reply, command.clock.log));
    }
    Ok(reply)
}

/// Executes a write or a transaction. If it lacks values, nothing is changed.
#[inline(always)]
fn write(
    bucket: &mut Bucket,
    values: &mut Values<'_>,
    command: &LogCommand<'_>,
    kinds: &mut ErrorKinds,
) -> Result<Reply, Vec<Wanted>> {
    if command.view.op == Op::Exec {
        return transaction::execute(bucket, values, *command, kinds);
    }
    command.check_loaded(bucket, values)?;
    let budget = WorkBudget::new(command.seed());
    let reply = dispatch::apply(bucket, values, command, &budget);
    values.work += budget.work();
    Ok(reply)
}

#[cfg(test)]
mod tests;
