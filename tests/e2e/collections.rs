//! Collections on three nodes with two cores each: large ones, several shards, limits, restarts.

use std::thread;

use coracle_engine::Reply;

use crate::common::client::{Client, text, words};
use crate::common::{Cluster, Options, wait_until};

/// Elements of a large collection, which make it larger than 1 MiB.
const LARGE: usize = 1200;
const ELEMENT_BYTES: usize = 1000;
/// Elements that one command adds.
const PIECE: usize = 100;
/// The large collections, each with the command that counts it. They are on several shards.
const COUNTS: [&str; 5] = ["HLEN hash", "LLEN list", "SCARD set", "ZCARD zset", "XLEN stream"];

fn start() -> Cluster {
    let cluster = Cluster::start(&Options { cores: 2, ..Options::default() });
    wait_for_collections(&cluster);
    cluster
}

fn wait_for_collections(cluster: &Cluster) {
    for node in &cluster.nodes {
        wait_until("collections begin", || words(&node.client().run("HLEN none")) == "0");
    }
}

/// The words of a reply. A command that was not executed is sent again.
fn run(client: &mut Client, line: &str) -> String {
    call(client, &line.split_whitespace().collect::<Vec<_>>())
}

fn call(client: &mut Client, args: &[&str]) -> String {
    let mut reply = String::new();
    wait_until(&format!("{} is executed", args[0]), || {
        reply = words(&client.call(args).expect("a reply"));
        !reply.starts_with("TRYAGAIN") && !reply.starts_with("CLUSTERDOWN")
    });
    reply
}

/// Runs cases of the form `command => reply`, with `;` between them.
#[track_caller]
fn check(client: &mut Client, cases: &str) {
    for case in cases.split(';') {
        let (line, want) = case.split_once("=>").expect("a command and its reply");
        assert_eq!(run(client, line), want.trim(), "{}", line.trim());
    }
}

/// The words of the reply to `EXEC`.
fn transaction(client: &mut Client, lines: &[&str]) -> String {
    assert_eq!(client.run("MULTI"), Reply::OK);
    for line in lines {
        assert_eq!(client.run(line), Reply::Status("QUEUED"), "{line}");
    }
    words(&client.run("EXEC"))
}

fn element(number: usize) -> String {
    format!("{number:0ELEMENT_BYTES$}")
}

fn fill(client: &mut Client) {
    let pieces = || (0..LARGE).step_by(PIECE).map(|start| start..start + PIECE);
    for head in ["HSET hash", "RPUSH list", "SADD set", "ZADD zset"] {
        let is_of_pairs = head.starts_with(['H', 'Z']);
        let one = |n| {
            if is_of_pairs { format!(" {n} {}", element(n)) } else { format!(" {}", element(n)) }
        };
        for piece in pieces() {
            let reply = run(client, &(head.to_owned() + &piece.map(one).collect::<String>()));
            assert!(reply.parse::<usize>().is_ok(), "{head}: {reply}");
        }
    }
    let script = "for n = ARGV[1] + 1, ARGV[2] do redis.call('XADD', KEYS[1], n, 'f', ARGV[3]) end";
    for piece in pieces() {
        let (start, end) = (piece.start.to_string(), piece.end.to_string());
        assert_eq!(call(client, &["EVAL", script, "1", "stream", &start, &end, &element(0)]), "_");
    }
    check(client, "XGROUP CREATE stream g 0 => OK");
}

/// Takes one element from each large collection, and returns the lengths.
const TAKE_ONE: &str = "
    redis.call('HDEL', KEYS[1], ARGV[1])
    redis.call('SREM', KEYS[3], redis.call('LPOP', KEYS[2]))
    redis.call('ZPOPMIN', KEYS[4])
    local read = redis.call('XREADGROUP', 'GROUP', 'g', 'c', 'COUNT', 1, 'STREAMS', KEYS[5], '>')
    redis.call('XDEL', KEYS[5], read[1][2][1][1])
    local lengths = {}
    for at, name in ipairs({'HLEN', 'LLEN', 'SCARD', 'ZCARD', 'XLEN'}) do
        lengths[at] = redis.call(name, KEYS[at])
    end
    return lengths";

