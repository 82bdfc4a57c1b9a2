//! Pub/sub and `CLIENT LIST` over several nodes, and what faults and slow subscribers do to them.

use std::time::{Duration, Instant};

use coracle_engine::Reply;
use coracle_engine::command::MESSAGE_BYTES_MAX;

use crate::common::client::{Client, text, words};
use crate::common::stored::info;
use crate::common::{Cluster, Node, Options, is_too_slow, wait_until};

fn subscriber(node: &Node, line: &str) -> Client {
    let mut client = node.client();
    wait_until("pub/sub works", || words(&client.run("PUBSUB NUMSUB")).is_empty());
    assert!(words(&client.run(line)).contains("subscribe"), "{line}");
    client
}

fn next(client: &mut Client) -> String {
    words(&client.reply().expect("a message"))
}

/// Sends lines, which `;` separates, at once.
fn send(client: &mut Client, lines: &str) {
    client.send_raw((lines.replace(';', "\r\n") + "\r\n").as_bytes()).expect("sent");
}

/// Sends lines at once, and compares the beginnings of what comes back.
fn check(client: &mut Client, lines: &str, replies: &[&str]) {
    send(client, lines);
    for want in replies {
        let got = next(client);
        assert!(got.starts_with(want), "{lines}: '{got}' instead of '{want}'");
    }
}

/// Waits until publishers on `node` wait for all cores.
fn wait_for_all_cores(node: &Node) {
    let mut client = node.client();
    wait_until("no core lags", || info(&mut client, "coracle_pubsub_lagging_cores") == 0);
}

#[test]
fn messages_and_queries_reach_all_cores_of_all_nodes() {
    let cluster = Cluster::start(&Options { cores: 2, ..Options::default() });
    let mut patterns = subscriber(&cluster.nodes[1], "PSUBSCRIBE n*");
    let mut sharded = subscriber(&cluster.nodes[2], "SSUBSCRIBE news");
    let ports = cluster.nodes.iter().flat_map(|node| [node.ports.core, node.ports.core + 1]);
    let mut each: Vec<_> = ports.map(|port| Client::connect(port).expect("it serves")).collect();
    for client in &mut each {
        check(client, "CLIENT SETNAME worker;SUBSCRIBE news", &["OK", "subscribe news 1"]);
    }
    let mut publisher = cluster.nodes[0].client();
    wait_until("all are counted", || words(&publisher.run("PUBSUB NUMSUB news")) == "news 6");
    let lines: Vec<_> = (0..300).map(|number| format!("PUBLISH news {number}")).collect();
    check(&mut publisher, &lines.join(";"), &["7"; 300]);
    for number in 0..300 {
        each.iter_mut().for_each(|it| assert_eq!(next(it), format!("message news {number}")));
        assert_eq!(next(&mut patterns), format!("pmessage n* news {number}"));
    }
    let queries = "SPUBLISH news s;PUBSUB CHANNELS n?ws;PUBSUB NUMPAT;PUBSUB SHARDNUMSUB a news";
    check(&mut publisher, queries, &["1", "news", "1", "a 0 news 1"]);
    assert_eq!(next(&mut sharded), "smessage news s");

    let count = |client: &mut Client, line| text(&client.run(line)).matches("name=worker").count();
    assert_eq!(count(&mut publisher, "CLIENT LIST"), 6);
    assert_eq!(count(&mut publisher, "CLIENT LIST TYPE normal"), 0);
    assert_eq!(count(&mut cluster.nodes[0].core_client(), "CLIENT LIST"), 2);
    let list = text(&publisher.run("CLIENT LIST TYPE pubsub"));
    let line = list.lines().find(|line| line.contains("flags=P db=0 sub=0 psub=1 ssub=0"));
    let id = line.and_then(|line| line.split(['=', ' ']).nth(1)).expect(&list);
    check(&mut publisher, &format!("CLIENT KILL ID {id};CLIENT KILL TYPE pubsub"), &["1", "7"]);
    check(&mut publisher, "PUBLISH news last", &["0"]);
}

#[test]
fn a_subscriber_has_the_modes_of_redis() {
    let options = Options { flags: vec!["--timeout".into(), "1".into()], ..Options::single() };
    let cluster = Cluster::start(&options);
    let mut client = subscriber(&cluster.nodes[0], "SUBSCRIBE a");
    // A client that has fallen silent later is closed for it.
    assert_eq!(cluster.nodes[0].client().read_to_close().expect("it is closed"), b"");
    let refusal = "ERR Can't execute 'get': only (P|S)SUBSCRIBE";
    check(&mut client, "PING x;GET k;PSUBSCRIBE p", &["pong x", refusal, "psubscribe p 2"]);
    let replies = ["unsubscribe a 1", "unsubscribe _ 1", "RESET", "0", "server"];
    check(&mut client, "UNSUBSCRIBE;UNSUBSCRIBE;RESET;PUBLISH p m;HELLO 3", &replies);
    send(&mut client, "SET k v;SUBSCRIBE a;PUBLISH a m");
    let want = "+OK\r\n>3\r\n$9\r\nsubscribe\r\n$1\r\na\r\n:1\r\n\
                :1\r\n>3\r\n$7\r\nmessage\r\n$1\r\na\r\n$1\r\nm\r\n";
    assert_eq!(client.read_exact(want.len()).expect("replies"), want.as_bytes());
    let replies = ["OK", "QUEUED", "subscribe b 2", "subscribe c 3", "v"];
    check(&mut client, "MULTI;SUBSCRIBE b c;EXEC;GET k", &replies);
    let long = client.call(&["SUBSCRIBE", &"c".repeat(65_537)]).expect("a reply");
    assert_eq!(text(&long), "ERR a channel or pattern may have at most 65536 bytes");
}

