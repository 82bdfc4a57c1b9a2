//! Zones from the founding on, and the auto policy among them.

use serde_json::{Value, json};

use super::load::Load;
use crate::common::{Cluster, Node, Options, alone, wait_until};
use crate::ctl_cluster::Ctl;

/// A table of nodes, each of which is told only its own zone; `-` is none. They do not run yet.
pub(super) fn with_zones(zones: &str, flags: &str) -> Cluster {
    let flags = flags.split_whitespace().map(str::to_owned).collect();
    let mut cluster =
        Cluster::prepare(&Options { nodes: zones.len() as u32, groups: 6, flags, cores: 1 });
    for (node, zone) in cluster.nodes.iter_mut().zip(zones.chars()).filter(|it| it.1 != '-') {
        node.set("--zone", &zone.to_string());
    }
    cluster
}

fn wait_for(ctl: &Ctl, what: &str, is_reached: impl Fn(&Value) -> bool) {
    wait_until(what, || is_reached(&ctl.json("status")));
}

fn is_safe(status: &Value) -> bool {
    status["settled"] == true && status["zones_may_fail"] == 1
}

/// The founder's zone was stored in a race with the placement.
#[test]
fn the_first_configuration_has_the_zone_of_its_founder() {
    let _alone = alone();
    let mut cluster = Cluster::prepare(&Options { nodes: 0, cores: 2, ..Options::default() });
    cluster.add_node_without_table();
    cluster.nodes[0].set("--zone", "a");
    cluster.nodes[0].start();
    cluster.nodes[0].wait_for_configuration(1);
    let ctl = Ctl(cluster.nodes[0].ports.plain);
    assert_eq!(ctl.json("query 1")["nodes"]["1"]["zone"], "a");
    ctl.wait_for_status("zones: a (node 1); zone a must not fail");
}

/// The policy repairs the placement by id. Then a node of zone c is lost while the only spare is in
/// zone a, and later all of zone a.
#[test]
fn the_policy_keeps_zones_and_its_reserve_and_says_why() {
    let _alone = alone();
    let mut cluster = with_zones("aabbcc", "");
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.wait_until_ready();
    let (ctl, load) = (Ctl(cluster.nodes[2].ports.plain), Load::start(&cluster.nodes[2..5]));
    wait_for(&ctl, "all zones are known", |it| it["fatal_zones"] == json!(["a", "b", "c"]));
    ctl.wait_for_status("`replicas 3 --computed` spreads the replicas over the zones");
    ctl.says("replicas 3 --computed --plan", 0, "afterwards 1 zone may fail");
    ctl.says("policy auto 3 --keep-spares 1", 0, "policy: manual -> auto (3 s, keeps 1 spare)");
    wait_for(&ctl, "the zones are repaired", is_safe);
    ctl.wait_for_status("c (nodes 5,6); 1 zone may fail");

    let spare = cluster.add_node();
    cluster.nodes[spare].set("--zone", "a");
    cluster.nodes[spare].start();
    cluster.nodes[spare].wait_for_configuration(2);
    ctl.says("node remove 5 6 --plan", 0, "warning: the loss of zone a would stop shards");
    cluster.nodes[5].kill();
    wait_for(&ctl, "node 6 is drained", |it| it["nodes"]["6"]["state"] == "spare" && is_safe(it));
    ctl.wait_for_status("node 6 was drained by the policy, and is down");
    assert_eq!(ctl.json("status")["nodes"]["7"]["state"], "spare");
    let logged = |cluster: &Cluster, text: &str| {
        wait_until(text, || cluster.nodes.iter().any(|node| node.log().contains(text)));
    };
    logged(&cluster, "the auto policy spreads the replicas over the zones: a majority depends on");
    logged(&cluster, "the auto policy drains node 6: nothing was heard from node 6 for 3 s");
    cluster.nodes[2].log_with("node 6 is now spare");

    let number = cluster.configuration().number;
    [0, 1, spare].into_iter().for_each(|at| cluster.nodes[at].kill());
    logged(&cluster, "the auto policy waits: nothing was heard from nodes 1, 2 for 3 s, but on");
    wait_for(&ctl, "the other zones must not fail", |it| it["fatal_zones"] == json!(["b", "c"]));
    assert_eq!(ctl.json("status")["config"], number);
    load.check(&cluster.nodes[2]);
}

/// It runs in the soak.
#[test]
fn a_table_with_zones_survives_the_loss_of_each() {
    let _alone = alone();
    let mut cluster = with_zones("------", "");
    let entry = |(node, zone): (&Node, char)| format!("{}/all/{zone}", node.ports.of(node.id));
    let table = Vec::from_iter(cluster.nodes.iter().zip("aabbcc".chars()).map(entry));
    for node in &mut cluster.nodes {
        node.set_node_addresses(&table);
        node.start();
    }
    cluster.wait_until_ready();
    for first in [0, 2, 4] {
        let (zone, other) = (first..first + 2, (first + 2) % 6);
        wait_for(&Ctl(cluster.nodes[other].ports.plain), "any zone may fail", is_safe);
        let load = Load::start(&cluster.nodes);
        cluster.nodes[zone.clone()].iter_mut().for_each(Node::kill);
        load.check(&cluster.nodes[other]);
        cluster.nodes[zone].iter_mut().for_each(Node::start);
    }
}
