//! The random choice of commands for a set of keys that hold collections.

use std::fmt::Write as _;

use super::key_set::{Collections, Type};
use super::workload::Workload;
use crate::serializability::{Answer, Call, Command, Key, Ttl, is_id};

/// Different fields or members. Sets have fewer, because the checker tries every `SPOP`.
const MEMBERS: u64 = 40;
const SET_MEMBERS: u64 = 14;
/// Length of the longest value.
const VALUE_BYTES_MAX: usize = 400;

/// Commands with their weights. [`Workload::fill`] explains the words in braces.
type Templates = &'static [(u64, &'static str)];

const HASH_WRITES: Templates = &[
    (8, "HSET {key} {fields}"),
    (1, "HSETNX {key} {member} {value}"),
    (3, "HINCRBY {key} n1|n2|n3 {score}"),
    (4, "HDEL {key} {members}"),
];
const HASH_READS: Templates =
    &[(1, "HGET {key} {member}"), (1, "HMGET {key} {members}"), (1, "HLEN {key}")];

/// Only `t1` and `t2` get short times. A long one is longer than any clock is wrong.
const TIMED_HASH_WRITES: Templates = &[
    (4, "HSET {key} {fields}"),
    (2, "HDEL {key} {members}"),
    (2, "HSET {key} t1|t2 {score}"),
    (8, "HSETEX {key} PX {short} FIELDS 1 t1|t2 {score}"),
    (3, "HSETEX {key} PX {short} FIELDS 2 t1 {score} t2 {score}"),
    (2, "HSETEX {key} PX 9000000000000 FIELDS 1 {member} {value}"),
    (2, "HPEXPIRE {key} {short} FIELDS 1 t1|t2"),
    (2, "HPEXPIRE {key} 9000000000000|9000000000000|0 FIELDS 2 t1|t2 {member}"),
    (2, "HGETEX {key} PX {short} FIELDS 1 t1|t2"),
    (2, "HPERSIST|HGETDEL {key} FIELDS 2 t1|t2 {member}"),
    (6, "HINCRBY {key} t1|t2 {score}"),
];
const TIMED_HASH_READS: Templates =
    &[(1, "HMGET {key} t1 t2"), (2, "HPTTL {key} FIELDS 3 t1 t2 {member}"), (1, "HLEN {key}")];

const LIST_WRITES: Templates = &[
    (4, "LPUSH {key} {values}"),
    (4, "RPUSH {key} {values}"),
    (1, "RPUSH {key} {members}"),
    (2, "LPOP {key}"),
    (2, "LPOP {key} {count}"),
    (2, "RPOP {key} {count}"),
    (1, "LSET {key} {rank} {value}"),
    (1, "LINSERT {key} BEFORE|AFTER {member} {value}"),
    (1, "LREM {key} 0 {member}"),
    (2, "LTRIM {key} 0|1|-20 -1|-3|25"),
    (6, "LMOVE {key} {other} LEFT|RIGHT LEFT|RIGHT"),
    (1, "LMPOP 2 {key} {other} LEFT|RIGHT COUNT {count}"),
];
const LIST_READS: Templates =
    &[(1, "LLEN {key}"), (1, "LINDEX {key} {rank}"), (1, "LRANGE {key} {rank} {rank}")];

const SET_WRITES: Templates = &[
    (10, "SADD {key} {members}"),
    (2, "SREM {key} {members}"),
    (3, "SPOP {key}"),
    (2, "SPOP {key} 1|2|2|99"),
    (4, "SMOVE {key} {other} {member}"),
    (3, "SUNIONSTORE|SINTERSTORE|SDIFFSTORE {other} {key} {other}"),
];
const SET_READS: Templates = &[
    (1, "SISMEMBER {key} {member}"),
    (1, "SCARD|SRANDMEMBER {key}"),
    (2, "SUNION|SINTER|SDIFF {key} {other}"),
];

const SORTED_SET_WRITES: Templates = &[
    (8, "ZADD {key} {scored}"),
    (3, "ZADD {key} NX|XX|GT {scored}"),
    (3, "ZINCRBY {key} {score} {member}"),
    (2, "ZREM {key} {members}"),
    (3, "ZPOPMIN|ZPOPMAX {key} {count}"),
    (1, "ZREMRANGEBYRANK {key} {rank} {rank}"),
    (1, "ZREMRANGEBYSCORE {key} {score} {score}"),
    (3, "ZUNIONSTORE|ZINTERSTORE {other} 2 {key} {other} AGGREGATE MAX"),
];
const SORTED_SET_READS: Templates = &[
    (2, "ZSCORE|ZRANK {key} {member}"),
    (1, "ZCARD {key}"),
    (1, "ZCOUNT {key} {score} {score}"),
    (1, "ZRANGE {key} {rank} {rank} WITHSCORES"),
    (1, "ZRANGE {key} {score} {score} BYSCORE WITHSCORES"),
];

