//! Commands, transactions and replies that are too large for a turn of a core: their order, their
//! limits, and the memory that they take.

use std::thread;

use coracle_engine::command::STRING_BYTES_MAX;
use coracle_engine::{FeatureLevel, Reply};
use coracle_net::resp::encode_request;

use crate::common::client::{Client, bulk, text, words};
use crate::common::{Cluster, Options, wait_until};
use crate::users::secured::{Secured, admin};

/// More arguments or elements than a core handles by itself.
const COUNT: usize = 20_000;

fn single(flags: &str) -> Cluster {
    let flags = flags.split_whitespace().map(str::to_owned).collect();
    let cluster = Cluster::start(&Options { flags, ..Options::single() });
    wait_until("the level is raised", || {
        cluster.nodes[0].configuration().level >= FeatureLevel::OLDEST
    });
    cluster
}

fn numbers() -> String {
    (0..COUNT).map(|number| number.to_string()).collect::<Vec<_>>().join(" ")
}

/// Sends all commands, which `;` separates, before it reads their replies.
fn pipeline(client: &mut Client, lines: &str) -> Vec<Reply> {
    let mut requests = Vec::new();
    for line in lines.split(';') {
        encode_request(&line.split(' ').map(str::as_bytes).collect::<Vec<_>>(), &mut requests);
    }
    client.send_raw(&requests).expect("the node reads");
    lines.split(';').map(|_| client.reply().expect("a reply")).collect()
}

fn pipeline_words(client: &mut Client, lines: &str) -> Vec<String> {
    pipeline(client, lines).iter().map(words).collect()
}

#[test]
fn large_commands_and_replies_keep_their_place_in_a_pipeline() {
    let (cluster, all) = (single(""), numbers());
    let client = &mut cluster.nodes[0].client();
    let lines = format!(
        "SELECT 1;RPUSH l first;RPUSH l {all};LPOP l;LRANGE l 0 -1;PING;GET {all};NOSUCH {all};\
         EVAL return(#ARGV) 0 {all};LLEN l"
    );
    let (count, one_more) = (COUNT.to_string(), (COUNT + 1).to_string());
    let (arity, unknown) = ("ERR wrong number of arguments for 'get'", "ERR unknown command");
    let wanted = ["OK", "1", &one_more, "first", &all, "PONG", arity, unknown, &count, &count];
    for (got, want) in pipeline_words(client, &lines).iter().zip(wanted) {
        assert!(got.starts_with(want), "{got:.80} instead of {want:.80}");
    }
}

#[test]
fn a_large_transaction_has_its_commands_without_keys_in_their_places() {
    let (cluster, all) = (single(""), numbers());
    let client = &mut cluster.nodes[0].client();
    let increments = "INCR n;".repeat(COUNT);
    let lines = format!(
        "MULTI;PING;ZADD z 1.5 a;{increments}PUBLISH c m;SELECT 1;RPUSH l {all};SELECT 0;\
         ZRANGE z 0 0 WITHSCORES;LPOP n;EXEC;EXISTS l"
    );
    let [.., Reply::Array(replies), exists] = &pipeline(client, &lines)[..] else { panic!() };
    let count = Reply::Integer(COUNT as i64);
    assert_eq!(replies[..3], [Reply::Status("PONG"), Reply::Integer(1), Reply::Integer(1)]);
    let flat = Reply::Array(vec![bulk("a"), bulk("1.5")]);
    let last = [count.clone(), Reply::Integer(0), Reply::OK, count, Reply::OK, flat];
    assert_eq!((&replies[COUNT + 1..COUNT + 7], exists), (&last[..], &Reply::Integer(0)));
    assert_eq!(client.info::<String>("errorstat_WRONGTYPE"), "count=1");
}

#[test]
fn conditional_deletions_compare_with_a_long_string() {
    let cluster = single("");
    let (client, long) = (&mut cluster.nodes[0].client(), "v".repeat((8 << 20) + 1));
    wait_until("the level is raised", || client.run("DELEX k") == Reply::Integer(0));
    let id = words(&client.run("KV.SESSION"));
    for (lines, want) in [
        ("DELEX k IFNE #;DELEX k IFEQ #w;DELEX k IFEQ #", "0 0 1"),
        ("KV.ONCE k @ 1 0 DELIFEQ k #", "1"),
        ("MULTI;DELIFEQ k #w;DELEX k IFNE #w;EXEC", "OK QUEUED QUEUED 0 1"),
        ("EVAL return(redis.call('DELEX',KEYS[1],'IFEQ',ARGV[1])) 1 k #", "1"),
    ] {
        let lines = format!("SET k #;{lines};EXISTS k").replace('@', &id);
        let got = pipeline_words(client, &lines.replace('#', &long)).join(" ");
        assert_eq!(got, format!("OK {want} 0"), "{lines}");
    }
}