#[test]
fn a_message_follows_the_writes_before_it_and_only_a_commit() {
    let cluster = Cluster::start(&Options::default());
    let mut listener = subscriber(&cluster.nodes[1], "SUBSCRIBE c");
    let (mut publisher, mut reader) = (cluster.nodes[0].client(), cluster.nodes[1].client());
    wait_until("it is counted", || words(&publisher.run("PUBSUB NUMSUB c")) == "c 1");
    for (round, key) in Cluster::keys("k", 20).iter().enumerate() {
        let (lines, replies): (_, &[_]) = match round % 3 {
            0 => ("SET @ v;PUBLISH c @", &["OK", "1"]),
            1 => ("SET @ v;MULTI;PUBLISH c @;EXEC", &["OK", "OK", "QUEUED", "1"]),
            _ => ("MULTI;PUBLISH c @;SET @ v;EXEC", &["OK", "QUEUED", "QUEUED", "1 OK"]),
        };
        send(&mut publisher, &lines.replace('@', key));
        assert_eq!(next(&mut listener), format!("message c {key}"));
        assert_eq!(words(&reader.run(&format!("GET {key}"))), "v", "{lines}");
        replies.iter().for_each(|want| assert_eq!(next(&mut publisher), *want, "{lines}"));
    }
    let id = words(&publisher.run("KV.SESSION"));
    for (before, end, reply) in [
        ("WATCH w;SET w v", "EXEC", "_"),
        ("PING;PING", "DISCARD", "OK"),
        ("PING;PING", &format!("KV.ONCE n {id} 1 0 EXEC"), "SESSIONCOMMAND"),
    ] {
        let lines = format!("{before};MULTI;INCR n;PUBLISH c never;{end}");
        check(&mut publisher, &lines, &["", "", "OK", "QUEUED", "QUEUED", reply]);
    }
    let replies = ["OK", "QUEUED", "ERR", "EXECABORT", "_"];
    check(&mut publisher, "MULTI;PUBLISH c never;PUBLISH c;EXEC;GET n", &replies);
    // Its client does not stay for the reply.
    send(&mut publisher, "MULTI;INCR n;PUBLISH c last;EXEC");
    drop(publisher);
    assert_eq!(next(&mut listener), "message c last");
}

#[test]
fn the_failure_of_a_node_disturbs_neither_publishers_nor_subscribers_of_others() {
    let mut cluster = Cluster::start(&Options::default());
    let mut stays = subscriber(&cluster.nodes[1], "SUBSCRIBE c");
    let mut paused = subscriber(&cluster.nodes[2], "SUBSCRIBE c");
    let mut publisher = cluster.nodes[0].client();
    let mut publish = |count: usize, message: &str| {
        let start = Instant::now();
        for _ in 0..count {
            let reply = publisher.call(&["PUBLISH", "c", message]).expect("a reply");
            assert!(matches!(reply, Reply::Integer(_)), "{reply:?}");
            assert!(next(&mut stays).ends_with(message));
        }
        assert!(text(&publisher.run("CLIENT LIST")).contains("cmd=client"));
        start.elapsed()
    };

    cluster.nodes[2].pause();
    assert!(!is_too_slow(publish(50, "kept"), Duration::from_secs(1)));
    cluster.nodes[2].resume();
    (0..50).for_each(|_| assert_eq!(next(&mut paused), "message c kept"));
    wait_for_all_cores(&cluster.nodes[0]);

    // More than is kept for a node.
    cluster.nodes[2].pause();
    publish(1, "first");
    publish(18, &"x".repeat(1 << 20));
    cluster.nodes[2].resume();
    assert!(paused.read_to_close().expect("it is closed").len() < 100);
    assert!(cluster.nodes[2].log_with("subscribers closed").contains("subscribers=1"));

    cluster.nodes[2].kill();
    assert!(!is_too_slow(publish(50, "dead"), Duration::from_millis(500)));
    cluster.nodes[2].start();
    cluster.wait_until_ready();
    let mut back = subscriber(&cluster.nodes[2], "SUBSCRIBE other");
    publish(1, "back");
    cluster.nodes[2].client().run("PUBLISH c hello");
    assert_eq!(next(&mut stays), "message c hello");
    publisher.run("PUBLISH other hello");
    assert_eq!(next(&mut back), "message other hello");
}

