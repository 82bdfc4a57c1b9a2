//! Encoding of transactions as requests, and decoding of replies for the checker.

use coracle_engine::Reply;
use coracle_engine::command::{Selection, SessionTag, Watched};

use super::key_set::KeySet;
use super::scripts::{self, decimal, number};
use super::{Request, Shape};
use crate::serializability::{Answer, Command, Key, NIL, Pipeline, Ttl, Value, key_of};
use crate::session::{Attempt, DISCARD_VERSION, Form};

/// [`Ttl::Long`]: more than a hundred days.
pub(super) const LONG_MS: i64 = 10_000_000_000;

/// How the errors begin that are results of commands, not refusals.
const RESULTS: &[&str] = &[
    "ERR value is not",
    scripts::MISSING,
    "WRONGTYPE",
    "NOGROUP",
    "BUSYGROUP",
    "ERR no such key",
    "ERR index out of range",
    "ERR The ID specified in XADD is equal or smaller",
    "ERR The XGROUP subcommand requires the key to exist",
];

type Args = Vec<Vec<u8>>;

impl Request {
    /// Encodes the request's next attempt.
    pub(super) fn attempt(&self, set: &KeySet, tag: Option<SessionTag>) -> Attempt {
        let declares_all = matches!(self.transaction.pipeline, Some(Pipeline::Bucket(_)));
        let mut commands: Vec<Args> = self
            .transaction
            .commands
            .iter()
            .map(|command| set.args(command, declares_all))
            .collect();
        let names: Vec<_> = self.transaction.keys().map(|key| set.names[key].clone()).collect();
        let is_killed = self.shape == Shape::KilledScript;
        if is_killed || self.shape == Shape::Script {
            let is_read_only = !self.transaction.writes();
            // Bucket order goes by declared keys. Other scripts leave out some, or all.
            let (some, call_ns) = ([names.len(), 1, 1, 0], self.transaction.call_ns as usize);
            let declared = match self.transaction.pipeline {
                Some(Pipeline::Bucket(_)) => names.len(),
                Some(Pipeline::Connection { .. }) => some[call_ns % 4],
                None => some[call_ns / 1000 % 4],
            };
            commands = vec![scripts::calling(
                &commands,
                set.number,
                &names[..declared],
                is_read_only,
                is_killed,
            )];
        }
        let guard = |&(key, version): &(Key, i64)| Watched { key: set.stored(key), version };
        let mut watched: Vec<_> = self.watched.iter().map(guard).collect();
        if self.attempts > 0 && !watched.is_empty() {
            watched = vec![Watched {
                key: set.database.key(&names[0]).into_owned(),
                version: DISCARD_VERSION,
            }];
        }
        let form = if self.shape == Shape::Multi { Form::Transaction } else { Form::Write };
        // The transactions of a cluster client may not list keys.
        let lists = form == Form::Transaction
            && self.transaction.commands.iter().any(|it| matches!(it, Command::List(_)));
        let selection = if lists { Selection::of(set.database) } else { set.selection() };
        Attempt { selection, form, tag, key: names[0].clone(), commands, watched }
    }

    /// Decodes a reply into an answer per command; `None` if it has the wrong type.
    pub(super) fn answers(&self, set: &KeySet, reply: &Reply) -> Option<Vec<Answer>> {
        let commands = &self.transaction.commands;
        let replies = match (self.shape, reply) {
            (Shape::Alone, _) => std::slice::from_ref(reply),
            (_, Reply::Array(replies)) if replies.len() == commands.len() => replies,
            _ => return None,
        };
        let answer = |(command, reply): (&Command, &Reply)| match (command, reply) {
            (Command::Call(call), _) => Some(call.answer(set.words(reply)?)),
            (Command::Get(_), Reply::Error(_)) => set.words(reply).map(Answer::Words),
            _ => answer(command, reply),
        };
        commands.iter().zip(replies).map(answer).collect()
    }
}

impl KeySet {
    pub(super) fn watch(&self, keys: &[Key]) -> Attempt {
        let commands = vec![self.on_keys("WATCH", keys)];
        Attempt { selection: self.selection(), commands, ..Attempt::plain(&[]) }
    }

    /// A command whose arguments are keys.
    fn on_keys(&self, name: &str, keys: &[Key]) -> Args {
        [name.into()].into_iter().chain(keys.iter().map(|&key| self.names[key].clone())).collect()
    }

