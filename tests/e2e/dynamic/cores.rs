//! Nodes with different numbers of cores (docs/operations/change-cores.md).

use std::collections::BTreeSet;
use std::process::Command;

use super::load::Load;
use super::{REMOVED, WRONG_IDENTITY, expect_exit, lose_disk};
use crate::common::client::{text, words};
use crate::common::{CORACLE, Cluster, Node, Options, alone, stored, wait_until};
use crate::ctl_cluster::Ctl;

/// Starts a spare, and returns its index.
fn join(cluster: &mut Cluster, cores: u16) -> usize {
    cluster.set_cores(cores);
    cluster.join(1);
    cluster.nodes.len() - 1
}

/// Checks that cluster clients see each core, and can tell them apart.
fn check_endpoints(node: &Node, count: usize) {
    let lines = text(&node.core_client().run("CLUSTER NODES"));
    let masters: Vec<_> = lines.lines().filter(|line| line.contains("master")).collect();
    for (what, column) in [("ids", 0), ("addresses", 1), ("epochs", 6)] {
        let distinct: BTreeSet<_> = masters.iter().map(|it| it.split(' ').nth(column)).collect();
        assert_eq!(distinct.len(), count, "{what} in\n{lines}");
    }
}

#[test]
fn a_cluster_goes_from_one_core_to_two_and_back_and_no_command_fails() {
    let _alone = alone();
    // The controller is then on core 1 of the larger nodes.
    let (options, _secret) = Options { groups: 5, ..Options::default() }.with_peer_secret();
    let mut cluster = Cluster::start(&options);
    cluster.settle();
    let mut client = cluster.nodes[0].client();
    assert_eq!(text(&client.run("SET mortal 1 EX 100000")), "OK");
    assert_eq!(text(&client.run("ACL SETUSER app on >secret +@all ~*")), "OK");
    for (old, (cores, total)) in [2, 2, 2, 1, 1, 1].into_iter().zip([4, 5, 6, 5, 4, 3]).enumerate()
    {
        let new = join(&mut cluster, cores);
        let loads = [Load::start, Load::of_cluster_clients].map(|it| it(&cluster.nodes[old..]));
        let ctl = Ctl(cluster.nodes[new].ports.plain);
        ctl.settle(&format!("node replace {} {}", old + 1, new + 1));
        assert_eq!(cluster.nodes[old].wait_for_exit().code(), Some(REMOVED));
        let node = &cluster.nodes[new];
        loads.into_iter().for_each(|load| load.check_flawless(node));
        check_endpoints(node, total);
        assert_eq!(ctl.json("query")["nodes"][node.id.to_string()]["cores"], cores);
        let mut client = node.client();
        assert_eq!(client.info::<u16>("coracle_cores"), cores);
        assert_eq!(text(&client.run("AUTH app secret")), "OK");
        assert_eq!(words(&client.run("EXPIRE mortal 100000 XX")), "1");
        assert_eq!(text(&client.run("MSET a 1 b 2 c 3 d 4")), "OK");
    }
    Ctl(cluster.nodes[8].ports.plain).run("digest", 0);
}

#[test]
fn a_node_keeps_its_number_of_cores_and_mixed_directories_are_salvaged() {
    let _alone = alone();
    let mut cluster = Cluster::start(&Options { groups: 5, ..Options::single() });
    cluster.forbid_founding();
    cluster.settle();
    cluster.set_cores(6);
    cluster.add_node();
    let too_many = "more cores than the cluster has shards";
    expect_exit(&mut cluster.nodes.pop().expect("just added"), WRONG_IDENTITY, too_many);
    let [two, three] = [2, 3].map(|cores| join(&mut cluster, cores));
    let ctl = Ctl(cluster.nodes[0].ports.plain);
    ctl.settle("node add 2 3");
    ctl.says("query", 0, "cores: 1 on node 1; 2 on node 2; 3 on node 3");
    let keys = Cluster::keys("key", 200);
    stored::write(&mut cluster.nodes[two].client(), &keys, 0, 300);

    let mut subscriber = cluster.nodes[three].client();
    assert_eq!(text(&subscriber.run("CONFIG SET notify-keyspace-events E$")), "OK");
    subscriber.run("SUBSCRIBE __keyevent@0__:set");
    for key in ["a", "b", "c", "d"] {
        assert_eq!(text(&cluster.nodes[two].client().run(&format!("SET {key} 1"))), "OK");
        assert!(words(&subscriber.reply().expect("an event")).ends_with(&format!("set {key}")));
    }

    let node = &mut cluster.nodes[two];
    let cores = node.flag("--cores").to_owned();
    node.kill();
    node.set("--cores", "0");
    expect_exit(node, WRONG_IDENTITY, "docs/operations/change-cores.md");
    let lost = lose_disk(node);
    node.set("--replaces-disk", &lost);
    expect_exit(node, WRONG_IDENTITY, "node 2 has entered the cluster with 2");
    node.set("--cores", &cores);
    node.start();
    node.wait_for_configuration(2);
    cluster.settle();

    // A node that is not told takes the number of most others, or else the highest.
    cluster.set_cores(4);
    cluster.add_node_without_table();
    let (first, last) = (cluster.nodes[0].endpoint(), cluster.nodes.last_mut().expect("added"));
    last.set("--join", &first);
    last.start();
    last.wait_for_configuration(2);
    assert_eq!(last.client().info::<u16>("coracle_cores"), 3);

    cluster.nodes.iter_mut().for_each(Node::kill);
    [two, three].into_iter().for_each(|at| cluster.nodes[at].start());
    cluster.wait_until_ready();
    stored::check(&cluster.nodes[three], &keys, 0, 300);
    wait_until("both serve", || words(&cluster.nodes[two].client().run("DBSIZE")) == "204");
    cluster.nodes.iter_mut().for_each(Node::kill);
    let dirs = [two, three].map(|at| &cluster.nodes[at].data_dir);
    let check =
        Command::new(CORACLE).args(["ctl", "check"]).arg(dirs[1]).output().expect("it runs");
    assert!(check.status.success(), "{check:?}");
    let mut salvage = Command::new(CORACLE);
    salvage.args(["backup", "create"]).arg(cluster.dir().join("rescued")).arg("--from-data");
    let told = salvage.args(dirs).output().expect("it runs");
    assert!(told.status.success() && format!("{told:?}").contains("204 keys"), "{told:?}");
}
