//! What Redis 8 and Valkey 9 have and Coracle lacks never leaves half of a transaction or script.

use coracle_engine::Reply;
use coracle_engine::command::{Scope, is_missing_on_keys, lookup, unknown_command};

use crate::common::client::{Client, text, words};
use crate::common::{Cluster, Options, wait_until};
use crate::redis_dumps::server::{Kind, Server};

/// Calls, by how their errors begin in a script of Redis 7.2.
const MISSING: &[(&str, &str)] = &[
    ("ERR Unknown Redis command", "XNACK k g FAIL IDS 1 1; increx k; JSON.SET k $ 1; VCARD k"),
    ("ERR Wrong number of args", "SISMEMBER k m XX; MOVE k 1 REPLACE"),
    ("ERR unknown argument", "HSETEX k NX FIELDS 1 f v; HSETEX k XX FIELDS 1 f v"),
    ("ERR Invalid stream ID", "XADD k IDMP p i * f v; XADD k NOMKSTREAM IDMPAUTO p * f v"),
    (
        "ERR syntax error",
        "BITOP DIFF k a b; BITOP DIFF1 k a b; BITOP ANDOR k a b; BITOP ONE k a; BITCOUNT k 1; \
         ZUNION 1 k AGGREGATE COUNT; ZUNIONSTORE k 1 a AGGREGATE COUNT; ZSCAN k 0 NOSCORES; \
         ZINTER 1 k AGGREGATE COUNT; ZINTERSTORE k 1 a AGGREGATE COUNT; ZRANGE k 0 1 xx; \
         ZREVRANGEBYSCORE k 1 0 XX; GEOSEARCH k BYPOLYGON 3 0 0 0 1 1 0; \
         GEOSEARCHSTORE k a BYPOLYGON 3 0 0 0 1 1 0; \
         XREAD MAXCOUNT 1 STREAMS k 0; XREADGROUP GROUP g c CLAIM 5 STREAMS k >",
    ),
];

/// Calls that fail on those servers too, although they have the word of a newer option.
const MISTAKES: &str = "XADD k x IDMP v; ZUNION 1 k COUNT; HSCAN k 0 NOSCORES";

/// Ends of a script that has written, and whether it commits if its call is a missing one.
const ENDINGS: &[(&str, bool)] = &[
    ("redis.call(unpack(ARGV))", false),
    ("return redis.pcall(unpack(ARGV))", false),
    ("local _, why = pcall(redis.call, unpack(ARGV)) error('failed: ' .. why)", false),
    ("return redis.pcall(unpack(ARGV)).err", true),
    ("return select(2, pcall(redis.call, unpack(ARGV)))", true),
    ("redis.pcall(unpack(ARGV)) return redis.error_reply('LIMITED try later')", true),
];

fn missing() -> impl Iterator<Item = (&'static str, &'static str)> {
    MISSING.iter().flat_map(|&(error, calls)| calls.split("; ").map(move |call| (call, error)))
}

fn script(client: &mut Client, ending: &str, call: &str) -> String {
    let body = format!("redis.call('INCR', KEYS[1]) {ending}");
    let args = Vec::from_iter(["EVAL", &body, "1", "n"].into_iter().chain(call.split(' ')));
    words(&client.call(&args).expect("a reply"))
}

fn transaction(client: &mut Client, call: &str) -> String {
    words(&["MULTI", "INCR n", call, "EXEC"].map(|line| client.run(line))[3])
}

fn has_written(client: &mut Client) -> bool {
    client.run("DEL n") != Reply::Integer(0)
}

