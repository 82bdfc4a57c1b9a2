//! The Sentinel port and `/ready` of real nodes. The engine's tests have the rules for masters.

use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use coracle_engine::Reply;
use socket2::{Domain, Socket, Type};

use crate::common::client::{Client, text, words};
use crate::common::http::readiness;
use crate::common::relay::tap;
use crate::common::{Cluster, Node, Options, wait_until};

const ASK: &str = "SENTINEL GET-MASTER-ADDR-BY-NAME mymaster";
const FAIL_OVER: &str = "SENTINEL FAILOVER mymaster";

fn options(flag: &str) -> Options {
    Options { flags: vec![flag.to_owned()], ..Options::default() }
}

/// Starts the nodes, and returns their Sentinel ports once those know each other.
fn start<const N: usize>(cluster: &mut Cluster, bug: &str) -> [u16; N] {
    let ports = [(); N].map(|()| cluster.free_ports());
    for (node, ports) in cluster.nodes.iter_mut().zip(ports) {
        node.set("--sentinel-port", &ports.plain.to_string());
        node.set("--admin-port", &ports.core.to_string());
        node.start_with(&[("PLANTED_BUG", bug)]);
    }
    let ports = ports.map(|it| it.plain);
    for (node, port) in cluster.nodes.iter().zip(ports) {
        wait_until("it knows the others", || {
            let others = ask(port, "SENTINEL SENTINELS mymaster").unwrap_or_default();
            let is_listed = |other: &u16| others.contains(&format!(" port {other} "));
            ports.iter().all(|it| *it == port || is_listed(it)) && !others.contains("disconnected")
        });
        wait_until("it is ready", || ready(node) == "ok");
    }
    ports
}

fn ask(port: u16, line: &str) -> Option<String> {
    Some(words(&Client::connect(port).ok()?.call(&line.split(' ').collect::<Vec<_>>()).ok()?))
}

fn ready(node: &Node) -> String {
    readiness(node.flag("--admin-port").parse().expect("a port"))
}

fn subscriber(port: u16) -> Client {
    let mut client = Client::connect(port).expect("it listens");
    assert_eq!(words(&client.run("SUBSCRIBE +switch-master")), "subscribe +switch-master 1");
    client
}

fn address(node: &Node) -> String {
    node.endpoint().replace(':', " ")
}

/// The index of the node that all these Sentinels name, once it is none of `former`.
fn master(cluster: &Cluster, ports: &[u16], former: &[usize]) -> usize {
    let mut found = None;
    wait_until("all name one master", || {
        let answers: Vec<_> = ports.iter().map(|&port| ask(port, ASK)).collect();
        found = cluster
            .nodes
            .iter()
            .position(|node| answers.iter().all(|it| *it == Some(address(node))));
        found.is_some_and(|it| !former.contains(&it))
    });
    found.expect("there is one")
}

fn expect_switch(cluster: &Cluster, subscriber: &mut Client, nodes: [usize; 2]) {
    let [old, new] = nodes.map(|at| address(&cluster.nodes[at]));
    let want = format!("message +switch-master mymaster {old} {new}");
    assert_eq!(words(&subscriber.reply().expect("a message")), want);
}

#[test]
fn all_sentinels_name_one_master_and_announce_each_successor_once() {
    let mut cluster = Cluster::prepare(&Options { cores: 2, ..Options::default() });
    let ports: [_; 3] = start(&mut cluster, "");
    assert!(text(&cluster.nodes[0].client().run("SENTINEL MASTERS")).starts_with("ERR"));
    let mut rude = Client::connect(ports[1]).expect("it listens");
    rude.send_raw(b"*1\r\n$999999\r\n").expect("sent");
    assert!(rude.read_to_close().expect("closed").starts_with(b"-ERR Protocol error"));

    let (mut old, mut subscribers) = (master(&cluster, &ports, &[]), ports.map(subscriber));
    for fault in ["stop", "kill", "pause"] {
        match fault {
            "stop" => assert!(cluster.nodes[old].terminate().success()),
            "kill" => cluster.nodes[old].kill(),
            _ => cluster.nodes[old].pause(),
        }
        let new = master(&cluster, &[1, 2].map(|by| ports[(old + by) % 3]), &[old]);
        for at in (0..3).filter(|&at| at != old || fault == "stop") {
            expect_switch(&cluster, &mut subscribers[at], [old, new]);
        }
        if fault == "pause" {
            cluster.nodes[old].resume();
        } else {
            cluster.nodes[old].start();
        }
        let want = address(&cluster.nodes[new]);
        wait_until("it answers", || {
            ask(ports[old], ASK).inspect(|it| assert_eq!(*it, want)).is_some()
        });
        wait_until("it is ready", || ready(&cluster.nodes[old]) == "ok");
        (subscribers[old], old) = (subscriber(ports[old]), new);
    }
}

