//! Who may join, and with which disk a node may come back.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;

use coracle_control::Change;
use coracle_engine::Reply;

use super::load::Load;
use super::{DAMAGED, REMOVED, WRONG_IDENTITY, expect_exit, lose_disk};
use crate::common::stored::{copy, info};
use crate::common::{Cluster, Node, Options, alone, wait_until};

#[test]
fn a_refused_node_changes_nothing() {
    let _alone = alone();
    let mut cluster = Cluster::start(&Options { cores: 2, groups: 2, ..Options::single() });
    cluster.join(2);
    cluster.change(&Change::Remove(vec![3]));
    let before = cluster.settle();
    let cases = [
        ("--cores", "0,0,0", WRONG_IDENTITY, "has 3 cores, but it can use only 1 to 2"),
        ("--cluster", "other", WRONG_IDENTITY, "belongs to another cluster"),
        ("--shard-count", "5", WRONG_IDENTITY, "another number of shards"),
        ("--bucket-count", "65", WRONG_IDENTITY, "another number of buckets"),
        ("--replaces-disk", "7", WRONG_IDENTITY, "the cluster has no node"),
        ("--id", "1", WRONG_IDENTITY, "the cluster has a node 1 already"),
        ("--id", "2", WRONG_IDENTITY, "the cluster has a node 2 already"),
        ("--id", "3", REMOVED, "an id is never used again"),
    ];
    for (flag, value, status, text) in cases {
        cluster.set_cores(if flag == "--cores" { 3 } else { 2 });
        let index = cluster.add_node();
        let node = &mut cluster.nodes[index];
        node.set(flag, value);
        if flag == "--id" {
            node.set("--node", &node.ports.of(value.parse().expect("an id")));
        }
        expect_exit(node, status, text);
        assert!(!node.data_dir.exists(), "{flag} {value}");
    }

    let (twin, original) = (cluster.add_node(), cluster.nodes[1].data_dir.clone());
    cluster.nodes[1].pause();
    copy(&original, &cluster.nodes[twin].data_dir);
    cluster.nodes[1].resume();
    let twin = &mut cluster.nodes[twin];
    twin.set("--id", "2");
    twin.set("--node", &twin.ports.of(2));
    expect_exit(twin, WRONG_IDENTITY, "node 2 runs already");

    // Started without `join` by mistake, it has founded a cluster of its own.
    let (loner, join) = (cluster.add_node(), cluster.nodes[0].endpoint());
    let loner = &mut cluster.nodes[loner];
    loner.unset("--join");
    loner.start();
    loner.wait_for_configuration(1);
    loner.kill();
    loner.set("--join", &join);
    expect_exit(loner, WRONG_IDENTITY, "another cluster of the same name");

    let next = cluster.nodes[0].client().run(&format!("KV.CONFIG GET {}", before.number + 1));
    assert_eq!(next, Reply::Null);
}

#[test]
fn joining_needs_the_password() {
    let _alone = alone();
    let mut cluster = Cluster::prepare(&Options::single());
    cluster.nodes[0].start_with(&[("CORACLE_REQUIREPASS", "canary")]);
    let index = cluster.add_node();
    let node = &mut cluster.nodes[index];
    expect_exit(node, 1, "has another password");
    node.start_with(&[("CORACLE_REQUIREPASS", "canary")]);
    assert!(!node.log_with("peer link up").contains("canary"));
}

/// The nodes that have met node 2 are gone. Node 3 knows its newest start from the configuration,
/// and is the majority although it is no founder.
#[test]
fn a_node_that_never_met_an_old_copy_refuses_it() {
    let _alone = alone();
    let mut cluster = Cluster::start(&Options::single());
    let old = outdated_copy_of_a_spare(&mut cluster);
    let dir = cluster.nodes[1].data_dir.clone();
    cluster.join(1);
    cluster.change(&Change::Replace { old: 1, new: 3 });
    assert_eq!(cluster.nodes[0].wait_for_exit().code(), Some(REMOVED));

    let new = dir.with_extension("new");
    fs::rename(&dir, &new).expect("rename");
    fs::rename(&old, &dir).expect("rename");
    expect_exit(&mut cluster.nodes[1], WRONG_IDENTITY, "node 2's disk is an old copy");
    fs::remove_dir_all(&dir).expect("remove");
    fs::rename(&new, &dir).expect("rename");
    let node = &mut cluster.nodes[1];
    node.start();
    node.wait_for_configuration(2);
    wait_until("its own disk is admitted", || node.client().run("EXISTS key") == Reply::Integer(1));
}

/// `--replaces-disk` stays in the flags. Replicas that the node gets later do not wait for every
/// other member as lost ones do: node 1 is dead by then.
#[test]
fn a_joined_node_replaces_its_disk_once() {
    let _alone = alone();
    let mut cluster = Cluster::start(&Options::default());
    let load = Load::start(&cluster.nodes);
    cluster.join(1);
    cluster.change(&Change::Add(vec![4]));
    cluster.settle();
    let lost = lose_disk(&mut cluster.nodes[3]);
    expect_exit(&mut cluster.nodes[3], WRONG_IDENTITY, &format!("--replaces-disk {lost}"));
    cluster.nodes[3].set("--replaces-disk", &lost);
    cluster.nodes[3].start();
    cluster.nodes[3].log_with("do not vote yet");
    cluster.nodes[3].log_with("disk are announced");
    // The controller has stored it, but no node need follow that configuration yet.
    crate::common::wait_until("the new disk is known", || {
        cluster.settle().nodes[&4].start.is_some_and(|it| format!("{:016x}", it.disk) != lost)
    });
    assert_eq!(info(&mut cluster.nodes[3].client(), "coracle_groups_hosted"), 3);

    cluster.nodes[0].kill();
    assert!(cluster.nodes[3].terminate().success());
    cluster.nodes[3].start();
    let log = cluster.nodes[3].log().len();
    cluster.nodes[3].wait_for_configuration(1);
    cluster.change(&Change::Remove(vec![1]));
    cluster.settle();
    assert!(!cluster.nodes[3].log()[log..].contains("do not vote yet"));
    cluster.nodes[1].kill();
    load.check(&cluster.nodes[3]);
}

