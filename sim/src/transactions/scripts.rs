//! The scripts of the simulator, in place of Lua: a body is the name of a Rust function.

use coracle_engine::command::{self, Command, Script};
use coracle_engine::{Reply, WallMillis, Workspace};

pub(super) const TRANSFER: &str = "transfer";
pub(super) const MIRROR: &str = "mirror";
/// Calls the commands in its arguments, each after its length, and returns their replies.
const CALL: &str = "call";
const CALL_AND_DIE: &str = "call and die";
/// The reply of [`CALL_AND_DIE`].
pub(super) const KILLED: &str = "ERR the script was killed";

/// The arguments of an `EVAL`.
pub(super) fn eval(body: &str, keys: &[Vec<u8>], args: &[Vec<u8>]) -> Vec<Vec<u8>> {
    [&[b"EVAL".to_vec(), body.into(), decimal(keys.len() as i64)], keys, args].concat()
}

/// A script that calls these commands.
pub(super) fn calling(
    commands: &[Vec<Vec<u8>>],
    keys: &[Vec<u8>],
    is_read_only: bool,
    is_killed: bool,
) -> Vec<Vec<u8>> {
    let counted = |args: &Vec<Vec<u8>>| [&[decimal(args.len() as i64)], &args[..]].concat();
    let args: Vec<_> = commands.iter().flat_map(counted).collect();
    let mut script = eval(if is_killed { CALL_AND_DIE } else { CALL }, keys, &args);
    if is_read_only {
        script[0] = b"EVAL_RO".to_vec();
    }
    script
}

/// Decodes a command as a node does, which takes scripts apart by itself.
pub(crate) fn decode(args: &[&[u8]], at: WallMillis) -> Result<Command, Reply> {
    let [name @ (b"EVAL" | b"EVAL_RO"), body, count, rest @ ..] = args else {
        return command::decode(args, at);
    };
    let (keys, args) = rest.split_at(length(count));
    let is_read_only = *name == b"EVAL_RO";
    command::script(body, keys, args, is_read_only, at)
}

/// Runs a script. An error drops its writes.
pub(crate) fn run(script: &Script<'_>, keys: &mut Workspace) -> Result<Reply, Reply> {
    let body = str::from_utf8(script.body).unwrap_or_default();
    match (body, &script.keys[..], &script.args[..]) {
        (TRANSFER, [from, to], [amount]) => {
            let balance = value(keys, from).and_then(|bytes| number(&bytes));
            let is_covered = balance >= number(amount);
            if is_covered {
                keys.call(&[b"DECRBY", from, amount]);
                keys.call(&[b"INCRBY", to, amount]);
            }
            Ok(Reply::Integer(is_covered.into()))
        }
        (MIRROR, [from, to], []) => {
            let value = value(keys, from);
            match &value {
                Some(value) => keys.call(&[b"SET", to, value]),
                None => keys.call(&[b"DEL", to]),
            };
            Ok(value.map_or(Reply::Null, Reply::Bulk))
        }
        (CALL | CALL_AND_DIE, _, mut rest) => {
            let mut replies = Vec::new();
            while let [count, more @ ..] = rest {
                let command;
                (command, rest) = more.split_at(length(count));
                match keys.call(command) {
                    // Collections and undeclared keys wait for the end of an upgrade.
                    Reply::Error(text) if text.starts_with("TRYAGAIN") => {
                        return Err(Reply::Error(text));
                    }
                    reply => replies.push(reply),
                }
            }
            if body == CALL { Ok(Reply::Array(replies)) } else { Err(Reply::error(KILLED)) }
        }
        _ => panic!("no client has sent the script {body:?} with these arguments"),
    }
}

fn value(keys: &mut Workspace, key: &[u8]) -> Option<Vec<u8>> {
    match keys.call(&[b"GET", key]) {
        Reply::Bulk(bytes) => Some(bytes),
        Reply::Value(slice) => Some(slice.bytes().to_vec()),
        Reply::Null => None,
        other => panic!("GET in a script is answered {other:?}"),
    }
}

pub(super) fn decimal(number: i64) -> Vec<u8> {
    number.to_string().into_bytes()
}

pub(super) fn number(bytes: &[u8]) -> Option<i64> {
    str::from_utf8(bytes).ok()?.parse().ok()
}

fn length(bytes: &[u8]) -> usize {
    number(bytes).expect("clients send a length here") as usize
}