/// With `*`, the id of an unanswered `XADD` is known only if a reply shows it beside its value. So
/// these commands name no id, and show none without its value.
const CLOCK_STREAM_WRITES: Templates = &[
    (10, "XADD {key} * f {value}"),
    (2, "XADD {key} MAXLEN 3|20 * f {value}"),
    (1, "XTRIM {key} MAXLEN 0|5|15"),
    (2, "XGROUP CREATE {key} g 0|$ MKSTREAM"),
    (5, "XREADGROUP GROUP g c|d COUNT {count} STREAMS {key} >"),
];
const CLOCK_STREAM_READS: Templates =
    &[(1, "XLEN {key}"), (1, "XREVRANGE {key} + - COUNT {count}")];

const STREAM_WRITES: Templates = &[
    (24, "XADD {key} {new-id} f {value}"),
    (2, "XADD {key} MAXLEN 3|20 {new-id} f {value}"),
    (1, "XTRIM {key} MAXLEN 0|5|15"),
    (1, "XTRIM {key} MINID {id}"),
    (3, "XDEL {key} {id}"),
    (4, "XGROUP CREATE {key} g 0|$ MKSTREAM"),
    (1, "XGROUP DESTROY {key} g"),
    (10, "XREADGROUP GROUP g c|d COUNT {count} STREAMS {key} >|>|0"),
    (4, "XACK {key} g {id} {id}"),
    (4, "XCLAIM {key} g c|d 0 {id}"),
];
const STREAM_READS: Templates =
    &[(1, "XLEN {key}"), (1, "XRANGE {key} {id} +"), (3, "XPENDING {key} g")];

impl Type {
    /// The command that reads all elements.
    pub(super) fn read_whole(self, key: Key) -> Command {
        call(&match self {
            Self::Hash => format!("HGETALL @{key}"),
            Self::List => format!("LRANGE @{key} 0 -1"),
            Self::Set => format!("SMEMBERS @{key}"),
            Self::SortedSet => format!("ZRANGE @{key} 0 -1 WITHSCORES"),
            Self::Stream => format!("XRANGE @{key} - +"),
        })
    }
}

impl Collections {
    /// Commands that read a key, whatever it holds.
    pub(super) fn read_any(self, key: Key) -> Vec<Command> {
        let mut reads: Vec<_> = Type::ALL.iter().map(|it| it.read_whole(key)).collect();
        reads.extend([Command::Get(key), Command::Ttl(key)]);
        reads.extend((!self.has_clock_ids).then(|| call(&format!("XPENDING @{key} g"))));
        reads
    }

    /// The writes and the reads of a type.
    const fn templates(self, of: Type) -> (Templates, Templates) {
        match of {
            Type::Hash if self.has_field_times => (TIMED_HASH_WRITES, TIMED_HASH_READS),
            Type::Hash => (HASH_WRITES, HASH_READS),
            Type::List => (LIST_WRITES, LIST_READS),
            Type::Set => (SET_WRITES, SET_READS),
            Type::SortedSet => (SORTED_SET_WRITES, SORTED_SET_READS),
            Type::Stream if self.has_clock_ids => (CLOCK_STREAM_WRITES, CLOCK_STREAM_READS),
            Type::Stream => (STREAM_WRITES, STREAM_READS),
        }
    }
}