    fn args(&self, command: &Command, declares_all: bool) -> Args {
        let keys = command.keys();
        let with = |name, rest: Args| [self.on_keys(name, &keys), rest].concat();
        let pairs = |name: &str, pairs: &[(Key, Value)]| {
            let pair = |&(key, value): &(Key, Value)| [self.names[key].clone(), bytes(value)];
            [name.into()].into_iter().chain(pairs.iter().flat_map(pair)).collect()
        };
        let set = |value, ttl, rest: Args| {
            let expiry = millis(ttl).map_or(Vec::new(), |ms| vec![b"PX".to_vec(), ms]);
            with("SET", [vec![bytes(value)], expiry, rest].concat())
        };
        let script = |body, rest: Args| {
            scripts::eval(body, self.number, &self.on_keys("", &keys)[1..], &rest)
        };
        match *command {
            Command::Get(_) => with("GET", Vec::new()),
            Command::Set(_, value, ttl) => set(value, ttl, Vec::new()),
            Command::SetNx(_, value, ttl) => set(value, ttl, vec![b"NX".to_vec()]),
            Command::Incr(_, by) => with("INCRBY", vec![decimal(by)]),
            Command::Expire(_, ttl) => with("PEXPIRE", millis(ttl).into_iter().collect()),
            Command::Ttl(_) => with("PTTL", Vec::new()),
            Command::MGet(_) => with("MGET", Vec::new()),
            Command::MSet(ref all) => pairs("MSET", all),
            Command::MSetNx(ref all) => pairs("MSETNX", all),
            Command::Del(_) => with("DEL", Vec::new()),
            Command::Exists(_) => with("EXISTS", Vec::new()),
            Command::List(_) => vec![b"KEYS".to_vec(), self.pattern()],
            Command::Clear(_) => unreachable!("other clients flush"),
            Command::Transfer { amount, .. } => script(scripts::TRANSFER, vec![decimal(amount)]),
            Command::Mirror { .. } => script(scripts::MIRROR, Vec::new()),
            Command::Walk { swaps, .. } => {
                let args = self.on_keys(if swaps { "1" } else { "0" }, &keys);
                let declared = if declares_all { keys.len() } else { keys[0] % 2 };
                let mut walk =
                    scripts::eval(scripts::WALK, self.number, &args[1..][..declared], &args);
                if !swaps && keys[1].is_multiple_of(2) {
                    walk[0] = b"EVAL_RO".to_vec();
                }
                walk
            }
            Command::Call(ref call) => {
                let name = |word: &String| key_of(word).map(|key| self.names[key].clone());
                call.words()
                    .iter()
                    .map(|it| name(it).unwrap_or_else(|| it.clone().into()))
                    .collect()
            }
        }
    }

    /// Flattens a reply into the words of the model; `None` if no command of it answers so.
    pub(super) fn words(&self, reply: &Reply) -> Option<Vec<String>> {
        let all = |parts: Vec<&Reply>| {
            let words: Option<Vec<_>> = parts.into_iter().map(|part| self.words(part)).collect();
            Some(words?.concat())
        };
        Some(vec![match reply {
            Reply::Array(parts) | Reply::Set(parts) => return all(parts.iter().collect()),
            Reply::Map(pairs) => return all(pairs.iter().flat_map(|(a, b)| [a, b]).collect()),
            Reply::Bulk(bytes) => match self.names.iter().position(|name| name == bytes) {
                Some(key) => format!("@{key}"),
                None => String::from_utf8(bytes.clone()).ok()?,
            },
            Reply::Status(text) => (*text).to_owned(),
            Reply::OwnedStatus(text) => text.clone(),
            Reply::Integer(number) => number.to_string(),
            Reply::Double(number) => number.to_string(),
            Reply::Null => NIL.to_owned(),
            Reply::Error(text) if is_result(text) => format!("-{}", text.split(' ').next()?),
            _ => return None,
        }])
    }
}

/// Whether an error is the result of an executed command.
pub(super) fn is_result(error: &str) -> bool {
    RESULTS.iter().any(|start| error.starts_with(start))
}

fn millis(ttl: Ttl) -> Option<Vec<u8>> {
    match ttl {
        Ttl::None => None,
        Ttl::Long => Some(decimal(LONG_MS)),
        Ttl::Short(ms) => Some(decimal(ms.into())),
    }
}

/// The padding repeats the id, so that a part of another value shows.
fn bytes(value: Value) -> Vec<u8> {
    match value {
        Value::Number(number) => decimal(number),
        Value::Text { id, len } => format!("{id};").bytes().cycle().take(len as usize).collect(),
    }
}

/// `None` for bytes that no client writes.
pub(super) fn value(found: &[u8]) -> Option<Value> {
    let Some(end) = found.iter().position(|&byte| byte == b';') else {
        return number(found).map(Value::Number);
    };
    let text = Value::Text { id: number(&found[..end])?.try_into().ok()?, len: found.len() as u32 };
    (bytes(text) == found).then_some(text)
}

fn answer(command: &Command, reply: &Reply) -> Option<Answer> {
    Some(match (command, reply) {
        (_, Reply::Status("OK")) => Answer::Ok,
        (Command::Ttl(_), Reply::Integer(ms @ 0..)) => Answer::Integer((*ms > LONG_MS / 2).into()),
        (Command::List(_), Reply::Array(names)) => Answer::Integer(names.len() as i64),
        (_, Reply::Integer(number)) => Answer::Integer(*number),
        (_, Reply::Null) => Answer::Value(None),
        (_, Reply::Bulk(bytes)) => Answer::Value(Some(value(bytes)?)),
        (_, Reply::Array(replies)) => {
            let one = |reply| match answer(command, reply)? {
                Answer::Value(value) => Some(value),
                _ => None,
            };
            Answer::Values(replies.iter().map(one).collect::<Option<_>>()?)
        }
        (Command::Walk { .. }, Reply::Error(text)) => {
            let seen = text.strip_prefix(scripts::MISSING)?.split_whitespace();
            Answer::Values(seen.map(|it| value(it.as_bytes()).map(Some)).collect::<Option<_>>()?)
        }
        (_, Reply::Error(text)) if text.starts_with("ERR value is not") => Answer::NotANumber,
        _ => return None,
    })
}
