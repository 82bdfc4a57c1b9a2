//! Request encoding: which commands need a session, and how `KV.ONCE` and `MULTI` wrap them.

use redis::{Arg, Cmd, Pipeline};

use crate::command_lists::{KEYSPACE_READS, READS, WITH_SUBCOMMAND};
use crate::error::Error;
use crate::session::Ticket;

/// Commands of a node itself that only read. Any other command with an argument that is not in
/// [`READS`] or [`KEYSPACE_READS`] goes into `KV.ONCE`, where the cluster refuses what it cannot
/// deduplicate. So a gap in these lists never executes anything twice.
const QUESTIONS: &str = "PING ECHO TIME INFO COMMAND CLUSTER KV.STATUS KV.HOTKEYS KV.QUEUES PUBSUB";

/// Within `MULTI` these are not queued, and could let the rest run outside of the session.
const RESERVED: &str = "MULTI EXEC DISCARD WATCH UNWATCH RESET QUIT KV.ONCE";

/// These would hold up the other calls on their connection, and a retry after a timeout could lose
/// an element. In a transaction they do not block.
const BLOCKING: &str = "BLPOP BRPOP BLMOVE BRPOPLPUSH BLMPOP BZPOPMIN BZPOPMAX BZMPOP";

const STREAM_READS: &str = "XREAD XREADGROUP";

/// No session covers a message, and subscriptions belong to a connection.
const PUBSUB: &str =
    "PUBLISH SPUBLISH SUBSCRIBE PSUBSCRIBE SSUBSCRIBE UNSUBSCRIBE PUNSUBSCRIBE SUNSUBSCRIBE";

/// A node refuses larger requests, which would hold up the calls that share their connection.
const ARGUMENT_BYTES_MAX: usize = 256 << 20;
const REQUEST_BYTES_MAX: usize = 257 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Form {
    Single,
    Transaction,
    Watched,
}

/// The validated commands of one call.
#[derive(Debug)]
pub(crate) struct Request<'a> {
    commands: &'a [Cmd],
    form: Form,
    pub(crate) key: Option<&'a [u8]>,
    pub(crate) needs_session: bool,
}

impl<'a> Request<'a> {
    /// A request for an idempotent command that any node answers.
    pub(crate) const fn question(command: &'a Cmd) -> Self {
        let commands = std::slice::from_ref(command);
        Self { commands, form: Form::Single, key: None, needs_session: false }
    }

    pub(crate) fn single(command: &'a Cmd) -> Result<Self, Error> {
        let commands = std::slice::from_ref(command);
        if is_among(command, QUESTIONS) || is_among(command, KEYSPACE_READS) {
            return check_arguments(commands).map(|()| Self::question(command));
        }
        if is_among(command, BLOCKING) || stream_options(command).1 {
            return Err(needs_plain_client(command, "blocks"));
        }
        Self::new(commands, Form::Single)
    }

    pub(crate) fn transaction(commands: &'a [Cmd]) -> Result<Self, Error> {
        Self::new(commands, Form::Transaction)
    }

    pub(crate) fn watched(commands: &'a [Cmd]) -> Result<Self, Error> {
        Self::new(commands, Form::Watched)
    }

    fn new(commands: &'a [Cmd], form: Form) -> Result<Self, Error> {
        check_arguments(commands)?;
        if let Some(command) = commands.iter().find(|command| is_among(command, PUBSUB)) {
            return Err(needs_plain_client(command, "belongs to pub/sub"));
        }
        let is_unfit = |command: &&Cmd| words(command).len() < 2 || is_among(command, RESERVED);
        if let Some(command) = commands.iter().find(is_unfit) {
            return Err(unfit(command));
        }
        let Some(first) = commands.first() else {
            return Err(Error::Invalid("a transaction needs at least one command".to_owned()));
        };
        let needs_session = form == Form::Watched || !commands.iter().all(is_read);
        let key = first_key(first);
        if needs_session && key.is_none() {
            return Err(unfit(first));
        }
        Ok(Self { commands, form, key, needs_session })
    }

