//! Random calls of `FUNCTION` and `FCALL` get the replies of Redis 8.

use std::process::Command;

use coracle_engine::Reply;
use coracle_engine::testing::show;
use fastrand::Rng;

use super::start;
use crate::common::client::Client;
use crate::common::process::Process;
use crate::common::{Options, conda, wait_until};

const SEEDS: [u64; 2] = [1, 2];
const CALLS: usize = 400;

const LIBRARIES: &[&str] = &["a", "b", "B", "c"];
const FUNCTIONS: &[&str] = &["f", "g", "h", "i_2"];
const HEADS: &[&str] = &[
    "#!LUA  Name='a'",
    "#!lua",
    "#!lua name=a name=b",
    "#!lua name=a-b",
    "#!js name=a",
    "#!lua name=a flags=no-writes",
    "#!lua name=\"a",
    "-- none",
];
const BAD_TOP_LEVELS: &[&str] = &[
    "x = 1",
    "local x = string",
    "redis.call('PING')",
    "wrong syntax",
    "do return end",
    "redis.register_function('f')",
    "redis.register_function('-', twice)",
    "redis.register_function('x', twice) redis.register_function('x', twice)",
    "redis.register_function{function_name = 'x', callback = twice, flags = {'other'}}",
    "redis.register_function{function_name = 'x', callback = twice, description = {}}",
];
const BODIES: &[&str] = &[
    "return {keys, args}",
    "return twice(#args) + limits.most",
    "return redis.call('INCRBY', keys[1], args[1])",
    "return redis.pcall('RPUSH', keys[#keys] or 'list', unpack(args))",
    "return redis.call('MGET', 'k1', 'k2', unpack(keys))",
    "redis.call('DEL', 'k1') error('late')",
    "return redis.error_reply('MINE ' .. cjson.encode(limits))",
    "redis.setresp(3) return {map = {[1] = redis.call('EXISTS', 'k2')}}",
    "return KEYS[1]",
    "other = 1",
    "redis.register_function('late', twice)",
];
const FLAGS: &[&str] =
    &["", "", "'no-writes'", "'allow-stale', 'NO-WRITES'", "'allow-cross-slot-keys', 'allow-oom'"];
const ODD_CALLS: &[&str] = &[
    "FUNCTION",
    "FUNCTION other",
    "FUNCTION LOAD",
    "FUNCTION LOAD other code",
    "FUNCTION DELETE",
    "FUNCTION DUMP x",
    "FUNCTION FLUSH other",
    "FUNCTION FLUSH SYNC x",
    "FUNCTION KILL",
    "FUNCTION LIST LIBRARYNAME",
    "FUNCTION LIST WITHCODE WITHCODE",
    "FUNCTION RESTORE short",
    "FUNCTION RESTORE x other",
    "FUNCTION RESTORE x FLUSH x",
    "FCALL f",
    "FCALL f x",
    "FCALL f -1",
    "FCALL_RO f 2 k1",
    "COMMAND GETKEYS FCALL f 2 k1 k2 x",
];

fn pick<'a>(rng: &mut Rng, among: &[&'a str]) -> &'a str {
    among[rng.usize(..among.len())]
}

/// It has one function of `FUNCTIONS`: of several conflicts Redis reports any one.
fn source(rng: &mut Rng) -> String {
    let name = pick(rng, LIBRARIES);
    let head = if rng.u8(..8) == 0 { pick(rng, HEADS) } else { &format!("#!lua name={name}") };
    let top = if rng.u8(..8) == 0 { pick(rng, BAD_TOP_LEVELS) } else { "" };
    let (function, flags) = (pick(rng, FUNCTIONS), pick(rng, FLAGS));
    let callback = format!("function(keys, args)\n{} end", pick(rng, BODIES));
    let arguments = match rng.bool() {
        true => format!("('{function}', {callback})"),
        false => format!(
            "{{function_name = '{function}', callback = {callback}, flags = {{{flags}}}, \
             description = 'of {name}'}}"
        ),
    };
    format!(
        "{head}\nlocal limits = {{most = 3}} local function twice(n) return 2 * n end {top}\n\
         redis.register_function{arguments}"
    )
}

