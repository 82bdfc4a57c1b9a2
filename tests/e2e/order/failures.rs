//! A write that fails stops what was received behind it.

use coracle_engine::Reply;

use super::{check, pipeline, repeat, replies, send, start, subscriber};
use crate::common::client::{Client, words};
use crate::common::{Node, Options, wait_until};

/// The parts share one outage, because the first failure takes a whole deadline. The controller
/// keeps its majority, or the node would refuse all commands.
#[test]
fn nothing_passes_a_write_that_has_no_majority() {
    let mut cluster = start(&Options { nodes: 5, groups: 1, ..Options::default() });
    let (client, news) = (&mut cluster.nodes[0].client(), &mut subscriber(&cluster.nodes[0]));
    check(client, "SET kept 1", "OK");
    let layout = cluster.configuration();
    let others = layout.replicas(0).iter().filter(|&&id| id != 1);
    let lost: Vec<_> = others.take(2).map(|&id| id as usize - 1).collect();
    lost.iter().for_each(|&at| cluster.nodes[at].kill());
    wait_until("no shard has a leader", || {
        client.info_line("cluster_slots_ok").expect("a reply") == "0"
    });
    behind_a_failure(client, "LPUSH queue 1; PUBLISH news early; DEL kept", "!; !; !");
    a_shared_connection_stalls_once(client);
    received_commands_are_refused(client);
    a_transaction_without_its_watch_is_a_failed_write(client);
    unread_input_ends_the_connection(&cluster.nodes[0]);
    let unordered = &mut cluster.nodes[0].client();
    check(unordered, "KV.ORDER BUCKET; SET a b; PUBLISH other m", "OK; *; 0");
    behind_a_failure(client, "PUBLISH news early; MULTI; DEL kept", "!; OK; QUEUED");

    lost.iter().for_each(|&at| cluster.nodes[at].start());
    cluster.wait_until_ready();
    let stopped = words(&Reply::stopped());
    assert_eq!(pipeline(client, "DEL kept; EXEC; DEL kept"), ["QUEUED", &stopped, &stopped]);
    check(client, "KEYS *; SET a b; PUBLISH news late", "kept; OK; 1");
    assert_eq!(replies(news, 1), ["message news late"]);
}

/// Checks the replies to commands behind a write that fails. `!` stands for their refusal.
#[track_caller]
fn behind_a_failure(client: &mut Client, commands: &str, want: &str) {
    let want = want.replace('!', &words(&Reply::stopped()));
    let mut got = pipeline(client, &format!("HSET job task mail; {commands}"));
    assert!(is_unavailable(&got[0]), "{got:?}");
    if (commands.starts_with("LPUSH") || commands.starts_with("DEL")) && got[1] == got[0] {
        // It has been in the same lane, and has met the same failure.
        got[1] = words(&Reply::stopped());
    }
    assert_eq!(got[1..].join("; "), want, "{commands}");
}

fn is_unavailable(reply: &str) -> bool {
    reply.starts_with("TRYAGAIN") || reply.starts_with("CLUSTERDOWN")
}

/// With a deadline for each command, this would take minutes.
fn a_shared_connection_stalls_once(client: &mut Client) {
    let forms = ["GET k#", "INCR k#", "MSET a# 1 b# 2", "MGET a# b#"];
    let mut commands = (0..80).map(|n| forms[n % 4].replace('#', &n.to_string()));
    wait_until("all commands have failed", || {
        let Some(command) = commands.next() else { return true };
        let got = pipeline(client, &format!("{command}; PING"));
        assert!(is_unavailable(&got[0]) && got[1] == "PONG", "{got:?}");
        false
    });
}

fn received_commands_are_refused(client: &mut Client) {
    for (commands, want) in [
        ("DEL kept; GET kept; EVAL return 0; BLPOP queue 0; KV.SESSION", "!; !; !; !; !"),
        ("SUBSCRIBE news; CONFIG SET slowlog-max-len 1; SCRIPT FLUSH", "!; !; !"),
        ("MULTI; DEL kept; EXEC; DEL kept", "OK; QUEUED; !; !"),
        ("MULTI; PUBLISH news early; EXEC", "OK; QUEUED; !"),
        ("WATCH kept; MULTI; DEL kept; SELECT 5; EXEC", "!; OK; QUEUED; QUEUED; !"),
        ("KV.ORDER BUCKET; DEL kept; RESET; DEL kept", "OK; !; RESET; !"),
    ] {
        // The engine has them already, or they are buffered behind a held command.
        behind_a_failure(client, commands, want);
        behind_a_failure(client, &format!("TIME; {commands}"), &format!("!; {want}"));
    }
    behind_a_failure(client, "TIME; SELECT 3; WATCH kept", "!; OK; !");
    assert!(pipeline(client, "CLIENT INFO; SELECT 0")[0].contains(" db=3 "));
    check(client, "MULTI; PUBLISH news early; EXEC", "OK; QUEUED; EXECABORT*");
    check(client, "GET kept; PUBSUB NUMPAT; PUBLISH news early", "*; 0; TRYAGAIN not executed*");
    check(client, "PUBLISH other m", "0");
}

fn a_transaction_without_its_watch_is_a_failed_write(client: &mut Client) {
    let rest = "MULTI; SET result 1; EXEC; PUBLISH news early";
    let want = "OK; QUEUED; EXECABORT*; TRYAGAIN not executed, because an earlier write*";
    check(client, &format!("WATCH job; {rest}"), &format!("*; {want}"));
    check(client, "WATCH job", "*");
    check(client, rest, want);
    check(client, "WATCH job; MULTI; DISCARD", "*; OK; OK");
    check(client, "MULTI; PUBLISH other m; EXEC", "OK; QUEUED; 0");
}

fn unread_input_ends_the_connection(node: &Node) {
    let stopped = words(&Reply::stopped());
    let client = &mut node.client();
    client.send_raw(b"SET a b\r\nPUBLISH news").expect("sent");
    assert!(is_unavailable(&replies(client, 1)[0]));
    send(client, " early; SELECT 1");
    assert_eq!(replies(client, 2), [&*stopped; 2]);
    assert_eq!(client.read_to_close().expect("the end"), b"");

    // More than the sockets hold, from a client that reads only afterwards.
    let (client, count) = (&mut node.client(), 20_000);
    send(client, &format!("SET a b; {}", repeat(count, |n| format!("PUBLISH news {n:0500}"))));
    assert!(is_unavailable(&replies(client, 1)[0]));
    let rest: Vec<_> = std::iter::from_fn(|| client.reply().ok()).collect();
    assert!(!rest.is_empty() && rest.iter().all(|reply| *reply == Reply::stopped()));
    assert_eq!(client.read_to_close().expect("the end"), b"");
}
