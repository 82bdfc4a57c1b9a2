//! Nodes are added, drained, replaced and removed, and change their addresses.

use coracle_control::{Change, Policy};

use super::load::Load;
use super::{REMOVED, expect_exit};
use crate::common::client::text;
use crate::common::stored::{self, info};
use crate::common::{Cluster, Node, Options, alone, wait_until};

/// The failed node learns by a refusal that it was removed. The others restart with their old
/// lists of nodes.
#[test]
fn a_failed_node_is_replaced() {
    let _alone = alone();
    let mut cluster = Cluster::start(&Options { cores: 2, ..Options::default() });
    cluster.settle();
    let load = Load::start(&cluster.nodes);
    cluster.nodes[0].kill();
    cluster.join(1);
    cluster.change(&Change::Replace { old: 1, new: 4 });
    assert_eq!(cluster.settle().removed, [1].into());
    expect_exit(&mut cluster.nodes[0], REMOVED, "node 1 was removed");

    cluster.nodes.iter_mut().for_each(Node::kill);
    expect_exit(&mut cluster.nodes[0], REMOVED, "node 1 was removed");
    cluster.nodes[2..].iter_mut().for_each(Node::start);
    cluster.wait_until_ready();
    load.check(&cluster.nodes[3]);
}

#[test]
fn a_removed_node_answers_its_clients_and_ends() {
    let _alone = alone();
    let mut cluster = Cluster::start(&Options::default());
    cluster.join(1);
    cluster.settle();
    let load = Load::start(&cluster.nodes);
    cluster.change(&Change::Add(vec![4]));
    cluster.change(&Change::Remove(vec![2]));
    assert_eq!(cluster.nodes[1].wait_for_exit().code(), Some(REMOVED));
    cluster.settle();
    let listing = text(&cluster.nodes[0].client().run("CLUSTER NODES"));
    assert_eq!(listing.lines().count(), 3, "{listing}");
    assert!(!listing.contains(&format!(":{}@", cluster.nodes[1].ports.core)), "{listing}");
    load.check_flawless(&cluster.nodes[3]);

    std::fs::remove_dir_all(&cluster.nodes[1].data_dir).expect("remove");
    expect_exit(&mut cluster.nodes[1], REMOVED, "an id is never used again");
}

#[test]
fn a_drained_node_frees_its_disk_and_is_not_missed() {
    const LEN: usize = 256 << 10;
    let _alone = alone();
    let mut cluster = Cluster::prepare(&Options::single());
    cluster.nodes[0].set("--wal-segment-size", "10MiB");
    cluster.nodes[0].set("--wal-max-size", "40MiB");
    cluster.nodes[0].start();
    cluster.join(1);
    let keys = Cluster::keys("large", 400);
    stored::write(&mut cluster.nodes[0].client(), &keys, 0, LEN);
    let disk_bytes = |node: &Node| -> u64 {
        stored::files(node, "").iter().flat_map(|path| path.metadata()).map(|it| it.len()).sum()
    };
    assert!(disk_bytes(&cluster.nodes[0]) > 100 << 20);
    let load = Load::start(&cluster.nodes[1..]);
    cluster.change(&Change::Add(vec![2]));
    cluster.change(&Change::Drain(vec![1]));
    cluster.settle();
    assert_eq!(info(&mut cluster.nodes[0].client(), "coracle_groups_hosted"), 0);
    // Any log may keep two segments in use, two made ahead, and two for reuse.
    wait_until("the log shrinks", || disk_bytes(&cluster.nodes[0]) < 61 << 20);
    assert!(cluster.nodes[0].terminate().success());
    load.check_flawless(&cluster.nodes[1]);
    stored::check(&cluster.nodes[1], &keys, 0, LEN);

    cluster.nodes[0].start();
    cluster.wait_until_ready();
    assert_eq!(info(&mut cluster.nodes[0].client(), "coracle_groups_hosted"), 0);
}

