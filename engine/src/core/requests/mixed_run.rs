//! Reads and writes of one client on one bucket that are executed as one log entry, a *mixed run*.
//!
//! A write must not begin while a read before it is in flight, so a pipeline that alternates them
//! would take a round trip for each. As parts of a transaction they all take one. The client gets
//! the replies one by one, and must not notice: a run that is refused is executed command by
//! command, and a read is never `UNCERTAIN`.

use std::collections::VecDeque;

use crate::command::{Access, Command};
use crate::core::context::Context;
use crate::core::requests::lanes::{Growth, Waiting};
use crate::reply::ErrorKind;
use crate::request::TaskOutcome;
use crate::{Reply, SlotId};

/// Keys of one run, counted for each of its commands.
const KEYS_MAX: usize = 1024;
/// Bytes of its commands.
const BYTES_MAX: usize = 1 << 20;
/// Writes before its first read; more of them go ahead by themselves.
const FIRST_WRITES_MAX: usize = 128;
/// Bytes of stored values that its reads show, and as many of values that the client is writing.
/// Twice this stays below what a transaction may answer with.
const REPLY_BYTES_MAX: usize = 6 << 20;

/// How many of the first commands of `queue` make a run; `None` if no write among them comes after
/// a read. `growth` is that of the writes in flight.
pub(super) fn length(
    ctx: &Context,
    queue: &VecDeque<Waiting>,
    mut growth: Growth,
) -> Option<usize> {
    let is_read = |waiting: &Waiting| waiting.request.command.access() == Access::Read;
    let first_read = queue.iter().take(FIRST_WRITES_MAX).position(is_read)?;
    let turn = queue.iter().take(KEYS_MAX).skip(first_read).position(|it| !is_read(it))?;
    let (mut keys, mut bytes, mut stored, mut written) = (0, 0, 0, 0);
    let fits = |waiting: &&Waiting| {
        let command = &waiting.request.command;
        let view = command.view();
        let count = if view.op.is_multi_key() { view.arg_count() } else { 1 };
        (keys, bytes) = (keys + count, bytes + command.payload().len());
        if view.returns_values() {
            stored += ctx.reply_bytes(command);
            written += count * growth.bytes();
        }
        growth.add(command);
        // The leader counts the stored values of all keys, also of those that are only written.
        let is_short = stored <= REPLY_BYTES_MAX / 2 && written <= REPLY_BYTES_MAX;
        !waiting.is_alone && may_join(command) && keys <= KEYS_MAX && bytes <= BYTES_MAX && is_short
    };
    Some(queue.iter().take_while(fits).count()).filter(|&count| count > first_read + turn)
}

/// Whether a command means the same as a part of a transaction, and has a short reply if it writes.
fn may_join(command: &Command) -> bool {
    command.op().properties().joins
        && !command.changes_and_shows()
        && !command.has_tag()
        && command.slot() != SlotId::CONTROLLER
}

/// The refusal of a run whose replies would be too long. Its sender may have no replica to see how
/// long values are.
pub(super) fn refusal(ctx: &Context, command: &Command) -> Option<TaskOutcome> {
    (command.is_mixed_run() && ctx.reply_bytes(command) > REPLY_BYTES_MAX).then(|| {
        Reply::error("ERR the values are too long for one log entry to answer with").into()
    })
}

/// Whether a run was refused for a reason that need not hold for each of its commands.
pub(super) const fn must_split(outcome: &TaskOutcome) -> bool {
    // After errors of the other kinds its time is over.
    matches!(
        outcome,
        TaskOutcome::Done(Reply::Error(_)) | TaskOutcome::Failed(ErrorKind::Refused, _)
    )
}

/// The outcome of a command, given that of its run, or of its part of it.
pub(super) fn outcome_of(command: &Command, outcome: TaskOutcome) -> TaskOutcome {
    match outcome.kind() {
        // Another client has made values too long meanwhile, or one cannot be read.
        Some(ErrorKind::ReplyTooLong) if command.view().replies_at_commit() => Reply::OK.into(),
        Some(ErrorKind::ReplyTooLong | ErrorKind::Uncertain)
            if command.access() == Access::Read =>
        {
            // To read again now could show the writes that were sent after it.
            let text = "TRYAGAIN the result of the read was lost, send it again";
            TaskOutcome::failed(ErrorKind::Unavailable, text)
        }
        _ => outcome,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::WallMillis;
    use crate::command::decode;
    use crate::reply::ErrorKinds;
    use crate::request::{not_served, out_of_memory, overloaded};
    use crate::testing::show;

    fn command(line: &str) -> Command {
        let words: Vec<_> = line.split(' ').map(str::as_bytes).collect();
        decode(&words, WallMillis(1)).unwrap()
    }

    #[test]
    fn only_the_kind_says_that_a_reply_was_lost() {
        let (long, uncertain) = ("ERR executed, but too long", "UNCERTAIN outcome unknown: x");
        let lost = "TRYAGAIN the result of the read was lost, send it again";
        let cases = [
            ("SET k v", long, Some(ErrorKind::ReplyTooLong), "+OK".to_owned()),
            ("INCR k", long, Some(ErrorKind::ReplyTooLong), format!("-{long}")),
            ("GET k", long, Some(ErrorKind::ReplyTooLong), format!("-{lost}")),
            ("GET k", uncertain, Some(ErrorKind::Uncertain), format!("-{lost}")),
            ("SET k v", uncertain, Some(ErrorKind::Uncertain), format!("-{uncertain}")),
            ("SET k v", long, None, format!("-{long}")),
            ("GET k", uncertain, None, format!("-{uncertain}")),
        ];
        for (line, text, whole, want) in cases {
            let kinds = ErrorKinds { whole, parts: Vec::new() };
            let outcome =
                outcome_of(&command(line), TaskOutcome::applied(Reply::error(text), &kinds));
            assert_eq!(show(&outcome.into_reply()), want, "{line}, {whole:?}");
        }
    }

    #[test]
    fn a_run_is_split_unless_its_time_is_over() {
        for refusal in
            [out_of_memory(coracle_raft::NodeId::new(1)), Reply::error("ERR too long").into()]
        {
            assert!(must_split(&refusal), "{refusal:?}");
        }
        for other in [overloaded("x", 1), not_served(), TaskOutcome::unknown("x"), Reply::OK.into()]
        {
            assert!(!must_split(&other), "{other:?}");
        }
    }
}
