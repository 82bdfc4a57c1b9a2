//! The number of replicas changes while the cluster serves.

use serde_json::{Value, json};

use super::load::Load;
use crate::common::{Cluster, Node, Options, alone, stored, wait_until};
use crate::ctl_cluster::Ctl;

fn wait_for_margin(ctl: &Ctl, may_fail: u64) -> Value {
    let mut status = Value::Null;
    wait_until(&format!("{may_fail} more nodes may fail"), || {
        status = ctl.json("status");
        let mut shards = status["shards"].as_array().expect("a list").iter();
        shards.all(|it| it["may_fail"] == may_fail && !it["leader"].is_null())
    });
    assert_eq!(status["may_fail"], may_fail);
    status
}

/// The two that die are founders, and so a majority of the first three replicas of every shard.
#[test]
fn five_replicas_survive_two_nodes_and_return_to_three() {
    const LEN: usize = 1000;
    let _alone = alone();
    let mut cluster = Cluster::start(&Options::default());
    let keys = Cluster::keys("old", 100);
    stored::write(&mut cluster.nodes[0].client(), &keys, 0, LEN);
    cluster.join(2);
    let ctl = Ctl(cluster.nodes[2].ports.plain);
    let node = &wait_for_margin(&ctl, 1)["nodes"]["1"];
    assert_eq!(node["version"], env!("CARGO_PKG_VERSION"));
    let load = Load::start(&cluster.nodes[2..]);

    ctl.run("node add 4 5", 0);
    ctl.says("replicas 5 --plan", 0, "nodes that may fail: 1 -> 2");
    assert_eq!(ctl.json("replicas")["replicas"], 3);
    ctl.settle("replicas 5");
    ctl.says("replicas", 0, "replicas: 5 of each shard\n");
    let status = wait_for_margin(&ctl, 2);
    let figure = |name: &str| status["nodes"]["5"][name].as_u64().expect(name) as usize;
    assert!(figure("keys") > keys.len() && figure("bytes") > keys.len() * LEN, "{status}");

    cluster.nodes[..2].iter_mut().for_each(Node::kill);
    wait_for_margin(&ctl, 0);
    load.wait_for_writes();
    stored::check(&cluster.nodes[4], &keys, 0, LEN);
    ctl.says("status", 0, "replicas: 5 of each shard; no node may fail");
    assert!(ctl.run("replicas 3", 1).contains("has no live majority"));

    cluster.nodes[..2].iter_mut().for_each(Node::start);
    wait_for_margin(&ctl, 2);
    let lowered = ctl.settle("replicas 3");
    assert_eq!([&lowered["may_fail_before"], &lowered["may_fail"]], [2, 1]);
    assert_eq!(wait_for_margin(&ctl, 1)["replicas"], 3);
    assert!(cluster.settle().replicas_per_shard().all(|count| count == 3));
    load.check(&cluster.nodes[0]);
    stored::check(&cluster.nodes[1], &keys, 0, LEN);
}

#[test]
fn a_manual_set_shrinks_only_with_a_warning_and_can_be_given_up() {
    let _alone = alone();
    let mut cluster = Cluster::start(&Options { groups: 2, ..Options::default() });
    cluster.join(3);
    let ctl = Ctl(cluster.nodes[0].ports.plain);
    ctl.run("join 9=1,2,3,4,5", 0);
    ctl.settle("leave 1");
    ctl.says("status", 0, "replicas: 5 of each shard, in manual sets");
    ctl.says("node add 6", 0, "`replicas 5 --computed`");
    ctl.says("node remove 5 --plan", 0, "warning: nodes that may fail: 2 -> 1");
    ctl.says("node remove 5 --plan", 0, "leave spare node 6 unused");
    let notes = ctl.json("node remove 5 --plan")["notes"].take();
    let warning = json!("warning: with under five replicas, two failures stop shards 0,1");
    assert!(notes.as_array().is_some_and(|all| all.contains(&warning)), "{notes}");

    ctl.says("replicas 5", 1, "add --computed");
    ctl.says("replicas 5 --computed", 0, "sets: manual -> computed");
    ctl.run("node add 6", 0);
    let text = ctl.run("node remove 5 --wait --timeout 90", 0);
    assert!(!text.contains("warning") && !text.contains("set"), "{text}");
    assert_eq!(cluster.settle().replicas(0), [1, 2, 3, 4, 6]);
}
