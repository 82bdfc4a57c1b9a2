//! Clusters that begin with a group for each core, and split.

use std::fs;
use std::path::PathBuf;

use coracle_control::{Change, Grouping};
use coracle_engine::Reply;
use serde_json::Value;

use super::load::Load;
use crate::common::client::{text, words};
use crate::common::stored::{self, info};
use crate::common::{Cluster, Node, Options, alone};
use crate::salvage::Desk;

fn whole(nodes: u32, cores: u16) -> Cluster {
    let cluster = Cluster::start(&Options { nodes, cores, groups: 0, ..Options::default() });
    assert_eq!(cluster.settle().grouping, Grouping::Whole);
    assert_eq!(info(&mut cluster.nodes[0].client(), "coracle_groups"), u64::from(cores));
    cluster
}

/// Folders in the way of the next checkpoints, so that only the whole group's log has the data.
fn block_checkpoints(cluster: &Cluster) -> Vec<PathBuf> {
    let names = || (1..30).map(|number| format!("core-0/{number:010}.ckp.tmp"));
    let paths = cluster.nodes.iter().flat_map(|node| names().map(|it| node.data_dir.join(it)));
    paths.inspect(|path| fs::create_dir(path).expect("create a folder")).collect()
}

fn succeed(desk: &Desk, line: &str, cluster: Option<&Cluster>) -> String {
    let (status, out, err) = desk.run(line, cluster);
    assert_eq!(status, 0, "{line}: {out}{err}");
    out
}

#[test]
fn a_cluster_grows_from_three_nodes_to_five_under_load() {
    for cores in [1, 2] {
        let _alone = alone();
        let mut cluster = whole(3, cores);
        let (desk, load) = (Desk::new(&cluster), Load::start(&cluster.nodes));
        let status = succeed(&desk, "ctl status", Some(&cluster));
        assert!(status.contains("they split into 64 when the cluster grows"), "{status}");
        cluster.join(2);
        let plan = succeed(&desk, "ctl node add 4 5 --wait", Some(&cluster));
        assert!(plan.contains(&format!("split first: {cores} Raft group")), "{plan}");
        let grown = cluster.settle();
        assert_eq!((grown.grouping, grown.replica_count(5) > 30), (Grouping::Split, true));
        load.check_flawless(&cluster.nodes[4]);
    }
}

#[test]
fn watches_waiters_and_subscribers_go_on() {
    let cluster = whole(3, 1);
    let [mut client, mut watcher, mut loser, mut waiter, mut listener, mut tracker] =
        [0, 1, 1, 2, 2, 0].map(|at| cluster.nodes[at].client());
    for line in ["CONFIG SET notify-keyspace-events E$", "MSET a 1 b 1 c 1", "RPUSH held 1"] {
        client.run(line);
    }
    watcher.run("WATCH a missing");
    loser.run("WATCH b");
    waiter.send(&["BLPOP", "x", "y", "z", "0"]).expect("send");
    listener.run("SUBSCRIBE __keyevent@0__:set");
    for line in ["HELLO 3", "CLIENT TRACKING ON", "GET c"] {
        tracker.run(line);
    }
    client.run("SET b 2");
    assert!(words(&listener.reply().expect("an event")).ends_with(" b"));

    cluster.change(&Change::Split);
    cluster.settle();
    assert_eq!(info(&mut client, "coracle_groups"), 64);
    for key in ["c", "d", "e"] {
        client.run(&format!("SET {key} 2"));
        assert!(words(&listener.reply().expect("an event")).ends_with(&format!(" {key}")));
    }
    assert!(words(&tracker.reply().expect("an invalidation")).contains("invalidate"));
    for (client, is_executed) in [(&mut watcher, true), (&mut loser, false)] {
        client.run("MULTI");
        client.run("INCR n");
        assert_eq!(matches!(client.run("EXEC"), Reply::Array(_)), is_executed);
    }
    client.run("RPUSH z job");
    assert_eq!(words(&waiter.reply().expect("a job")), "z job");
    assert_eq!(
        (text(&client.run("LPOP held")), client.run("WAIT 2 0")),
        ("1".into(), Reply::Integer(2))
    );
}

#[test]
fn a_backup_after_the_split_builds_on_the_one_before() {
    let cluster = whole(3, 1);
    let (desk, keys) = (Desk::new(&cluster), Cluster::keys("k", 600));
    let mut client = cluster.nodes[0].client();
    stored::write(&mut client, &keys, 0, 4000);
    succeed(&desk, "backup create saved", Some(&cluster));
    succeed(&desk, "ctl split --wait", Some(&cluster));
    stored::write(&mut client, &keys[..10], 1, 4000);
    let bytes =
        || -> usize { stored::everything(&desk.path("saved")).values().map(|it| it.0.len()).sum() };
    let before = bytes();
    succeed(&desk, "backup create saved", Some(&cluster));
    assert!(bytes() - before < before / 2, "{before} bytes have become {}", bytes());
    let restored = whole(1, 1);
    succeed(&desk, "restore saved", Some(&restored));
    stored::check(&restored.nodes[0], &keys[..10], 1, 4000);
    stored::check(&restored.nodes[0], &keys[10..], 0, 4000);
}

#[test]
fn directories_are_salvaged_and_started_before_the_split_and_without_its_checkpoints() {
    let mut cluster = whole(3, 1);
    let (desk, keys) = (Desk::new(&cluster), Cluster::keys("k", 300));
    stored::write(&mut cluster.nodes[0].client(), &keys, 0, 1000);
    for (target, shard_count) in [("whole", 1), ("split", 64)] {
        let blocks = block_checkpoints(&cluster);
        if shard_count > 1 {
            succeed(&desk, "ctl split --wait", Some(&cluster));
        }
        stored::write(&mut cluster.nodes[0].client(), &keys[..100], shard_count, 1000);
        cluster.nodes.iter_mut().for_each(Node::kill);
        blocks.into_iter().for_each(|path| fs::remove_dir(path).expect("remove a folder"));
        succeed(&desk, "ctl check node-2", None);
        let line = format!("backup create {target} -o json --from-data node-1 node-3");
        let told: Value = serde_json::from_str(&succeed(&desk, &line, None)).expect("JSON");
        let shards = told["report"]["shards"].as_array().expect("a list");
        let complete = shards.iter().filter(|shard| shard["verdict"] == "complete").count();
        assert_eq!(complete, shard_count as usize, "{told}");

        let restored = whole(1, 1);
        succeed(&desk, &format!("restore {target}"), Some(&restored));
        cluster.nodes.iter_mut().for_each(Node::start);
        cluster.settle();
        cluster.wait_until_ready();
        for node in [&restored.nodes[0], &cluster.nodes[1]] {
            stored::check(node, &keys[..100], shard_count, 1000);
            stored::check(node, &keys[100..], 0, 1000);
        }
    }
}
