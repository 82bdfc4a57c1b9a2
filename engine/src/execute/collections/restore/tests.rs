//! Collections that are cut into pieces and put together again, and payloads that no server makes.

use coracle_rdb::{
    Consumer, Group, Pending, Stream, StreamEntry, StreamHead, StreamId, Value, payload,
};
use proptest::prelude::*;
use proptest::sample::{Index, select};

use super::*;
use crate::WallMillis;
use crate::command::{VALUE_BYTES_MAX, decode};
use crate::execute::collections::pieces::piece;
use crate::execute::collections::tests::{Shard, show};

/// Everything that can be read of the key `k`.
const READS: &str = "TYPE k,PTTL k,HGETALL k,SMEMBERS k,LRANGE k 0 -1,ZRANGE k 0 -1 WITHSCORES,\
    ZSCAN k 0 COUNT 999,XINFO STREAM k FULL COUNT 0,XINFO GROUPS k,XINFO CONSUMERS k g0,\
    XPENDING k g0,XPENDING k g1 - + 999 c1";

/// Writes for each type. `#` stands for a number below 3, and `%` for one below 30.
const WRITES: [&str; 5] = [
    "HSET k f% v% % #,HDEL k f%,HINCRBY k % -%",
    "RPUSH k % e#,LPUSH k 0%,LREM k 1 %,RPOP k",
    "SADD k % m%,SREM k %,SPOP k",
    "ZADD k % m% -#.5 %,ZADD k -0 m% inf m%,ZREM k m%,ZINCRBY k 0.1 %,ZPOPMIN k",
    "XADD k * f %,XADD k %-* f % g# v,XADD k * f %,XADD k * a b,XDEL k 10000%-#,XTRIM k MAXLEN %,\
     XGROUP CREATE k g# 0 MKSTREAM,XGROUP CREATE k \0# $ ENTRIESREAD %,XGROUP DESTROY k g%,\
     XGROUP CREATECONSUMER k g# c%,XGROUP DELCONSUMER k g# c%,XGROUP SETID k g# 0,\
     XREADGROUP GROUP g# c# COUNT % STREAMS k >,XREADGROUP GROUP g# c% COUNT # STREAMS k >,\
     XREADGROUP GROUP g# c# STREAMS k 0,XACK k g# 10000%-0,XAUTOCLAIM k g# c# 0 0 COUNT 1#,\
     XCLAIM k g# c# 0 10000%-0 FORCE RETRYCOUNT %,XSETID k 10000% ENTRIESADDED 1%",
];

fn contents(shard: &mut Shard) -> Vec<String> {
    READS.split(',').map(|line| shard.run(line)).collect()
}

/// Runs random writes of a type on the key `k`, a millisecond apart at most.
fn write(shard: &mut Shard, kind: usize, picks: &[(Index, u64)]) {
    let forms = Vec::from_iter(WRITES[kind].split(','));
    for &(form, mut dice) in picks {
        let mut roll = |sides: u64| {
            dice /= 31;
            dice % sides
        };
        let text = |c| match c {
            '#' => roll(3).to_string(),
            '%' => format!("{:02}", roll(30)),
            _ => c.to_string(),
        };
        // Leading zeros belong into ids, but make other numbers invalid.
        let line = String::from_iter(form.get(&forms).chars().map(text));
        let plain = |word: &str| word.parse::<i64>().map_or(word.into(), |it| it.to_string());
        shard.call(&Vec::from_iter(line.split(' ').map(plain)));
        shard.now_ms += roll(2);
    }
}

fn picks(count_max: usize) -> impl Strategy<Value = Vec<(Index, u64)>> {
    prop::collection::vec(any::<(Index, u64)>(), 0..count_max)
}

/// The pieces of the key `k`, each with the number of elements before it.
fn pieces(shard: &Shard, bytes_max: usize) -> Vec<(usize, Value)> {
    let (mut pieces, mut position, mut next) = (Vec::new(), 0, Some(0));
    while let Some((from, collection)) = next.zip(shard.collection(b"k")) {
        let value;
        (value, next) = piece(collection, from, bytes_max);
        assert!(next.is_none_or(|next| next > from), "{next:?} after {from}");
        let len = match &value {
            Value::String(_) => panic!("a string"),
            Value::List(all) | Value::Set(all) => all.len(),
            Value::SortedSet(all) => all.len(),
            Value::Hash(all, _) => all.len(),
            Value::Stream(stream) => stream.entries.len(),
        };
        pieces.push((position, value));
        position += len;
    }
    pieces
}

