//! Decodes the commands that `MULTI` queues.
//!
//! Redis checks only the name and the arity of such a command. Any other mistake becomes its reply
//! inside `EXEC`, and the other commands are executed.

use crate::command::encoding::{CommandView, Header, Op};
use crate::command::error::CommandError;
use crate::command::{
    Command, CommandId, DecodeError, Scope, Selection, Spec, arity_error, decode_call,
};
use crate::{Reply, SlotId, WallMillis};

/// Flag of [`Op::FixedReply`]: its text is the lines of a help, and no error.
pub(super) const HELP: u8 = 1;

/// As [`decode_in`](super::decode_in), for a part of a [`transaction`](super::transaction()).
///
/// A wrong argument makes a command that only replies with its error. An error here is to fail the
/// whole transaction: Redis would not have queued the command, or Coracle cannot execute it.
pub fn decode_queued(
    selection: Selection,
    spec: &Spec,
    args: &[&[u8]],
    at: WallMillis,
) -> Result<Command, DecodeError> {
    if !spec.accepts(args.len()) {
        return Err(arity_error(spec, args, CommandError::WrongArity(spec.name)).into());
    }
    // A core's port lists only the shards that it leads, which no coordinator does.
    let lists = spec.lists_keys() && selection != Selection::CLUSTER;
    if !lists && (spec.scope != Scope::Data || spec.id == CommandId::KvOnce) {
        return Err(CommandError::limit(format!(
            "'{}' is not allowed in a transaction; send it outside of MULTI",
            spec.name
        ))
        .into());
    }
    match decode_call(selection, spec, args, if lists { WallMillis(0) } else { at }) {
        Ok(read) if lists => {
            Ok(Header::new(Op::List, read.slot(), at).encode(&[read.payload().bytes()]))
        }
        Ok(command) => Ok(command),
        Err(error) if error.is_limit() || has_wrong_subcommand(spec, args) => Err(error.into()),
        Err(error) => {
            // Sessions and redirections go by the first key.
            let key = spec.key_positions(args.len()).next().map(|at| args[at]);
            let command = match error {
                CommandError::Help(lines) => encode_fixed(selection, HELP, &lines.join("\n"), key),
                error => encode_fixed(selection, 0, &error.to_string(), key),
            };
            selection.check_keys(&command, key.as_slice())?;
            Ok(command)
        }
    }
}

/// A part of a [`transaction`](super::transaction()) that does nothing, and has this error.
pub fn fixed_error(text: &str) -> Command {
    encode_fixed(Selection::CLUSTER, 0, text, None)
}

fn encode_fixed(selection: Selection, flags: u8, text: &str, key: Option<&[u8]>) -> Command {
    let slot = SlotId::of_key(key.unwrap_or_default());
    let header = selection.apply_to(Header::new(Op::FixedReply, slot, WallMillis(0)));
    let args = [&[text.as_bytes()], key.as_slice()].concat();
    header.with_flags(flags).with_counted_keys(args.len() - 1).encode(&args)
}

fn has_wrong_subcommand(spec: &Spec, args: &[&[u8]]) -> bool {
    let subcommand = || spec.subcommand(args.get(1)?);
    !spec.subcommands().is_empty() && subcommand().is_none_or(|it| !it.accepts(args.len()))
}

impl Spec {
    /// Whether it is `KEYS`, `SCAN`, `DBSIZE` or `RANDOMKEY`.
    pub(crate) const fn lists_keys(&self) -> bool {
        matches!(self.row().op, Some(Op::Keys | Op::Scan | Op::Size | Op::RandomKey))
    }
}

impl Command {
    /// Whether it is a transaction that reads the whole keyspace.
    pub(crate) fn lists_keys(&self) -> bool {
        self.is_transaction() && self.view().parts().any(|part| part.op == Op::List)
    }
}

impl CommandView<'_> {
    /// Decodes an [`Op::FixedReply`].
    pub(crate) fn fixed_reply(&self) -> Reply {
        let text = String::from_utf8_lossy(self.arg(0));
        match self.flags & HELP {
            0 => Reply::Error(text.into_owned()),
            _ => Reply::Array(text.lines().map(|line| Reply::OwnedStatus(line.into())).collect()),
        }
    }

    /// Decodes an [`Op::List`].
    pub(crate) fn listing(&self) -> Result<Self, CommandError> {
        Self::parse(self.arg(0)).ok_or_else(|| CommandError::limit("malformed command"))
    }
}
