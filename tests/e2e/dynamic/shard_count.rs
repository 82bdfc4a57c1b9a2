//! How many shards a node has when no setting says it.

use std::process::Command;

use coracle_control::{Change, FeatureLevel};
use coracle_engine::Reply;

use super::load::Load;
use super::lose_disk;
use super::pipelines::{Pipelines, is_ordered};
use crate::common::client::{bulk, text};
use crate::common::stored::{self, info};
use crate::common::{CORACLE, Cluster, Node, Options, alone, wait_until};

/// Exit status of a node that is too old for its directory.
const UNKNOWN_FORMAT: i32 = 6;

/// Nodes without settings for the counts, which are expected to have `groups` shards.
fn without_counts(nodes: u32, groups: u32) -> Cluster {
    let mut cluster = Cluster::prepare(&Options { nodes, groups, ..Options::default() });
    for node in &mut cluster.nodes {
        node.unset("--groups");
        node.unset("--shards");
    }
    cluster
}

#[test]
fn a_new_cluster_has_64_shards_or_as_many_as_set() {
    let _alone = alone();
    for (nodes, shards) in [(3, 64), (1, 1000)] {
        let mut cluster = without_counts(nodes, shards);
        if shards != 64 {
            cluster.nodes[0].set("--shard-count", &shards.to_string());
        }
        cluster.nodes.iter_mut().for_each(Node::start);
        cluster.join(1);
        cluster.wait_until_ready();
        assert_eq!(cluster.configuration().shards.len(), shards as usize);
        let keys = Cluster::keys("key", 200);
        stored::write(&mut cluster.nodes[nodes as usize].client(), &keys, 0, 100);
        stored::check(&cluster.nodes[0], &keys, 0, 100);
    }
}

/// Starts a node with 8 shards, as the binary of any release in the variable `RELEASED_CORACLE`, or
/// else as this version.
fn start_released(node: &mut Node) {
    let mut command = Command::new(std::env::var_os("RELEASED_CORACLE").unwrap_or(CORACLE.into()));
    command.env_clear().env("CORACLE_GROUPS", "8");
    node.start_by(command);
}

/// Node 3 loses its disk before any other is upgraded, and node 2 goes back once. The feature
/// level rises with the last node, and then the release cannot come back. Clients of upgraded
/// nodes get the order of their pipelines from the start.
#[test]
fn a_rolling_upgrade_keeps_8_shards_which_then_move() {
    let _alone = alone();
    let mut cluster = without_counts(3, 8);
    let has_release = std::env::var_os("RELEASED_CORACLE").is_some();
    cluster.nodes.iter_mut().for_each(start_released);
    cluster.wait_until_ready();
    let has_collections = !text(&cluster.nodes[0].client().run("HLEN hash")).starts_with("ERR");
    let load = Load::start(&cluster.nodes);
    let pipelines = Pipelines::start(&cluster.nodes);
    pipelines.wait_for_all_nodes();
    let lost = lose_disk(&mut cluster.nodes[2]);
    cluster.nodes[2].set("--replaces-disk", &lost);
    cluster.nodes[2].start();
    cluster.wait_until_ready();
    wait_until("it is rebuilt", || {
        info(&mut cluster.nodes[2].client(), "coracle_groups_recalling") == 0
    });
    assert!(is_ordered(&mut cluster.nodes[2].client()).expect("a reply"));
    let upgrade: fn(&mut Node) = Node::start;
    for (index, start) in [(1, upgrade), (1, start_released), (1, upgrade), (0, upgrade)] {
        load.wait_for_writes();
        pipelines.wait_for_all_nodes();
        let level = cluster.nodes[2].configuration().level;
        assert!(!has_release || level < FeatureLevel::NEWEST, "level {level} beside a release");
        if has_release && !has_collections {
            let reply = text(&cluster.nodes[2].client().run("HSET hash early value"));
            assert!(reply.starts_with("TRYAGAIN "), "{reply}");
        }
        assert!(cluster.nodes[index].terminate().success());
        start(&mut cluster.nodes[index]);
        cluster.wait_until_ready();
    }
    wait_until("collections work", || {
        matches!(cluster.nodes[2].client().run("HSET hash field value"), Reply::Integer(_))
    });
    wait_until("the level is raised", || cluster.configuration().level == FeatureLevel::NEWEST);
    pipelines.wait_for_all_nodes();
    assert_eq!(cluster.settle().shards, [1; 8]);
    cluster.join(1);
    cluster.change(&Change::Replace { old: 1, new: 4 });
    cluster.settle();
    cluster.nodes[1].kill();
    load.check(&cluster.nodes[3]);
    pipelines.check(&cluster.nodes[3]);
    let fields = cluster.nodes[3].client().run("HMGET hash early field");
    assert_eq!(fields, Reply::Array(vec![Reply::Null, bulk("value")]));
    if has_release {
        let node = &mut cluster.nodes[1];
        start_released(node);
        assert_eq!(node.wait_for_exit().code(), Some(UNKNOWN_FORMAT));
        let why = if has_collections { "reads formats up to" } else { "reads format 1" };
        assert!(node.log().contains(&format!("this version of coracle {why}")), "{}", node.log());
    }
}
