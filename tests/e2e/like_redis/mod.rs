//! Coracle against a real Redis server: the same commands get the same replies, byte for byte, but
//! for the differences that `differences.rs` names.

mod differences;
mod episode;
mod events;
mod forms;
mod generate;
mod mirror;
mod newer_forms;
mod payloads;
mod pipelines;
mod redis;
mod scripts;
mod tiny_limits;
mod tree;
mod unordered;
mod watch;
mod wire;

use std::collections::HashSet;
use std::ops::Range;

use coracle_engine::Reply;
use coracle_engine::command::{CommandId, SPECS, Scope, Spec, VALUE_BYTES_MAX, lookup};
use episode::{Databases, End, Episode};
pub(crate) use generate::Generator;
pub(crate) use newer_forms::THEMES as NEWER_THEMES;
pub(crate) use redis::{Redis, installed_version};

use crate::common::client::Client;
use crate::common::{Cluster, Options, wait_until};

/// A server, and the commands that are compared with it.
struct Suite {
    start: fn(&str, u16) -> Option<Redis>,
    themes: &'static [forms::Theme],
    seeds: Range<u64>,
    /// Those that must have succeeded in the end.
    covers: fn(&Spec) -> bool,
}

const OF_7: Suite = Suite {
    start: Redis::start,
    themes: &forms::THEMES,
    seeds: 0..102,
    covers: |it| !is_newer(it),
};
const OF_8: Suite = Suite {
    start: Redis::start_newest,
    themes: &newer_forms::THEMES,
    seeds: 0..45,
    covers: is_newer,
};

/// Further seeds, which run only while some command has never succeeded.
const SPARE_SEEDS: u64 = 100;

/// Commands on keys that Redis lacks, and that no form stands for.
const NOT_IN_REDIS: &[CommandId] = &[CommandId::KvAppend, CommandId::KvRename];

/// Each call on an empty key would wait for a timeout. `blocking.rs` has their replies.
const BLOCKING: &[CommandId] = {
    use CommandId::*;
    &[BLPop, BRPop, BLMPop, BLMove, BRPopLPush, BZPopMin, BZPopMax, BZMPop]
};

/// One node, so that no election can leave the outcome of a command open. Its shards are on two
/// cores.
fn servers(test: &str) -> Option<(Cluster, Redis)> {
    servers_with(test, Redis::start)
}

fn servers_with(test: &str, start: fn(&str, u16) -> Option<Redis>) -> Option<(Cluster, Redis)> {
    let mut cluster = Cluster::start_with_all_buckets(&Options { cores: 2, ..Options::single() });
    let redis = start(test, cluster.free_ports().plain)?;
    let mut client = cluster.nodes[0].client();
    wait_until("there is a configuration", || {
        matches!(client.run("KV.SESSION"), Reply::Integer(_))
    });
    Some((cluster, redis))
}

/// The usual seeds, unless `LIKE_REDIS_SEEDS` gives others in the same notation.
fn seeds(usual: Range<u64>) -> Range<u64> {
    std::env::var("LIKE_REDIS_SEEDS").map_or(usual, |range| {
        let (first, end) = range.split_once("..").expect("a range such as 0..100");
        first.parse().expect("a number")..end.parse().expect("a number")
    })
}

/// The payload that a server makes of a value.
fn dump(server: &mut Client, value: &[u8]) -> Vec<u8> {
    assert_eq!(server.call(&[b"SET", &b"dumped"[..], value]).expect("a reply"), Reply::OK);
    let Reply::Bulk(payload) = server.run("DUMP dumped") else { panic!("no payload") };
    payload
}

/// Payloads for `RESTORE`, some of them compressed. Afterwards Redis dumps as Coracle does.
fn payloads_of(redis: &Redis) -> Vec<Vec<u8>> {
    let mut client = Client::connect(redis.port).expect("it serves");
    let mut values = Generator::new(0, &[]);
    let payloads: Vec<_> = (0..40).map(|_| dump(&mut client, &values.value())).collect();
    assert_eq!(client.run("CONFIG SET rdbcompression no"), Reply::OK);
    payloads
}

#[test]
fn random_commands_are_answered_as_by_redis() {
    compare_random_commands("random_commands_are_answered_as_by_redis", Databases::Sharded, &OF_7);
}

#[test]
fn database_100_answers_as_redis() {
    compare_random_commands("database_100_answers_as_redis", Databases::Colocated, &OF_7);
}

#[test]
fn newer_commands_are_answered_as_by_redis_8() {
    compare_random_commands("newer_commands_are_answered_as_by_redis_8", Databases::Sharded, &OF_8);
}

#[test]
fn database_100_answers_as_redis_8() {
    compare_random_commands("database_100_answers_as_redis_8", Databases::Colocated, &OF_8);
}

