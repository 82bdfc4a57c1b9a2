//! Commands without keys in transactions.

mod common;

use common::client::{Client, bulk, text};
use common::{Cluster, Options};
use coracle_engine::Reply;

const PONG: Reply = Reply::Status("PONG");

/// Sends `MULTI`, `commands`, `end` and `CLIENT GETNAME` at once. Returns the last two replies.
fn transaction(client: &mut Client, commands: &[&str], end: &str) -> (Reply, Reply) {
    let lines = [&["MULTI"], commands, &[end, "CLIENT GETNAME\r\n"]].concat();
    client.send_raw(lines.join("\r\n").as_bytes()).expect("sent");
    let mut reply = || client.reply().expect("an answer");
    (0..=commands.len()).for_each(|_| drop(reply()));
    (reply(), reply())
}

#[test]
fn commands_without_keys_are_executed_with_their_transaction_or_not_at_all() {
    let cluster = Cluster::start(&Options::single());
    let mut client = cluster.nodes[0].client();
    let mixed = ["PING", "INCR n", "SELECT 0", "CLIENT SETNAME a", "GET n", "UNWATCH", "ECHO e"];
    let replies =
        vec![PONG, Reply::Integer(1), Reply::OK, Reply::OK, bulk("1"), Reply::OK, bulk("e")];
    assert_eq!(transaction(&mut client, &mixed, "EXEC"), (Reply::Array(replies), bulk("a")));

    let alone = transaction(&mut client, &["CLIENT SETNAME b", "PING"], "EXEC");
    assert_eq!(alone, (Reply::Array(vec![Reply::OK, PONG]), bulk("b")));

    let rename = "CLIENT SETNAME c";
    for commands in [&[rename][..], &[rename, "INCR n"]] {
        assert_eq!(client.run("WATCH n"), Reply::OK);
        client.run("INCR n");
        assert_eq!(transaction(&mut client, commands, "EXEC"), (Reply::Null, bulk("b")));
    }
    assert_eq!(transaction(&mut client, &[rename], "DISCARD"), (Reply::OK, bulk("b")));
    for refused in ["NOSUCH", "ECHO", "HELLO 3"] {
        let (reply, name) = transaction(&mut client, &[rename, refused], "EXEC");
        assert!(text(&reply).starts_with("EXECABORT"), "{refused}: {reply:?}");
        assert_eq!(name, bulk("b"));
    }

    let (reply, _) = transaction(&mut client, &["SELECT 1", "CLIENT LIST", "GET n"], "EXEC");
    let Reply::Array(replies) = reply else { panic!("{reply:?}") };
    assert!(matches!(replies[..], [Reply::Error(_), Reply::Error(_), _]), "{replies:?}");
    assert_eq!(replies[2], bulk("3"));

    let mut id = Reply::Null;
    common::wait_until("sessions begin", || {
        id = client.run("KV.SESSION");
        matches!(id, Reply::Integer(_))
    });
    let Reply::Integer(id) = id else { unreachable!() };
    for _attempt in 0..2 {
        let end = format!("KV.ONCE n {id} 1 0 EXEC");
        let (reply, _) = transaction(&mut client, &["PING", "INCR n"], &end);
        assert_eq!(reply, Reply::Array(vec![PONG, Reply::Integer(4)]));
    }
}
