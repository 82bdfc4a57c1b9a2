//! Libraries reach all nodes, and stay.

use std::fs;

use coracle_control::Loading;
use coracle_engine::Reply;
use coracle_engine::testing::show;
use coracle_rdb::payload::{decode_libraries, encode_libraries};
use coracle_setup::data_dir::Offline;

use super::{call, check, library, load, patiently, start};
use crate::common::client::{Client, bulk, words};
use crate::common::{Node, Options, stored, wait_until};

fn load_version(node: &Node, version: u32) {
    load(&mut node.client(), "app", &[("version", &format!("return {version}"))]);
}

/// Only errors that ask for it are retried, so an old version or a missing one fails.
#[track_caller]
fn expect_version(node: &Node, version: i64) {
    let reply = patiently(&mut node.client(), &["FCALL", "version", "1", "key"]);
    assert_eq!(reply, Reply::Integer(version), "node {}", node.id);
}

/// Waits only until it answers, so that the first command meets a node that has not caught up.
fn restart(node: &mut Node) {
    node.start();
    let ping = || Client::connect(node.ports.plain)?.call(&["PING"]);
    wait_until("it answers", || ping().is_ok_and(|reply| show(&reply) == "+PONG"));
}

fn restore(client: &mut Client, sources: &[String], policy: &str) -> String {
    let payload = encode_libraries(sources.iter().map(String::as_bytes));
    show(
        &client
            .call(&[b"FUNCTION", &b"RESTORE"[..], &payload, policy.as_bytes()])
            .expect("a reply"),
    )
}

fn dump(client: &mut Client) -> Vec<String> {
    let Reply::Bulk(payload) = patiently(client, &["FUNCTION", "DUMP"]) else {
        panic!("no payload")
    };
    let sources = decode_libraries(&payload, usize::MAX).expect("a payload");
    sources.into_iter().map(|it| String::from_utf8(it).expect("text")).collect()
}

#[test]
fn once_a_change_is_answered_no_node_runs_the_old_version() {
    let cluster = start(&Options { cores: 2, ..Options::default() });
    for (version, through) in (1..7).zip(cluster.nodes.iter().cycle()) {
        load_version(through, version);
        cluster.nodes.iter().for_each(|node| expect_version(node, version.into()));
    }
    for removal in ["FUNCTION DELETE app", "FUNCTION FLUSH"] {
        load_version(&cluster.nodes[0], 7);
        check(&mut cluster.nodes[1].client(), &[(removal, "+OK")]);
        for node in &cluster.nodes {
            let cases = [("FCALL version 0", "-ERR Function not found"), ("FUNCTION LIST", "[]")];
            check(&mut node.client(), &cases);
        }
    }
}

/// Workers that start together all load their library, and call it whatever the reply was.
#[test]
fn of_concurrent_loads_one_wins_and_none_is_lost() {
    let cluster = start(&Options::default());
    let mut clients: Vec<_> = cluster.nodes.iter().map(Node::client).collect();
    for (at, client) in clients.iter_mut().enumerate() {
        let own = format!("own{at}");
        client.send(&["FUNCTION", "LOAD", &library("app", &[("f", "return 1")])]).unwrap();
        client.send(&["FCALL", "f", "0"]).unwrap();
        client.send(&["FUNCTION", "LOAD", &library(&own, &[(&own, "")])]).unwrap();
    }
    let three = |client: &mut Client| [(); 3].map(|()| show(&client.reply().unwrap()));
    let replies: Vec<_> = clients.iter_mut().map(three).collect();
    assert_eq!(replies.iter().filter(|it| it[0] == "$app").count(), 1, "{replies:?}");
    assert!(replies.iter().all(|it| it[1] == ":1" && it[2].starts_with("$own")), "{replies:?}");
    assert_eq!(dump(&mut clients[0]).len(), 4);
}

#[test]
fn libraries_outlast_failovers_restarts_and_lost_copies() {
    let mut cluster = start(&Options::default());
    load_version(&cluster.nodes[0], 1);
    // One of them leads the controller. Each misses a change, and must not run what it has saved.
    for (version, at) in (2..).zip(0..3) {
        cluster.nodes[at].kill();
        expect_version(&cluster.nodes[(at + 1) % 3], i64::from(version) - 1);
        load_version(&cluster.nodes[(at + 2) % 3], version);
        restart(&mut cluster.nodes[at]);
        expect_version(&cluster.nodes[at], version.into());
    }
    cluster.nodes.iter_mut().for_each(Node::kill);
    let saved = Offline::open(&cluster.nodes[0].data_dir).unwrap().libraries().unwrap().unwrap();
    assert!(saved.sources().eq([library("app", &[("version", "return 4")]).as_bytes()]));
    // The controller has the original.
    let files: Vec<_> = cluster.nodes.iter().map(|it| it.data_dir.join("libraries.bin")).collect();
    stored::flip(&files[0], 20);
    files[1..].iter().for_each(|file| fs::remove_file(file).unwrap());
    cluster.nodes.iter_mut().for_each(restart);
    cluster.nodes.iter().for_each(|node| expect_version(node, 4));
    cluster.join(1);
    expect_version(&cluster.nodes[3], 4);
}

