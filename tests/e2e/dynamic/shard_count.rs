//! How many shards a node has when no setting says it.

use std::process::Command;

use coracle_control::Change;

use super::load::Load;
use super::lose_disk;
use crate::common::stored::{self, info};
use crate::common::{CORACLE, Cluster, Node, Options, alone, wait_until};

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

/// The nodes begin with 8 shards, as the binary of any release in the variable `RELEASED_CORACLE`,
/// or else as this version. Node 3 loses its disk before any other is upgraded.
#[test]
fn a_rolling_upgrade_keeps_8_shards_which_then_move() {
    let _alone = alone();
    let mut cluster = without_counts(3, 8);
    for node in &mut cluster.nodes {
        let mut command =
            Command::new(std::env::var_os("RELEASED_CORACLE").unwrap_or(CORACLE.into()));
        command.env_clear().env("CORACLE_GROUPS", "8");
        node.start_by(command);
    }
    cluster.wait_until_ready();
    let load = Load::start(&cluster.nodes);
    let lost = lose_disk(&mut cluster.nodes[2]);
    cluster.nodes[2].set("--replaces-disk", &lost);
    cluster.nodes[2].start();
    cluster.wait_until_ready();
    wait_until("it is rebuilt", || {
        info(&mut cluster.nodes[2].client(), "coracle_groups_recalling") == 0
    });
    for index in [1, 0] {
        load.wait_for_writes();
        assert!(cluster.nodes[index].terminate().success());
        cluster.nodes[index].start();
        cluster.wait_until_ready();
    }
    assert_eq!(cluster.settle().shards, [1; 8]);
    cluster.join(1);
    cluster.change(&Change::Replace { old: 1, new: 4 });
    cluster.settle();
    cluster.nodes[1].kill();
    load.check(&cluster.nodes[3]);
}
