//! `DUMP`, `RESTORE`, `KV.APPEND` and `KV.RENAME` in transactions, sessions and upgrades.

use coracle_driver::testing::Cluster;
use coracle_engine::Reply;
use coracle_engine::command::{Command, decode, transaction};
use coracle_engine::testing::{addr, show};
use coracle_rdb::{Value, payload};

use crate::cross_shard::{A, B, C, assert_nothing_is_left, call, cluster_of, command, run, submit};

/// Words, and then the payload of a value.
fn with_payload(cluster: &Cluster, line: &str, value: &Value) -> Command {
    let payload = payload::encode(value);
    let args = Vec::from_iter(line.split(' ').map(str::as_bytes).chain([&payload[..]]));
    decode(&args, cluster.wall()).unwrap()
}

fn list(elements: &[&str]) -> Value {
    Value::List(elements.iter().map(|&it| it.into()).collect())
}

/// With five nodes, some coordinators have no replica of the long list.
#[test]
fn a_transaction_over_shards_dumps_and_restores() {
    let (mut cluster, long) = (cluster_of(5, 1), "x".repeat(100_000));
    for node in 1..=5 {
        call(&mut cluster, node, &format!("DEL {A} {B} {C}"));
        call(&mut cluster, node, &format!("RPUSH {A} {long}"));
        let parts = [
            with_payload(&cluster, &format!("KV.APPEND {A} 1"), &list(&["y"])),
            command(&cluster, &format!("DUMP {A}")),
            with_payload(&cluster, &format!("RESTORE {A} 0"), &list(&["z"])),
            with_payload(&cluster, &format!("RESTORE {B} 90000"), &list(&["a"])),
            with_payload(&cluster, &format!("KV.APPEND {B} 1"), &list(&["b"])),
            with_payload(&cluster, &format!("KV.APPEND {C} 1"), &list(&["b"])),
        ];
        let all = transaction(&[], &parts, cluster.wall());
        let token = submit(&mut cluster, node, all);
        let Reply::Array(mut replies) = cluster.wait(token) else { panic!("not executed") };
        let dumped = Reply::Bulk(payload::encode(&list(&[&long, "y"])));
        assert!(show(&replies.remove(1)) == show(&dumped), "node {node}");
        let want = "[:1 -BUSYKEY Target key name already exists. +OK :1 :0]";
        assert_eq!(show(&Reply::Array(replies)), want);
        assert_eq!(call(&mut cluster, node, &format!("LRANGE {A} 1 -1")), "[$y]");
        assert_eq!(call(&mut cluster, node, &format!("LRANGE {B} 0 -1")), "[$a $b]");
        assert_eq!(call(&mut cluster, node, &format!("PERSIST {B}")), ":1");
    }
    assert_nothing_is_left(&mut cluster);
}

#[test]
fn a_session_restores_once() {
    let mut cluster = cluster_of(3, 1);
    let Reply::Integer(client) = cluster.call(addr(1, 0), "KV.SESSION") else { panic!("no id") };
    let writes = [("RESTORE k 0", "+OK"), ("KV.APPEND k 0", ":1")];
    for (number, (write, reply)) in (1..).zip(writes) {
        for (node, want) in [(1, "[$a]"), (2, "[]")] {
            let line = format!("KV.ONCE k {client} {number} 0 {write}");
            let once = with_payload(&cluster, &line, &list(&["a"]));
            assert_eq!(run(&mut cluster, node, once), reply);
            assert_eq!(call(&mut cluster, node, "LRANGE k 0 0"), want);
            call(&mut cluster, node, "DEL k");
        }
        call(&mut cluster, 1, "RPUSH k a");
    }
    cluster.assert_replicas_agree();
}

#[test]
fn a_restored_list_wakes_a_blocked_pop() {
    let mut cluster = cluster_of(3, 1);
    let pop = command(&cluster, "BLPOP k 0");
    let token = submit(&mut cluster, 2, pop);
    cluster.run(200);
    let restore = with_payload(&cluster, "RESTORE k 0", &list(&["job"]));
    assert_eq!(run(&mut cluster, 1, restore), "+OK");
    assert_eq!(show(&cluster.wait(token)), "[$k $job]");
}

