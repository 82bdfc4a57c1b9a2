//! From a client's arguments to a [`Command`]: the checks that all commands share, and the call of
//! the command's parser.

use crate::command::arguments::Arguments;
use crate::command::encoding::{HEADER_BYTES, Header, Op};
use crate::command::error::{CommandError, check_total};
use crate::command::limits::{COMMAND_BYTES_MAX, KEY_BYTES_MAX, STRING_BYTES_MAX, VALUE_BYTES_MAX};
use crate::command::row::{Family, Mark};
use crate::command::selection::Selection;
use crate::command::tag::{SessionTag, TAG_BYTES};
use crate::command::tiny_limits::effective;
use crate::command::{Command, CommandId, DecodeError, Once, Scope, Spec, lookup, parse};
use crate::{Database, Reply, SlotId, WallMillis};

/// Bytes of the arguments that make one row, such that a log entry has room for it and any key.
pub(crate) const ROW_BYTES_MAX: usize = COMMAND_BYTES_MAX - 2 * KEY_BYTES_MAX;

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
    decode_in(Selection::CLUSTER, spec, args, at).map_err(|error| error.reply)
}

/// [`decode_spec`] for a client that has selected a database. Its error says if it is a limit.
pub fn decode_in(
    selection: Selection,
    spec: &Spec,
    args: &[&[u8]],
    at: WallMillis,
) -> Result<Command, DecodeError> {
    if spec.id == CommandId::KvOnce {
        return decode_once(selection, &Once::parse(args).map_err(DecodeError::limit)?, at);
    }
    if !spec.accepts(args.len()) {
        return Err(super::arity_error(spec, args, CommandError::WrongArity(spec.name)).into());
    }
    if spec.scope == Scope::Node || (spec.scope == Scope::Transaction && spec.first_key == 0) {
        return Err(Reply::error(format!("ERR '{}' has no keys", spec.name)).into());
    }
    if spec.scope == Scope::Script {
        return Err(Reply::error(format!("ERR '{}' needs the scripts of a node", spec.name)).into());
    }
    encode(selection, spec, args, at, None).map_err(DecodeError::from)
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

/// [`decode_in`] for a write of a session.
pub fn decode_once(
    selection: Selection,
    once: &Once<'_>,
    at: WallMillis,
) -> Result<Command, DecodeError> {
    let args = once.command;
    let spec = args.first().and_then(|name| lookup(name)).ok_or_else(|| DecodeError {
        reply: unknown_command(args),
        is_limit: args.first().is_some_and(|name| super::is_missing_on_keys(name)),
    })?;
    if matches!(spec.id, CommandId::Exec | CommandId::Discard) {
        return Err(
            Reply::Error(format!("ERR {} without MULTI", spec.name.to_ascii_uppercase())).into()
        );
    }
    if spec.scope != Scope::Data || !spec.has_flag("write") || spec.id == CommandId::KvOnce {
        return Err(DecodeError::limit(Reply::Error(format!(
            "SESSIONCOMMAND '{}' is not a write on keys; send it without KV.ONCE",
            spec.name
        ))));
    }
    if !spec.accepts(args.len()) {
        return Err(super::arity_error(spec, args, CommandError::WrongArity(spec.name)).into());
    }
    let command = encode(selection, spec, args, at, Some(once.tag))?;
    if command.blocks() {
        return Err(DecodeError::limit(Reply::Error(format!(
            "SESSIONCOMMAND a session cannot hold a '{}' that blocks; send it without KV.ONCE, or \
             use its non-blocking form",
            spec.name
        ))));
    }
    let first = command.view().first_key().map(|key| Database::split(key).1);
    once.check_key(first).map_err(DecodeError::limit)?;
    Ok(command)
}

/// Parses and encodes a call whose arity is right.
#[inline(always)]
fn encode(
    selection: Selection,
    spec: &Spec,
    args: &[&[u8]],
    at: WallMillis,
    tag: Option<SessionTag>,
) -> Result<Command, CommandError> {
    let row = spec.row();
    check_sizes(spec, args, tag.map_or(0, |_| TAG_BYTES))?;
    let slot = if spec.scope == Scope::Keyspace {
        SlotId::new(0).expect("slot 0 exists")
    } else {
        // `OBJECT HELP` and its kind have no key.
        SlotId::of_key(first_key(spec, args).unwrap_or_default())
    };
    let op = row.op.expect("a command that the engine executes has an operation");
    let header = Header { flags: row.flags, tag, ..Header::new(op, slot, at) };
    let has_own = has_own_databases(spec);
    let header = if has_own { header } else { selection.apply_to(header) };
    let command = parse::parse(Arguments::new(spec, selection, args), header)?;
    // Encoded numbers can be longer than their text.
    check_total(command.payload().len())?;
    // Only the parser knows where such a command has its keys.
    if row.marks.has(Mark::MovableKeys)
        && command.keys().any(|key| Database::split(key).1.len() > effective(KEY_BYTES_MAX))
    {
        return Err(CommandError::KeyTooLong);
    }
    if !has_own {
        selection.check_keys(&command, &args[1..])?;
    }
    Ok(command)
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
    if super::is_of_redis(name.as_bytes()) || super::is_newer(name.as_bytes()) {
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

#[inline(always)]
fn check_sizes(spec: &Spec, args: &[&[u8]], tag_bytes: usize) -> Result<(), CommandError> {
    let total = HEADER_BYTES + tag_bytes + args[1..].iter().map(|arg| 4 + arg.len()).sum::<usize>();
    if total <= effective(KEY_BYTES_MAX) {
        return Ok(());
    }
    check_long(spec, args, total)
}

#[inline(never)]
fn check_long(spec: &Spec, args: &[&[u8]], total: usize) -> Result<(), CommandError> {
    let (row, mut keys) = (spec.row(), spec.key_positions(args.len()).peekable());
    let (bytes_max, too_long) = match row.op {
        // The parser checks the strings inside a payload.
        _ if row.signature.has_dump => (usize::MAX, CommandError::ElementTooLong),
        Some(Op::Set | Op::MSet | Op::MSetNx | Op::MSetEx | Op::Append | Op::SetRange) => {
            (STRING_BYTES_MAX, CommandError::StringTooLong)
        }
        // It compares with a whole string.
        Some(Op::DelIf) => (STRING_BYTES_MAX, CommandError::StringTooLong),
        _ => (VALUE_BYTES_MAX, CommandError::ElementTooLong),
    };
    for (i, arg) in args.iter().enumerate().skip(1) {
        if keys.next_if_eq(&i).is_some() && arg.len() > effective(KEY_BYTES_MAX) {
            return Err(CommandError::KeyTooLong);
        }
        if arg.len() > effective(bytes_max) {
            return Err(too_long);
        }
    }
    // No coordinator executes a command on the whole keyspace.
    let is_indivisible = || spec.scope == Scope::Keyspace || has_long_row(spec, args);
    if total > effective(COMMAND_BYTES_MAX) && is_indivisible() {
        return Err(CommandError::ElementTooLong);
    }
    check_total(total)
}

/// Whether arguments that are stored in one row are too long together. No row is ever cut.
fn has_long_row(spec: &Spec, args: &[&[u8]]) -> bool {
    let is_long = |row: &[&[u8]]| {
        row.iter().map(|arg| 4 + arg.len()).sum::<usize>() > effective(ROW_BYTES_MAX)
    };
    match spec.row().op {
        Some(Op::HSet) => args[2..].chunks(2).any(is_long),
        Some(Op::HSetEx) => {
            let options = args.iter().skip(2).position(|it| it.eq_ignore_ascii_case(b"fields"));
            options
                .and_then(|count| args.get(count + 4..))
                .is_some_and(|it| it.chunks(2).any(is_long))
        }
        Some(Op::XAdd) => is_long(&args[2..]),
        // The name of a consumer follows that of its group.
        _ => matches!(spec.row().family, Family::Stream) && args.windows(2).any(is_long),
    }
}
