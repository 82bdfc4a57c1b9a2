//! Edge cases of the handlers. `tests/e2e/like_redis` compares all commands with Redis.

use std::collections::BTreeSet;

use ahash::RandomState;
use coracle_raft::{GroupId, LogIndex};

use crate::command::encoding::Op;
use crate::command::{Access, Command, decode, transaction};
use crate::execute::log_command::LogCommand;
use crate::execute::values::Values;
use crate::reply::ErrorKinds;
use crate::store::{Collection, Item, Store};
use crate::testing::map_of;
use crate::values::cache::Cache;
use crate::values::located::Fetched;
use crate::{Reply, SlotId, WallMillis, execute};

/// One replica of a shard with one bucket.
pub(in crate::execute) struct Shard {
    store: Store,
    index: LogIndex,
    /// The time of the next commands.
    pub(in crate::execute) now_ms: u64,
    /// They lack the flags of today's forms, like the log entries of 0.3.0.
    pub(in crate::execute) has_old_forms: bool,
}

impl Shard {
    pub(in crate::execute) fn new() -> Self {
        let store = Store::new(GroupId::new(0), &map_of(1, 1, 1, 1), &hasher());
        Self { store, index: LogIndex::ZERO, now_ms: 1_000_000, has_old_forms: false }
    }

    pub(in crate::execute) fn call(&mut self, args: &[impl AsRef<[u8]>]) -> Reply {
        let args: Vec<_> = args.iter().map(AsRef::as_ref).collect();
        decode(&args, WallMillis(self.now_ms)).map_or_else(|error| error, |it| self.execute(it))
    }

    /// The reply to a line of words, as [`show`] has it.
    pub(in crate::execute) fn run(&mut self, line: &str) -> String {
        show(&self.call(&line.split(' ').collect::<Vec<_>>()))
    }

    /// Runs lines. An error need only begin with what is expected.
    #[track_caller]
    pub(in crate::execute) fn check(&mut self, script: &[(&str, &str)]) {
        for &(line, expected) in script {
            let found = self.run(line);
            let is_error = expected.starts_with('-') && found.starts_with(expected);
            assert!(found == expected || is_error, "{line}: {found}, not {expected}");
        }
    }

    /// The reply to `MULTI`, these lines and `EXEC`.
    pub(in crate::execute) fn multi(&mut self, lines: &[&str]) -> Vec<Reply> {
        let at = WallMillis(self.now_ms);
        let part = |line: &&str| decode(&Vec::from_iter(line.split(' ').map(str::as_bytes)), at);
        let parts: Vec<_> = lines.iter().map(|line| part(line).expect(line)).collect();
        let Reply::Array(replies) = self.execute(transaction(&[], &parts, at)) else { panic!() };
        replies
    }

    pub(in crate::execute) fn memory_bytes(&self) -> usize {
        self.store.totals().memory
    }

    /// The collection of a key, if it has one.
    pub(in crate::execute) fn collection(&self, key: &[u8]) -> Option<&Collection> {
        self.store.bucket(SlotId::of_key(key))?.peek(key)?.value().collection()
    }

    /// Gives a key a collection, as a coordinator's commit would.
    pub(in crate::execute) fn put(&mut self, key: &[u8], collection: Collection) {
        self.index = self.index.next();
        let item = Item::of_collection(key, collection, self.index);
        self.store.change(0, |bucket| bucket.insert(item));
    }

    /// Operations for a coordinator run in the bucket too.
    fn execute(&mut self, mut command: Command) -> Reply {
        match command.op() {
            _ if self.has_old_forms => {}
            Op::Sort | Op::SortRo => command.use_newest_forms(),
            _ => command.use_forms_of_scripts(),
        }
        let clock = self.store.clock().at(self.now_ms);
        self.store.set_clock(clock);
        self.index = self.index.next();
        let (view, payload, index) = (command.view(), command.payload(), self.index);
        let cache = &mut Cache::new(0, hasher());
        let fetched = Fetched::new();
        let values = &mut Values::new(cache, None, &fetched);
        if command.access() == Access::Read {
            // With the limits that it has as a part of a logged transaction.
            let bucket = self.store.bucket(view.slot).expect("it has all slots");
            let (items, budget) =
                (execute::keys::Items::Shared(bucket), &execute::WorkBudget::new(index.get()));
            let reply = execute::dispatch::read(items, values, &view, (clock, clock), budget);
            return reply.expect("nothing is on disk");
        }
        let entry = LogCommand { view, payload, location: None, index, clock, needs_reply: true };
        if command.op().needs_coordinator() {
            let budget = &execute::WorkBudget::new(0);
            return self.store.change(0, |bucket| {
                execute::dispatch::write(
                    execute::keys::Items::Bucket(bucket),
                    values,
                    &entry,
                    budget,
                )
            });
        }
        let reply = execute::apply(&mut self.store, 0, values, &entry, &mut ErrorKinds::default());
        assert_eq!(self.store.digest(), self.store.digest_of_items());
        reply.expect("nothing is on disk")
    }
}

