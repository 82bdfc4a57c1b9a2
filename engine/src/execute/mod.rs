//! What commands do to a bucket and what they answer.

mod bits;
mod carried_expiry;
mod derived;
mod effort;
pub(crate) mod fetch;
mod keys;
mod lcs;
pub(crate) mod log_command;
mod once;
pub(crate) mod read;
pub(crate) mod scan;
pub(crate) mod transaction;
mod two_phase;
pub(crate) mod values;
mod whole_values;
pub(crate) mod workspace;
mod write;

use crate::Reply;
use crate::command::encoding::Op;
use crate::execute::log_command::LogCommand;
use crate::execute::values::Values;
use crate::planted::{Bug, planted};
use crate::reply::{ErrorKind, ErrorKinds};
use crate::store::Store;
use crate::values::located::Wanted;

/// Applies a command of the log to the bucket with this index in the store, or changes nothing if
/// values must be read first. `kinds` gets the kinds of errors in the reply.
pub(crate) fn apply(
    store: &mut Store,
    bucket_index: usize,
    values: &mut Values<'_>,
    command: LogCommand<'_>,
    kinds: &mut ErrorKinds,
) -> Result<Reply, Vec<Wanted>> {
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
            return Ok(two_phase::execute(bucket, values, command));
        }
        once::execute(bucket, command, |bucket, command| {
            // Before anything is changed: the command comes again when the values are there.
            if command.view.op == Op::Exec {
                return transaction::execute(bucket, values, command, kinds);
            }
            command.missing(bucket, values).map_err(|wanted| vec![wanted])?;
            Ok(write::execute(bucket, values, command))
        })
    })
}

#[cfg(test)]
mod tests;
