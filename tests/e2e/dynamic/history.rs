//! A node acts only on evidence from its own cluster's present history.

use std::fs;
use std::process::Command;

use coracle_control::Change;
use coracle_engine::Reply;

use super::{DAMAGED, WRONG_IDENTITY, expect_exit, lose_disk};
use crate::common::client::{Client, bulk};
use crate::common::stored::copy;
use crate::common::{CORACLE, Cluster, Node, Options, alone, wait_until};

const LEFT_OVER: &str = "may be left over from an earlier cluster of this name, or from before";

fn wait_for_value(node: &Node, key: &str, value: &str) {
    wait_until(&format!("node {} has {key}", node.id), || {
        let reply = Client::connect(node.ports.plain).and_then(|mut it| it.call(&["GET", key]));
        reply.is_ok_and(|reply| reply == bulk(value))
    });
}

/// Nodes 4 and 5 have replaced 2 and 3 after the backup, and are a majority of their history.
#[test]
fn later_nodes_change_nothing_in_a_restored_cluster() {
    let _alone = alone();
    let mut cluster = Cluster::start(&Options::default());
    let backed_up = cluster.settle();
    assert_eq!(cluster.nodes[0].client().run("SET key backed-up"), Reply::OK);
    cluster.nodes.iter_mut().for_each(Node::kill);
    for node in &mut cluster.nodes {
        copy(&node.data_dir, &node.data_dir.with_extension("backup"));
        node.start();
    }
    cluster.wait_until_ready();
    assert_eq!(cluster.nodes[0].client().run("SET key later"), Reply::OK);
    cluster.join(2);
    cluster.change(&Change::Replace { old: 2, new: 4 });
    cluster.change(&Change::Replace { old: 3, new: 5 });
    cluster.settle();
    cluster.nodes.iter_mut().for_each(Node::kill);
    for node in &cluster.nodes[..3] {
        fs::remove_dir_all(&node.data_dir).expect("remove");
        fs::rename(node.data_dir.with_extension("backup"), &node.data_dir).expect("rename");
    }

    // Node 1 meets both while it has none of its own peers.
    [3, 4, 0].into_iter().for_each(|index| cluster.nodes[index].start());
    for later in [4, 5] {
        cluster.nodes[0].log_with(&format!("node {later} {LEFT_OVER}"));
    }
    cluster.nodes[1..3].iter_mut().for_each(Node::start);
    for node in &mut cluster.nodes[..3] {
        wait_for_value(node, "key", "backed-up");
        assert_eq!(node.configuration(), backed_up);
    }
}

#[test]
fn a_node_returns_after_all_its_peers_were_replaced() {
    let _alone = alone();
    let mut cluster = Cluster::start(&Options::default());
    cluster.settle();
    cluster.nodes[0].kill();
    cluster.join(2);
    cluster.change(&Change::Add(vec![4, 5]));
    cluster.settle();
    cluster.join(2);
    for (old, new) in [(2, 6), (3, 7)] {
        cluster.change(&Change::Replace { old, new });
        wait_until("it is removed", || cluster.configuration().removed.contains(&old));
    }
    wait_until("it is written", || cluster.nodes[3].client().run("SET key value") == Reply::OK);
    cluster.nodes[1..3].iter_mut().for_each(Node::kill);
    cluster.nodes[0].start();
    wait_for_value(&cluster.nodes[0], "key", "value");
    assert_eq!(cluster.settle().removed, [2, 3].into());
}

/// The other cluster has the same name and founders, and has removed its node 2. Its node 1 has
/// taken over the address of this cluster's node 1, which is all of node 2's controller.
#[test]
fn another_cluster_at_a_known_address_removes_nobody() {
    let _alone = alone();
    let [mut own, mut other] = [(); 2].map(|()| Cluster::start(&Options::single()));
    own.join(1);
    let before = own.settle();
    other.join(1);
    other.change(&Change::Remove(vec![2]));
    other.settle();
    other.nodes.iter_mut().for_each(Node::kill);
    own.nodes.iter_mut().for_each(Node::kill);
    let (founder, spare) = own.nodes.split_at_mut(1);
    let (founder, spare) = (&mut founder[0], &mut spare[0]);
    founder.set("--data-dir", &other.nodes[0].data_dir.display().to_string());
    founder.start();
    spare.start();
    spare.log_with(&format!("node 2 {LEFT_OVER}"));
    assert!(spare.is_running());
    assert_eq!(spare.configuration(), before);
    let mut ctl = Command::new(CORACLE);
    let status = ctl.env_clear().args(["ctl", "status", "--endpoints", &spare.endpoint()]).output();
    let status = String::from_utf8(status.expect("it runs").stdout).expect("UTF-8");
    assert!(status.contains("another cluster"), "{status}");

    // Nor is the other cluster's file taken for its own.
    founder.kill();
    founder.set("--data-dir", &founder.data_dir.display().to_string());
    let file = |node: &Node| node.data_dir.join("cluster.json");
    fs::copy(file(&other.nodes[0]), file(founder)).expect("copy");
    expect_exit(founder, DAMAGED, "it belongs to another cluster");
}

#[test]
fn a_grown_founder_without_its_disk_founds_nothing() {
    let _alone = alone();
    let mut cluster = Cluster::start(&Options::single());
    cluster.nodes[0].set("--allow-founding", "false");
    cluster.join(2);
    cluster.change(&Change::Add(vec![2, 3]));
    cluster.settle();
    assert_eq!(cluster.nodes[0].client().run("SET key value"), Reply::OK);
    cluster.nodes.iter_mut().for_each(Node::kill);
    cluster.nodes[0].start();
    cluster.nodes[0].wait_for_configuration(2);

    let join = cluster.nodes[1].endpoint();
    let lost = lose_disk(&mut cluster.nodes[0]);
    expect_exit(&mut cluster.nodes[0], WRONG_IDENTITY, "`allow_founding` is false");
    // One former peer is enough, also without the setting.
    cluster.nodes[1].start();
    cluster.nodes[1].wait_for_configuration(2);
    cluster.nodes[0].unset("--allow-founding");
    expect_exit(&mut cluster.nodes[0], WRONG_IDENTITY, "node 2 of a cluster of this name");
    assert!(!cluster.nodes[0].data_dir.exists());

    cluster.nodes[2].start();
    let founder = &mut cluster.nodes[0];
    for (flag, value) in
        [("--allow-founding", "false"), ("--join", &join), ("--replaces-disk", &lost)]
    {
        founder.set(flag, value);
    }
    founder.start();
    wait_for_value(founder, "key", "value");
}
