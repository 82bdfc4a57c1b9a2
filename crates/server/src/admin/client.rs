//! `CLIENT`: properties of the current connection, and queries about all connections.

use coracle_engine::command::CommandId;
use coracle_engine::{Reply, Unblock, WallMillis, command};

use super::core_queries::{ClientType, Filter};
use super::kill::{ADDRESS_BYTES_MAX, Kill, KillAction};
use super::node_view::NodeView;
use super::replies::{bulk, help, misuse, number, printable};
use crate::call::Call;
use crate::clients::state::{ClientState, ReplyMode, valid_name};
use crate::clients::tracking::tracker;

const HELP: &[&str] = &[
    "CLIENT <subcommand> [<arg> [value] ...]. Subcommands are:",
    "CACHING (YES|NO)",
    "    Say whether the keys of the next command are tracked, with OPTIN or OPTOUT.",
    "GETREDIR",
    "    Return the id of the connection that gets the invalidations.",
    "GETNAME",
    "    Return the name of the current connection.",
    "ID",
    "    Return the id of the current connection.",
    "INFO",
    "    Return information about the current connection.",
    "KILL <ip:port>",
    "    Close the connection from this address.",
    "KILL <option> <value> [<option> <value> ...]",
    "    Close connections of all nodes; options are ADDR <ip:port>, LADDR <ip:port>,",
    "    ID <client-id>, TYPE (NORMAL|PUBSUB), USER <username>, SKIPME (YES|NO),",
    "    MAXAGE <seconds>.",
    "LIST [TYPE (NORMAL|PUBSUB)] [ID <client-id> [<client-id> ...]]",
    "    Describe the connections of all nodes; on a core's port, those of this node.",
    "NO-EVICT (ON|OFF)",
    "    Accepted without effect.",
    "NO-TOUCH (ON|OFF)",
    "    Keep this connection's commands out of KV.HOTKEYS.",
    "PAUSE <milliseconds> [WRITE|ALL]",
    "    Hold the writes, or all commands, of the clients of all nodes.",
    "REPLY (ON|OFF|SKIP)",
    "    Send replies, drop them, or drop that to the next command.",
    "SETINFO (LIB-NAME|LIB-VER) <value>",
    "    Set the name or version of the client library.",
    "SETNAME <name>",
    "    Set the name of the current connection.",
    "TRACKING (ON|OFF) [REDIRECT <id>] [BCAST] [PREFIX <prefix> ...] [OPTIN|OPTOUT] [NOLOOP]",
    "    Turn invalidations for a client-side cache on or off.",
    "TRACKINGINFO",
    "    Describe the tracking of the current connection.",
    "UNBLOCK <client-id> [TIMEOUT|ERROR]",
    "    End the blocking command of a connection.",
    "UNPAUSE",
    "    End a pause.",
    "HELP",
    "    Print this help.",
];

/// `CLIENT PAUSE` or `CLIENT UNPAUSE`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PauseChange {
    Begin { millis: u64, is_all: bool },
    End,
}

/// Answers `CLIENT`.
pub(super) fn answer(call: &Call<'_>, state: &mut ClientState, view: &NodeView<'_>) -> Reply {
    match (call.id, call.rest()) {
        (CommandId::ClientId, []) => number(state.id),
        (CommandId::ClientGetName, []) if state.name.is_empty() => Reply::Null,
        (CommandId::ClientGetName, []) => bulk(&state.name),
        (CommandId::ClientSetName, [name]) => match valid_name("Client names", name) {
            Ok(name) => {
                state.name = name;
                Reply::OK
            }
            Err(refusal) => refusal,
        },
        (CommandId::ClientSetInfo, [what, value]) => set_info(what, value, state),
        (CommandId::ClientInfo, []) => Reply::Verbatim(format!("{}\n", state.line(view.now))),
        (CommandId::ClientReply, [mode]) => set_replies(mode, state),
        (CommandId::ClientNoEvict, [mode]) => switch(&mut state.no_evict, mode),
        (CommandId::ClientNoTouch, [mode]) => switch(&mut state.no_touch, mode),
        // It gets here only in a transaction of a connection without tracking.
        (CommandId::ClientTracking, [mode, ..]) if mode.eq_ignore_ascii_case(b"off") => Reply::OK,
        (CommandId::ClientTracking, [_, ..]) => syntax(),
        (CommandId::ClientCaching, [word]) => {
            tracker::caching(state.tracker.as_deref_mut(), word, state.commands)
        }
        (CommandId::ClientGetRedir, []) => {
            Reply::Integer(tracker::redirection(state.tracker.as_deref()))
        }
        (CommandId::ClientTrackingInfo, []) => {
            tracker::info(state.tracker.as_deref(), state.commands)
        }
        (CommandId::ClientHelp, []) => help(HELP),
        _ => misuse(call),
    }
}

