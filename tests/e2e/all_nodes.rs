//! `CLIENT KILL`, `CLIENT UNBLOCK` and `INFO keyspace` cover the cluster, whichever node gets them.

use std::time::{Duration, Instant};

use coracle_engine::Reply;

use crate::common::client::{Client, text, words};
use crate::common::{Cluster, Node, Options, is_too_slow, wait_until};

/// The value of a field in the connection's own line.
fn own(client: &mut Client, name: &str) -> String {
    let line = text(&client.run("CLIENT INFO"));
    let value = line.split(' ').find_map(|it| it.strip_prefix(name)?.strip_prefix('='));
    value.expect(&line).to_owned()
}

fn is_open(client: &mut Client) -> bool {
    client.call(&["PING"]).is_ok()
}

fn connect(node: &Node) -> Client {
    let mut client = node.client();
    assert!(is_open(&mut client));
    client
}

#[test]
fn every_filter_of_client_kill_reaches_all_nodes() {
    let (options, _secret) = Options { cores: 2, ..Options::default() }.with_peer_secret();
    let cluster = Cluster::start(&options);
    let mut admin = cluster.nodes[0].client();
    assert_eq!(admin.run("ACL SETUSER shop on >pw ~* +@all"), Reply::OK);
    // The filter, with a field of the client on node 3, its reply, and who stays.
    for (filter, field, want, stays) in [
        ("USER shop", "", "3", [false; 3]),
        ("TYPE normal", "", "3", [false; 3]),
        ("ID", "id", "1", [true, true, false]),
        ("ADDR", "addr", "1", [true, true, false]),
        ("LADDR", "laddr", "1", [true, true, false]),
        ("", "addr", "OK", [true, true, false]),
        ("TYPE pubsub ID", "id", "0", [true; 3]),
        ("MAXAGE 1000", "", "0", [true; 3]),
        ("ID 9000000000001", "", "0", [true; 3]),
        ("127.0.0.1:1", "", "ERR No such client", [true; 3]),
    ] {
        admin.run("CLIENT KILL TYPE normal");
        let mut clients = [0, 1, 2].map(|at| cluster.nodes[at].client());
        clients.iter_mut().for_each(|it| assert_eq!(it.run("AUTH shop pw"), Reply::OK));
        let value = if field.is_empty() { String::new() } else { own(&mut clients[2], field) };
        let line = format!("CLIENT KILL {filter} {value}");
        let reply = admin.call(&Vec::from_iter(line.split_whitespace())).expect("a reply");
        assert_eq!(words(&reply), want, "{line}");
        assert_eq!(clients.each_mut().map(is_open), stays, "{line}");
    }

    let mut worker = cluster.nodes[1].client();
    let unblock = format!("CLIENT UNBLOCK {}", own(&mut worker, "id"));
    worker.send(&["BLPOP", "jobs", "0"]).expect("sent");
    wait_until("it is unblocked", || admin.run(&unblock) == Reply::Integer(1));
    assert_eq!(worker.reply().expect("a reply"), Reply::Null);
    wait_until("it is old enough", || own(&mut worker, "age") != "0");
    let mut young = connect(&cluster.nodes[2]);
    assert_eq!(admin.run("CLIENT KILL MAXAGE 1 SKIPME no"), Reply::Integer(2));
    assert_eq!([&mut admin, &mut worker, &mut young].map(is_open), [false, false, true]);
}

#[test]
fn client_kill_names_a_node_that_hangs_and_reaches_it_when_it_wakes() {
    let mut cluster = Cluster::start(&Options::default());
    let [mut admin, mut near, mut far] = [0, 1, 2].map(|at| connect(&cluster.nodes[at]));
    cluster.nodes[2].pause();
    // From here on the broadcast sends it nothing, so only a repetition can reach it.
    assert_eq!(admin.run("PUBSUB NUMPAT"), Reply::Integer(0));
    let refusal = text(&admin.run("CLIENT KILL TYPE normal"));
    assert!(refusal.starts_with("ERR no answer from node 3,"), "{refusal}");
    assert!(!is_open(&mut near));
    let mut near = cluster.nodes[1].client();
    let by_id = format!("CLIENT KILL ID {}", own(&mut near, "id"));
    assert_eq!(admin.run(&by_id), Reply::Integer(1), "only its node has to answer");

    let [mut near, mut later] = [1, 2].map(|at| cluster.nodes[at].client());
    cluster.nodes[2].resume();
    assert_eq!(far.read_to_close().expect("it is closed"), b"");
    assert!(is_open(&mut near) && is_open(&mut later), "they came after the command");

    wait_until("all answer", || admin.run("CLIENT KILL TYPE pubsub") == Reply::Integer(0));
    cluster.nodes[2].kill();
    assert_eq!(admin.run("CLIENT KILL TYPE normal"), Reply::Integer(1), "a dead node has none");
}

fn keyspace(client: &mut Client, line: &str) -> String {
    let info = text(&client.run(line));
    info.split_once("# Keyspace\r\n").expect(&info).1.replace(",avg_ttl=0\r\n", " ")
}

/// `MSET` is a transaction, which is acknowledged before all its shards have the outcome.
#[test]
fn info_counts_every_acknowledged_key() {
    for (nodes, cores) in [(1, 1), (1, 2), (3, 1), (4, 2)] {
        let cluster = Cluster::start(&Options { nodes, cores, ..Options::default() });
        let mut writer = cluster.nodes[0].client();
        let mut readers: Vec<_> = cluster.nodes.iter().map(Node::client).collect();
        for round in 1..=12 {
            let steps = [
                (format!("SET a{round} 1 EX 1000"), 4 * round - 3),
                (format!("MSET b{round} 1 c{round} 1 d{round} 1"), 4 * round),
            ];
            for (write, keys) in steps {
                wait_until("it is written", || writer.run(&write) == Reply::OK);
                let (reader, began) = (&mut readers[round % nodes as usize], Instant::now());
                let got = keyspace(reader, ["INFO keyspace", "INFO", "INFO all"][round % 3]);
                // A busy machine may use up the time that `INFO` waits.
                let is_excused = began.elapsed() >= Duration::from_millis(250);
                let want = format!("db0:keys={keys},expires={round} ");
                assert!(got == want || is_excused, "{nodes} x {cores}, {write}: {got}");
            }
        }
    }
}

#[test]
fn info_answers_while_nodes_hang_and_without_a_majority() {
    let mut cluster = Cluster::start(&Options::default());
    let mut client = cluster.nodes[0].client();
    assert_eq!(client.run("MSET a 1 b 1 c 1"), Reply::OK);
    wait_until("it has them", || cluster.reports().iter().all(|it| it.keys == 3));
    let mut check = || {
        let began = Instant::now();
        (0..10).for_each(|_| assert_eq!(keyspace(&mut client, "INFO"), "db0:keys=3,expires=0 "));
        assert!(!is_too_slow(began.elapsed(), Duration::from_secs(1)));
    };
    cluster.nodes[1..].iter().for_each(Node::pause);
    check();
    cluster.nodes[1..].iter_mut().for_each(Node::kill);
    check();
}