#[test]
fn a_node_is_a_replica_only_to_hosts_that_have_asked_for_replicas() {
    let mut cluster = Cluster::prepare(&options("--sentinel-names=mymaster,other"));
    let ports: [_; 3] = start(&mut cluster, "");
    let roles = || cluster.nodes.iter().map(|it| words(&it.client().run("ROLE")));
    assert!(roles().all(|it| it.starts_with("master")));
    let first = master(&cluster, &ports, &[]);
    // A node that is late to start gets no name.
    if ask(ports[0], &ASK.replace("mymaster", "other")) == ask(ports[0], ASK) {
        assert_eq!(ask(ports[0], "SENTINEL FAILOVER other").as_deref(), Some("OK"));
    }
    let list = || ask(ports[first], "SENTINEL REPLICAS mymaster").unwrap_or_default();
    wait_until("one is listed", || list().matches("flags slave").count() == 1);
    let is_listed = |it: &&Node| list().starts_with(&format!("name {} ", it.endpoint()));
    let replica = cluster.nodes.iter().find(is_listed).expect("it is a node");
    let mut client = replica.client();
    wait_until("it knows the host", || client.info::<String>("role") == "slave");
    let role = format!("slave {} connected", address(&cluster.nodes[first]));
    assert_eq!(roles().filter(|it| it.starts_with(&role)).count(), 1);
    assert_eq!(client.run("SET key value"), Reply::OK);

    let socket = Socket::new(Domain::IPV4, Type::STREAM, None).expect("a socket");
    socket.bind(&SocketAddr::from(([127, 0, 0, 2], 0)).into()).expect("a loopback address");
    socket.connect(&SocketAddr::from(([127, 0, 0, 1], replica.ports.plain)).into()).expect("open");
    socket.send(b"ROLE\r\nQUIT\r\n").expect("sent");
    assert!(std::io::read_to_string(TcpStream::from(socket)).expect("text").contains("master"));
}

#[test]
fn only_an_administrator_replaces_the_master() {
    let (options, _secret) = Options::default().with_peer_secret();
    let mut cluster = Cluster::prepare(&options);
    let ports: [_; 3] = start(&mut cluster, "");
    let (old, mut admin) = (master(&cluster, &ports, &[]), cluster.nodes[1].client());
    let mut events = subscriber(ports[2]);
    // None of these makes a node unfit.
    for line in [
        "ACL SETUSER app on >pw ~* +@role-application",
        "ACL SETUSER default >secret",
        "CONFIG SET timeout 1",
        "CLIENT PAUSE 60000 WRITE",
    ] {
        assert_eq!(admin.run(line), Reply::OK, "{line}");
    }
    admin.run("CLIENT KILL TYPE pubsub");
    assert_eq!(admin.read_to_close().expect("it is idle"), b"");
    let mut client = Client::connect(ports[1]).expect("it listens");
    for (login, want) in [
        ("PING", "NOAUTH"),
        ("AUTH guess", "WRONGPASS"),
        ("AUTH app pw", "NOPERM"),
        ("HELLO 2 AUTH default secret", "OK"),
    ] {
        assert!(!matches!(client.run(login), Reply::Error(_)), "{login}");
        assert_eq!(words(&client.run(ASK)), address(&cluster.nodes[old]));
        let reply = words(&client.run(FAIL_OVER));
        assert!(reply.starts_with(want), "{login}: {reply}");
    }
    expect_switch(&cluster, &mut events, [old, master(&cluster, &ports, &[old])]);
}

