//! Upgrades under load: rolling from 0.5.0, and with all nodes stopped from earlier releases.
//!
//! `RELEASED_CORACLE` names the program of a release, and `RELEASED_FEATURE_LEVEL` the level that
//! it must have. `cargo xtask soak upgrade` sets both for each row of `releases.txt`.

use std::env;
use std::process::Command;

use coracle_control::{Change, FeatureLevel};
use coracle_engine::Reply;

use super::load::Load;
use super::lose_disk;
use super::many_cores::{check_messages, link_count};
use super::pipelines::{Pipelines, is_ordered};
use super::shard_count::without_counts;
use crate::common::client::{text, words};
use crate::common::stored::info;
use crate::common::{CORACLE, Cluster, Node, Options, alone, skip, wait_until};

/// Exit status of a node that is too old for its directory.
const UNKNOWN_FORMAT: i32 = 6;

/// Data that the old version stores if it has the level: a write, a read, and the read's reply.
const SAMPLES: &[(u16, &str, &str, &str)] = &[
    (0, "INCRBY counter 7", "GET counter", "7"),
    (0, "SET mortal 1 EX 100000", "PERSIST mortal", "1"),
    (1, "MSET a 1 b 2 c 3", "MGET a b c", "1 2 3"),
    (1, "SETBIT bits 9 1", "BITPOS bits 1", "9"),
    (3, "HSET old field value", "HGETALL old", "field value"),
    (3, "RPUSH list x y", "LRANGE list 0 -1", "x y"),
    (3, "SADD set x", "SMEMBERS set", "x"),
    (3, "ZADD ranks 2 x 1 y", "ZRANGE ranks 0 -1", "y x"),
    (3, "XADD stream 1-1 field value", "XLEN stream", "1"),
    (6, "SETRANGE long 9000000 end", "GETRANGE long 9000000 -1", "end"),
    (6, "CONFIG SET timeout 3600", "CONFIG GET timeout", "timeout 3600"),
];

/// When the last node is upgraded the feature level rises, and the release cannot come back.
#[test]
fn a_rolling_upgrade_from_a_release_loses_no_write() {
    let Ok(release) = env::var("RELEASED_CORACLE") else {
        let why = "RELEASED_CORACLE is not set; `cargo xtask soak upgrade` runs this test";
        return skip("a_rolling_upgrade_from_a_release_loses_no_write", why);
    };
    let _alone = alone();
    let (mut cluster, level) = start_cluster(without_counts(3, 8), &release);
    if let Ok(expected) = env::var("RELEASED_FEATURE_LEVEL") {
        assert_eq!(level.to_string(), expected, "the feature level of {release}");
    }
    upgrade_under_load(&mut cluster, &release, level);
    expect_no_way_back(&mut cluster.nodes[1], &release);
}

/// An operator first tries a rolling upgrade, and is told what to do.
#[test]
fn an_upgrade_with_all_nodes_stopped_loses_no_write() {
    let Ok(release) = env::var("RELEASED_CORACLE") else {
        let why = "RELEASED_CORACLE is not set; `cargo xtask soak upgrade` runs this test";
        return skip("an_upgrade_with_all_nodes_stopped_loses_no_write", why);
    };
    let _alone = alone();
    let (mut cluster, level) = start_cluster(without_counts(3, 8), &release);
    write_samples(&cluster.nodes[0], level);
    let load = Load::start(&cluster.nodes);
    load.wait_for_writes();
    assert!(cluster.nodes[2].terminate().success());
    cluster.nodes[2].start();
    cluster.nodes[2].log_with("stop all nodes, and upgrade them together");
    load.wait_for_writes();
    cluster.nodes.iter_mut().for_each(Node::kill);
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.wait_until_ready();
    wait_until("the level is raised", || cluster.configuration().level == FeatureLevel::NEWEST);
    load.wait_for_writes();
    load.check(&cluster.nodes[2]);
    read_samples(&cluster.nodes[2], level);
    cluster.nodes[1].kill();
    expect_no_way_back(&mut cluster.nodes[1], &release);
}

