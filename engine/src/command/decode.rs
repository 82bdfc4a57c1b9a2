//! From a client's arguments to a [`Command`]: the checks that all commands share, and the call of
//! the command's parser.

use crate::command::arguments::Arguments;
use crate::command::encoding::{HEADER_BYTES, Header};
use crate::command::error::CommandError;
use crate::command::limits::{COMMAND_BYTES_MAX, KEY_BYTES_MAX, VALUE_BYTES_MAX};
use crate::command::row::Mark;
use crate::command::selection::Selection;
use crate::command::tag::{SessionTag, TAG_BYTES};
use crate::command::tiny_limits::effective;
use crate::command::{Command, CommandId, Once, Scope, Spec, lookup, parse};
use crate::{Database, Reply, SlotId, WallMillis};

/// Decodes a command on keys. `args[0]` is its name; `at` is the time it arrived.
///
/// The error is the reply to the client. Commands that name no key are refused: the caller answers
/// those itself. `WATCH` asks for the versions of its keys.
pub fn decode(args: &[&[u8]], at: WallMillis) -> Result<Command, Reply> {
    let Some(name) = args.first() else { return Err(Reply::error("ERR empty command")) };
    let Some(spec) = lookup(name) else { return Err(unknown_command(args)) };
    decode_spec(spec, args, at)
}

/// [`decode`] for a caller that has looked up `spec` already.
pub fn decode_spec(spec: &Spec, args: &[&[u8]], at: WallMillis) -> Result<Command, Reply> {
    decode_in(Selection::CLUSTER, spec, args, at)
}

/// [`decode_spec`] for a client that has selected a database.
pub fn decode_in(
    selection: Selection,
    spec: &Spec,
    args: &[&[u8]],
    at: WallMillis,
) -> Result<Command, Reply> {
    if !spec.accepts(args.len()) {
        return Err(wrong_arity(spec));
    }
    if spec.scope == Scope::Node || (spec.scope == Scope::Transaction && spec.first_key == 0) {
        return Err(Reply::error(format!("ERR '{}' has no keys", spec.name)));
    }
    if spec.scope == Scope::Script {
        return Err(Reply::error(format!("ERR '{}' needs the scripts of a node", spec.name)));
    }
    if spec.id == CommandId::KvOnce {
        return once_in(selection, &Once::parse(args)?, at);
    }
    encode(selection, spec, args, at, None).map_err(Reply::from)
}

/// [`decode_in`] for a command on keys or on the keyspace that a script calls with the right arity.
pub(crate) fn decode_call(
    selection: Selection,
    spec: &Spec,
    args: &[&[u8]],
    at: WallMillis,
) -> Result<Command, CommandError> {
    encode(selection, spec, args, at, None)
}

/// [`decode`] for a write of a session.
pub fn decode_once(once: &Once<'_>, at: WallMillis) -> Result<Command, Reply> {
    once_in(Selection::CLUSTER, once, at)
}

fn once_in(selection: Selection, once: &Once<'_>, at: WallMillis) -> Result<Command, Reply> {
    let args = once.command;
    let spec = args.first().and_then(|name| lookup(name)).ok_or_else(|| unknown_command(args))?;
    if matches!(spec.id, CommandId::Exec | CommandId::Discard) {
        return Err(Reply::Error(format!("ERR {} without MULTI", spec.name.to_ascii_uppercase())));
    }
    if spec.scope != Scope::Data || !spec.has_flag("write") || spec.id == CommandId::KvOnce {
        return Err(Reply::Error(format!(
            "SESSIONCOMMAND '{}' is not a write on keys; send it without KV.ONCE",
            spec.name
        )));
    }
    if !spec.accepts(args.len()) {
        return Err(wrong_arity(spec));
    }
    let command = encode(selection, spec, args, at, Some(once.tag))?;
    if command.blocks() {
        return Err(Reply::Error(format!(
            "SESSIONCOMMAND a session cannot hold a '{}' that blocks; send it without KV.ONCE, or \
             use its non-blocking form",
            spec.name
        )));
    }
    once.check_key(command.view().first_key().map(|key| Database::split(key).1))?;
    Ok(command)
}