/// No node of its old list answers, so it begins with the layout of the first start.
#[test]
fn a_founder_replaces_its_disk_after_the_others_were_replaced() {
    let _alone = alone();
    let mut cluster = Cluster::start(&Options::default());
    let load = Load::start(&cluster.nodes);
    cluster.join(2);
    cluster.change(&Change::Replace { old: 1, new: 4 });
    cluster.change(&Change::Replace { old: 2, new: 5 });
    cluster.settle();
    cluster.nodes.iter_mut().for_each(Node::kill);
    let lost = lose_disk(&mut cluster.nodes[2]);
    cluster.nodes[2].set("--replaces-disk", &lost);
    cluster.nodes[2..].iter_mut().for_each(Node::start);
    cluster.wait_until_ready();
    cluster.settle();
    cluster.nodes[3].kill();
    load.check(&cluster.nodes[2]);
}

#[test]
fn a_lost_configuration_is_missed_and_can_be_copied() {
    let _alone = alone();
    let mut cluster = Cluster::start(&Options::single());
    cluster.join(1);
    let before = cluster.settle();
    let [own, other] = [0, 1].map(|index| cluster.nodes[index].data_dir.join("cluster.json"));
    let node = &mut cluster.nodes[0];
    node.kill();
    assert_eq!(own.metadata().expect("saved").permissions().mode() & 0o777, 0o600);
    let whole = fs::read_to_string(&own).expect("saved");
    fs::write(&own, whole.replace("127.0.0.1", "127.0.0.2")).expect("write");
    expect_exit(node, DAMAGED, "its checksum is wrong");
    fs::remove_file(&own).expect("remove");
    expect_exit(node, DAMAGED, "the file is gone");
    fs::copy(other, own).expect("copy");
    node.start();
    assert_eq!(cluster.settle(), before);
}

/// Node 1 knows the newest start of node 2 only from before its own restart.
#[test]
fn configurations_name_the_start_of_an_absent_node() {
    let _alone = alone();
    let mut cluster = Cluster::start(&Options::single());
    let old = outdated_copy_of_a_spare(&mut cluster);
    cluster.nodes[0].kill();
    cluster.nodes[0].start();
    cluster.join(1);
    cluster.change(&Change::Replace { old: 1, new: 3 });
    assert_eq!(cluster.nodes[0].wait_for_exit().code(), Some(REMOVED));
    cluster.nodes[1].set("--data-dir", &old.display().to_string());
    expect_exit(&mut cluster.nodes[1], WRONG_IDENTITY, "node 2's disk is an old copy");
}

/// The new cluster has the name, the addresses and the founders of the old one.
#[test]
fn a_node_of_an_earlier_cluster_does_not_reconfigure_a_new_one() {
    let _alone = alone();
    let mut cluster = Cluster::start(&Options::default());
    cluster.join(1);
    cluster.change(&Change::Add(vec![4]));
    cluster.settle();
    cluster.nodes[..3].iter_mut().for_each(|node| drop(lose_disk(node)));
    cluster.nodes[..3].iter_mut().for_each(Node::start);
    for node in &mut cluster.nodes[..3] {
        node.wait_for_configuration(1);
        assert_eq!(node.configuration().number, 1);
        node.log_with("node 4 may be left over from an earlier cluster");
    }
    cluster.nodes[3].kill();
    assert_eq!(cluster.settle().number, 1);
}

/// Its settings list no other node, so only nodes that it does not know can stop it.
#[test]
fn the_only_founder_does_not_go_on_with_an_empty_disk() {
    let _alone = alone();
    let mut cluster = Cluster::start(&Options::single());
    cluster.join(2);
    cluster.change(&Change::Add(vec![2, 3]));
    cluster.settle();
    let lost = lose_disk(&mut cluster.nodes[0]);
    expect_exit(&mut cluster.nodes[0], WRONG_IDENTITY, &format!("--replaces-disk {lost}"));
}

#[test]
fn join_does_not_lead_a_node_into_another_cluster_of_the_same_name() {
    let _alone = alone();
    let [mut own, mut other] = [(); 2].map(|()| Cluster::start(&Options::single()));
    own.join(1);
    other.join(2);
    let before = own.settle();
    own.nodes.iter_mut().for_each(Node::kill);
    let node = &mut own.nodes[1];
    node.set("--join", &other.nodes[0].endpoint());
    node.start();
    wait_until("it has asked", || {
        assert!(node.configuration().number <= before.number);
        node.log().contains("another cluster of the same name")
    });
}

/// Node 2 joins, and is killed after its second start. Returns a copy from before that start.
fn outdated_copy_of_a_spare(cluster: &mut Cluster) -> PathBuf {
    cluster.join(1);
    let node = &mut cluster.nodes[1];
    let old = node.data_dir.with_extension("old");
    assert!(node.terminate().success());
    copy(&node.data_dir, &old);
    node.start();
    node.wait_for_configuration(2);
    wait_until("node 1 admits it", || node.client().run("SET key value") == Reply::OK);
    node.kill();
    old
}
