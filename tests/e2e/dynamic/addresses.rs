//! Nodes at new addresses: those that belong to the cluster get in, and others change nothing.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;

use coracle_control::Configuration;
use coracle_engine::Reply;

use super::{WRONG_IDENTITY, expect_exit};
use crate::common::client::{Client, text};
use crate::common::stored::copy;
use crate::common::{Cluster, Node, Options, alone, wait_until};

/// Gives a stopped node other ports, and a table that lists only itself.
fn relocate(cluster: &mut Cluster, index: usize) -> &mut Node {
    let ports = cluster.free_ports();
    let node = &mut cluster.nodes[index];
    node.ports = ports;
    node.set("--node", &ports.of(node.id));
    node
}

fn wait_for_write(node: &Node) {
    wait_until(&format!("node {} serves", node.id), || {
        let reply = Client::connect(node.ports.plain).and_then(|mut it| it.call(&["DEL", "key"]));
        matches!(reply, Ok(Reply::Integer(_)))
    });
}

fn expect_newest(node: &Node, configuration: &Configuration) {
    let next = node.client().run(&format!("KV.CONFIG GET {}", configuration.number + 1));
    assert_eq!(text(&next), text(&Reply::Null));
}

/// No configuration has the last start of node 2, and node 1, which the copy asks first, has missed
/// it too.
#[test]
fn an_old_copy_does_not_store_its_address() {
    let _alone = alone();
    let mut cluster = Cluster::start(&Options::single());
    cluster.join(2);
    let before = cluster.settle();
    let own = cluster.nodes[1].data_dir.clone();
    let old = own.with_extension("old");
    cluster.nodes[..2].iter_mut().for_each(Node::kill);
    copy(&own, &old);
    let peers_file = cluster.nodes[2].data_dir.join("peers-0.json");
    let known = fs::read(&peers_file).expect("it has met its peers");
    cluster.nodes[1].start();
    wait_until("node 3 records that start", || fs::read(&peers_file).is_ok_and(|it| it != known));
    cluster.nodes[1].kill();
    cluster.nodes[0].start();
    wait_for_write(&cluster.nodes[0]);

    let node = relocate(&mut cluster, 1);
    node.set("--data-dir", &old.display().to_string());
    node.start();
    node.log_with("node 3 would not admit this node: node 2's disk is an old copy");
    node.kill();
    expect_newest(&cluster.nodes[0], &before);

    let node = &mut cluster.nodes[1];
    node.set("--data-dir", &own.display().to_string());
    node.start();
    wait_for_write(node);
    let before = cluster.settle();
    cluster.nodes[1].kill();

    // Now most nodes know better, so it ends.
    let node = relocate(&mut cluster, 1);
    node.set("--data-dir", &old.display().to_string());
    expect_exit(node, WRONG_IDENTITY, "node 2's disk is an old copy");
    expect_newest(&cluster.nodes[0], &before);
}

/// Its second secret lets it log in, but its links would prove the first.
#[test]
fn a_node_whose_links_would_be_refused_does_not_register() {
    let _alone = alone();
    let mut cluster = Cluster::prepare(&Options::single());
    cluster.add_node();
    let (old, new) = ("canary-old-0123456789abcdef\n", "canary-new-0123456789abcdef\n");
    for (node, secrets) in cluster.nodes.iter_mut().zip([old, &[new, old].concat()]) {
        let path = node.data_dir.with_extension("secret");
        fs::write(&path, secrets).expect("write");
        fs::set_permissions(&path, Permissions::from_mode(0o600)).expect("make it private");
        node.set("--peer-secret-file", &path.display().to_string());
    }
    cluster.nodes[0].start();
    let before = cluster.configuration();
    expect_exit(&mut cluster.nodes[1], WRONG_IDENTITY, "(`peer_secret_file`) is not ours");
    expect_newest(&cluster.nodes[0], &before);
    let reply = text(&cluster.nodes[0].client().run("KV.CONFIG ADMITS nonsense"));
    assert!(reply.starts_with("ERR that is no handshake"), "{reply}");

    fs::write(cluster.nodes[1].flag("--peer-secret-file"), old).expect("write");
    cluster.nodes[1].start();
    wait_for_write(&cluster.nodes[1]);
}

/// Two new nodes that had only its old address would admit each other, and look no further.
#[test]
fn a_single_node_at_a_new_address_is_joined_at_once() {
    let _alone = alone();
    let mut cluster = Cluster::start(&Options::single());
    cluster.settle();
    cluster.nodes[0].kill();
    relocate(&mut cluster, 0);
    for index in [cluster.add_node(), cluster.add_node()] {
        cluster.nodes[index].start();
        cluster.nodes[index].log_with("waiting for the cluster");
    }
    cluster.nodes[0].start();
    cluster.nodes.iter().for_each(wait_for_write);
    let second = text(&cluster.nodes[0].client().run("KV.CONFIG GET 2"));
    let second = Configuration::decode(second.as_bytes()).expect("valid");
    assert_eq!(second.nodes[&1].peer_port, cluster.nodes[0].ports.peer, "before anybody joins");
}

/// Each gets the address of the next one, so every stored address leads to the wrong node.
#[test]
fn all_nodes_move_at_once() {
    let _alone = alone();
    let mut cluster = Cluster::start(&Options::default());
    cluster.join(1);
    cluster.settle();
    cluster.nodes.iter_mut().for_each(Node::kill);
    let ports = [1, 2, 3].map(|index| cluster.nodes[index].ports);
    let ports = [&ports[..], &[cluster.free_ports()]].concat();
    let table: Vec<_> = (1..).zip(&ports).map(|(id, ports)| ports.of(id)).collect();
    for (node, ports) in cluster.nodes.iter_mut().zip(ports) {
        while node.args().iter().any(|arg| arg == "--node") {
            node.unset("--node");
        }
        node.ports = ports;
        node.set("--node", &table.join(","));
        node.start();
    }
    let is_stored =
        |node: &Node| cluster.configuration().nodes[&node.id].peer_port == node.ports.peer;
    wait_until("the addresses are stored", || cluster.nodes.iter().all(is_stored));
    cluster.nodes.iter().for_each(wait_for_write);
}
