//! What Redis is sent for a command that Coracle has answered. Where Coracle has made a choice,
//! such as the member that `SPOP` takes, Redis is led to the same contents.

use coracle_engine::Reply;

use super::differences::is_below_a_deleted_id;
use super::wire::{self, Answer, Call, Words};

/// A key that no generated command uses.
const SCRATCH: &[u8] = b"scratch";

pub(crate) struct Mirror {
    /// The last of these shows what a random reply may be chosen from.
    before: Vec<Call>,
    /// Its reply is compared with Coracle's.
    pub(crate) call: Call,
    after: Vec<Call>,
}

/// What Redis has answered to a [`Mirror`].
pub(crate) struct Echo {
    pub(crate) answer: Answer,
    /// All elements of the collection, if the command picks some of them. Its encoding, if the
    /// command lists them.
    pub(crate) choices: Option<Answer>,
}

impl Echo {
    /// Whether `call` lists all of a small hash or set of integers, so that the order counts.
    pub(crate) fn has_order(&self, call: &Call) -> bool {
        let ordered = if call.word(0).starts_with('H') { "listpack" } else { "intset" };
        self.choices.as_ref().is_some_and(|it| it.reply == Reply::Bulk(ordered.into()))
            && (call.len() == 2 || call.word(2) == "0")
    }
}

impl Mirror {
    pub(crate) fn of(version: (u32, u32), call: &Call, ours: &Answer) -> Self {
        let mut mirror = Self { before: Vec::new(), call: for_redis(call), after: Vec::new() };
        if call.has("DBSIZE") {
            // Redis counts a key whose expiry was in the past until something looks at it.
            mirror.before.push(wire::call("SCAN 0 COUNT 1000000"));
        }
        if version < (7, 2) && is_below_a_deleted_id(&ours.reply) {
            // Redis 7.0 would store this id (seed 275576026), so it gets one that it refuses.
            mirror.call[2] = b"no id".to_vec();
        }
        if matches!(ours.reply, Reply::Error(_)) || call.len() < 2 {
            return mirror;
        }
        let on_key = |name: &str, rest: &[&[u8]]| -> Call {
            [name.as_bytes(), &call[1]].iter().chain(rest).map(|word| word.to_vec()).collect()
        };
        match call.word(0).as_str() {
            "HGETALL" | "HKEYS" | "HVALS" | "HSCAN" | "SMEMBERS" | "SSCAN" => {
                mirror.before.push([wire::call("OBJECT ENCODING"), vec![call[1].clone()]].concat());
            }
            "HRANDFIELD" => mirror.before.push(on_key("HGETALL", &[])),
            "ZRANDMEMBER" => mirror.before.push(on_key("ZRANGE", &[b"0", b"-1", b"WITHSCORES"])),
            "SRANDMEMBER" => mirror.before.push(on_key("SMEMBERS", &[])),
            "SORT" | "SORT_RO" => {
                // Redis takes an `ERANGE` of an earlier command for its own. This clears `errno`.
                mirror.before.push(on_key("SSCAN", &[b"no cursor"]));
                let is_constant =
                    |it: &[Vec<u8>]| it[0].eq_ignore_ascii_case(b"by") && !it[1].contains(&b'*');
                mirror
                    .before
                    .extend(call.windows(2).any(is_constant).then(|| on_key("SMEMBERS", &[])));
            }
            "SPOP" => {
                mirror.before = vec![on_key("COPY", &[SCRATCH]), on_key("SMEMBERS", &[])];
                mirror.call[1] = SCRATCH.to_vec();
                mirror.after.push(vec![b"DEL".to_vec(), SCRATCH.to_vec()]);
                let popped = ours.tree();
                mirror.after.extend(popped.texts().iter().map(|it| on_key("SREM", &[it])));
            }
            "XADD" => {
                // Only a value can be the last word.
                let star = mirror.call[..call.len() - 1].iter_mut().find(|word| *word == b"*");
                if let (Some(star), Reply::Bulk(id)) = (star, &ours.reply) {
                    star.clone_from(id);
                }
            }
            _ if version < (7, 2) => mirror.after = consumers(call),
            _ => {}
        }
        mirror
    }

    pub(crate) fn calls(&self) -> impl Iterator<Item = Call> {
        self.before.iter().chain([&self.call]).chain(&self.after).cloned()
    }

    /// Takes the replies to [`Self::calls`].
    pub(crate) fn echo(&self, answers: &mut impl Iterator<Item = Answer>) -> Echo {
        let choices = answers.by_ref().take(self.before.len()).last();
        let answer = answers.next().expect("a reply to each command");
        answers.take(self.after.len()).for_each(drop);
        Echo { answer, choices: choices.filter(|it| !matches!(it.reply, Reply::Error(_))) }
    }
}

/// Redis has no `PUT`, and no `DELIFEQ`.
pub(crate) fn for_redis(call: &Call) -> Call {
    let mut call = call.clone();
    if call.word(0) == "PUT" {
        call[0] = b"SET".to_vec();
    } else if call.word(0) == "DELIFEQ" {
        call[0] = b"DELEX".to_vec();
        match call.len() {
            3 => call.insert(2, b"IFEQ".to_vec()),
            _ => call.truncate(1),
        }
    }
    call
}

/// Creates the consumers that `call` names. Redis 7.0 does so only if they get an entry.
fn consumers(call: &Call) -> Vec<Call> {
    let keys = match call.word(0).as_str() {
        "XCLAIM" | "XAUTOCLAIM" => &call[1..2],
        "XREADGROUP" => {
            let streams = (0..call.len()).find(|&at| call.word(at) == "STREAMS");
            let keys_and_ids = &call[streams.expect("the command was executed") + 1..];
            &keys_and_ids[..keys_and_ids.len() / 2]
        }
        _ => &[],
    };
    let create = |key: &Vec<u8>| {
        [&b"XGROUP"[..], b"CREATECONSUMER", key, &call[2], &call[3]].map(Vec::from).to_vec()
    };
    keys.iter().map(create).collect()
}