/// Parses `CLIENT KILL`. The error is the reply.
pub(super) fn kill(options: &[&[u8]], own: u64, view: &NodeView<'_>) -> Result<Kill, Reply> {
    let (action, filter) = match options {
        [addr] => (KillAction::CloseOne, Filter { addr: Some(address(addr)), ..Filter::default() }),
        _ => (KillAction::Close, kill_filter(options, own, view)?),
    };
    Ok(Kill { action, filter })
}

/// Parses `CLIENT PAUSE`. The error is the reply.
pub(super) fn pause(call: &Call<'_>, now: WallMillis) -> Result<PauseChange, Reply> {
    let is_all = match call.rest() {
        [_] => true,
        [_, mode] if mode.eq_ignore_ascii_case(b"all") => true,
        [_, mode] if mode.eq_ignore_ascii_case(b"write") => false,
        [_, _] => return Err(Reply::error("ERR CLIENT PAUSE mode must be WRITE or ALL")),
        _ => return Err(misuse(call)),
    };
    match command::parse_integer(call.args[2]) {
        None => Err(Reply::error("ERR timeout is not an integer or out of range")),
        Some(..0) => Err(Reply::error("ERR timeout is negative")),
        Some(millis) if millis.checked_add_unsigned(now.0).is_none() => {
            Err(Reply::error("ERR timeout is out of range"))
        }
        Some(millis) => Ok(PauseChange::Begin { millis: millis.cast_unsigned(), is_all }),
    }
}

fn set_replies(mode: &[u8], state: &mut ClientState) -> Reply {
    state.replies = match &mode.to_ascii_lowercase()[..] {
        b"on" => ReplyMode::On,
        // This command, and the next.
        b"skip" if state.replies != ReplyMode::Off => ReplyMode::Skip(2),
        b"off" | b"skip" => ReplyMode::Off,
        _ => return syntax(),
    };
    Reply::OK
}

pub(super) fn unblock(call: &Call<'_>) -> Result<Kill, Reply> {
    let how = match call.rest() {
        [_] => Unblock::Timeout,
        [_, how] if how.eq_ignore_ascii_case(b"timeout") => Unblock::Timeout,
        [_, how] if how.eq_ignore_ascii_case(b"error") => Unblock::Error,
        [_, _] => return Err(Reply::error("ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR")),
        _ => return Err(misuse(call)),
    };
    let id = command::parse_integer(call.args[2]);
    let id = id.ok_or_else(|| Reply::error("ERR value is not an integer or out of range"))?;
    let filter = Filter { ids: Some(vec![id.cast_unsigned()]), ..Filter::default() };
    Ok(Kill { action: KillAction::Unblock(how), filter })
}

/// The clients that `CLIENT LIST` with these options asks for. The error is the reply.
pub(crate) fn list_filter(options: &[&[u8]]) -> Result<Filter, Reply> {
    match options {
        [] => Ok(Filter::default()),
        [option, kind] if option.eq_ignore_ascii_case(b"type") => {
            Ok(Filter { kind: Some(client_type(kind)?), ..Filter::default() })
        }
        [option, ids @ ..] if option.eq_ignore_ascii_case(b"id") && !ids.is_empty() => {
            let ids = ids.iter().map(|id| client_id(id)).collect::<Result<_, _>>()?;
            Ok(Filter { ids: Some(ids), ..Filter::default() })
        }
        _ => Err(syntax()),
    }
}