#[test]
fn large_collections_work_over_shards_through_every_node_and_survive_a_restart() {
    let mut cluster = start();
    fill(&mut cluster.nodes[0].client());
    for (turn, node) in cluster.nodes.iter().enumerate() {
        let (client, left) = (&mut node.client(), LARGE - turn - 1);
        let field = turn.to_string();
        let script = ["EVAL", TAKE_ONE, "5", "hash", "list", "set", "zset", "stream", &field];
        assert_eq!(call(client, &script), vec![left.to_string(); 5].join(" "));

        let last = element(LARGE - 1);
        check(client, &format!("LMOVE list other RIGHT LEFT => {last}; LLEN other => 1"));
        let lines = ["LMOVE other list LEFT RIGHT", "ZINTERCARD 2 set zset", "HINCRBY hash 9 1"];
        let refused = "ERR hash value is not an integer";
        assert_eq!(transaction(client, &lines), format!("{last} {left} {refused}"));
        check(client, &format!("EXISTS other => 0; ZINTERSTORE both 2 zset set => {left}"));
    }

    cluster.nodes.iter_mut().for_each(|node| node.kill());
    cluster.nodes.iter_mut().for_each(|node| node.start());
    cluster.wait_until_ready();
    wait_for_collections(&cluster);
    let (client, left) = (&mut cluster.nodes[1].client(), LARGE - 3);
    for count in COUNTS.into_iter().chain(["ZCARD both"]) {
        check(client, &format!("{count} => {left}"));
    }
    let all: Vec<_> = (3..LARGE).map(element).collect();
    for read in ["LRANGE list 0 -1", "ZRANGE both 0 -1", "SORT set ALPHA"] {
        assert!(run(client, read) == all.join(" "), "{read}");
    }
    check(client, "XPENDING stream g => 3 1-0 3-0 c 3; ZRANK zset none => _; HGET hash 2 => _");
}

#[test]
fn commands_on_keys_work_on_large_collections() {
    let cluster = start();
    let (client, other) = (&mut cluster.nodes[0].client(), &mut cluster.nodes[1].client());
    fill(client);
    for count in COUNTS {
        let (count, key) = count.split_once(' ').expect("a command and a key");
        let bytes: usize = run(client, &format!("MEMORY USAGE {key}")).parse().expect("a number");
        assert!((1..6).contains(&(bytes / (LARGE * ELEMENT_BYTES))), "{key} takes {bytes} bytes");
        check(
            client,
            &format!(
                "EXPIRE {key} 1000 => 1; COPY {key} copy => 1; RENAME {key} renamed => OK;
                 TYPE {key} => none; TYPE renamed => {key}; PERSIST renamed => 1;
                 {count} copy => {LARGE}; PEXPIRE copy 1 => 1"
            ),
        );
        wait_until("the copy expires", || run(other, &format!("{count} copy")) == "0");
        check(other, &format!("{count} renamed => {LARGE}; RENAMENX renamed {key} => 1"));
    }

    for (write, outcome) in [("HDEL hash none => 0", "1 1200"), ("HDEL hash 0 => 1", "_")] {
        check(client, "WATCH hash => OK");
        check(other, write);
        assert_eq!(transaction(client, &["SADD done a", "LLEN list"]), outcome, "{write}");
    }
    check(client, "DEL hash list set zset stream done => 6; DBSIZE => 0");
}

#[test]
fn every_replica_reads_what_was_acknowledged() {
    let cluster = start();
    let writer = &mut cluster.nodes[0].client();
    let mut readers: Vec<_> = cluster.nodes.iter().map(|node| node.client()).collect();
    readers.iter_mut().for_each(|reader| check(reader, "READONLY => OK"));
    for n in 1..=30 {
        check(writer, &format!("RPUSH list {n} => {n}; ZINCRBY zset 1 a => {n}"));
        for reader in &mut readers {
            check(
                reader,
                &format!("LINDEX list -1 => {n}; ZUNION 2 zset none WITHSCORES => a {n}"),
            );
        }
    }
}