fn compare_random_commands(test: &str, kind: Databases, suite: &Suite) {
    let Some((cluster, redis)) = servers_with(test, suite.start) else { return };
    let payloads = payloads_of(&redis);
    let seeds = seeds(suite.seeds.clone());
    let is_usual = seeds == suite.seeds;
    let count = seeds.end - seeds.start;
    let (mut compared, mut differences, mut parted) = (HashSet::new(), Vec::new(), 0);
    compared.extend(NOT_IN_REDIS.iter().chain(BLOCKING));
    for seed in seeds.start..seeds.end + SPARE_SEEDS {
        if seed >= seeds.end && (!is_usual || left_out(&compared, suite).is_empty()) {
            break;
        }
        let generator = Generator::among(suite.themes, seed, &payloads);
        let (servers, protocol) = ((cluster.nodes[0].ports.plain, &redis), 2 + seed % 2);
        // That takes several times as long. The other test has notifications off.
        let every = if redis.version < (8, 0) { 5 } else { 2 };
        let has_events = kind == Databases::Sharded && (seed % every == 0 || !is_usual);
        let ports = has_events.then_some([servers.0, redis.port]);
        let episode = Episode::new(generator, servers, protocol, &mut compared).in_databases(kind);
        match episode.run(ports) {
            Ok(()) => {}
            Err(End::Parted) => parted += 1,
            Err(End::Differs(how)) => differences.push(format!("seed {seed}: {how}")),
        }
    }
    assert!(differences.is_empty(), "Redis {:?}\n{}", redis.version, differences.join("\n"));
    assert!(parted <= count / 4, "{parted} of {count} seeds ended before the final comparison");
    let left = left_out(&compared, suite);
    assert!(left.is_empty() || !is_usual, "never executed without an error: {left:?}");
}

fn left_out(compared: &HashSet<CommandId>, suite: &Suite) -> Vec<&'static str> {
    let on_keys = SPECS
        .iter()
        .filter(|it| matches!(it.scope, Scope::Data | Scope::Transaction | Scope::Script));
    let left = on_keys.filter(|it| (suite.covers)(it) && !compared.contains(&it.id));
    // `functions/` compares these two.
    left.map(|it| it.name).filter(|name| !name.starts_with("fcall")).collect()
}

fn is_newer(spec: &Spec) -> bool {
    spec.since >= "7.4"
}

/// Holds a new command to the comparison also on a machine without Redis.
#[test]
fn every_data_command_is_generated() {
    let mut generated = HashSet::new();
    for themes in [OF_7.themes, OF_8.themes] {
        for seed in 0..themes.len() as u64 {
            let mut generator = Generator::among(themes, seed, &[Vec::new()]);
            let names = (0..2000).map(|_| generator.call().remove(0));
            generated.extend(names.map(|name| lookup(&name).expect("known").id));
        }
    }
    generated.extend(NOT_IN_REDIS.iter().chain(BLOCKING).chain([&CommandId::KvOnce]));
    for spec in SPECS.iter().filter(|spec| spec.scope == Scope::Data) {
        assert!(generated.contains(&spec.id), "add {} to forms.rs", spec.name);
    }
}

/// Redis compresses most of these, and has three encodings each for integers and for lengths.
#[test]
fn a_hyperloglog_is_as_long_as_in_redis() {
    let Some((cluster, redis)) = servers("a_hyperloglog_is_as_long_as_in_redis") else { return };
    let mut servers = [cluster.nodes[0].client(), Client::connect(redis.port).expect("it serves")];
    for count in [30, 1_000, 2_000] {
        let add = (0..count).fold("PFADD h".to_owned(), |line, n| format!("{line} {n}"));
        for line in [&add, "STRLEN h", "PFMERGE d h", "STRLEN d", "PFCOUNT d"] {
            let [ours, theirs] = servers.each_mut().map(|server| server.run(line));
            assert_eq!(ours, theirs, "{line:.20} with {count} elements");
        }
    }
}

#[test]
fn each_server_restores_what_the_other_dumps() {
    let Some((cluster, redis)) = servers("each_server_restores_what_the_other_dumps") else {
        return;
    };
    let mut rng = fastrand::Rng::with_seed(0);
    let numbers = ["0", "-128", "128", "-32769", "2147483647", "2147483648", "007"];
    let mut values = numbers.map(Vec::from).to_vec();
    for len in [0, 1, 63, 64, 16383, 16384] {
        values.push((0..len).map(|_| rng.u8(..)).collect());
        values.push((0..len).map(|_| rng.u8(b'a'..b'd')).collect());
    }
    values.extend([VALUE_BYTES_MAX, 2 * VALUE_BYTES_MAX].map(|len| vec![0; len]));
    let mut servers = [cluster.nodes[0].client(), Client::connect(redis.port).expect("it serves")];
    for value in values {
        let payloads = servers.each_mut().map(|server| dump(server, &value));
        for (server, payload) in servers.iter_mut().zip(payloads.iter().rev()) {
            let reply = server.call(&[&b"RESTORE"[..], b"k", b"0", payload, b"REPLACE"]);
            assert_eq!(reply.expect("a reply"), Reply::OK, "{} bytes", value.len());
            assert!(server.run("GET k") == Reply::Bulk(value.clone()), "{} bytes", value.len());
        }
    }
}
