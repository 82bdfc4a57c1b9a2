//! What a single node shows while its disk has not confirmed a write.

use std::fs;
use std::time::Duration;

use coracle_engine::SlotId;

use crate::common::client::{bulk, words};
use crate::common::{Cluster, Options, preload};

#[test]
fn no_reply_shows_a_write_before_its_sync_and_durable_keys_are_read_meanwhile() {
    let flags = ["--io=epoll", "--raft-tick-ms=250"].map(String::from).into();
    let mut cluster = Cluster::prepare(&Options { flags, ..Options::single() });
    let (library, stall) = (preload::build("stall", cluster.dir()), cluster.dir().join("stall"));
    let [library, stall] = [&library, &stall].map(|it| it.to_str().expect("UTF-8"));
    cluster.nodes[0].start_with(&[("LD_PRELOAD", library), ("STALL_SYNCS", stall)]);
    cluster.wait_until_ready();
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
    fs::write(stall, "").expect("write");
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
