//! Reads and writes of one client on one bucket that are executed as one log entry, a *mixed run*.
//!
//! A write must not begin while a read before it is in flight, so a pipeline that alternates them
//! would take a round trip for each. As parts of a transaction they all take one. The client gets
//! the replies one by one, and must not notice: a run that is refused is executed command by
//! command, and a read is never `UNCERTAIN`.

use std::collections::BTreeMap;

use crate::command::encoding::{CommandView, Op};
use crate::command::properties::Growth::Appends;
use crate::command::tiny_limits::effective;
use crate::command::{Access, Command, VALUE_BYTES_MAX};
use crate::core::context::Context;
use crate::core::reply_size::Growth;
use crate::execute;
use crate::group::Group;
use crate::reply::ErrorKind;
use crate::request::{TaskOutcome, read_lost};
use crate::store::SHORT_BYTES;
use crate::{Reply, SlotId};

/// Keys of one run, counted for each of its commands.
const KEYS_MAX: usize = 1024;
/// Bytes of its commands.
const BYTES_MAX: usize = 1 << 20;
/// Arguments of its commands. Each changes one element at most, so that together they stay within
/// the work budget, which the parts of an entry share.
const ARGUMENTS_MAX: usize = 100_000;
/// Writes before its first read; more of them go ahead by themselves.
const FIRST_WRITES_MAX: usize = 128;
/// Bytes of stored values that its reads show, and as many of values that the client is writing.
/// Twice this stays below what a transaction may answer with.
const REPLY_BYTES_MAX: usize = 6 << 20;
/// Bytes of the reply to one command beside its values: a number or an error.
const PART_BYTES: usize = 256;

/// How many of the first `commands` of a lane make a run; `None` if no write among them comes after
/// a read. `growth` is that of the writes in flight.
pub(super) fn length<'a>(
    ctx: &Context,
    commands: impl Iterator<Item = &'a Command> + Clone,
    mut growth: Growth,
) -> Option<usize> {
    let is_read = |command: &Command| command.access() == Access::Read;
    let first_read = commands.clone().take(FIRST_WRITES_MAX).position(is_read)?;
    let turn = commands.clone().take(KEYS_MAX).skip(first_read).position(|it| !is_read(it))?;
    let (mut keys, mut bytes, mut arguments, mut stored, mut written) = (0, 0, 0, 0, 0);
    let fits = |command: &&Command| {
        let view = command.view();
        let count = if view.op.is_multi_key() { view.arg_count() } else { 1 };
        (keys, bytes) = (keys + count, bytes + command.payload().len());
        arguments += view.arg_count();
        if view.returns_values() {
            stored += ctx.reply_bytes(command);
            written += count * growth.bytes();
        }
        growth.add(command);
        // The replica here may be behind that of the leader, which would refuse the run.
        let is_short = stored <= REPLY_BYTES_MAX / 2 && written <= REPLY_BYTES_MAX;
        let is_small =
            keys <= KEYS_MAX && bytes <= BYTES_MAX && arguments <= effective(ARGUMENTS_MAX);
        may_join(command) && is_small && is_short
    };
    Some(commands.take_while(fits).count()).filter(|&count| count > first_read + turn)
}

/// Whether a command means the same as a part of a transaction, and has a short reply if it writes.
fn may_join(command: &Command) -> bool {
    command.op().properties().joins
        && !command.needs_coordinator()
        && !command.changes_and_shows()
        && !command.has_tag()
        && command.slot() != SlotId::CONTROLLER
}

/// The leader's refusal of a run whose replies could be too long. Once it is in the log, it would
/// be executed and lose some of them.
pub(super) fn refusal(ctx: &Context, command: &Command) -> Option<TaskOutcome> {
    if !command.is_mixed_run() {
        return None;
    }
    let group = ctx.groups.get(ctx.config.map.group_of_slot(command.slot()))?;
    let fits = || {
        ctx.reply_bytes(command) <= REPLY_BYTES_MAX
            && reply_bound(ctx, group, command)
                .is_some_and(|it| it <= effective(execute::REPLY_BYTES_MAX))
    };
    (group.leads() && !fits()).then(|| {
        Reply::error("ERR the values are too long for one log entry to answer with").into()
    })
}

