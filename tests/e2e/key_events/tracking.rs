//! `CLIENT TRACKING`: its modes, and caches beside writers and failures.

use std::collections::BTreeMap;

use super::{check, messages, next, set_classes};
use crate::common::client::{Client, words};
use crate::common::{Cluster, Node, Options, wait_until};

fn tracker(node: &Node, options: &str) -> Client {
    let mut client = node.client();
    check(&mut client, &format!("HELLO 3;CLIENT TRACKING ON {options}"), "server;OK");
    client
}

/// The sorted keys of the invalidations for all that is committed.
fn invalidated(client: &mut Client) -> String {
    let all = messages(client).join(" ");
    let mut keys: Vec<_> = all.split(' ').filter(|it| *it != "invalidate").collect();
    keys.sort_unstable();
    keys.join(" ")
}

#[test]
fn each_mode_invalidates_the_keys_that_it_does_in_redis() {
    let mut cluster = Cluster::prepare(&Options::default());
    let secret = tempfile::NamedTempFile::new().expect("a private file");
    std::fs::write(&secret, "a-secret-of-nodes-0123456789abcdef").expect("write");
    for node in &mut cluster.nodes {
        node.set("--peer-secret-file", &secret.path().display().to_string());
        node.start();
    }
    cluster.wait_until_ready();
    let (node, writer) = (&cluster.nodes[0], &mut cluster.nodes[1].client());
    set_classes(node, "Ee");
    check(writer, "ACL SETUSER app on nopass +@all &* %R~a %W~b", "OK");
    let script = r#"EVAL "redis.call('GET', 'b')" 2 a b"#;
    let cases = [
        ("", "GET a;WATCH b;HSET h f v;EXISTS c", "_;OK;1;0", "a c"),
        ("OPTIN", "GET a;CLIENT CACHING YES;GET b;GET c", "1;OK;1;1", "b"),
        ("OPTIN", "CLIENT CACHING YES;MULTI;PTTL a;GET b;EXEC;GET c", "OK;OK;Q;Q;-1 1;1", "a b"),
        ("OPTOUT", "GET a;CLIENT CACHING NO;GET b;GET c", "1;OK;1;1", "a c"),
        ("BCAST PREFIX a PREFIX c", "GET b", "1", "a c"),
        ("BCAST", "AUTH app any", "OK", "a"),
        ("", "SELECT 1;GET a", "OK;_", ""),
        ("", "GET a;CLIENT TRACKING OFF;CLIENT TRACKING ON", "1;OK;OK", ""),
        ("", "GET a;RESET;HELLO 3;CLIENT GETREDIR", "1;RESET;server;-1", ""),
        ("", script, "_", "b"),
        ("", &script.replace("2 a b", "0"), "_;invalidate b", ""),
        ("NOLOOP", "GET a;SET a 2;INCR a", "1;OK;3", "a"),
        ("BCAST NOLOOP", "MSET x 1 y 1;RPUSH l e;BLPOP l 0", "OK;1;l e", "a b c"),
        ("BCAST", "SET x 2", "OK;invalidate x", "a b c"),
        ("", "GET a;SETNX a 5", "1;0", "a"),
        ("", "GET a;FLUSHALL", "1;OK;invalidate _", ""),
    ];
    for (options, lines, replies, want) in cases {
        let mut client = tracker(node, options);
        check(&mut client, lines, replies);
        assert_eq!(invalidated(&mut client), "", "{options}: {lines}");
        check(writer, "MSET a 1 b 1 c 1", "OK");
        assert_eq!(invalidated(&mut client), want, "{options}: {lines}");
    }

    // The reply to its own write comes with the invalidation, and only the first change has one.
    let client = &mut tracker(node, "");
    for (lines, replies) in [("GET a", "1"), ("INCR a", "2"), ("INCR a", "invalidate a;3")] {
        check(client, lines, replies);
    }
    check(client, "MGET a b c", "3 1 1");
    check(writer, "CONFIG SET tracking-table-max-keys 1", "OK");
    assert!(invalidated(client).len() >= "a b".len());
    assert_eq!(client.info::<u64>("tracking_total_keys"), 1);
    check(client, "CLIENT TRACKINGINFO", "flags on redirect 0 prefixes");
    for (line, error) in [
        ("TRACKING ON BCAST", "You can't switch BCAST mode"),
        ("TRACKING ON PREFIX a", "PREFIX option requires BCAST"),
        ("TRACKING ON OPTIN OPTOUT", "You can't specify both"),
        ("TRACKING ON REDIRECT 12345", "The client ID you want redirect to does not exist"),
        ("TRACKING ON REDIRECT", "syntax error"),
        ("CACHING YES", "CLIENT CACHING YES is only valid"),
    ] {
        check(client, &format!("CLIENT {line}"), &format!("ERR {error}"));
    }
    check(writer, "CLIENT TRACKING ON BCAST PREFIX ab PREFIX a", "ERR Prefix 'ab' overlaps");
    check(client, "MULTI;CLIENT TRACKING OFF;EXEC", "OK;ERR;EXECABORT");
}