#[test]
fn a_slow_subscriber_is_closed_and_the_others_get_everything() {
    let cluster = Cluster::start(&Options::single());
    let node = &cluster.nodes[0];
    let mut slow: Vec<_> = (0..20).map(|_| subscriber(node, "PSUBSCRIBE *")).collect();
    let (mut fast, mut publisher) = (subscriber(node, "SUBSCRIBE c"), node.client());
    let (message, mut count) = ("x".repeat(1 << 20), 0);
    while publisher.call(&["PUBLISH", "c", &message]).expect("a reply") != Reply::Integer(1) {
        assert!(next(&mut fast).ends_with(&message));
        assert!(info(&mut publisher, "coracle_pubsub_bytes") < 48 << 20, "it is not copied");
        count += 1;
    }
    assert!((32..64).contains(&count), "{count} MiB were published");
    slow[0].read_to_close().expect("it is closed");
    wait_until("they are counted", || {
        info(&mut publisher, "coracle_subscribers_closed_slow") == 20
    });
    assert_eq!(info(&mut publisher, "pubsub_clients"), 1);
}

#[test]
fn long_messages_reach_other_nodes_in_their_place() {
    let cluster = Cluster::start(&Options::default());
    let node = &cluster.nodes[0];
    let mut subscribers =
        [subscriber(node, "SUBSCRIBE c"), subscriber(&cluster.nodes[1], "PSUBSCRIBE c")];
    let long: Vec<u8> = (0..=250).collect::<Vec<u8>>().repeat(MESSAGE_BYTES_MAX / 250);
    let (mut publisher, two_mib) = (node.client(), &long[..2 << 20]);
    wait_until("the level is raised", || {
        let refusal = publisher.call(&[b"PUBLISH", &b"none"[..], &long[..9 << 20]]);
        refusal.expect("a reply") == Reply::Integer(0)
    });
    wait_for_all_cores(node);
    let script = b"redis.call('PUBLISH', 'c', ARGV[1]) redis.call('PUBLISH', 'c', 'script')";
    let commands: [&[&[u8]]; 8] = [
        &[b"PUBLISH", b"c", &long[..MESSAGE_BYTES_MAX]],
        &[b"PUBLISH", b"c", b"short"],
        &[b"MULTI"],
        &[b"PUBLISH", b"c", &long[..10 << 20]],
        &[b"EVAL", script, b"0", two_mib],
        &[b"PUBLISH", b"c", b"last"],
        &[b"EXEC"],
        &[b"PUBLISH", b"c", &long[..=MESSAGE_BYTES_MAX]],
    ];
    commands.iter().for_each(|command| publisher.send(command).expect("the node reads"));
    let refusal = "ERR 'publish' may have at most 33554432 bytes in an argument";
    for want in ["2", "2", "OK", "QUEUED", "QUEUED", "QUEUED", "2 _ 2", refusal] {
        assert_eq!(next(&mut publisher), want);
    }
    let messages =
        [&long[..MESSAGE_BYTES_MAX], b"short", &long[..10 << 20], two_mib, b"script", b"last"];
    for (client, want) in [0, 1].into_iter().flat_map(|client| messages.map(|it| (client, it))) {
        let Ok(Reply::Array(mut got)) = subscribers[client].reply() else { panic!("no message") };
        assert!(got.pop() == Some(Reply::Bulk(want.to_vec())), "{} bytes", want.len());
    }
}

#[test]
fn costly_patterns_and_countless_subscriptions_meet_limits() {
    let flags = vec!["--maxmemory".into(), "256MiB".into()];
    let cluster = Cluster::start(&Options { flags, ..Options::single() });
    let node = &cluster.nodes[0];
    let mut costly = subscriber(node, &format!("PSUBSCRIBE *{}b", "a".repeat(1000)));
    let (mut plain, channel) = (subscriber(node, "PSUBSCRIBE *a*a*a"), "a".repeat(10_000));
    assert_eq!(node.client().run(&format!("PUBLISH {channel} m")), Reply::Integer(1));
    assert_eq!(costly.read_to_close().expect("it is closed"), b"");
    assert!(next(&mut plain).ends_with("aa m"));
    let name = |number| format!("{number}{}", "n".repeat(60_000));
    let mut replies = (0..600).map(|number| plain.call(&["SUBSCRIBE", &name(number)]));
    let refusal = replies.find(|reply| !matches!(reply, Ok(Reply::Array(_))));
    assert!(
        text(&refusal.expect("a limit").expect("a reply")).starts_with("OOM the subscriptions")
    );
    drop(plain);
    let mut client = node.client();
    wait_until("all is freed", || info(&mut client, "coracle_pubsub_bytes") == 0);
}
