//! The scripts of the simulator, in place of Lua: a body begins with the name of a Rust function.

use coracle_engine::command::{Command, Script, Selection, decode_in, decode_queued, lookup};
use coracle_engine::{Reply, WallMillis, Workspace};

use crate::serializability::Value;

pub(super) const TRANSFER: &str = "transfer";
pub(super) const MIRROR: &str = "mirror";
pub(super) const WALK: &str = "walk";
/// Makes the listing that its first argument names, and calls the other arguments for each key.
/// There `@` is the key, and `@7` its name with that last character. Returns each command as a
/// line, followed by its reply. A whole `SCAN` counts as `KEYS`.
pub(crate) const EACH: &str = "each";
/// Makes a hash of each argument, if the database is empty.
pub(crate) const FILL: &str = "fill";
/// The only error that is a result of the commands of [`EACH`].
pub(crate) const NO_KEY: &str = "ERR no such key";
/// How the error of [`WALK`] begins. The values that it has read follow.
pub(super) const MISSING: &str = "ERR a value is missing after";
/// Calls the commands in its arguments, each after its length, and returns their replies.
const CALL: &str = "call";
const CALL_AND_DIE: &str = "call and die";
/// The reply of [`CALL_AND_DIE`].
pub(super) const KILLED: &str = "ERR the script was killed";

type Call<'a> = dyn FnMut(&[&[u8]]) -> Reply + 'a;

/// The arguments of an `EVAL`. Cores remember what a body has needed, so each set has its own.
pub(crate) fn eval(name: &str, set: usize, keys: &[Vec<u8>], args: &[Vec<u8>]) -> Vec<Vec<u8>> {
    let body = format!("{name}#{set}");
    [&[b"EVAL".to_vec(), body.into(), decimal(keys.len() as i64)], keys, args].concat()
}

/// A script that calls these commands.
pub(crate) fn calling(
    commands: &[Vec<Vec<u8>>],
    set: usize,
    keys: &[Vec<u8>],
    is_read_only: bool,
    is_killed: bool,
) -> Vec<Vec<u8>> {
    let counted = |args: &Vec<Vec<u8>>| [&[decimal(args.len() as i64)], &args[..]].concat();
    let args: Vec<_> = commands.iter().flat_map(counted).collect();
    let mut script = eval(if is_killed { CALL_AND_DIE } else { CALL }, set, keys, &args);
    if is_read_only {
        script[0] = b"EVAL_RO".to_vec();
    }
    script
}

/// Decodes a command as a node does, which takes scripts apart by itself.
pub(crate) fn decode(
    selection: Selection,
    is_queued: bool,
    args: &[&[u8]],
    at: WallMillis,
) -> Result<Command, Reply> {
    let [name @ (b"EVAL" | b"EVAL_RO"), body, count, rest @ ..] = args else {
        let spec = lookup(args[0]).expect("clients send known commands");
        let decode = if is_queued { decode_queued } else { decode_in };
        return decode(selection, spec, args, at).map_err(|error| error.reply);
    };
    let (keys, args) = rest.split_at(length(count));
    let (keys, args, is_read_only) = (keys.to_vec(), args.to_vec(), *name == b"EVAL_RO");
    Script { body, keys, args, is_read_only }.command(selection, 0)
}

pub(crate) fn run_in_job(script: Script<'_>, keys: &mut Workspace) -> Result<Reply, Reply> {
    run(&script, &mut |args| keys.call(args))
}