fn kill_filter(options: &[&[u8]], own: u64, view: &NodeView<'_>) -> Result<Filter, Reply> {
    let mut filter = Filter { skip: Some(own), ..Filter::default() };
    let (pairs, rest) = options.as_chunks::<2>();
    if !rest.is_empty() {
        return Err(syntax());
    }
    for [option, value] in pairs {
        let text = || Some(String::from_utf8_lossy(value).into_owned());
        match &option.to_ascii_lowercase()[..] {
            b"id" => filter.ids = Some(vec![client_id(value)?]),
            b"addr" => filter.addr = Some(address(value)),
            b"laddr" => filter.laddr = Some(address(value)),
            b"maxage" => filter.age_ms_min = age_ms(value)?,
            b"type" => filter.kind = Some(client_type(value)?),
            b"user" if view.users.current().find(value).is_some() => filter.user = text(),
            b"user" => {
                let user = printable(value);
                return Err(Reply::error(format!("ERR No such user '{user}'")));
            }
            b"skipme" if value.eq_ignore_ascii_case(b"yes") => filter.skip = Some(own),
            b"skipme" if value.eq_ignore_ascii_case(b"no") => filter.skip = None,
            _ => return Err(syntax()),
        }
    }
    Ok(filter)
}

fn address(text: &[u8]) -> String {
    String::from_utf8_lossy(text.get(..ADDRESS_BYTES_MAX).unwrap_or(text)).into_owned()
}

fn age_ms(seconds: &[u8]) -> Result<u64, Reply> {
    match command::parse_integer(seconds) {
        None => Err(Reply::error("ERR maxage is not an integer or out of range")),
        Some(..=0) => Err(Reply::error("ERR maxage should be greater than 0")),
        Some(seconds) => Ok(seconds.cast_unsigned().saturating_mul(1000)),
    }
}

fn client_type(kind: &[u8]) -> Result<ClientType, Reply> {
    match &kind.to_ascii_lowercase()[..] {
        b"normal" => Ok(ClientType::Normal),
        b"pubsub" => Ok(ClientType::Subscriber),
        b"master" | b"primary" | b"replica" | b"slave" => Ok(ClientType::Replication),
        _ => {
            let kind = printable(kind);
            Err(Reply::error(format!("ERR Unknown client type '{kind}'")))
        }
    }
}

fn client_id(text: &[u8]) -> Result<u64, Reply> {
    let id = command::parse_integer(text).and_then(|id| u64::try_from(id).ok());
    id.filter(|&id| id > 0).ok_or_else(|| Reply::error("ERR client-id should be greater than 0"))
}

fn syntax() -> Reply {
    Reply::error("ERR syntax error")
}

fn set_info(what: &[u8], value: &[u8], state: &mut ClientState) -> Reply {
    let (slot, shown) = if what.eq_ignore_ascii_case(b"lib-name") {
        (&mut state.lib_name, "lib-name")
    } else if what.eq_ignore_ascii_case(b"lib-ver") {
        (&mut state.lib_ver, "lib-ver")
    } else {
        return Reply::error(format!("ERR Unrecognized option '{}'", printable(what)));
    };
    match valid_name(shown, value) {
        Ok(valid) => {
            *slot = valid;
            Reply::OK
        }
        Err(refusal) => refusal,
    }
}

fn switch(flag: &mut bool, mode: &[u8]) -> Reply {
    if mode.eq_ignore_ascii_case(b"on") {
        *flag = true;
    } else if mode.eq_ignore_ascii_case(b"off") {
        *flag = false;
    } else {
        return syntax();
    }
    Reply::OK
}