fn draw(rng: &mut Rng) -> Vec<String> {
    let line = match rng.u8(..20) {
        0..=3 => {
            let start = pick(rng, &["FUNCTION LOAD", "function load replace"]);
            return start.split(' ').map(str::to_owned).chain([source(rng)]).collect();
        }
        4 if rng.u8(..4) == 0 => format!("FUNCTION FLUSH {}", pick(rng, &["", "async"])),
        4 => format!("FUNCTION DELETE {}", pick(rng, LIBRARIES)),
        5 => format!("FUNCTION LIST {}", pick(rng, &["", "WITHCODE", "libraryname [a-b]"])),
        6 => pick(rng, &["FUNCTION STATS", "MGET k1 k2", "DEL k1 k2 list"]).to_owned(),
        7 | 8 => pick(rng, ODD_CALLS).to_owned(),
        _ => format!(
            "{} {} {}",
            pick(rng, &["FCALL", "FCALL", "FCALL_RO"]),
            pick(rng, &["f", "g", "h", "i_2", "F", "I_2"]),
            pick(rng, &["0", "0 x", "1 k1 5", "1 k2 x", "2 k1 k2 1 2"]),
        ),
    };
    line.split_whitespace().map(str::to_owned).collect()
}

/// Redis lists libraries in any order.
fn shown<A: AsRef<[u8]>>(client: &mut Client, args: &[A]) -> String {
    let mut reply = client.call(args).expect("a reply");
    if let (Reply::Array(items), Some(b"LIST")) = (&mut reply, args.get(1).map(A::as_ref)) {
        items.sort_by_key(show);
    }
    show(&reply)
}

#[test]
fn functions_are_managed_and_called_as_in_redis() {
    const TEST: &str = "functions_are_managed_and_called_as_in_redis";
    let Some(program) = conda::program(TEST, "redis-server") else { return };
    let mut cluster =
        start(&Options { flags: vec!["--raft-tick-ms=10".into()], ..Options::single() });
    let (port, mut command) = (cluster.free_ports().plain, Command::new(program));
    command.args(["--bind", "127.0.0.1", "--port", &port.to_string(), "--save", ""]);
    let redis =
        Process::start(command.current_dir(cluster.dir()), &cluster.dir().join("redis.log"));
    wait_until("Redis listens", || redis.output().contains("Ready to accept connections"));
    for seed in SEEDS {
        let mut both = [cluster.nodes[0].client(), Client::connect(port).unwrap()];
        for client in &mut both {
            client.run(&format!("HELLO {}", 2 + seed % 2));
        }
        let (rng, mut payloads) = (&mut Rng::with_seed(seed), None::<[Reply; 2]>);
        for step in 0..CALLS {
            let (what, [ours, theirs]) = match (rng.u8(..25), &payloads) {
                (0, _) => {
                    payloads = Some(both.each_mut().map(|it| it.run("FUNCTION DUMP")));
                    continue;
                }
                // Each gets the payload of the other.
                (1, Some([Reply::Bulk(ours), Reply::Bulk(theirs)])) => {
                    let policy = pick(rng, &["APPEND", "REPLACE", "FLUSH"]);
                    let restore = |client: &mut Client, payload: &[u8]| {
                        let args = [b"FUNCTION", &b"RESTORE"[..], payload, policy.as_bytes()];
                        // It may name any of the conflicts.
                        shown(client, &args).split(' ').take(2).collect::<String>()
                    };
                    let replies = [restore(&mut both[0], theirs), restore(&mut both[1], ours)];
                    (format!("RESTORE {policy}"), replies)
                }
                (2, _) => {
                    let calls = std::iter::repeat_with(|| draw(rng)).filter(|it| it[0] == "FCALL");
                    let calls: Vec<_> = calls.take(3).collect();
                    let transact = |client: &mut Client| {
                        client.run("MULTI");
                        let queued: String = calls.iter().map(|it| shown(client, it)).collect();
                        queued + &shown(client, &["EXEC"])
                    };
                    (format!("{calls:?}"), both.each_mut().map(transact))
                }
                _ => {
                    let args = draw(rng);
                    (format!("{args:?}"), both.each_mut().map(|it| shown(it, &args)))
                }
            };
            assert_eq!(ours, theirs, "seed {seed}, step {step}: {what}");
        }
    }
}
