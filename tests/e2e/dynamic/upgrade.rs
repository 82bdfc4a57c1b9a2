//! Rolling upgrades under load.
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
use crate::common::client::{bulk, text, words};
use crate::common::stored::info;
use crate::common::{CORACLE, Cluster, Node, Options, alone, skip, wait_until};
use crate::ctl_cluster::Ctl;

/// Exit status of a node that is too old for its directory.
const UNKNOWN_FORMAT: i32 = 6;

/// Data that the old version stores if it has the level: a write, a read, and the read's reply.
const SAMPLES: &[(FeatureLevel, &str, &str, &str)] = &[
    (FeatureLevel::V0, "INCRBY counter 7", "GET counter", "7"),
    (FeatureLevel::V0, "SET mortal 1 EX 100000", "PERSIST mortal", "1"),
    (FeatureLevel::V1, "MSET a 1 b 2 c 3", "MGET a b c", "1 2 3"),
    (FeatureLevel::V1, "SETBIT bits 9 1", "BITPOS bits 1", "9"),
    (FeatureLevel::V3, "HSET old field value", "HGETALL old", "field value"),
    (FeatureLevel::V3, "RPUSH list x y", "LRANGE list 0 -1", "x y"),
    (FeatureLevel::V3, "SADD set x", "SMEMBERS set", "x"),
    (FeatureLevel::V3, "ZADD ranks 2 x 1 y", "ZRANGE ranks 0 -1", "y x"),
    (FeatureLevel::V3, "XADD stream 1-1 field value", "XLEN stream", "1"),
    (FeatureLevel::V6, "SETRANGE long 9000000 end", "GETRANGE long 9000000 -1", "end"),
    (FeatureLevel::V6, "CONFIG SET timeout 3600", "CONFIG GET timeout", "timeout 3600"),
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
    if level < FeatureLevel::NEWEST {
        let node = &mut cluster.nodes[1];
        start(node, &release);
        assert_eq!(node.wait_for_exit().code(), Some(UNKNOWN_FORMAT));
        let why = if level >= FeatureLevel::V3 { "reads formats up to" } else { "reads format 1" };
        assert!(node.log().contains(&format!("this version of coracle {why}")), "{}", node.log());
    }
}

/// A node of the release needs a link to each core, and upgraded ones relay among each other.
#[test]
fn a_rolling_upgrade_of_two_cores_runs_both_kinds_of_link_together() {
    let Ok(release) = env::var("RELEASED_CORACLE") else {
        let why = "RELEASED_CORACLE is not set; `cargo xtask soak upgrade` runs this test";
        return skip("a_rolling_upgrade_of_two_cores_runs_both_kinds_of_link_together", why);
    };
    let _alone = alone();
    let two_cores = Cluster::prepare(&Options { cores: 2, groups: 8, ..Options::default() });
    let (mut cluster, level) = start_cluster(two_cores, &release);
    let (load, pipelines) = (Load::start(&cluster.nodes), Pipelines::start(&cluster.nodes));
    let steps = [(2, true, 24), (1, true, 20), (1, false, 24), (1, true, 20), (0, true, 12)];
    for (step, (index, is_upgrade, links)) in steps.into_iter().enumerate() {
        assert!(cluster.nodes[index].terminate().success());
        start(&mut cluster.nodes[index], if is_upgrade { CORACLE } else { &release });
        cluster.wait_until_ready();
        let links = if level < FeatureLevel::V7 { links } else { 12 };
        wait_until(&format!("there are {links} links"), || link_count(&cluster.nodes, 2) == links);
        load.wait_for_writes();
        pipelines.wait_for_all_nodes();
        if level >= FeatureLevel::V4 {
            check_messages(&cluster.nodes, 2, &format!("step{step}"));
        }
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
        return (cluster, FeatureLevel::V0);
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
    let samples = SAMPLES.iter().filter(|sample| sample.0 <= level);
    for (_, write, ..) in samples.clone() {
        let reply = cluster.nodes[0].client().run(write);
        assert!(!matches!(reply, Reply::Error(_)), "{write}: {}", text(&reply));
    }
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
        check_mixed(cluster, level);
        let node = &mut cluster.nodes[index];
        assert!(node.terminate().success());
        if is_upgrade {
            node.start();
        } else {
            start(node, old);
        }
        cluster.wait_until_ready();
    }
    wait_until("collections work", || {
        matches!(cluster.nodes[2].client().run("HSET hash field value"), Reply::Integer(_))
    });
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
    let mut client = cluster.nodes[3].client();
    assert_eq!(
        client.run("HMGET hash early field"),
        Reply::Array(vec![Reply::Null, bulk("value")])
    );
    for (_, _, read, reply) in samples {
        assert_eq!(words(&client.run(read)), *reply, "{read}");
    }
}

/// While node 1 is old and node 3 is new, the cluster stays at the old level, and `ctl status`
/// shows the versions as docs/operations/upgrade.md says.
fn check_mixed(cluster: &Cluster, level: FeatureLevel) {
    let upgraded = &cluster.nodes[2];
    assert_eq!(info(&mut upgraded.client(), "coracle_feature_level"), u64::from(level.get()));
    if level < FeatureLevel::V3 {
        let reply = text(&upgraded.client().run("HSET hash early value"));
        assert!(reply.starts_with("TRYAGAIN "), "{reply}");
    }
    if (FeatureLevel::V1..=FeatureLevel::V6).contains(&level) {
        let old = match level {
            FeatureLevel::V6 => Some("0.4.0"),
            FeatureLevel::V5 => Some("0.1.0"),
            _ => None,
        };
        let nodes = &Ctl(upgraded.ports.plain).json("status")["nodes"];
        assert_eq!(nodes["1"]["version"].as_str(), old);
        assert_eq!(nodes["3"]["version"], env!("CARGO_PKG_VERSION"));
    }
}