fn restore_with(shard: &mut Shard, value: &Value, ttl: &str, options: &[&str]) -> String {
    let payload = payload::encode(value);
    let mut args = vec![&b"RESTORE"[..], b"k", ttl.as_bytes(), &payload];
    args.extend(options.iter().map(|it| it.as_bytes()));
    show(&shard.call(&args))
}

fn replace(shard: &mut Shard, value: &Value) -> String {
    restore_with(shard, value, "0", &["REPLACE"])
}

fn append_at(shard: &mut Shard, position: impl ToString, value: &Value) -> String {
    let (position, payload) = (position.to_string(), payload::encode(value));
    show(&shard.call(&[&b"KV.APPEND"[..], b"k", position.as_bytes(), &payload]))
}

fn dumped(shard: &mut Shard) -> Value {
    match shard.call(&["DUMP", "k"]) {
        Reply::Bulk(bytes) => payload::decode(&bytes, usize::MAX).unwrap(),
        other => panic!("{other:?}"),
    }
}

fn sealed(body: &[u8], version: u16) -> Vec<u8> {
    let summed = [body, &version.to_le_bytes()].concat();
    let sum = crc::Crc::<u64>::new(&crc::CRC_64_REDIS).checksum(&summed);
    [&summed[..], &sum.to_le_bytes()].concat()
}

fn words(text: &str) -> Vec<Vec<u8>> {
    text.split_whitespace().map(Vec::from).collect()
}

const fn id(ms: u64) -> StreamId {
    StreamId { ms, sequence: 0 }
}