#[test]
fn large_commands_and_transactions_need_their_rights() {
    let (secured, all) = (Secured::start(Options::single()), numbers());
    let node = &secured.cluster.nodes[0];
    let (admin, client) = (&mut admin(node), &mut node.client());
    assert_eq!(admin.run("ACL SETUSER digits on >secret +@all ~[0-9]*"), Reply::OK);
    let lines = format!("AUTH digits secret;EXISTS {all};EXISTS {all} x;MULTI;MSET {all}");
    let denial = "NOPERM No permissions to access a key";
    assert_eq!(pipeline_words(client, &lines), ["OK", "0", denial, "OK", "QUEUED"]);
    assert_eq!(admin.run("ACL SETUSER digits -mset"), Reply::OK);
    assert!(text(&client.run("EXEC")).starts_with("NOPERM"));
    assert_eq!(admin.run("DBSIZE"), Reply::Integer(0));
}

/// The error comes before the argument does, and the connection goes on behind it.
#[test]
fn a_command_beyond_a_limit_or_the_memory_is_refused_at_once() {
    let cluster = single("--maxmemory 128MiB");
    let (client, piece) = (&mut cluster.nodes[0].client(), vec![b'v'; 1 << 20]);
    for (bytes, want) in [
        (STRING_BYTES_MAX + piece.len(), "ERR an argument may have at most 268435456 bytes"),
        (60 << 20, "OOM not executed: receiving the command or transaction needs at least"),
    ] {
        assert_eq!(pipeline_words(client, "MULTI;SET a b"), ["OK", "QUEUED"]);
        let head = format!("*3\r\n$3\r\nSET\r\n$1\r\nk\r\n${bytes}\r\n");
        client.send_raw(head.as_bytes()).expect("sent");
        let refusal = text(&client.reply().expect("a reply"));
        assert!(refusal.starts_with(want), "{refusal}");
        (0..bytes >> 20).for_each(|_| client.send_raw(&piece).expect("the node reads"));
        client.send_raw(b"\r\n").expect("sent");
        assert!(text(&client.run("EXEC")).starts_with("EXECABORT"));
    }
    let sets = format!("SET a {};", "v".repeat(1 << 20)).repeat(60);
    let replies = pipeline_words(client, &format!("MULTI;{sets}EXEC;DBSIZE"));
    assert_eq!(replies.iter().filter(|reply| reply.starts_with("OOM")).count(), 1, "{replies:?}");
    assert!(replies[61].starts_with("EXECABORT") && replies[62] == "0", "{replies:?}");
    client.send_raw(b"*100000000\r\n").expect("sent");
    assert!(text(&client.reply().expect("a reply")).contains("larger than 269484032 bytes"));
}

#[test]
fn ten_large_commands_take_turns_within_maxmemory() {
    let cluster = single("--maxmemory 320MiB");
    let (node, value) = (&cluster.nodes[0], vec![b'v'; 24 << 20]);
    thread::scope(|scope| {
        let set = || node.client().call(&[&b"SET"[..], b"long", &value]).expect("a reply");
        let (writers, mut other) = ([(); 10].map(|()| scope.spawn(set)), node.client());
        while !writers.iter().all(|writer| writer.is_finished()) {
            assert_eq!(other.run("SET short v"), Reply::OK);
        }
        writers.into_iter().for_each(|writer| assert_eq!(writer.join().ok(), Some(Reply::OK)));
    });
    assert!(node.client().run("GET long") == Reply::Bulk(value));
    assert!(node.peak_bytes() <= 320 << 20, "{} MiB", node.peak_bytes() >> 20);
}

#[test]
fn a_script_gets_the_free_memory_and_can_still_be_killed() {
    let cluster = single("--maxmemory 512MiB");
    let [client, other] = &mut [(); 2].map(|()| cluster.nodes[0].client());
    let mut eval = |body: &str| client.call(&["EVAL", body, "0"]).expect("a reply");
    assert!(eval("return ('x'):rep(20e6)") == Reply::Bulk(vec![b'x'; 20_000_000]));
    let refusal = text(&eval("return #('x'):rep(1e9)"));
    assert!(refusal.starts_with("OOM the script needs more than"), "{refusal}");
    let endless = "local s = ('x'):rep(70e6) redis.log(redis.LOG_WARNING, 'large') while 1 do end";
    client.send(&["EVAL", endless, "0"]).expect("the node reads");
    cluster.nodes[0].log_with("line=\"large\"");
    assert_eq!(other.run("EVAL return(1) 0"), Reply::Integer(1));
    assert_eq!(other.run("SCRIPT KILL"), Reply::OK);
    assert!(text(&client.reply().expect("a reply")).contains("killed"));
}