#[test]
fn a_collection_is_renamed_within_its_slot() {
    let mut cluster = cluster_of(3, 1);
    let (later, long) = (cluster.wall().0 + 90_000, "x".repeat(1000));
    let unfit = "-ERR KV.RENAME needs two different keys of one slot";
    let steps = [
        ("KV.RENAME {k}t k", "-ERR no such key"),
        ("KV.RENAME t k", unfit),
        ("KV.RENAME k k", unfit),
        (&format!("SET k {long} EX 50"), "+OK"),
        ("KV.RENAME k {k}t", "-WRONGTYPE Operation against a key holding the wrong kind of value"),
        ("RPUSH {k}t a b", ":2"),
        ("EXPIRE {k}t 30", ":1"),
        ("KV.RENAME {k}t k NX", ":0"),
        ("KV.RENAME {k}t k PXAT 0", "-ERR invalid expire time in 'kv.rename' command"),
        ("KV.RENAME {k}t k", ":1"),
        ("LRANGE k 0 -1", "[$a $b]"),
        ("PTTL k", ":-1"),
        ("EXISTS {k}t", ":0"),
        (&format!("KV.RENAME k {{k}}t NX PXAT {later}"), ":1"),
        ("PEXPIRETIME {k}t", &format!(":{later}")),
        ("KV.RENAME {k}t k PXAT 1", ":1"),
        ("EXISTS k {k}t", ":0"),
    ];
    for (line, want) in steps {
        match decode(&Vec::from_iter(line.split(' ').map(str::as_bytes)), cluster.wall()) {
            Ok(command) => assert_eq!(run(&mut cluster, 2, command), want, "{line}"),
            Err(refusal) => assert_eq!(show(&refusal), want, "{line}"),
        }
    }
    cluster.assert_replicas_agree();
}

/// It is larger than what `RENAME` can log.
#[test]
fn a_large_collection_is_renamed_once_and_wakes_a_blocked_pop() {
    let (mut cluster, long) = (cluster_of(3, 1), "x".repeat(1 << 20));
    let Reply::Integer(client) = cluster.call(addr(1, 0), "KV.SESSION") else { panic!("no id") };
    call(&mut cluster, 1, "RPUSH {k}t job");
    (0..10).for_each(|_| drop(call(&mut cluster, 1, &format!("RPUSH {{k}}t {long}"))));
    let pop = command(&cluster, "BLPOP k 0");
    let token = submit(&mut cluster, 2, pop);
    cluster.run(200);
    for node in [1, 3] {
        let line = format!("KV.ONCE {{k}}t {client} 1 0 KV.RENAME {{k}}t k NX");
        assert_eq!(call(&mut cluster, node, &line), ":1");
    }
    assert_eq!(show(&cluster.wait(token)), "[$k $job]");
    assert_eq!(call(&mut cluster, 1, "LLEN k"), ":10");
    cluster.assert_replicas_agree();
}

#[test]
fn a_transaction_over_shards_renames_within_a_slot() {
    let (mut cluster, long) = (cluster_of(5, 1), "x".repeat(100_000));
    for node in 1..=5 {
        call(&mut cluster, node, &format!("RPUSH {{{A}}}t {long} {node}"));
        let lines = [format!("KV.RENAME {{{A}}}t {A}"), format!("INCR {B}"), format!("RPOP {A}")];
        let parts = lines.map(|line| command(&cluster, &line));
        let all = transaction(&[], &parts, cluster.wall());
        assert_eq!(run(&mut cluster, node, all), format!("[:1 :{node} ${node}]"));
        assert_eq!(call(&mut cluster, node, &format!("LLEN {A}")), ":1");
    }
    assert_nothing_is_left(&mut cluster);
}