/// Things with their names.
type Named<'a, T> = &'a [(&'a str, T)];

/// A stream with these entries, and groups of consumers with their pending ids. Its last id is 9.
fn stream_of(entries: &[u64], groups: Named<'_, Named<'_, &[u64]>>) -> Value {
    let entry = |&ms| StreamEntry { id: id(ms), fields: vec![(b"f".into(), b"v".into())] };
    let pending = |&ms: &u64| Pending { id: id(ms), delivered_at_ms: 5, deliveries: 2 };
    let consumer = |&(name, ids): &(&str, &[u64])| Consumer {
        name: name.into(),
        seen_at_ms: 7,
        active_at_ms: -1,
        pending: ids.iter().map(pending).collect(),
    };
    let group = |&(name, consumers): &(&str, &[_])| Group {
        name: name.into(),
        last_id: id(3),
        entries_read: None,
        consumers: consumers.iter().map(consumer).collect(),
    };
    Value::Stream(Stream {
        entries: entries.iter().map(entry).collect(),
        head: StreamHead { last_id: id(9), max_deleted_id: id(4), entries_added: 6 },
        groups: groups.iter().map(group).collect(),
    })
}

/// Values from so few names and ids that they collide, with extreme numbers.
fn odd_value() -> impl Strategy<Value = Value> {
    use prop::collection::vec;
    let number = || select(&[0, 1, 2, 1_000_003, i64::MAX as u64, 1 << 63, u64::MAX][..]);
    let time = move || number().prop_map(u64::cast_signed);
    let name = || select(&["", "\0", "g0", "g1", "c0", "c1", "1"][..]).prop_map(Vec::from);
    let id = move || (number(), number()).prop_map(|(ms, sequence)| StreamId { ms, sequence });
    let pending = (id(), time(), number()).prop_map(|(id, delivered_at_ms, deliveries)| Pending {
        id,
        delivered_at_ms,
        deliveries,
    });
    let consumer = (name(), time(), time(), vec(pending, 0..3)).prop_map(|mut it| {
        it.3.sort_by_key(|pending| pending.id);
        Consumer { name: it.0, seen_at_ms: it.1, active_at_ms: it.2, pending: it.3 }
    });
    let group = (name(), id(), prop::option::of(number()), vec(consumer, 0..3))
        .prop_map(|it| Group { name: it.0, last_id: it.1, entries_read: it.2, consumers: it.3 });
    let entry =
        (id(), vec((name(), name()), 0..3)).prop_map(|it| StreamEntry { id: it.0, fields: it.1 });
    let head = (id(), id(), number()).prop_map(|it| StreamHead {
        last_id: it.0,
        max_deleted_id: it.1,
        entries_added: it.2,
    });
    let stream =
        (vec(entry, 0..3), head, vec(group, 0..3)).prop_map(|(mut entries, head, groups)| {
            entries.sort_by_key(|entry| entry.id);
            Value::Stream(Stream { entries, head, groups })
        });
    let score = select(&[-0.0, 0.0, 5e-324, f64::INFINITY, f64::NEG_INFINITY, f64::NAN][..]);
    prop_oneof![
        1 => vec((name(), name()), 0..4).prop_map(Value::hash),
        1 => vec(name(), 0..4).prop_map(Value::List),
        1 => vec(name(), 0..4).prop_map(Value::Set),
        1 => vec((name(), score), 0..4).prop_map(Value::SortedSet),
        12 => stream,
    ]
}

/// Reads and writes work on the key `k`, and it survives `DUMP` and `RESTORE`.
fn assert_sound(shard: &mut Shard, picks: &[(Index, u64)]) {
    let Some(rows) = shard.collection(b"k") else { return };
    let kind = rows.kind();
    let mut all = Vec::from_iter(rows.range(0..rows.len()));
    // It has the order of insertion, but no row twice.
    if kind == Kind::Hash && hash_rows::is_small(rows.len(), rows.bytes()) {
        all.sort_unstable();
    }
    let is_sorted = all.is_sorted_by(|a, b| a < b);
    assert!(is_sorted || kind == Kind::List, "the rows of a {kind:?} are out of order");
    let (before, value) = (contents(shard), dumped(shard));
    let mut copy = Shard::new();
    copy.now_ms = shard.now_ms;
    assert_eq!(replace(&mut copy, &value), "OK");
    assert_eq!(contents(&mut copy), before);
    write(shard, kind as usize - 1, picks);
    contents(shard);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// After each piece, the sender may go back to any earlier one.
    #[test]
    fn pieces_add_up_to_their_collection(
        kind in select(&[0, 1, 2, 3, 4, 4, 4, 4][..]),
        (before, after) in (picks(90), picks(20)),
        bytes_max in 0..200usize,
        mut setbacks in prop::collection::vec(any::<Option<Index>>(), 0..6),
    ) {
        let (mut source, mut target) = (Shard::new(), Shard::new());
        write(&mut source, kind, &before);
        target.now_ms = source.now_ms;
        let (pieces, mut next) = (pieces(&source, bytes_max), 0);
        while let Some((position, value)) = pieces.get(next) {
            match next {
                0 => prop_assert_eq!(replace(&mut target, value), "OK"),
                _ => prop_assert_eq!(append_at(&mut target, position, value), "1"),
            }
            next += 1;
            if next % 4 == 0 || next == pieces.len() {
                next = setbacks.pop().flatten().map_or(next, |back| back.index(next));
            }
        }
        prop_assert_eq!(contents(&mut target), contents(&mut source));
        assert_sound(&mut target, &[]);
        // A group that counts too many entries keeps that count, but its pieces correct it.
        if kind == 4 && !pieces.is_empty() {
            let whole = dumped(&mut source);
            prop_assert_eq!(replace(&mut source, &whole), "OK");
        }
        // `SPOP` chooses by the index of its entry.
        if kind != 2 {
            write(&mut source, kind, &after);
            write(&mut target, kind, &after);
            prop_assert_eq!(contents(&mut target), contents(&mut source));
        }
    }

    #[test]
    fn no_position_panics(kind in 0..5usize, picks in picks(40), from in 0..3000usize) {
        let mut shard = Shard::new();
        write(&mut shard, kind, &picks);
        for from in [from, from % 40, usize::MAX - from] {
            let next = shard.collection(b"k").and_then(|rows| piece(rows, from, 50).1);
            prop_assert!(next.is_none_or(|next| next > from));
        }
    }

    #[test]
    fn any_pieces_leave_a_sound_value_or_change_nothing(
        values in prop::collection::vec((odd_value(), 0..3usize), 1..8),
        picks in picks(15),
    ) {
        let mut shard = Shard::new();
        for (value, position) in values {
            let before = (contents(&mut shard), shard.run("WATCH k"));
            let reply = match shard.collection(b"k") {
                Some(_) if position < 2 => append_at(&mut shard, position, &value),
                _ => replace(&mut shard, &value),
            };
            if reply.starts_with('-') {
                prop_assert_eq!((contents(&mut shard), shard.run("WATCH k")), before);
            }
            assert_sound(&mut shard, &picks[..picks.len() * position / 2]);
        }
    }

    /// A right checksum does not make the bytes before it trustworthy.
    #[test]
    fn a_damaged_payload_is_refused_or_sound(
        kind in 0..5usize,
        (before, after) in (picks(30), picks(15)),
        damages in prop::collection::vec(any::<(Index, u8)>(), 8),
    ) {
        let mut shard = Shard::new();
        write(&mut shard, kind, &before);
        let Reply::Bulk(good) = shard.call(&["DUMP", "k"]) else { return Ok(()) };
        for (place, byte) in damages {
            let mut body = good[..good.len() - 10].to_vec();
            *place.get_mut(&mut body) = byte;
            let bad = sealed(&body, 11);
            if shard.call(&[&b"RESTORE"[..], b"k", b"0", &bad, b"REPLACE"]) == Reply::OK {
                assert_sound(&mut shard, &after);
            }
        }
    }
}

#[test]
fn impossible_values_are_refused() {
    let pair = |field: &str| (Vec::from(field), Vec::from("v"));
    let cases = [
        ("empty list", Value::List(vec![])),
        ("empty hash", Value::hash(vec![])),
        ("member twice", Value::Set(words("a b a"))),
        ("field twice", Value::hash(vec![pair("f"), pair("g"), pair("f")])),
        ("two scores", Value::SortedSet(vec![("m".into(), 1.0), ("m".into(), 2.0)])),
        ("no number", Value::SortedSet(vec![("m".into(), f64::NAN)])),
        ("id 0-0", stream_of(&[0], &[])),
        ("id twice", stream_of(&[1, 1], &[])),
        ("ids descend", stream_of(&[2, 1], &[])),
        ("above the last id", stream_of(&[10], &[])),
        ("group twice", stream_of(&[], &[("g", &[]), ("h", &[]), ("g", &[])])),
        ("consumer twice", stream_of(&[], &[("g", &[("c", &[]), ("c", &[])])])),
        ("two owners", stream_of(&[1], &[("g", &[("c", &[1]), ("d", &[1])])])),
    ];
    let mut shard = Shard::new();
    shard.check(&[("SET k old", "OK")]);
    for (name, value) in cases {
        assert_eq!(replace(&mut shard, &value), "-ERR Bad data format", "{name}");
        shard.check(&[("GET k", "old")]);
    }
}

#[test]
fn payloads_that_cannot_be_read_are_refused_with_their_reason() {
    let mut flipped = sealed(b"\x02\x01\x01a", 6);
    flipped[3] ^= 1;
    let cases = [
        (vec![], "DUMP payload version or checksum are wrong"),
        (flipped, "DUMP payload version or checksum are wrong"),
        (sealed(b"\x02\x01\x01a", 999), "DUMP payload version or checksum are wrong"),
        (sealed(b"\x02\x02\x01a", 6), "Bad data format"),
        (sealed(b"\x00\xC3\x02\x80\x7F\x00\x00\x00\x00a", 6), "exceeds maximum"),
        (sealed(b"\x07\x81\x45\xE2\x52\x38\xDF\x91\x2C\x03\0", 9), "module type ReJSON-RL"),
    ];
    for (payload, want) in cases {
        let reply = show(&Shard::new().call(&[&b"RESTORE"[..], b"k", b"0", &payload]));
        assert!(reply.starts_with("-ERR") && reply.contains(want), "{payload:?}: {reply}");
    }
}

#[test]
fn options_of_restore_hold_for_collections() {
    let (mut shard, value) = (Shard::new(), Value::Set(words("a")));
    let cases: &[(&str, &[&str], &str, &str)] = &[
        ("5", &["ABSTTL"], "OK", "-2"),
        ("700", &["IDLETIME", "3"], "OK", "700"),
        ("0", &[], "-BUSYKEY Target key name already exists.", "700"),
        ("0", &["REPLACE", "FREQ", "3"], "OK", "-1"),
        ("1000900", &["ABSTTL", "REPLACE"], "OK", "900"),
        ("-1", &["REPLACE"], "-ERR Invalid TTL value, must be >= 0", "900"),
        ("5", &["REPLACE", "ABSTTL"], "OK", "-2"),
    ];
    for &(ttl, options, reply, left) in cases {
        assert_eq!(restore_with(&mut shard, &value, ttl, options), reply, "{ttl} {options:?}");
        shard.check(&[("PTTL k", left)]);
    }
}

#[test]
fn a_piece_needs_its_key_and_all_earlier_pieces() {
    let (mut shard, list) = (Shard::new(), |text| Value::List(words(text)));
    assert_eq!(restore_with(&mut shard, &list("a b"), "50", &[]), "OK");
    let cases = [
        (3, list("d"), "-ERR an earlier piece is missing"),
        (-1, list("d"), "-ERR Invalid position"),
        (2, Value::Set(words("c")), "-WRONGTYPE"),
        (2, Value::String("c".into()), "-ERR the payload is a string"),
        (1, list("b c"), "1"),
        (0, list("a"), "1"),
    ];
    for (position, value, want) in cases {
        let reply = append_at(&mut shard, position, &value);
        assert!(reply.starts_with(want), "{position} {value:?}: {reply}");
    }
    shard.check(&[("LRANGE k 0 -1", "[a b c]"), ("PTTL k", "50")]);
    shard.now_ms += 51;
    assert_eq!(append_at(&mut shard, 3, &list("d")), "0");
    shard.check(&[("EXISTS k", "0")]);

    assert_eq!(replace(&mut shard, &stream_of(&[1], &[])), "OK");
    assert!(append_at(&mut shard, 2, &stream_of(&[3], &[])).contains("piece is missing"));
}

#[test]
fn an_element_of_the_largest_size_is_a_piece_of_its_own() {
    let long = vec![b'x'; VALUE_BYTES_MAX];
    for words in ["RPUSH k", "HSET k f", "ZADD k 1", "XADD k * f"] {
        let (mut source, mut target) = (Shard::new(), Shard::new());
        for (last, name) in [(&b"a"[..], "f"), (&long, "g"), (b"z", "h")] {
            let words = words.replace('f', name);
            source.call(&Vec::from_iter(words.split(' ').map(str::as_bytes).chain([last])));
        }
        let pieces = pieces(&source, 256 << 10);
        assert!((2..=3).contains(&pieces.len()), "{words}");
        assert_eq!(replace(&mut target, &pieces[0].1), "OK");
        for (position, value) in &pieces[1..] {
            assert_eq!(append_at(&mut target, position, value), "1", "{words}");
        }
        assert_eq!(target.collection(b"k"), source.collection(b"k"), "{words}");
    }
    let too_long = Value::List(vec![[&long[..], b"x"].concat()]);
    assert!(replace(&mut Shard::new(), &too_long).contains("exceeds maximum"));
}

#[test]
fn within_an_entry_dump_returns_only_what_restore_takes() {
    let mut shard = Shard::new();
    let most = Value::List(vec![vec![]; CHANGED_MAX]);
    assert_eq!(replace(&mut shard, &most), "OK");
    assert!(dumped(&mut shard) == most);
    assert_eq!(pieces(&shard, usize::MAX)[1].0, 16_384);
    shard.check(&[("RPUSH k x", "250001"), ("DUMP k", "-ERR the list is too large for DUMP")]);
    let more = Value::List(vec![vec![]; CHANGED_MAX + 1]);
    assert!(replace(&mut shard, &more).contains("may change 250000 elements"));

    let halves = Value::List(vec![vec![b'x'; COMMAND_BYTES_MAX / 2]; 2]);
    assert!(replace(&mut shard, &halves).contains("a payload may hold 9437184 bytes"));
    shard.check(&[("DEL k", "1")]);
    for _ in 0..2 {
        shard.call(&[&b"RPUSH"[..], b"k", &vec![b'x'; DUMP_BYTES_MAX / 2]]);
    }
    assert!(shard.run("DUMP k").ends_with("use 'coracle export'"));
}

/// These bytes are in logs.
#[test]
fn elements_keep_their_encoding() {
    let encoded = |value: &Value| {
        let command = decode(&[b"RESTORE", b"k", b"0", &payload::encode(value)], WallMillis(1));
        let command = command.unwrap();
        let hex = |arg: &[u8]| String::from_iter(arg.iter().map(|byte| format!("{byte:02x}")));
        let args = Vec::from_iter(command.view().args().skip(1).map(hex));
        (command.op() as u8, command.view().flags, args.join(" "))
    };
    let cases = [
        (Value::hash(vec![("f".into(), "v".into())]), 1, "66 76".to_owned()),
        (Value::List(words("b a")), 2, "62 61".to_owned()),
        (Value::Set(words("a")), 3, "61".to_owned()),
        (Value::SortedSet(vec![("m".into(), -0.0)]), 4, "6d 8000000000000000".to_owned()),
        (
            stream_of(&[1], &[("g", &[("c", &[8])])]),
            5,
            "00<9><0><4><0><6> 01<1><0><1> 66 76 02<3><0><->67 03<7><->63 04<8><0><5><2>"
                .replace("<->", &"f".repeat(16))
                .replace('<', &"0".repeat(15))
                .replace('>', ""),
        ),
    ];
    for (value, flags, args) in cases {
        assert_eq!(encoded(&value), (197, flags, args));
    }
}
