//! Keys of every type and encoding, and what commands say about them.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use coracle_engine::Reply;

use super::server::{Kind, Server};
use crate::common::client::{Client, text, words};

/// The one expiry time of the data, in the year 2100.
const EXPIRES_AT_MS: i64 = 4_102_444_800_123;
const DATABASES: [u8; 3] = [0, 1, 15];
/// More than one piece has.
const MANY: usize = 17_000;

/// What is compared of a stream: of RDB version 9, 10 and 11.
const STREAM_FIELDS: [&str; 3] = [
    "length last-generated-id entries groups name last-delivered-id pel-count pending consumers \
     seen-time",
    "max-deleted-entry-id entries-added entries-read",
    "active-time",
];

/// Fills a server, and checks that it uses every encoding that it has.
pub(super) fn fill(server: &Server, kind: Kind) {
    let mut script = small_keys() + &streams();
    if kind != Kind::Redis6 {
        // Elements of this size get a node of their own, without a listpack.
        script += "DEBUG QUICKLIST-PACKED-THRESHOLD 2000\n";
    }
    script += &large_keys();
    for database in &DATABASES[1..] {
        script += &format!("SELECT {database}\nSET text in-{database}\nHSET hash db {database}\n");
    }
    server.run(&script);
    let mut client = server.client();
    let binary: Vec<u8> = (0..=255).collect();
    for args in [[&b"SET"[..], &binary, &binary], [b"SET", b"", b""], [b"SADD", b"set", b""]] {
        client.call(&args).expect("a reply");
    }
    let mut encoding = |key: &Vec<u8>| {
        let kind = status(&client.call(&[b"TYPE", &key[..]]).expect("a reply"));
        let encoding = client.call(&[&b"OBJECT"[..], b"ENCODING", key]).expect("a reply");
        format!("{kind}:{}", text(&encoding))
    };
    let found: BTreeSet<_> = keys(&mut server.client()).iter().map(&mut encoding).collect();
    let packed = match kind {
        Kind::Redis6 => "hash:ziplist zset:ziplist",
        Kind::Redis7 => "hash:listpack zset:listpack",
        _ => "hash:listpack zset:listpack list:listpack set:listpack",
    };
    let all = "string:int string:embstr string:raw list:quicklist set:intset set:hashtable \
               zset:skiplist hash:hashtable stream:stream";
    for want in all.split(' ').chain(packed.split(' ')) {
        assert!(found.contains(want), "{want} is not among {found:?}");
    }
}

fn small_keys() -> String {
    let numbers = "0 12 13 127 128 -1 -128 4095 -4096 4096 32767 -32769 8388607 -8388609 \
                   2147483647 -2147483649 9223372036854775807 -9223372036854775808 007 1.5";
    let mut script = format!(
        "CONFIG SET list-compress-depth 1
         SET text hello
         SET compressible {}
         SETBIT bitmap 100000 1
         PFADD visitors a b c
         RPUSH list a {numbers}
         HSET hash {numbers}
         SADD set a b
         SADD intset16 1 -2
         SADD intset32 1 -70000
         SADD intset64 1 5000000000
         ZADD zset 1 a -inf b inf c 0.1 d 1e300 e -7 5 5e-324 f
         GEOADD places 13.4 52.5 berlin\n",
        "abc".repeat(1000)
    );
    for number in numbers.split(' ') {
        writeln!(script, "SET number:{number} {number}").expect("a string");
    }
    for key in ["text", "list", "hash", "set", "zset"] {
        writeln!(script, "PEXPIREAT {key} {EXPIRES_AT_MS}").expect("a string");
    }
    script
}

fn streams() -> String {
    let long = "x".repeat(20_000);
    format!(
        "XADD stream 1-5 a 1 b 2
         XADD stream 1-6 a 3 b 4
         XADD stream 2-0 other fields other twice
         XADD stream 3-0 a -5000 b x
         XADD stream 4-0 long {long}
         XADD stream 18446744073709551615-0 a 5 b 6
         XGROUP CREATE stream workers 0
         XGROUP CREATE stream idle $
         XGROUP CREATECONSUMER stream idle nobody
         XREADGROUP GROUP workers ada COUNT 3 STREAMS stream >
         XREADGROUP GROUP workers 7 COUNT 1 STREAMS stream >
         XCLAIM stream workers 7 0 1-5
         XDEL stream 1-6
         PEXPIREAT stream {EXPIRES_AT_MS}
         XADD emptied 9-9 a 1
         XDEL emptied 9-9
         XGROUP CREATE never-filled waiting $ MKSTREAM\n"
    )
}