impl Workload<'_> {
    /// One write, or several commands of which most write.
    pub(super) fn collection_writes(&mut self, set: Collections) -> Vec<Command> {
        if set.are_queues {
            return self.queue_writes(set);
        }
        let count = if self.rng.chance(0.5) { 1 } else { self.rng.between(2, 4) };
        let mut commands = Vec::new();
        for _ in 0..count {
            // The choices of several pops would multiply.
            let reads = commands.iter().any(is_random_pop) || (count > 1 && self.rng.chance(0.25));
            commands.push(if reads {
                self.collection_look(set)
            } else {
                self.collection_write(set)
            });
        }
        commands
    }

    /// One read, or one of each of several keys.
    pub(super) fn collection_reads(&mut self, set: Collections) -> Vec<Command> {
        if self.rng.chance(0.6) {
            return vec![self.collection_look(set)];
        }
        self.keys().into_iter().map(|key| set.types[key].read_whole(key)).collect()
    }

    pub(super) fn collection_write(&mut self, set: Collections) -> Command {
        let (key, of) = self.typed_key(set);
        match self.rng.below(200) {
            0 => Command::Set(key, self.value(), Ttl::None),
            1..5 => Command::Del(vec![key]),
            5 => Command::Del(self.keys()),
            6..10 => self.fill(set, key, of, "RENAME {key} {other}"),
            10..14 => self.fill(set, key, of, "COPY {key} {next} REPLACE"),
            14..16 => Command::Expire(key, Ttl::Long),
            16..40 if set.expires => Command::Expire(key, Ttl::Short(self.rng.wait(40) as u32)),
            40..50 if set.expires => self.fill(set, key, of, "PERSIST {key}"),
            _ => self.one_of(set, key, of, set.templates(of).0),
        }
    }

    pub(super) fn collection_look(&mut self, set: Collections) -> Command {
        let (key, of) = self.typed_key(set);
        match self.rng.below(30) {
            0 => Command::Get(key),
            1 => Command::Ttl(key),
            2 => Command::Exists(self.keys()),
            3 => Command::MGet(self.keys()),
            4 => self.fill(set, key, of, "TYPE {key}"),
            5..16 => of.read_whole(key),
            _ => self.one_of(set, key, of, set.templates(of).1),
        }
    }

    /// A key, and the type of a command on it, which is seldom the wrong one.
    fn typed_key(&mut self, set: Collections) -> (Key, Type) {
        let key = self.rng.below(self.set.names.len() as u64) as usize;
        (key, if self.rng.chance(0.02) { *self.rng.pick(Type::ALL) } else { set.types[key] })
    }

    fn one_of(&mut self, set: Collections, key: Key, of: Type, templates: Templates) -> Command {
        let template = self.rng.pick_weighted(templates);
        self.fill(set, key, of, template)
    }

    /// Draws the words of a template. `A|B` is either of the two.
    pub(super) fn fill(&mut self, set: Collections, key: Key, of: Type, template: &str) -> Command {
        let mut text = String::new();
        for word in template.split(' ') {
            let word = match word {
                "{key}" => format!("@{key}"),
                "{other}" => format!("@{}", self.other_key(set, key)),
                "{next}" => format!("@{}", (key + 1) % self.set.names.len()),
                "{count}" => self.rng.between(1, 4).to_string(),
                "{rank}" | "{score}" => self.small_number(),
                "{short}" => {
                    let longest = *self.rng.pick(&[3, 30, 300]);
                    self.rng.between(1, longest).to_string()
                }
                "{member}" => self.member(of),
                "{value}" => self.element(),
                "{members}" => self.several(|it| it.member(of)),
                "{values}" => self.several(Self::element),
                "{fields}" => self.several(|it| format!("{} {}", it.member(of), it.element())),
                "{scored}" => self.several(|it| format!("{} {}", it.small_number(), it.member(of))),
                "{new-id}" => self.new_id(),
                "{id}" => self.known_id(),
                _ => (*self.rng.pick(&word.split('|').collect::<Vec<_>>())).to_owned(),
            };
            let _ = write!(text, "{word} ");
        }
        call(&text)
    }

    /// Mostly another key of the same type, and sometimes any, `key` included.
    fn other_key(&mut self, set: Collections, key: Key) -> Key {
        let mut keys = self.set.all();
        if self.rng.chance(0.9) {
            keys.retain(|&other| other != key && set.types[other] == set.types[key]);
        }
        if keys.is_empty() { key } else { *self.rng.pick(&keys) }
    }

    fn several(&mut self, mut draw: impl FnMut(&mut Self) -> String) -> String {
        let count = *self.rng.pick(&[1, 1, 2, 3, 5, 12]);
        (0..count).map(|_| draw(self)).collect::<Vec<_>>().join(" ")
    }

    fn small_number(&mut self) -> String {
        (self.rng.below(17) as i64 - 8).to_string()
    }

    /// Some members are long, and differ only in their last bytes.
    fn member(&mut self, of: Type) -> String {
        let number = self.rng.below(if of == Type::Set { SET_MEMBERS } else { MEMBERS });
        format!("{}{number}", "m".repeat(if number % 5 == 4 { 24 } else { 1 }))
    }

    /// A value that no other command has.
    fn element(&mut self) -> String {
        *self.values += 1;
        let longest = self.load.value_bytes_max.min(VALUE_BYTES_MAX) as u64;
        let len = if self.rng.chance(0.1) { self.rng.below(longest) as usize } else { 0 };
        format!("v{:.<len$}", self.values)
    }

    /// Mostly above the ids before it, because the history grows.
    fn new_id(&mut self) -> String {
        let time = 1 + self.set.history.len() / 4;
        format!("{time}-{}", self.rng.pick(&["*", "*", "*", "5"]))
    }

    /// An id that a recent reply has shown.
    fn known_id(&mut self) -> String {
        let results = self.set.history.iter().rev().take(16).filter_map(|it| it.result.as_ref());
        let words = results.flat_map(|(_, answers)| answers).filter_map(Answer::words).flatten();
        let ids: Vec<&String> = words.filter(|word| is_id(word)).collect();
        if ids.is_empty() { "1-0".to_owned() } else { (*self.rng.pick(&ids)).clone() }
    }
}

pub(super) fn call(text: &str) -> Command {
    Command::Call(Call::new(text))
}

pub(super) fn is_random_pop(command: &Command) -> bool {
    matches!(command, Command::Call(call) if call.name() == "SPOP")
}
