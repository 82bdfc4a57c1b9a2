//! What a single node shows while its disk has not confirmed a write.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::PathBuf;
use std::time::Duration;

use coracle_engine::SlotId;

use crate::common::client::{bulk, words};
use crate::common::{Cluster, Options, preload};

/// A node whose syncs stall while the file at the returned path exists.
fn stalling() -> (Cluster, PathBuf) {
    let flags = ["--io=epoll", "--raft-tick-ms=250"].map(String::from).into();
    let mut cluster = Cluster::prepare(&Options { flags, ..Options::single() });
    let (library, stall) = (preload::build("stall", cluster.dir()), cluster.dir().join("stall"));
    let [library, path] = [&library, &stall].map(|it| it.to_str().expect("UTF-8"));
    cluster.nodes[0].start_with(&[("LD_PRELOAD", library), ("STALL_SYNCS", path)]);
    cluster.wait_until_ready();
    (cluster, stall)
}

#[test]
fn a_whole_transaction_is_answered_in_one_piece_unless_it_stalls() {
    const REQUEST: &[u8] = b"MULTI\r\nSET key 1\r\nEXEC\r\n";
    const REPLY: &[u8] = b"+OK\r\n+QUEUED\r\n*1\r\n+OK\r\n";
    let (cluster, stall) = stalling();
    let mut socket =
        TcpStream::connect(("127.0.0.1", cluster.nodes[0].ports.plain)).expect("connected");
    socket.set_read_timeout(Some(Duration::from_secs(30))).expect("set");
    let mut first_piece = |stalls: bool| {
        let mut reply = [0; REPLY.len()];
        stalls.then(|| fs::write(&stall, "").expect("write"));
        socket.write_all(REQUEST).expect("sent");
        let bytes = socket.read(&mut reply).expect("a reply");
        stalls.then(|| fs::remove_file(&stall).expect("remove"));
        socket.read_exact(&mut reply[bytes..]).expect("the rest");
        assert_eq!(reply, REPLY);
        bytes
    };
    // Once in a second a connection sends what it has.
    let whole = (0..20).filter(|_| first_piece(false) == REPLY.len()).count();
    assert!(whole >= 10, "{whole} of 20");
    assert_eq!(first_piece(true), b"+OK\r\n+QUEUED\r\n".len());
}

#[test]
fn no_reply_shows_a_write_before_its_sync_and_durable_keys_are_read_meanwhile() {
    let (cluster, stall) = stalling();
    let node = &cluster.nodes[0];
    let mut bystander = node.client();
    bystander.run("MSET {new}old 1 ready 1");

    let list = &*format!("CLUSTER GETKEYSINSLOT {} 9", SlotId::of_key(b"new").get());
    let cases: [&[&str]; 9] = [
        &["MULTI", "SET new new", "GET new", "EXEC"],
        &["GET new"],
        &["KEYS new"],
        &["EVAL return(redis.pcall(ARGV[1],KEYS[1])) 1 new GET"],
        &[list],
        &["MULTI", list, "EXEC"],
        &["MULTI", list, "PUBLISH channel text", "EXEC"],
        &["MULTI", list, "UNSUBSCRIBE", "EXEC"],
        &["MULTI", "GET ready", list, "PUBLISH channel text", "EXEC"],
    ];
    fs::write(&stall, "").expect("write");
    let waiting = cases.map(|lines| {
        let mut client = node.client();
        let (last, others) = lines.split_last().expect("a command");
        others.iter().for_each(|line| drop(client.run(line)));
        client.send(&Vec::from_iter(last.split(' '))).expect("sent");
        assert_eq!(bystander.run("GET {new}old"), bulk("1"));
        client.reply_within(Duration::from_millis(30));
        let reply = client.reply();
        assert!(reply.is_err(), "{lines:?} got {reply:?} before the sync");
        (lines, client)
    });
    fs::remove_file(stall).expect("remove");
    for (lines, mut client) in waiting {
        client.reply_within(Duration::from_secs(30));
        let reply = words(&client.reply().expect("an answer"));
        assert!(reply.split(' ').any(|word| word == "new"), "{lines:?}: {reply}");
        assert_eq!(client.run("GET new"), bulk("new"));
    }
}