#[test]
fn the_auto_policy_adds_a_spare_and_replaces_a_failed_node() {
    let _alone = alone();
    let mut cluster = Cluster::start(&Options::default());
    let load = Load::start(&cluster.nodes);
    cluster.change(&Change::Policy(Policy::Auto { timeout_seconds: 4 }));
    cluster.join(1);
    let uses =
        |cluster: &Cluster, id| cluster.configuration().sets.values().any(|set| set.contains(&id));
    wait_until("the spare is added", || uses(&cluster, 4));
    cluster.settle();
    cluster.nodes[0].kill();
    wait_until("the failed node is given up", || !uses(&cluster, 1));
    cluster.settle();
    cluster.nodes[1].kill();
    load.check(&cluster.nodes[3]);
}

#[test]
fn shards_serve_and_restart_without_the_controller() {
    let _alone = alone();
    let mut cluster = Cluster::prepare(&Options { nodes: 4, ..Options::default() });
    let entry = |node: &Node| node.ports.of(node.id) + if node.id == 1 { "/ctrl" } else { "/kv" };
    let list: Vec<_> = cluster.nodes.iter().map(entry).collect();
    cluster.nodes[3].start();
    for node in &mut cluster.nodes {
        node.set_node_addresses(&list);
    }
    cluster.nodes[..3].iter_mut().for_each(Node::start);
    cluster.nodes[3].log_with("is 2, 3, 4 with the controller on 1 on node 1 and 1, 2, 3, 4 on");
    cluster.nodes[3].kill();
    cluster.nodes[3].start();
    let new = cluster.add_node();
    cluster.nodes[new].set("--role", "kv");
    cluster.nodes[new].set("--zone", "east");
    cluster.nodes[new].start();
    cluster.nodes[new].wait_for_configuration(2);
    cluster.change(&Change::Add(vec![5]));
    let before = cluster.settle();
    assert_eq!(
        (&before.controllers[..], before.nodes[&5].zone.as_deref()),
        (&[1][..], Some("east"))
    );

    let load = Load::start(&cluster.nodes[1..]);
    cluster.nodes.iter_mut().for_each(Node::kill);
    cluster.nodes[1..].iter_mut().for_each(Node::start);
    cluster.wait_until_ready();
    assert_eq!(cluster.nodes[new].configuration(), before);
    load.check(&cluster.nodes[new]);
}

/// First one node moves and tells the others. Then both move at once, and list each other.
#[test]
fn nodes_announce_new_addresses() {
    let _alone = alone();
    let mut cluster = Cluster::start(&Options::single());
    cluster.join(1);
    let keys = Cluster::keys("key", 20);
    stored::write(&mut cluster.nodes[1].client(), &keys, 0, 100);
    for moving in [1..2, 0..2] {
        for index in moving.clone() {
            cluster.nodes[index].kill();
            cluster.nodes[index].ports = cluster.free_ports();
        }
        let moved = &mut cluster.nodes[moving];
        let list: Vec<_> = moved.iter().map(|node| node.ports.of(node.id)).collect();
        for node in moved {
            node.set("--node", &list.join(","));
            node.start();
        }
        let is_listed =
            |node: &Node| cluster.configuration().nodes[&node.id].peer_port == node.ports.peer;
        wait_until("the addresses are stored", || cluster.nodes.iter().all(is_listed));
        cluster.wait_until_ready();
        stored::check(&cluster.nodes[1], &keys, 0, 100);
    }
}

/// All nodes that it knew are gone, and the new one does not know where it is now.
#[test]
fn a_node_without_a_working_address_uses_join() {
    let _alone = alone();
    let mut cluster = Cluster::start(&Options::single());
    cluster.join(1);
    cluster.nodes[1].kill();
    cluster.join(1);
    let load = Load::start(&cluster.nodes[2..]);
    cluster.change(&Change::Replace { old: 1, new: 3 });
    assert_eq!(cluster.nodes[0].wait_for_exit().code(), Some(REMOVED));
    let (ports, join) = (cluster.free_ports(), cluster.nodes[2].endpoint());
    let node = &mut cluster.nodes[1];
    node.ports = ports;
    node.set("--node", &ports.of(2));
    node.set("--join", &join);
    node.start();
    cluster.wait_until_ready();
    load.check(&cluster.nodes[1]);
}