#[test]
fn a_newer_command_or_option_aborts_the_whole_unless_a_script_catches_it() {
    let cluster = Cluster::start(&Options::default());
    // Two of the nodes leave the scripts of a colocated database to its leader.
    for (node, database) in [(0, 0), (0, 100), (1, 100), (2, 100)] {
        let client = &mut cluster.nodes[node].client();
        client.run(&format!("SELECT {database}"));
        wait_until("it has the database", || words(&client.run("DBSIZE")) == "0");
        for (call, error) in missing() {
            assert!(transaction(client, call).starts_with("EXECABORT "), "{call}");
            let reply = script(client, ENDINGS[0].0, call);
            assert!(reply.starts_with(error) && reply.ends_with("nothing was written"), "{reply}");
            assert!(!has_written(client), "{call}");
        }
        for call in ["CLIENT LIST USER a", "CLIENT LIST ID 1 MAXAGE 5", "BGSAVE CANCEL"] {
            assert!(transaction(client, call).starts_with("EXECABORT "), "{call}");
        }
        for call in MISTAKES.split("; ") {
            assert!(
                transaction(client, call).starts_with("1 ERR ") && has_written(client),
                "{call}"
            );
        }
        for &(ending, commits) in ENDINGS {
            for call in ["INCREX k", "BITOP ONE k a", "SISMEMBER k m XX"] {
                let reply = script(client, ending, call);
                assert_eq!(has_written(client), commits, "{ending}: {reply}");
            }
            for call in ["NOSUCH", "SISMEMBER k m NX", "SET k v IFSO"] {
                let reply = script(client, ending, call);
                assert!(has_written(client), "{ending}: {reply}");
            }
        }
        for (ending, commits) in [
            ("server.call('PING')", true),
            ("os.clock()", false),
            ("pcall(function() return os end)", true),
        ] {
            let reply = script(client, ending, "");
            assert_eq!(has_written(client), commits, "{ending}: {reply}");
        }
        let reply = transaction(client, "EVAL redis.call('INCREX','k') 0");
        assert!(!has_written(client), "{reply}");
    }
}

/// It fails when a newer version of a server has more, which `command/unsupported.rs` must list.
#[test]
fn every_command_and_option_of_the_real_servers_is_known() {
    /// Tokens that the syntax in Coracle's table only describes.
    const UNSPELLED: &str = "* M KM FT MI WRAP SAT FAIL LEFT RIGHT BEFORE AFTER";
    let mut unknown = Vec::new();
    for kind in [Kind::Redis8, Kind::Valkey9] {
        let Some(server) = Server::start("every_command_and_option", kind) else { continue };
        let client = &mut server.client();
        for name in words(&client.run("COMMAND LIST")).split(' ') {
            let (command, sub) = name.split_once('|').unwrap_or((name, ""));
            let Some(spec) = lookup(command.as_bytes()) else {
                let info = words(&client.run(&format!("COMMAND INFO {name}")));
                let is_on_keys = info.contains(" write ") || info.contains(" begin_search ");
                if !text(&unknown_command(&[command.as_bytes()])).contains("not supported")
                    || (is_on_keys && !is_missing_on_keys(command.as_bytes()))
                {
                    unknown.push(name.to_owned());
                }
                continue;
            };
            // A missing subcommand aborts a transaction, and so does any that is misspelled.
            let row = if spec.subcommands().is_empty() {
                Some(spec)
            } else {
                spec.subcommand(sub.as_bytes())
            };
            let Some(row) = row.filter(|_| matches!(spec.scope, Scope::Data | Scope::Keyspace))
            else {
                continue;
            };
            let start = format!("{} ", name.to_uppercase());
            let tested = missing().map(|it| it.0).filter(|call| call.starts_with(&start));
            let known = tested
                .chain([row.syntax, UNSPELLED])
                .flat_map(|it| it.split([' ', '[', ']', '|', '<', '>']));
            let known = Vec::from_iter(known);
            let docs = words(&client.run(&format!("COMMAND DOCS {name}")));
            let tokens = docs.split(" token ").skip(1).filter_map(|rest| rest.split(' ').next());
            unknown
                .extend(tokens.filter(|it| !known.contains(it)).map(|it| format!("{name} {it}")));
        }
    }
    assert!(unknown.is_empty(), "{unknown:?}");
}