/// Runs a script. An error drops its writes.
pub(super) fn run(script: &Script<'_>, call: &mut Call<'_>) -> Result<Reply, Reply> {
    let (body, _) = str::from_utf8(script.body).ok().and_then(|it| it.split_once('#')).unzip();
    let body = body.unwrap_or_default();
    match (body, &script.keys[..], &script.args[..]) {
        (TRANSFER, [from, to], [amount]) => {
            let balance = value(call, from)?.and_then(|bytes| number(&bytes));
            let is_covered = balance >= number(amount);
            if is_covered {
                call(&[b"DECRBY", from, amount]);
                call(&[b"INCRBY", to, amount]);
            }
            Ok(Reply::Integer(is_covered.into()))
        }
        (MIRROR, [from, to], []) => {
            let value = value(call, from)?;
            match &value {
                Some(value) => call(&[b"SET", to, value]),
                None => call(&[b"DEL", to]),
            };
            Ok(value.map_or(Reply::Null, Reply::Bulk))
        }
        (WALK, _, [swaps, keys @ ..]) => walk(call, keys.to_vec(), *swaps == b"1"),
        (EACH, [], [listing, command @ ..]) => each(call, listing, command),
        (FILL, [], names) => {
            if call(&[b"DBSIZE"]) == Reply::Integer(0) {
                names.iter().for_each(|name| drop(call(&[b"HSET", name, b"id", b"1"])));
            }
            Ok(Reply::OK)
        }
        (CALL | CALL_AND_DIE, _, mut rest) => {
            let mut replies = Vec::new();
            while let [count, more @ ..] = rest {
                let command;
                (command, rest) = more.split_at(length(count));
                match call(command) {
                    // A node would end the script with such a refusal.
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

/// See [`Walk`](crate::serializability::Command::Walk).
fn walk(call: &mut Call<'_>, mut rest: Vec<&[u8]>, swaps: bool) -> Result<Reply, Reply> {
    let (mut seen, mut next) = (Vec::<(_, Vec<u8>)>::new(), 0);
    while !rest.is_empty() {
        let key = rest.remove(next);
        let Some(found) = value(call, key)? else {
            let values = seen.iter().map(|(_, it)| String::from_utf8_lossy(it));
            return Ok(Reply::Error(values.fold(MISSING.to_owned(), |all, it| all + " " + &it)));
        };
        let id = found.split(|&byte| byte == b';').next().and_then(number);
        next = id.map_or(0, |id| Value::Number(id).choice(rest.len()));
        seen.push((key, found));
    }
    if let (true, [(first, a), .., (last, b)]) = (swaps, &seen[..]) {
        call(&[b"MSET", first, b, last, a]);
    }
    Ok(Reply::Array(seen.into_iter().map(|(_, it)| Reply::Bulk(it)).collect()))
}

/// See [`EACH`].
fn each(call: &mut Call<'_>, listing: &[u8], command: &[&[u8]]) -> Result<Reply, Reply> {
    let (line, listed): (&[u8], _) = match listing {
        b"RANDOMKEY" => (listing, call(&[listing])),
        b"KEYS" => (listing, call(&[listing, b"*"])),
        _ => (b"KEYS", scan(call)),
    };
    let mut log = vec![Reply::Bulk(line.to_vec()), listed.clone()];
    for name in elements(&listed).unwrap_or(std::slice::from_ref(&listed)).iter().filter_map(text) {
        let fill = |word: &&[u8]| match word.strip_prefix(b"@") {
            Some(end) => [&name.as_bytes()[..name.len() - end.len()], end].concat(),
            None => word.to_vec(),
        };
        let words = Vec::from_iter(command.iter().map(fill));
        let reply = call(&Vec::from_iter(words.iter().map(Vec::as_slice)));
        log.extend([Reply::Bulk(words.join(&b' ')), reply]);
    }
    // The script is refused or interrupted.
    let is_refusal = |reply: &&Reply| matches!(reply, Reply::Error(text) if text != NO_KEY);
    log.iter().find(is_refusal).cloned().map_or(Ok(Reply::Array(log)), Err)
}

/// All names, from small steps of `SCAN`; or the reply that is no such step.
fn scan(call: &mut Call<'_>) -> Reply {
    let (mut cursor, mut names) = (b"0".to_vec(), Vec::new());
    loop {
        let reply = call(&[b"SCAN", &cursor, b"COUNT", b"2"]);
        let Some([Reply::Bulk(next), Reply::Array(more)]) = elements(&reply) else { return reply };
        names.extend(more.iter().cloned());
        if next == b"0" {
            return Reply::Array(names);
        }
        cursor.clone_from(next);
    }
}

pub(crate) fn elements(reply: &Reply) -> Option<&[Reply]> {
    if let Reply::Array(elements) = reply { Some(elements) } else { None }
}

pub(crate) fn text(reply: &Reply) -> Option<&str> {
    if let Reply::Bulk(bytes) = reply { str::from_utf8(bytes).ok() } else { None }
}

fn value(call: &mut Call<'_>, key: &[u8]) -> Result<Option<Vec<u8>>, Reply> {
    match call(&[b"GET", key]) {
        Reply::Bulk(bytes) => Ok(Some(bytes)),
        Reply::Value(slice) => Ok(Some(slice.bytes().to_vec())),
        Reply::Null => Ok(None),
        // The script is refused or interrupted.
        error @ Reply::Error(_) => Err(error),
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