/// Elements go round through lists on several shards, moved by clients of all nodes.
#[test]
fn concurrent_moves_neither_lose_nor_double_an_element() {
    const LISTS: [&str; 3] = ["a", "b", "c"];
    let cluster = start();
    let client = &mut cluster.nodes[0].client();
    check(client, "RPUSH a 1 2 3 => 3; RPUSH b 4 5 6 => 3; RPUSH c 7 8 9 => 3");
    let assert_complete = |client: &mut Client| {
        let script = "local all = {} for _, key in ipairs(KEYS) do \
            for _, it in ipairs(redis.call('LRANGE', key, 0, -1)) do all[#all + 1] = it end end \
            table.sort(all) return all";
        assert_eq!(call(client, &["EVAL_RO", script, "3", "a", "b", "c"]), "1 2 3 4 5 6 7 8 9");
    };
    let work = |number: usize| {
        let (client, mut moved) = (&mut cluster.nodes[number % 3].client(), 0);
        for turn in number..number + 30 {
            let (from, to) = (LISTS[turn % 3], LISTS[(turn + 1 + number % 2) % 3]);
            let reply = run(client, &format!("LMOVE {from} {to} LEFT RIGHT"));
            assert!(reply.len() == 1 || reply.starts_with("UNCERTAIN"), "{reply}");
            moved += usize::from(reply.parse::<u8>().is_ok());
            if turn % 10 == 0 {
                assert_complete(client);
            }
        }
        moved
    };
    let moved: usize = thread::scope(|scope| {
        let workers: Vec<_> = (0..6).map(|number| scope.spawn(move || work(number))).collect();
        workers.into_iter().map(|worker| worker.join().expect("it passes")).sum()
    });
    assert!(moved > 90, "only {moved} of 180 commands found an element");
    assert_complete(client);
}

#[test]
fn a_command_beyond_a_limit_is_refused_and_changes_nothing() {
    let cluster = start();
    let client = &mut cluster.nodes[2].client();
    let mebibyte = "x".repeat(1 << 20);
    for length in 1..=16 {
        assert_eq!(run(client, &format!("RPUSH list {mebibyte}")), length.to_string());
    }
    check(client, "SADD set a => 1; HSET hash f v => 1; ZADD zset 1 a => 1");
    let too_long = format!("RPUSH list a {}x", mebibyte.repeat(8));
    for line in [
        "SRANDMEMBER set -9223372036854775807",
        "HRANDFIELD hash -4000000000 WITHVALUES",
        "ZRANDMEMBER zset -4000000000",
        &too_long,
    ] {
        let reply = client.run(line);
        let name = &line[..line.len().min(40)];
        assert!(matches!(reply, Reply::Error(_)), "{name} is executed");
        assert!(matches!(&text(&reply)[..4], "ERR " | "OOM "), "{name}: {reply:?}");
        check(client, "LLEN list => 16; EXISTS copy => 0");
    }
    check(client, "RENAME list copy => OK; LLEN copy => 16; LLEN list => 0");
}

/// As in Redis 8.8, the count is cut down when it is given, so no later entry catches up.
#[test]
fn a_group_starts_with_no_more_entries_read_than_its_stream_has_had() {
    let cluster = Cluster::start(&Options::default());
    let mut client = cluster.nodes[0].client();
    wait_until("the level is raised", || client.run("DELEX s") == Reply::Integer(0));
    for lines in [
        "XGROUP CREATE s g $ ENTRIESREAD 3",
        "XGROUP CREATE s g 0; XGROUP SETID s g $ ENTRIESREAD 3",
        "MULTI; XGROUP CREATE s g $ ENTRIESREAD 3; EXEC",
        "EVAL redis.call('XGROUP','CREATE',KEYS[1],'g','$','ENTRIESREAD',3) 1 s",
    ] {
        let all = format!("DEL s; XADD s 1 f v; {lines}; XADD s 2 f v; XADD s 3 f v; XADD s 4 f v");
        all.split("; ").for_each(|line| drop(client.run(line)));
        let found = words(&client.run("XINFO GROUPS s"));
        assert!(found.ends_with("entries-read 1 lag 3"), "{lines}: {found}");
    }
}