#[test]
fn a_rolling_upgrade_of_two_cores_keeps_relays_and_messages() {
    let Ok(release) = env::var("RELEASED_CORACLE") else {
        let why = "RELEASED_CORACLE is not set; `cargo xtask soak upgrade` runs this test";
        return skip("a_rolling_upgrade_of_two_cores_keeps_relays_and_messages", why);
    };
    let _alone = alone();
    let two_cores = Cluster::prepare(&Options { cores: 2, groups: 8, ..Options::default() });
    let (mut cluster, _) = start_cluster(two_cores, &release);
    let (load, pipelines) = (Load::start(&cluster.nodes), Pipelines::start(&cluster.nodes));
    let steps = [(2, true), (1, true), (1, false), (1, true), (0, true)];
    for (step, (index, is_upgrade)) in steps.into_iter().enumerate() {
        assert!(cluster.nodes[index].terminate().success());
        start(&mut cluster.nodes[index], if is_upgrade { CORACLE } else { &release });
        cluster.wait_until_ready();
        wait_until("there are 12 links", || link_count(&cluster.nodes, 2) == 12);
        load.wait_for_writes();
        pipelines.wait_for_all_nodes();
        check_messages(&cluster.nodes, 2, &format!("step{step}"));
    }
    load.check(&cluster.nodes[0]);
    pipelines.check(&cluster.nodes[1]);
}

/// The same steps within one version, which says nothing about compatibility.
#[test]
fn a_rolling_restart_keeps_8_shards_which_then_move() {
    let _alone = alone();
    let (mut cluster, level) = start_cluster(without_counts(3, 8), CORACLE);
    assert_eq!(level, FeatureLevel::NEWEST);
    upgrade_under_load(&mut cluster, CORACLE, level);
}

/// Starts three nodes, and returns the feature level that they reach.
fn start_cluster(mut cluster: Cluster, program: &str) -> (Cluster, FeatureLevel) {
    cluster.nodes.iter_mut().for_each(|node| start(node, program));
    cluster.wait_until_ready();
    if text(&cluster.nodes[0].client().run("KV.CONFIG GET")).starts_with("ERR unknown command") {
        return (cluster, FeatureLevel::new(0));
    }
    cluster.nodes.iter_mut().for_each(|node| node.wait_for_configuration(1));
    let level = cluster.configuration().level;
    (cluster, level)
}

/// Only the old program is told the number of shards. The new one must find it in its directory.
fn start(node: &mut Node, program: &str) {
    let mut command = Command::new(program);
    command.env_clear().env("CORACLE_GROUPS", "8");
    node.start_by(command);
}

/// Node 3 loses its disk before any other is upgraded, and node 2 goes back once. Afterwards a new
/// node with two cores replaces node 1, and node 2 is killed. Clients of upgraded nodes get the
/// order of their pipelines from the start.
fn upgrade_under_load(cluster: &mut Cluster, old: &str, level: FeatureLevel) {
    write_samples(&cluster.nodes[0], level);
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
    for (index, is_upgrade) in [(1, true), (1, false), (1, true), (0, true)] {
        load.wait_for_writes();
        pipelines.wait_for_all_nodes();
        let upgraded = &mut cluster.nodes[2].client();
        assert_eq!(info(upgraded, "coracle_feature_level"), u64::from(level.get()));
        let node = &mut cluster.nodes[index];
        assert!(node.terminate().success());
        if is_upgrade {
            node.start();
        } else {
            start(node, old);
        }
        cluster.wait_until_ready();
    }
    wait_until("the level is raised", || cluster.configuration().level == FeatureLevel::NEWEST);
    pipelines.wait_for_all_nodes();
    assert_eq!(cluster.settle().shards, [1; 8]);
    cluster.set_cores(2);
    cluster.join(1);
    cluster.change(&Change::Replace { old: 1, new: 4 });
    cluster.settle();
    cluster.nodes[1].kill();
    load.check(&cluster.nodes[3]);
    pipelines.check(&cluster.nodes[3]);
    read_samples(&cluster.nodes[3], level);
}

fn write_samples(node: &Node, level: FeatureLevel) {
    for (_, write, ..) in SAMPLES.iter().filter(|sample| sample.0 <= level.get()) {
        let reply = node.client().run(write);
        assert!(!matches!(reply, Reply::Error(_)), "{write}: {}", text(&reply));
    }
}

fn read_samples(node: &Node, level: FeatureLevel) {
    for (_, _, read, reply) in SAMPLES.iter().filter(|sample| sample.0 <= level.get()) {
        assert_eq!(words(&node.client().run(read)), *reply, "{read}");
    }
}

/// The release refuses the directory of a node that is stopped.
fn expect_no_way_back(node: &mut Node, release: &str) {
    start(node, release);
    assert_eq!(node.wait_for_exit().code(), Some(UNKNOWN_FORMAT));
    assert!(node.log().contains("this version of coracle reads format"), "{}", node.log());
}