#[test]
fn no_failure_leaves_a_cache_without_its_invalidations() {
    let mut cluster = Cluster::start(&Options::default());
    set_classes(&cluster.nodes[0], "Ee");
    let redirect = |from: &Node| {
        let mut target = cluster.nodes[0].client();
        let client = tracker(from, &format!("REDIRECT {}", words(&target.run("CLIENT ID"))));
        check(&mut target, "SUBSCRIBE __redis__:invalidate", "subscribe");
        (client, target)
    };
    for from in &cluster.nodes[..2] {
        let (mut client, mut target) = redirect(from);
        check(&mut client, "STRLEN a;INCR a", ";");
        check(&mut target, "", "message __redis__:invalidate a");
        check(&mut target, "QUIT", "OK");
        target.read_to_close().expect("it is closed");
        check(&mut client, "STRLEN a;INCR a", ";;tracking-redir-broken");
    }
    let (_client, mut target) = redirect(&cluster.nodes[1]);
    let (mut reader, mut keys) = (tracker(&cluster.nodes[0], ""), Cluster::keys("k", 20));
    keys.sort();
    check(&mut reader, &format!("EXISTS {}", keys.join(" ")), "0");
    cluster.nodes[1].kill();
    assert_eq!(target.read_to_close().expect("it is closed"), b"");
    let line = format!("MSET {} v", keys.join(" v "));
    wait_until("it is written", || words(&cluster.nodes[2].client().run(&line)) == "OK");
    // The other answer is that of an election that has taken over three seconds.
    assert!([keys.join(" "), "_".into()].contains(&invalidated(&mut reader)));

    let mut of_all = tracker(&cluster.nodes[0], "BCAST");
    let (mut subscribed, mut reader) = (reader, tracker(&cluster.nodes[0], ""));
    [&mut subscribed, &mut reader].into_iter().for_each(|it| check(it, "GET a", "4"));
    cluster.nodes[2].kill();
    assert_eq!(next(&mut reader), "invalidate _");
    // A node that is cut off sends nothing to subscribers.
    subscribed.read_to_close().expect("it is closed");
    of_all.read_to_close().expect("it is closed");
}

#[test]
fn a_cache_equals_the_store_once_writes_stop() {
    assert_eq!(stale_keys(""), 0);
    assert!(stale_keys("invalidation-overtakes-read") > 0);
}

/// Caches reads whose keys change before their replies are sent.
fn stale_keys(bug: &str) -> usize {
    let mut cluster = Cluster::prepare(&Options::single());
    cluster.nodes[0].start_with(&[("PLANTED_BUG", bug)]);
    cluster.wait_until_ready();
    set_classes(&cluster.nodes[0], "Ee");
    let (mut client, keys) = (tracker(&cluster.nodes[0], ""), Cluster::keys("k", 50));
    let mut cache = BTreeMap::new();
    for key in &keys {
        // The event of the write arrives ahead of the reply, which has the old value.
        check(&mut client, &format!("MULTI;GET {key};INCR {key};EXEC"), "OK;QUEUED;QUEUED");
        for message in messages(&mut client) {
            match message.split_once(' ').expect("two words") {
                ("invalidate", key) => cache.remove(key),
                (value, _) => cache.insert(key.as_str(), value.to_owned()),
            };
        }
    }
    let mut other = cluster.nodes[0].client();
    cache.iter().filter(|(key, value)| words(&other.run(&format!("GET {key}"))) != **value).count()
}
