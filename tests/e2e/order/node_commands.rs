//! Commands that the node executes itself, among commands on keys.

use super::{check, pipeline, repeat, replies, send, start, subscriber};
use crate::common::Options;
use crate::common::stored::info;
use crate::users::secured::{Secured, admin};

const PUBLISH: &str = r#"EVAL "redis.call('PUBLISH', 'news', ARGV[1])" 1"#;

#[test]
fn commands_of_the_node_wait_for_earlier_ones() {
    let secured = Secured::start(Options::single());
    let node = &secured.cluster.nodes[0];
    let (client, other) = (&mut admin(node), &mut admin(node));
    let got = pipeline(client, "INCR a; SELECT 1; INCR a; INCR b; INFO keyspace; SELECT 0");
    assert!(got[4].contains("db0:keys=1,") && got[4].contains("db1:keys=2,"), "{got:?}");

    // A single node has no replica, so this `WAIT` lasts until its client leaves.
    let sha = &pipeline(other, "SCRIPT LOAD return")[0];
    for (change, look, before) in [
        ("SCRIPT FLUSH", &*format!("SCRIPT EXISTS {sha}"), "1"),
        ("CONFIG SET slowlog-max-len 5", "CONFIG GET slowlog-max-len", "slowlog-max-len 128"),
        ("MULTI; CONFIG SET slowlog-max-len 6; EXEC", "CONFIG GET slow*len", "slowlog-max-len 5"),
        ("ACL SETUSER new", "ACL USERS", "default"),
    ] {
        let waiting = &mut admin(node);
        send(waiting, &format!("INCR a; WAIT 1 0; {change}; PING"));
        replies(waiting, 1);
        check(other, look, before);
        waiting.finish().expect("closed");
        assert!(waiting.read_to_close().expect("the end").ends_with(b"+PONG\r\n"), "{change}");
        assert_ne!(pipeline(other, look), [before]);
    }

    let script = r#"EVAL "return redis.call('INCR', KEYS[1])" 1 n"#;
    check(client, &format!("{script}; WATCH n; MULTI; INCR n; EXEC"), "1; OK; OK; QUEUED; 2");
    check(client, &format!("WATCH n; {script}; MULTI; INCR n; EXEC"), "OK; 3; OK; QUEUED; _");
    check(other, "ACL SETUSER app on >canary-app ~* +@all; AUTH app canary-app", "OK; OK");
    check(other, &format!("{script}; ACL SETUSER app -incr; INCR n"), "4; OK; NOPERM*");
    check(other, "SET a 1; SET b 2; QUIT", "OK; OK; OK");
}

#[test]
fn messages_keep_their_place_among_writes() {
    let cluster = start(&Options::default());
    let (client, reader) = (&mut cluster.nodes[0].client(), &mut cluster.nodes[1].client());
    let news = &mut subscriber(&cluster.nodes[1]);
    let publish = |n| match n % 4 {
        0 => format!("SET k{n} v; PUBLISH news {n}"),
        1 => format!("MULTI; SET k{n} v; PUBLISH news {n}; EXEC"),
        _ => format!("SET k{n} v; {PUBLISH} s{n} {n}"),
    };
    let commands = repeat(100, publish);
    send(client, &commands);
    for n in 0..100 {
        assert_eq!(replies(news, 1), [format!("message news {n}")]);
        check(reader, &format!("GET k{n}"), "v");
    }
    replies(client, commands.split(';').count());

    // Whoever sees a write has been sent the messages before it.
    pipeline(reader, "HELLO 3; SUBSCRIBE news");
    send(client, &repeat(300, |n| format!("PUBLISH news {n}; INCR sent")));
    let (mut received, mut sent) = (0, 0);
    while sent < 300 {
        send(reader, "INCRBY sent 0");
        sent = loop {
            match replies(reader, 1)[0].parse() {
                Ok(sent) => break sent,
                Err(_) => received += 1,
            }
        };
        let lagging = || info(&mut cluster.nodes[0].client(), "coracle_pubsub_lagging_cores");
        assert!(sent <= received || lagging() > 0, "{sent} writes, {received} messages");
    }
}

/// So many messages take several turns to deliver, and the script is answered before that.
#[test]
fn subscriptions_change_after_the_messages_of_an_earlier_script() {
    let cluster = start(&Options::single());
    let client = &mut cluster.nodes[0].client();
    let script = r#"EVAL "for i = 1, 20 do redis.call('PUBLISH', 'news', ('m'):rep(2e5)) end" 0"#;
    pipeline(client, "HELLO 3");
    check(client, &format!("{script}; SUBSCRIBE news"), "_; subscribe news 1");
    check(client, "PUBLISH other m", "0");
    send(client, &format!("{script}; UNSUBSCRIBE"));
    assert_eq!(replies(client, 22)[21], "unsubscribe news 0");
}

#[test]
fn a_transaction_publishes_in_the_order_of_its_commands() {
    let cluster = start(&Options::single());
    let (client, news) = (&mut cluster.nodes[0].client(), &mut subscriber(&cluster.nodes[0]));
    let parts = format!("PUBLISH news 0; SET a b; {PUBLISH} a 1; PUBLISH news 2; {PUBLISH} b 3");
    let got = pipeline(client, &format!("WATCH w; MULTI; {parts}; EXEC; PUBLISH news 4"));
    assert_eq!(got[7], "1 OK _ 1 _");
    assert_eq!(replies(news, 5).join(";"), repeat(5, |n| format!("message news {n}")));
}