/// Redisson closes the connection of a waiting pop up to a second after a switch.
#[test]
fn a_former_master_hands_out_no_element_and_closes_its_connections() {
    let mut cluster = Cluster::prepare(&Options::default());
    let ports: [_; 3] = start(&mut cluster, "");
    let old = master(&cluster, &ports, &[]);
    let [mut early, mut idle, mut operator] = [(); 3].map(|()| cluster.nodes[old].client());
    let mut by_core = cluster.nodes[old].core_client();
    assert_eq!(words(&idle.run("PING")), "PONG");
    operator.run("KV.CONFIG GET");
    early.send(&["BRPOP", "jobs", "0"]).expect("sent");
    let began = Instant::now();
    assert_eq!(ask(ports[old], FAIL_OVER).as_deref(), Some("OK"));
    let new = master(&cluster, &ports, &[old]);
    assert_eq!(cluster.nodes[new].client().run("LPUSH jobs job job"), Reply::Integer(2));
    for mut client in [early, idle] {
        assert_eq!(client.read_to_close().expect("it is closed"), b"");
    }
    for client in [&mut operator, &mut by_core] {
        assert_eq!(words(&client.run("PING")), "PONG");
    }
    let mut late = cluster.nodes[old].client();
    assert_eq!(words(&late.run("BRPOP jobs 0.1")), "jobs job");
    assert!(began.elapsed() >= Duration::from_secs(2));
    assert_eq!(late.run("LLEN jobs"), Reply::Integer(1));
}

/// StackExchange.Redis asks for replicas only once. Here the nodes forget that by a crash.
#[test]
fn a_connection_hears_slave_until_its_node_becomes_the_master() {
    let mut cluster = Cluster::prepare(&Options::default());
    let ports: [_; 3] = start(&mut cluster, "");
    let old = master(&cluster, &ports, &[]);
    let others = [1, 2].map(|by| (old + by) % 3);
    let [mut clients, mut idle] = [(); 2].map(|()| others.map(|at| cluster.nodes[at].client()));
    let role = |client: &mut Client| client.info::<String>("role");
    ask(ports[old], "SENTINEL REPLICAS mymaster");
    wait_until("they know the host", || clients.iter_mut().all(|it| role(it) == "slave"));
    idle.iter_mut().for_each(|it| assert_eq!(role(it), "slave"));
    // Only this node knows that the host has asked.
    cluster.nodes[old].kill();
    let new = master(&cluster, &others.map(|at| ports[at]), &[old]);
    let promoted = usize::from(new == others[1]);
    assert_eq!(role(&mut cluster.nodes[new].client()), "master");
    assert_eq!(idle[promoted].read_to_close().expect("its view is outdated"), b"");
    assert_eq!(role(&mut clients[1 - promoted]), "slave");
    cluster.nodes[old].start();
    wait_until("it is ready", || ready(&cluster.nodes[old]) == "ok");
    wait_until("the former master says so", || role(&mut cluster.nodes[old].client()) == "slave");
}

/// Has the links between two groups of nodes carry nothing while the returned flag is set.
pub(crate) fn relay_links(
    cluster: &mut Cluster,
    one: &[usize],
    other: &[usize],
) -> Arc<AtomicBool> {
    let is_broken = Arc::new(AtomicBool::new(false));
    for (near, far) in [(one, other), (other, one)] {
        let entry = |(at, node): (usize, &Node)| {
            let (mut ports, is_broken) = (node.ports, Arc::clone(&is_broken));
            if far.contains(&at) {
                let relay = tap(ports.peer, move |_| {
                    wait_until("the link is repaired", || !is_broken.load(Ordering::SeqCst));
                    true
                });
                ports.peer = relay.parse::<SocketAddr>().expect("an address").port();
            }
            ports.of(node.id)
        };
        let table: Vec<_> = cluster.nodes.iter().enumerate().map(entry).collect();
        near.iter().for_each(|&at| cluster.nodes[at].set_node_addresses(&table));
    }
    is_broken
}

