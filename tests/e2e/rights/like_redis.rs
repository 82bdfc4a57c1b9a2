//! `ACL DRYRUN` and `ACL CAT` against a real Redis server.

use std::collections::BTreeSet;

use coracle_engine::Reply;
use coracle_engine::command::{SPECS, Scope, lookup};
use fastrand::Rng;

use super::Scene;
use crate::common::client::{Client, text, words};
use crate::like_redis::{Generator, Redis};

type Call = Vec<Vec<u8>>;

const USERS: u64 = 34;
const RANDOM_CALLS: usize = 150;

const PATTERNS: &[&str] =
    &["a", "b", "c", "d*", "[a-c]", "[^a]", "?", "{a}*", "{a}[12]", "*1", "??*"];

/// Calls that the generator does not make.
const OTHER_CALLS: &str = "BLPOP a b 0; BRPOP c 0; BLMPOP 0 2 a d LEFT; BLMOVE a b LEFT LEFT 0; \
    BRPOPLPUSH c d 0; BZPOPMIN a c 0; BZPOPMAX b 0; BZMPOP 0 1 d MIN; WATCH a d; EVAL s 2 a b c; \
    EVALSHA s 1 c; EVAL_RO s 1 a d; EVALSHA_RO s 2 b c; PUBLISH a b; SPUBLISH d a; SUBSCRIBE a b; \
    SSUBSCRIBE c; PSUBSCRIBE d*; PSUBSCRIBE ?; UNSUBSCRIBE a; SUNSUBSCRIBE b; SELECT 1; SELECT 2; \
    FCALL f 2 a b c; FCALL_RO f 1 d";

const NEWER_CALLS: &str = "HEXPIRE a 1 FIELDS 1 f; HPEXPIRE a 1 FIELDS 1 f; HTTL a FIELDS 1 f; \
    HEXPIREAT a 1 FIELDS 1 f; HPEXPIREAT a 1 FIELDS 1 f; HPERSIST a FIELDS 1 f; DIGEST a; \
    HPTTL a FIELDS 1 f; HEXPIRETIME a FIELDS 1 f; HPEXPIRETIME a FIELDS 1 f; HGETEX a FIELDS 1 f; \
    HGETDEL a FIELDS 1 f; HSETEX a FIELDS 1 f v; SET a v IFEQ b; SET a v IFNE b GET; DELEX a; \
    DELEX a IFEQ b; MSETEX 1 a b; MSETEX 2 a a b b NX; XDELEX a IDS 1 1; XACKDEL a b IDS 1 1";

/// They return entries and change a group, so they need both rights here, and only one in Redis.
const STRICTER: &[&str] = &["xreadgroup", "xclaim", "xautoclaim"];

/// Commands that some version of Redis does not have, or takes with other arguments.
const OTHER_FORMS: &[&str] = &["put", "command", "object", "script", "zrank", "zrevrank"];

#[test]
fn rules_mean_what_they_mean_in_redis() {
    let mut scene = Scene::new();
    let port = scene.secured.cluster.free_ports().plain;
    let Some(server) = Redis::start("rules_mean_what_they_mean_in_redis", port) else { return };
    let mut redis = Client::connect(server.port).expect("it serves");
    let (categories, rows) = compare_categories(&mut scene.admin, &mut redis);

    let (mut differences, mut verdicts) = (BTreeSet::new(), BTreeSet::new());
    for seed in 0..USERS {
        let mut generator = Generator::new(seed, &[Vec::new()]);
        let rules = random_rules(&mut generator.rng, &categories, &rows);
        scene.set("u", &rules);
        assert_eq!(redis.run(&format!("ACL SETUSER u {rules}")), Reply::OK, "{rules}");
        let split = |line: &str| line.split([' ', '|']).map(Vec::from).collect();
        let mut calls: Vec<Call> = OTHER_CALLS.split("; ").map(split).collect();
        calls.extend((0..RANDOM_CALLS).map(|_| generator.call()));
        calls.extend(rows.iter().filter_map(|row| without_keys(split(row))));
        let [ours, theirs] = [&mut scene.admin, &mut redis].map(|server| dry_run(server, &calls));
        for ((call, ours), theirs) in calls.iter().zip(ours).zip(theirs) {
            verdicts.insert(ours.rsplit(' ').next().unwrap_or_default().to_owned());
            if ours != theirs && !is_deliberate(call, &ours, &theirs) {
                let call = String::from_utf8_lossy(&call.join(&b' ')).into_owned();
                differences.insert(format!("{call:.80}: {ours}, not {theirs} ({rules})"));
            }
        }
    }
    let shown: Vec<_> = differences.iter().take(40).collect();
    assert!(shown.is_empty(), "Redis {:?}: {shown:#?}", server.version);
    assert_eq!(Vec::from_iter(verdicts), ["OK", "channel", "command", "error", "key"]);
}