/// Parses and encodes a call whose arity is right.
#[inline]
fn encode(
    selection: Selection,
    spec: &Spec,
    args: &[&[u8]],
    at: WallMillis,
    tag: Option<SessionTag>,
) -> Result<Command, CommandError> {
    let row = spec.row();
    let slot = if spec.scope == Scope::Keyspace {
        SlotId::new(0).expect("slot 0 exists")
    } else {
        check_sizes(spec, args, tag.map_or(0, |_| TAG_BYTES))?;
        // `OBJECT HELP` and its kind have no key.
        SlotId::of_key(first_key(spec, args).unwrap_or_default())
    };
    let op = row.op.expect("a command that the engine executes has an operation");
    let header = Header { flags: row.flags, tag, ..Header::new(op, slot, at) };
    let command = parse::parse(Arguments::new(spec, selection, args), header)?;
    // Only the parser knows where such a command has its keys.
    if row.marks.has(Mark::MovableKeys)
        && command.keys().any(|key| key.len() > effective(KEY_BYTES_MAX))
    {
        return Err(CommandError::KeyTooLong);
    }
    if has_own_databases(spec) { Ok(command) } else { selection.place(command, &args[1..]) }
}

/// Whether the parser of a command says in which databases it works.
fn has_own_databases(spec: &Spec) -> bool {
    spec.scope == Scope::Keyspace || matches!(spec.id, CommandId::Copy | CommandId::Move)
}

/// `-ERR unknown command …`, with the first arguments (redis `server.c`).
pub fn unknown_command(args: &[&[u8]]) -> Reply {
    const SHOWN_BYTES_MAX: usize = 128;
    let cut = |bytes: &[u8], max: usize| {
        String::from_utf8_lossy(&bytes[..bytes.len().min(max)]).into_owned()
    };
    let name = cut(args.first().copied().unwrap_or_default(), SHOWN_BYTES_MAX);
    let mut shown = String::new();
    for arg in args.iter().skip(1) {
        if shown.len() >= SHOWN_BYTES_MAX {
            break;
        }
        let rest = SHOWN_BYTES_MAX - shown.len();
        shown.push('\'');
        shown.push_str(&cut(arg, rest));
        shown.push_str("' ");
    }
    if super::unsupported::is_of_redis(name.as_bytes()) {
        shown.push_str(super::unsupported::NOTE);
    }
    let text = format!("ERR unknown command '{name}', with args beginning with: {shown}");
    Reply::Error(text.replace(['\r', '\n'], " "))
}

/// `-ERR wrong number of arguments for '…' command`.
pub fn wrong_arity(spec: &Spec) -> Reply {
    CommandError::WrongArity(spec.name).into()
}

fn first_key<'a>(spec: &Spec, args: &[&'a [u8]]) -> Option<&'a [u8]> {
    args.get(usize::try_from(spec.first_key).ok()?).copied()
}

fn check_sizes(spec: &Spec, args: &[&[u8]], tag_bytes: usize) -> Result<(), CommandError> {
    let total = HEADER_BYTES + tag_bytes + args[1..].iter().map(|arg| 4 + arg.len()).sum::<usize>();
    if total <= effective(KEY_BYTES_MAX) {
        return Ok(());
    }
    let mut keys = spec.key_positions(args.len()).peekable();
    // The parser checks the strings inside a payload.
    let has_dump = spec.row().signature.has_dump;
    for (i, arg) in args.iter().enumerate().skip(1) {
        if keys.next_if_eq(&i).is_some() && arg.len() > effective(KEY_BYTES_MAX) {
            return Err(CommandError::KeyTooLong);
        }
        if arg.len() > effective(VALUE_BYTES_MAX) && !has_dump {
            return Err(CommandError::ValueTooLong);
        }
    }
    if total > effective(COMMAND_BYTES_MAX) {
        Err(CommandError::CommandTooLong(total))
    } else {
        Ok(())
    }
}