const fn hasher() -> RandomState {
    RandomState::with_seeds(1, 2, 3, 4)
}

/// A reply on one line, such as `[a 1 nil {b 2.5}]`, or `-ERR …`.
pub(in crate::execute) fn show(reply: &Reply) -> String {
    let join = |items: &mut dyn Iterator<Item = &Reply>| Vec::from_iter(items.map(show)).join(" ");
    match reply {
        Reply::Status(text) => (*text).to_owned(),
        Reply::Error(text) => format!("-{text}"),
        Reply::Integer(number) => number.to_string(),
        Reply::Double(number) => number.to_string(),
        Reply::Bulk(bytes) => String::from_utf8_lossy(bytes).into_owned(),
        Reply::Null => "nil".to_owned(),
        Reply::Array(items) | Reply::Set(items) => format!("[{}]", join(&mut items.iter())),
        Reply::Map(pairs) => format!("{{{}}}", join(&mut pairs.iter().flat_map(|(a, b)| [a, b]))),
        other => panic!("no command on collections answers {other:?}"),
    }
}

/// A shard whose hash `h` has the fields `0..count`.
fn numbered_hash(count: usize) -> Shard {
    let mut shard = Shard::new();
    let pairs: Vec<_> = (0..count).map(|n| format!("{n} v{n}")).collect();
    assert_eq!(shard.run(&format!("HSET h {}", pairs.join(" "))), count.to_string());
    shard
}

#[test]
fn a_hash_exists_while_it_has_fields() {
    Shard::new().check(&[
        ("HDEL h a", "0"),
        ("HINCRBY h n x", "-ERR value is not an integer"),
        ("EXISTS h", "0"),
        ("HSET h a 1 a 2 ab 3", "2"),
        ("HSET h a", "-ERR wrong number"),
        ("HSET h a 1 b", "-ERR wrong number"),
        ("HSETNX h a 9", "0"),
        ("HMGET h a b ab", "[2 nil 3]"),
        ("HINCRBY h a 9223372036854775806", "-ERR increment or decrement would overflow"),
        ("HINCRBYFLOAT h a 0.1", "2.1"),
        ("HINCRBY h a 1", "-ERR hash value is not an integer"),
        ("HINCRBYFLOAT h a inf", "-ERR value is NaN or Infinity"),
        ("PEXPIRE h 500", "1"),
        ("HDEL h ab ab", "1"),
        ("HGETALL h", "{a 2.1}"),
        ("PTTL h", "500"),
        ("HDEL h a", "1"),
        ("TYPE h", "none"),
        ("HMSET h a 1", "OK"),
        ("PTTL h", "-1"),
    ]);
}

#[test]
fn commands_on_strings_and_on_collections_refuse_each_others_keys() {
    let mut shard = numbered_hash(1);
    let wrong = "GET h,APPEND h x,INCR h,STRLEN h,GETDEL h,GETEX h,SET h x GET,SETRANGE h 0 x,\
                 GETRANGE h 0 1,SETBIT h 0 1,GETBIT h 0,BITCOUNT h,BITPOS h 1,INCRBYFLOAT h 1,\
                 HGET s a,HSET s a 1,HLEN s,HSCAN s 0";
    shard.check(&[("SET s x", "OK"), ("MGET h s", "[nil x]"), ("SETNX h x", "0")]);
    wrong.split(',').for_each(|line| shard.check(&[(line, "-WRONGTYPE")]));
    shard.check(&[("HGETALL h", "{0 v0}"), ("SET h x", "OK")]);
    shard.check(&[("TYPE h", "string")]);
}

/// `WATCH` goes by the version.
#[test]
fn a_write_that_changes_nothing_keeps_the_version() {
    let mut shard = numbered_hash(1);
    let version = shard.run("WATCH h");
    shard.check(&[("HDEL h x", "0"), ("HSETNX h 0 x", "0"), ("WATCH h", &version)]);
    shard.check(&[("HSET h 0 v0", "0")]);
    assert_ne!(shard.run("WATCH h"), version);
}