/// Node 1 leads database 100, and the first of the nodes `unfit` loses it.
fn partition<const N: usize>(sides: [&[usize]; 2], unfit: &[usize]) {
    let mut cluster =
        Cluster::prepare(&Options { nodes: N as u32, groups: 16, ..Options::default() });
    let is_broken = relay_links(&mut cluster, sides[0], sides[1]);
    let ports: [_; N] = start(&mut cluster, "");
    let client = |at: usize| {
        let mut client = cluster.nodes[at].client();
        assert_eq!(client.run("SELECT 100"), Reply::OK);
        client
    };
    let [mut served, mut worker, mut writer] = [0, unfit[0], unfit[0]].map(client);
    wait_until("the leaders are spread", || {
        let leads =
            |it: &coracle_control::CoreReport| it.led.iter().any(|led| led.shard == it.node - 1);
        cluster.reports().iter().all(leads)
    });
    // Meanwhile the nodes learn that the database is in use.
    assert_eq!(served.run("BRPOP jobs 1"), Reply::Null);
    for client in [&mut served, &mut worker] {
        client.send(&["BRPOP", "jobs", "0"]).expect("sent");
    }
    is_broken.store(true, Ordering::SeqCst);
    writer.send(&["SET", "key", "value"]).expect("sent");
    for mut client in [worker, writer] {
        assert_eq!(String::from_utf8_lossy(&client.read_to_close().expect("it is closed")), "");
    }
    for (at, node) in cluster.nodes.iter().enumerate() {
        let want = if unfit.contains(&at) { "partitioned" } else { "ok" };
        wait_until("/ready tells", || ready(node) == want);
    }
    let fit: Vec<_> = (0..N).filter(|at| !unfit.contains(at)).map(|at| ports[at]).collect();
    let named = master(&cluster, &fit, unfit);
    let mut answers = ports.iter().filter_map(|&port| ask(port, ASK));
    assert!(answers.all(|it| it == address(&cluster.nodes[named])));
    client(named).run("LPUSH jobs job");
    assert_eq!(words(&served.reply().expect("it is still connected")), "jobs job");
    is_broken.store(false, Ordering::SeqCst);
    wait_until("all are ready", || cluster.nodes.iter().all(|it| ready(it) == "ok"));
    assert_eq!(master(&cluster, &ports, &[]), named);
}

#[test]
fn a_broken_link_sends_clients_to_the_third_node() {
    partition::<3>([&[0], &[1]], &[1, 0]);
}

#[test]
fn a_split_sends_clients_to_the_side_with_their_database() {
    partition::<5>([&[0, 1], &[2, 3, 4]], &[4, 3, 2]);
}

#[test]
fn local_sentinels_name_their_nodes_and_send_clients_away_from_one_that_stops() {
    let mut cluster = Cluster::prepare(&options("--sentinel-mode=local"));
    let ports: [_; 3] = start(&mut cluster, "");
    assert_eq!(ports.map(|port| master(&cluster, &[port], &[])), [0, 1, 2]);
    assert_eq!(ask(ports[0], "SENTINEL REPLICAS mymaster").as_deref(), Some(""));
    let subscribers = ports.map(subscriber);
    assert!(cluster.nodes[0].terminate().success());
    for (mut client, new) in subscribers.into_iter().zip([1, 1, 2]) {
        expect_switch(&cluster, &mut client, [0, new]);
    }
}

/// Returns what a Sentinel subscriber of the node has got, if anything.
fn cut_off(mode: &str, bug: &str) -> Option<Reply> {
    let mut cluster = Cluster::prepare(&options(&format!("--sentinel-mode={mode}")));
    let ports: [_; 3] = start(&mut cluster, bug);
    wait_until("node 1 is the master", || {
        let is_master = master(&cluster, &ports[..1], &[]) == 0;
        is_master || ask(ports[0], FAIL_OVER).is_some_and(|_| master(&cluster, &ports, &[]) == 0)
    });
    let (mut sentinel, listener) = (subscriber(ports[0]), subscriber(cluster.nodes[0].ports.plain));
    let [mut worker, mut writer, mut operator] = [(); 3].map(|()| cluster.nodes[0].client());
    worker.send(&["BLPOP", "queue", "0"]).expect("sent");
    cluster.nodes[1..].iter_mut().for_each(Node::kill);
    writer.send(&["SET", "key", "value"]).expect("sent");
    for mut client in [worker, writer, listener] {
        assert_eq!(client.read_to_close().expect("it is closed"), b"");
    }
    assert!(matches!(operator.run("KV.CONFIG GET 1"), Reply::Error(_)));
    let message = sentinel.reply().ok();
    if message.is_none() {
        assert_eq!(ask(ports[0], ASK), None);
        cluster.nodes[1].start();
        wait_until("it is fit again", || ask(ports[0], ASK).is_some());
    }
    message
}

#[test]
fn a_node_that_is_cut_off_closes_its_connections_and_calls_nobody() {
    assert_eq!(["shared", "local"].map(|mode| cut_off(mode, "")), [None, None]);
}

#[cfg(feature = "failpoints")]
#[test]
fn partitions_find_planted_bugs() {
    assert!(cut_off("local", "cut-off-node-publishes").is_some());
}