#[test]
fn a_node_without_a_majority_does_not_take_its_copy_for_the_newest() {
    let mut cluster = start(&Options::default());
    load_version(&cluster.nodes[0], 1);
    cluster.nodes.iter_mut().for_each(Node::kill);
    restart(&mut cluster.nodes[0]);
    let mut clients = ["FCALL version 0", "FCALL other 0", "FUNCTION DUMP"].map(|line| {
        let mut client = cluster.nodes[0].client();
        client.send(&line.split(' ').collect::<Vec<_>>()).unwrap();
        client
    });
    for client in &mut clients {
        let reply = show(&client.reply().unwrap());
        assert!(reply.starts_with("-CLUSTERDOWN this node cannot tell whether"), "{reply}");
    }
    cluster.nodes[1].start();
    expect_version(&cluster.nodes[0], 1);
}

/// A library of `count` functions, `NAME_1` and so on, and a comment up to `bytes`.
fn sized(name: &str, count: usize, bytes: usize) -> String {
    let code = format!(
        "#!lua name={name}\nfor n = 1, {count} do \
         redis.register_function('{name}_' .. n, function() return n end) end --"
    );
    format!("{code}{}", "x".repeat(bytes.saturating_sub(code.len())))
}

#[test]
fn libraries_work_up_to_their_limits_and_are_refused_beyond() {
    let cluster = start(&Options::default());
    let (mut client, mut other) = (cluster.nodes[0].client(), cluster.nodes[2].client());
    let mut sources = ["a", "b", "c"].map(|name| sized(name, 1000, 1 << 20)).to_vec();
    sources.extend((100..400).map(|n| sized(&format!("small{n}"), 20, 3000)));
    assert_eq!(restore(&mut client, &sources, "APPEND"), "+OK");
    check(&mut other, &[("FCALL c_1000 0", ":1000"), ("FCALL small399_20 0", ":20")]);
    assert_eq!(other.info::<u64>("number_of_functions"), 9000);
    for (source, want) in [
        (sized("d", 1, (1 << 20) + 1), "-ERR the library has 1048577 bytes, at most 1048576"),
        (sized("d", 1, 1 << 18), "-ERR all libraries together may have 4194304 bytes"),
        (sized("d", 1001, 0), "-ERR all libraries together may have 10000 functions"),
    ] {
        let got = call(&mut client, &["FUNCTION", "LOAD", &source]);
        assert!(got.starts_with(want), "{got}");
    }
    let large = ["v", "w", "x", "y", "z"].map(|name| sized(name, 1, 1 << 20));
    assert!(restore(&mut client, &large, "FLUSH").contains("may have 4194304 bytes"));
    assert!(dump(&mut other) == sources, "the refusals have changed nothing");
}

#[test]
fn cluster_clients_may_repeat_a_change_at_every_primary() {
    let cluster = start(&Options::default());
    let [first, second] = [1, 2].map(|n| library("app", &[("f", &format!("return {n}"))]));
    let mut clients: Vec<_> = cluster.nodes.iter().map(Node::core_client).collect();
    for client in &mut clients {
        assert_eq!(call(client, &["FUNCTION", "LOAD", &first]), "$app");
        assert_eq!(restore(client, std::slice::from_ref(&first), "APPEND"), "+OK");
        assert_eq!(
            call(client, &["FUNCTION", "LOAD", &second]),
            "-ERR Library 'app' already exists"
        );
    }
    let replies = clients.iter_mut().map(|client| show(&client.run("FCALL f 1 key")));
    let replies: Vec<_> = replies.filter(|it| !it.starts_with("-MOVED ")).collect();
    assert!(!replies.is_empty() && replies.iter().all(|it| it == ":1"), "{replies:?}");
    clients.iter_mut().for_each(|client| check(client, &[("FUNCTION DELETE app", "+OK")]));
    check(&mut cluster.nodes[0].client(), &[("FUNCTION DELETE app", "-ERR Library not found")]);
}

#[test]
fn only_the_loader_changes_libraries_while_the_cluster_is_loading() {
    let mut cluster = start(&Options::single());
    let (mut client, mut next) = (cluster.nodes[0].client(), cluster.configuration());
    let source = "test data".to_owned();
    next.loading = Some(Loading { source, started_ms: 1, paused_at_ms: None, loader: 1 });
    next.number += 1;
    assert_eq!(client.call(&[b"KV.CONFIG", &b"SET"[..], &next.encode()]).unwrap(), Reply::OK);
    cluster.nodes[0].wait_for_configuration(next.number);
    let sources = [library("a", &[("f", "")]), library("b", &[("g", "")])];
    assert!(restore(&mut client, &sources, "REPLACE").starts_with("-LOADING "));
    check(&mut client, &[("FCALL f 0", "-LOADING "), ("KV.LOAD ATTACH 1", "+OK")]);
    assert_eq!(restore(&mut client, &sources[..1], "REPLACE"), "+OK");
    assert_eq!(client.call(&["FUNCTION", "LOAD", "REPLACE", &sources[1]]).unwrap(), bulk("b"));
    assert_eq!(dump(&mut client), sources);
    assert!(words(&client.run("FUNCTION LIST LIBRARYNAME B")).starts_with("library_name b "));
}