#[test]
fn a_scan_returns_each_field_that_stays_once() {
    let (mut shard, mut cursor, mut seen) = (numbered_hash(1000), "0".to_owned(), Vec::new());
    for step in 0.. {
        let Reply::Array(page) = shard.call(&["HSCAN", "h", &cursor]) else { panic!() };
        let Reply::Array(elements) = &page[1] else { panic!() };
        assert!(elements.len() <= 22);
        seen.extend(elements.iter().step_by(2).filter_map(|it| show(it).parse::<u32>().ok()));
        shard.run(&format!("HSET h new{step} x"));
        shard.run(&format!("HDEL h new{}", step / 2));
        cursor = show(&page[0]);
        if cursor == "0" {
            break;
        }
    }
    seen.sort_unstable();
    assert_eq!(seen, Vec::from_iter(0..1000));
    shard.check(&[
        ("HSCAN h 0 MATCH 99[7] COUNT 9223372036854775807", "[0 [997 v997]]"),
        ("HSCAN h 18446744073709551615", "[0 []]"),
    ]);
}

#[test]
fn random_fields_are_distinct_unless_the_count_is_negative() {
    let mut shard = numbered_hash(20);
    let mut picks = |count: i32| {
        let Reply::Array(picks) = shard.call(&["HRANDFIELD", "h", &count.to_string()]) else {
            panic!()
        };
        (picks.len(), BTreeSet::from_iter(picks.iter().map(show)))
    };
    for (count, len, distinct) in [(0, 0, 0), (19, 19, 19), (21, 20, 20), (-500, 500, 20)] {
        let (found, set) = picks(count);
        assert_eq!((found, set.len()), (len, distinct), "{count}");
    }
    assert_eq!(BTreeSet::from_iter((0..300).flat_map(|_| picks(1).1)).len(), 20);
    shard.check(&[
        ("HRANDFIELD h -9223372036854775807", "-ERR not executed: the reply"),
        ("HRANDFIELD missing -9223372036854775807", "[]"),
    ]);
}

#[test]
fn a_command_above_a_limit_changes_nothing() {
    let mut shard = Shard::new();
    let line = format!("HSET h{}", " a b".repeat(250_001));
    shard.check(&[(&line, "-ERR not executed: one command"), ("EXISTS h", "0")]);
    for field in ["a", "b"] {
        shard.call(&["HSET", "h", field, &"x".repeat(8 << 20)]);
    }
    shard.check(&[("HGETALL h", "-ERR not executed: the reply"), ("HSTRLEN h a", "8388608")]);
    let replies = shard.multi(&["HGET h a", "HGET h b", "HDEL h a"]);
    assert!(replies[0].bytes() > 8 << 20 && show(&replies[1]).starts_with("-ERR executed, but"));
}

/// `SORT` and `ZUNION…` would meet another error if they began their work.
#[test]
fn a_result_that_is_too_large_is_refused_before_it_is_computed() {
    let mut shard = Shard::new();
    for members in [0..250_000, 250_000..250_002] {
        let members = Vec::from_iter(members.map(|n| format!("m{n}")));
        shard.check(&[(&format!("SADD s {}", members.join(" ")), &members.len().to_string())]);
    }
    let too_many = "-ERR not executed: one command, transaction or script may change";
    shard.check(&[
        ("SORT s GET # GET # GET # GET #", "-ERR not executed: the reply"),
        (&format!("ZUNIONSTORE d 17{}", " s".repeat(17)), too_many),
        ("ZINTERSTORE d 2 s none", "0"),
        ("SPOP s 250001", too_many),
        ("SCARD s", "250002"),
    ]);
}

/// Logged transactions compare versions, so the entries of released nodes must keep their effect.
#[test]
fn a_write_without_a_change_gives_a_new_version_only_in_todays_form() {
    for (create, write, read) in [
        ("RPUSH k a b", "LTRIM k 0 -1", "LRANGE k 0 -1"),
        ("SET k v PXAT 9000000", "GETEX k PXAT 9000000", "PEXPIRETIME k"),
    ] {
        for has_old_forms in [true, false] {
            let mut shard = Shard { has_old_forms, ..Shard::new() };
            shard.run(create);
            let before = shard.run(read);
            shard.run(write);
            let item = shard.store.bucket(SlotId::of_key(b"k")).unwrap().peek(b"k").unwrap();
            assert_eq!(item.version == shard.index, !has_old_forms, "{write}");
            assert_eq!(shard.run(read), before, "{write}");
        }
    }
}