fn large_keys() -> String {
    let many = |form: &dyn Fn(usize) -> String| (0..MANY).map(form).collect::<Vec<_>>().join(" ");
    let members = many(&|it| format!("m{it}"));
    let mut script = format!(
        "RPUSH large-list {members} {} end
         SADD large-set {members}
         ZADD large-zset {}
         HSET large-hash {}
         SET large-string {}
         PEXPIREAT large-hash {EXPIRES_AT_MS}\n",
        "y".repeat(300_000),
        many(&|it| format!("{}.1 m{it}", it % 100)),
        many(&|it| format!("m{it} {it}")),
        "z".repeat(1 << 20),
    );
    for ms in 1..=300 {
        writeln!(script, "XADD large-stream {ms}-1 field {ms:01000}").expect("a string");
    }
    script
        + "XGROUP CREATE large-stream workers 0
           XREADGROUP GROUP workers ada COUNT 250 STREAMS large-stream >
           XTRIM large-stream MAXLEN 290\n"
}

/// Every key with its type, expiry and value. Streams have what that version of RDB holds.
pub(super) fn contents(mut client: Client, rdb_version: usize) -> BTreeMap<String, String> {
    let mut all = BTreeMap::new();
    for database in DATABASES {
        client.run(&format!("SELECT {database}"));
        for key in keys(&mut client) {
            let value = describe(&mut client, &key, rdb_version);
            all.insert(format!("{database} {}", key.escape_ascii()), value);
        }
    }
    all
}

#[track_caller]
pub(super) fn assert_same(got: &BTreeMap<String, String>, want: &BTreeMap<String, String>) {
    assert_eq!(Vec::from_iter(got.keys()), Vec::from_iter(want.keys()));
    for ((key, got), want) in got.iter().zip(want.values()) {
        let same = got.bytes().zip(want.bytes()).take_while(|(a, b)| a == b).count();
        let from = same.saturating_sub(100);
        assert!(got == want, "{key}:\n{:.300}\n{:.300}", &got[from..], &want[from..]);
    }
}

fn keys(client: &mut Client) -> Vec<Vec<u8>> {
    let Reply::Array(keys) = client.run("KEYS *") else { panic!("no list of keys") };
    let bytes = |key| if let Reply::Bulk(key) = key { key } else { panic!("{key:?}") };
    keys.into_iter().map(bytes).collect()
}

fn describe(client: &mut Client, key: &[u8], rdb_version: usize) -> String {
    let mut call = |before: &str, after: &str| {
        let [before, after] = [before, after].map(|it| it.split_whitespace().map(str::as_bytes));
        client.call(&Vec::from_iter(before.chain([key]).chain(after))).expect("a reply")
    };
    let kind = status(&call("TYPE", ""));
    let expiry = match (call("PEXPIRETIME", ""), call("PTTL", "")) {
        (Reply::Integer(unix_ms), _) => unix_ms,
        // Redis 6 lacks the first command.
        (_, Reply::Integer(-1)) => -1,
        _ => EXPIRES_AT_MS,
    };
    let sorted = |reply, width| {
        let mut rows = Vec::from_iter(items(&reply).chunks(width).map(|it| format!("{it:?}")));
        rows.sort();
        rows.concat()
    };
    let value = match &*kind {
        "string" => format!("{:?}", call("GET", "")),
        "list" => format!("{:?}", call("LRANGE", "0 -1")),
        "set" => sorted(call("SMEMBERS", ""), 1),
        "hash" => sorted(call("HGETALL", ""), 2),
        "zset" => {
            // Servers print the same number with different digits.
            let score = |it: &Reply| text(it).parse::<f64>().expect("a score");
            let all = call("ZRANGE", "0 -1 WITHSCORES");
            let rows = items(&all).chunks(2).map(|it| (text(&it[0]), score(&it[1])));
            format!("{:?}", Vec::from_iter(rows))
        }
        _ => {
            let names = STREAM_FIELDS[..rdb_version - 8].join(" ");
            fields(&call("XINFO STREAM", "FULL COUNT 0"), &Vec::from_iter(names.split(' ')))
        }
    };
    format!("{kind} {expiry} {value}")
}

/// The named fields of a stream, group or consumer.
fn fields(reply: &Reply, names: &[&str]) -> String {
    let field = |pair: &[Reply]| match &*text(&pair[0]) {
        "groups" | "consumers" => items(&pair[1]).iter().map(|it| fields(it, names)).collect(),
        name if names.contains(&name) => format!("{name}={}; ", words(&pair[1])),
        _ => String::new(),
    };
    items(reply).chunks(2).map(field).collect()
}

fn items(reply: &Reply) -> &[Reply] {
    if let Reply::Array(items) = reply { items } else { panic!("{reply:?}") }
}

fn status(reply: &Reply) -> String {
    if let Reply::OwnedStatus(text) = reply { text.clone() } else { text(reply) }
}