#[test]
fn the_commands_of_redis_8_need_the_rights_that_they_need_there() {
    let mut scene = Scene::new();
    let port = scene.secured.cluster.free_ports().plain;
    let Some(server) = Redis::start_newest("the_commands_of_redis_8_need", port) else { return };
    let mut redis = Client::connect(server.port).expect("it serves");
    let calls = NEWER_CALLS.split("; ").map(|line| line.split(' ').map(Vec::from).collect());
    let calls: Vec<Call> = calls.collect();
    let of_keys = ["%R~*", "%W~*", "~a", "~b"].map(|keys| format!("+@all {keys}"));
    let categories = ["read", "write", "hash", "string", "stream", "keyspace", "fast", "slow"];
    // Older commands whose rows these borrow must not grant them.
    let names = "hexpire expireat hsetnx hsetex unlink delex substr getex xdel msetnx".split(' ');
    let of_commands =
        categories.map(|it| format!("@{it}")).into_iter().chain(names.map(Into::into));
    for rules in of_commands.map(|it| format!("+{it} ~*")).chain(of_keys) {
        scene.set("u", &format!("reset {rules}"));
        assert_eq!(redis.run(&format!("ACL SETUSER u reset {rules}")), Reply::OK);
        assert_eq!(dry_run(&mut scene.admin, &calls), dry_run(&mut redis, &calls), "{rules}");
    }
}

/// Returns the categories, and the commands and subcommands, that both servers have.
fn compare_categories(ours: &mut Client, theirs: &mut Client) -> (Vec<String>, Vec<String>) {
    let mut both = |line: &str| {
        let names = |it: &mut Client| words(&it.run(line)).split(' ').map(String::from).collect();
        let names: [BTreeSet<String>; 2] = [names(ours), names(theirs)];
        names
    };
    let common = |[a, b]: [BTreeSet<String>; 2]| &a & &b;
    let categories = common(both("ACL CAT"));
    let mut rows = &common(both("ACL CAT fast")) | &common(both("ACL CAT slow"));
    // Its categories differ between versions of Redis.
    rows.remove("wait");
    assert!(categories.len() == 21 && rows.len() > SPECS.len(), "{categories:?} {rows:?}");
    let differences = categories.iter().map(|category| {
        let [ours, theirs] = both(&format!("ACL CAT {category}"));
        (category, &(&ours ^ &theirs) & &rows)
    });
    assert_eq!(Vec::from_iter(differences.filter(|it| !it.1.is_empty())), []);
    (Vec::from_iter(categories), Vec::from_iter(rows))
}

fn random_rules(rng: &mut Rng, categories: &[String], rows: &[String]) -> String {
    let mut rules =
        vec![if rng.u8(..4) == 0 { "reset +select|1" } else { "reset +@all" }.to_owned()];
    for _ in 0..rng.u8(4..24) {
        let (sign, pattern) =
            (["+", "+", "-"][rng.usize(..3)], PATTERNS[rng.usize(..PATTERNS.len())]);
        let row = &rows[rng.usize(..rows.len())];
        rules.push(match rng.u8(..8) {
            0 | 1 => format!("{sign}@{}", categories[rng.usize(..categories.len())]),
            2 => format!("{sign}{row}"),
            3 => format!("{sign}{}", row.split('|').next().expect("a name")),
            4 => format!("&{pattern}"),
            _ => format!("{}~{pattern}", ["", "%R", "%W", "%RW"][rng.usize(..4)]),
        });
    }
    rules.join(" ")
}

/// Fills up the arguments of a command or subcommand that names no key.
fn without_keys(mut call: Call) -> Option<Call> {
    let spec = lookup(&call[0]).filter(|spec| spec.scope != Scope::Data)?;
    let row = call.get(1).and_then(|name| spec.subcommand(name)).unwrap_or(spec);
    call.resize(row.arity.unsigned_abs() as usize, b"0".to_vec());
    Some(call)
}

/// `OK`, `error`, or the end of the text that names the missing right.
fn dry_run(server: &mut Client, calls: &[Call]) -> Vec<String> {
    for call in calls {
        let start = ["ACL", "DRYRUN", "u"].map(Vec::from);
        server.send(&[&start, &call[..]].concat()).expect("send");
    }
    let verdict = |_| match server.reply().expect("a reply") {
        Reply::Error(_) => "error".to_owned(),
        reply => text(&reply).rsplit("permissions to ").next().expect("a part").to_owned(),
    };
    calls.iter().map(verdict).collect()
}

fn is_deliberate(call: &Call, ours: &str, theirs: &str) -> bool {
    let spec = lookup(&call[0]).expect("a known command");
    // Only the parser finds the keys of these, so a wrong argument is an error, as is a pattern.
    let is_malformed = ours == "error" && (spec.has_flag("movablekeys") || spec.name == "sort_ro");
    // Redis 7.0 checks no key of a `PFMERGE` without sources.
    let is_overlooked = spec.name == "pfmerge" && call.len() == 2 && theirs == "OK";
    is_malformed
        || is_overlooked
        || (theirs == "error" && OTHER_FORMS.contains(&spec.name))
        || (STRICTER.contains(&spec.name) && ours.ends_with(" key"))
}
