//! Links between nodes: who must not talk to whom, and where a node is looked for.

use std::fs;
use std::net::SocketAddr;
use std::process::Command;

use coracle_engine::Reply;

use crate::common::client::{Client, text};
use crate::common::stored::info;
use crate::common::{CORACLE, Cluster, Node, Options, skip, wait_until};

/// Whether one node says that it and another one reach each other.
fn is_reached(client: &mut Client, node: u32) -> bool {
    let told = text(&client.run("INFO cluster"));
    let name = format!("coracle_node{node}:");
    let line = told.lines().find(|line| line.starts_with(&name)).expect("all are listed");
    line.ends_with("reachable=1")
}

/// Nodes that cut the keys into different groups would each serve their own truth. They do not talk
/// to each other, say what is different, and do as soon as that is corrected.
#[test]
fn nodes_with_another_layout_do_not_talk() {
    let mut cluster = Cluster::prepare(&Options::default());
    cluster.nodes[2].set("--groups", "8");
    cluster.nodes.iter_mut().for_each(Node::start);
    let difference = "`shard_count` is 4 on node 1 and 8 on node 3";
    for node in [0, 2] {
        for side in ["peer link refused", "the peer refused our link"] {
            let is_told = |line: &str| line.contains(side) && line.contains(difference);
            let what = format!("node {} tells why: {side}", node + 1);
            wait_until(&what, || cluster.nodes[node].log().lines().any(is_told));
        }
    }
    wait_until("the others serve", || cluster.nodes[0].client().run("SET key one") == Reply::OK);
    let refused = cluster.nodes[2].client().run("SET key three");
    assert!(matches!(refused, Reply::Error(_)), "{refused:?}");
    assert!(!is_reached(&mut cluster.nodes[0].client(), 3));

    // It has only waited, so its directory binds it to nothing.
    assert!(cluster.nodes[2].terminate().success());
    cluster.nodes[2].set("--groups", "4");
    cluster.nodes[2].start();
    cluster.wait_until_ready();
    let read = || text(&cluster.nodes[2].client().run("GET key"));
    wait_until("it serves what the others have", || read() == "one");
}

/// Gives each node an address of its own with the same ports, as on machines of their own.
fn spread(cluster: &mut Cluster) -> Vec<SocketAddr> {
    let ports = cluster.nodes[0].ports;
    let host = |id: u32| format!("127.0.1.{id}");
    for node in &mut cluster.nodes {
        let endpoints = (1..=3)
            .map(|id| format!("{id}={}:{}/{}/{}", host(id), ports.plain, ports.core, ports.peer));
        node.set_node_addresses(&endpoints.collect::<Vec<_>>());
        node.set("--bind", &host(node.id));
    }
    let address = |id| format!("{}:{}", host(id), ports.plain).parse().expect("an address");
    (1..=3).map(address).collect()
}

/// The file of node 1 was copied to the machine of node 2, which is started first: nobody takes it
/// for node 1, and so the true one is welcome, then and after the mistake is corrected.
#[test]
fn a_node_with_the_number_of_another_is_not_taken_for_it() {
    let mut cluster = Cluster::prepare(&Options::default());
    let addresses = spread(&mut cluster);
    let reaches = |from: usize, to: u32| {
        let client = Client::connect_to(addresses[from]);
        client.is_ok_and(|mut client| is_reached(&mut client, to))
    };
    cluster.nodes[1].set("--id", "1");
    cluster.nodes[1].start();
    cluster.nodes[2].start();
    cluster.nodes[1].log_with("node 3 does not reach node 1 at its address");
    cluster.nodes[2].log_with("this is n1/c0, not n2/c0");
    cluster.nodes[0].start();
    wait_until("the true one is there", || reaches(0, 3) && reaches(2, 1));
    cluster.nodes[1].log_with("two nodes say that they are node 1");

    assert!(cluster.nodes[1].terminate().success());
    fs::remove_dir_all(&cluster.nodes[1].data_dir).expect("remove");
    cluster.nodes[1].set("--id", "2");
    cluster.nodes[1].start();
    let pairs = [(0, 2), (0, 3), (1, 1), (1, 3), (2, 1), (2, 2)];
    wait_until("all reach each other", || pairs.iter().all(|&(from, to)| reaches(from, to)));
}

/// A node that is away is told of with the address that was tried and the reason.
#[test]
fn a_node_that_is_away_is_told_of_until_it_is_back() {
    let mut cluster = Cluster::prepare(&Options::default());
    cluster.nodes[0].start();
    cluster.nodes[1].start();
    let port = cluster.nodes[2].ports.peer;
    let away = format!("node 3 cannot be reached: 127.0.0.1:{port}: Connection refused");
    cluster.nodes[0].log_with(&away);
    cluster.nodes[2].start();
    let log = cluster.nodes[0].log_with("node 3 is reached again");
    assert_eq!(log.matches("node 3 cannot be reached").count(), 1, "{log}");
}

/// `localhost` is `::1` first on most machines, where nodes do not listen by default. Needs a name
/// service of its own, and so root or user namespaces; is skipped elsewhere.
#[test]
fn all_addresses_of_a_name_are_tried() {
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("temp dir");
    let hosts = dir.path().join("hosts");
    fs::write(&hosts, "::1 everywhere\n127.0.0.1 everywhere\n").expect("write");
    let own_hosts = |program: &str| {
        let mut command = Command::new("unshare");
        let mount = "mount --bind \"$0\" /etc/hosts && exec \"$@\"";
        command.args(["-rm", "sh", "-c", mount]).arg(&hosts).arg(program);
        command
    };
    let has_both = own_hosts("getent").args(["ahosts", "everywhere"]).output();
    if !has_both.is_ok_and(|found| found.stdout.starts_with(b"::1")) {
        return skip("all_addresses_of_a_name_are_tried", "no hosts file of its own");
    }
    let mut cluster = Cluster::prepare(&Options::default());
    for node in &mut cluster.nodes {
        (1..=3).for_each(|other| node.look_for(other, "everywhere"));
        node.start_by(own_hosts(CORACLE));
    }
    cluster.wait_until_ready();
    let mut client = cluster.nodes[0].client();
    wait_until("all are reached", || is_reached(&mut client, 2) && is_reached(&mut client, 3));
    wait_until("all groups serve", || info(&mut client, "coracle_groups_leaderless") == 0);
}

/// Node 2 has moved, and its name still leads to its old address.
#[test]
fn an_outdated_name_is_only_a_warning() {
    let mut cluster = Cluster::prepare(&Options { nodes: 2, ..Options::default() });
    cluster.nodes.iter_mut().for_each(|node| node.look_for(2, "localhost"));
    cluster.nodes[1].set("--bind", "127.0.0.2");
    cluster.nodes.iter_mut().for_each(crate::common::Node::start);
    let log = cluster.nodes[1].log_with("outdated DNS answer");
    assert!(!log.contains("ERROR") && !log.contains("`id`"), "{log}");
}