    /// Builds the pipeline of one attempt. Its last reply is the result.
    pub(crate) fn encode(&self, ticket: Option<&Ticket>, is_retry: bool) -> Pipeline {
        let (mut pipeline, mut last) = (Pipeline::new(), Cmd::new());
        if let Some(ticket) = ticket {
            last.arg("KV.ONCE").arg(self.key).arg(ticket.arguments());
        }
        if self.form == Form::Single {
            words(&self.commands[0]).fold(&mut last, Cmd::arg);
        } else {
            self.commands.iter().cloned().fold(pipeline.cmd("MULTI"), Pipeline::add_command);
            // The watch has ended with the first attempt, so a retry only asks for the outcome.
            last.arg(if self.form == Form::Watched && is_retry { "DISCARD" } else { "EXEC" });
        }
        pipeline.add_command(last);
        pipeline
    }
}

fn unfit(command: &Cmd) -> Error {
    let name = String::from_utf8_lossy(words(command).next().unwrap_or_default());
    Error::Invalid(format!(
        "'{name}' lacks a key or cannot be retried safely; use `transaction` or `watch` for \
         transactions, and a plain Redis client for administration"
    ))
}

fn needs_plain_client(command: &Cmd, why: &str) -> Error {
    let name = String::from_utf8_lossy(words(command).next().unwrap_or_default());
    Error::Invalid(format!(
        "'{name}' {why}, so it cannot be retried safely; send it with a plain Redis client, such \
         as `coracle_client::redis`"
    ))
}

/// The key by which a command is routed, and which `KV.ONCE` must name.
fn first_key(command: &Cmd) -> Option<&[u8]> {
    if is_among(command, STREAM_READS) {
        return stream_options(command).0;
    }
    words(command).nth(1 + usize::from(is_among(command, WITH_SUBCOMMAND)))
}

/// The first key of a read of streams, and whether it has the option `BLOCK`.
fn stream_options(command: &Cmd) -> (Option<&[u8]>, bool) {
    if !is_among(command, STREAM_READS) {
        return (None, false);
    }
    let (mut rest, mut blocks) = (words(command).skip(1), false);
    while let Some(option) = rest.next() {
        match &option.to_ascii_uppercase()[..] {
            b"STREAMS" => break,
            b"BLOCK" => blocks = true,
            // The group or the consumer may be called `streams`.
            b"GROUP" => _ = rest.nth(1),
            _ => {}
        }
    }
    (rest.next(), blocks)
}

fn check_arguments(commands: &[Cmd]) -> Result<(), Error> {
    let lengths = || commands.iter().flat_map(words).map(<[u8]>::len);
    for (what, bytes, limit) in [
        ("an argument", lengths().max().unwrap_or(0), ARGUMENT_BYTES_MAX),
        ("the request", lengths().sum(), REQUEST_BYTES_MAX),
    ] {
        if bytes > limit {
            return Err(Error::Invalid(format!("{what} has {bytes} bytes; the limit is {limit}")));
        }
    }
    let is_cursor = |argument| !matches!(argument, Arg::Simple(_));
    if commands.iter().flat_map(Cmd::args_iter).any(is_cursor) {
        return Err(Error::Invalid("give the cursor with `arg`, not `cursor_arg`".to_owned()));
    }
    Ok(())
}

fn is_read(command: &Cmd) -> bool {
    is_among(command, READS) || (is_among(command, "GETEX") && words(command).len() == 2)
}

fn is_among(command: &Cmd, names: &str) -> bool {
    let name = words(command).next().unwrap_or_default();
    names.split(' ').any(|listed| name.eq_ignore_ascii_case(listed.as_bytes()))
}

fn words(command: &Cmd) -> impl ExactSizeIterator<Item = &[u8]> {
    command.args_iter().map(|argument| if let Arg::Simple(word) = argument { word } else { &[] })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_blocks_or_publishes_is_refused_before_it_is_sent() {
        let cases = [
            ("blpop k 0", false, true),
            ("XREAD block 5 STREAMS k $", false, true),
            ("XREADGROUP GROUP g c BLOCK 5 STREAMS k >", false, true),
            ("XREADGROUP GROUP block block STREAMS block >", true, true),
            ("PUBLISH c m", false, false),
            ("SUBSCRIBE c", false, false),
        ];
        for (line, alone, in_transaction) in cases {
            let commands = [line.split(' ').fold(&mut Cmd::new(), Cmd::arg).take()];
            assert_eq!(Request::single(&commands[0]).is_ok(), alone, "{line}");
            assert_eq!(Request::transaction(&commands).is_ok(), in_transaction, "{line}");
        }
    }
}