/// An upper bound on the reply to a run that is appended now, whatever the entries before it do.
/// `None` if some of those are not in memory.
fn reply_bound(ctx: &Context, group: &Group, command: &Command) -> Option<usize> {
    let (run, map) = (command.view(), &ctx.config.map);
    let shown = || run.parts().filter(CommandView::returns_values).flat_map(|part| part.keys());
    let count = shown().count();
    let mut bytes = run.arg_count() * PART_BYTES + count * Reply::Null.bytes();
    if bytes + count * VALUE_BYTES_MAX <= effective(execute::REPLY_BYTES_MAX) {
        return Some(bytes + count * VALUE_BYTES_MAX);
    }
    let bucket = group.store.bucket(run.slot)?;
    let mut earlier = group.unapplied_commands(|op, slot| {
        op.is_two_phase() || map.bucket_of(slot) == map.bucket_of(run.slot)
    })?;
    earlier.extend(bucket.transactions().prepared().values().map(|it| it.command.view()));
    // Most runs need no look at each key: a command that joins adds at most its own length.
    let joins = |it: &CommandView<'_>| it.op.properties().joins || it.is_mixed_run();
    let added = earlier.iter().chain([&run]).map(|it| it.bytes().len()).sum::<usize>();
    let rough = bytes + count * (SHORT_BYTES + added);
    if bucket.totals().long == 0
        && rough <= effective(execute::REPLY_BYTES_MAX)
        && earlier.iter().all(joins)
    {
        return Some(rough);
    }
    let stored = |key| (key, bucket.peek(key).map_or(0, |item| item.value().string_len()));
    let mut lengths: BTreeMap<_, _> = shown().map(stored).collect();
    // Prepared transactions are not in their order, so what is appended counts last.
    let steps = || earlier.iter().flat_map(CommandView::steps);
    let appends =
        |step: &CommandView<'_>| step.op.properties().growth == Appends || step.op == Op::Splice;
    for step in steps().filter(|it| !appends(it)).chain(steps().filter(appends)) {
        grow(&mut lengths, &step);
    }
    for part in run.parts() {
        if part.returns_values() {
            bytes += part.keys().map(|key| lengths[key]).sum::<usize>();
        }
        grow(&mut lengths, &part);
    }
    Some(bytes)
}

/// Raises the bounds on the lengths of strings by what a command can write to them.
fn grow(lengths: &mut BTreeMap<&[u8], usize>, step: &CommandView<'_>) {
    for key in step.keys() {
        let Some(length) = lengths.get_mut(key) else { continue };
        *length = match step.op.properties().growth {
            _ if step.op == Op::Splice => *length + step.bytes().len(),
            growth if !growth.is_data() => *length,
            Appends => *length + step.bytes().len(),
            _ => step.written_end().min(VALUE_BYTES_MAX).max(step.bytes().len()).max(*length),
        };
    }
}

/// Whether a run was refused for a reason that need not hold for each of its commands.
pub(super) const fn must_split(outcome: &TaskOutcome) -> bool {
    // After errors of the other kinds its time is over.
    matches!(
        outcome,
        TaskOutcome::Done(Reply::Error(_))
            | TaskOutcome::Failed(ErrorKind::Refused | ErrorKind::Limit, _)
            | TaskOutcome::Large
    )
}

/// The outcome of a command, given that of its run, or of its part of it.
pub(super) fn outcome_of(command: &Command, outcome: TaskOutcome) -> TaskOutcome {
    match outcome.kind() {
        // A value cannot be read.
        Some(ErrorKind::ReplyTooLong) if command.view().replies_at_commit() => Reply::OK.into(),
        Some(ErrorKind::ReplyTooLong | ErrorKind::Uncertain)
            if command.access() == Access::Read =>
        {
            read_lost()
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
