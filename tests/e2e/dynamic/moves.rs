//! Shards move under load, and while nodes die.

use coracle_control::{Change, Configuration};
use coracle_engine::Reply;

use super::load::Load;
use crate::common::client::{bulk, text};
use crate::common::stored::{self, info};
use crate::common::{Cluster, Node, Options, alone, wait_until};

fn join(set: u32, nodes: &[u32]) -> Change {
    Change::Join([(set, nodes.to_vec())].into())
}

/// Every third change comes before the one before it has finished.
#[test]
fn thirty_joins_and_leaves_fail_no_write() {
    let _alone = alone();
    let mut cluster = Cluster::start(&Options::default());
    cluster.join(3);
    cluster.settle();
    let load = Load::start(&cluster.nodes[1..5]);
    let sets = [[4, 5, 6], [1, 2, 3], [2, 4, 6], [1, 3, 5]];
    let pair = |(old, nodes): (u32, &[u32; 3])| [join(old + 1, nodes), Change::Leave(vec![old])];
    for (count, change) in (1..=15).zip(sets.iter().cycle()).flat_map(pair).enumerate() {
        cluster.change(&change);
        if count % 3 > 0 {
            cluster.settle();
        }
    }
    assert_eq!(cluster.settle().shards, [16; 4]);
    load.check_flawless(&cluster.nodes[0]);
}

/// The victim dies while shards have learners. Node 6 is away until then, so that the move cannot
/// have finished.
#[test]
fn a_move_survives_the_death_of_source_target_or_controller_leader() {
    const LEN: usize = 16 << 10;
    let _alone = alone();
    for role in ["source", "target", "controller"] {
        let mut cluster = Cluster::start(&Options::default());
        let keys = Cluster::keys("old", 400);
        stored::write(&mut cluster.nodes[0].client(), &keys, 0, LEN);
        cluster.join(3);
        cluster.nodes[5].kill();
        let load = Load::start(&cluster.nodes[..4]);
        cluster.change(&join(2, &[4, 5, 6]));
        let mut victim = None;
        wait_until("a shard is being copied", || {
            let reports = cluster.reports();
            let mut led = reports.iter().flat_map(|at| at.led.iter().map(|shard| (at.node, shard)));
            let moving = led.clone().find_map(|(leader, shard)| {
                let target = shard.learners.iter().chain(&shard.voters).find(|&&id| id == 4)?;
                (shard.shard < 4 && shard.is_moving).then_some((leader, *target))
            });
            victim = moving.and_then(|(leader, target)| match role {
                "source" => Some(leader),
                "target" => Some(target),
                _ => led.find(|(_, shard)| shard.shard == 4).map(|(leader, _)| leader),
            });
            victim.is_some()
        });
        let victim = victim.expect("just seen") as usize - 1;
        cluster.nodes[victim].kill();
        cluster.nodes[5].start();
        cluster.change(&Change::Leave(vec![1]));
        load.wait_for_writes();
        cluster.nodes[victim].start();
        cluster.nodes[victim].wait_for_configuration(1);
        assert_eq!(cluster.settle().shards, [2; 4], "{role}");
        cluster.nodes[..3].iter_mut().for_each(Node::kill);
        load.check(&cluster.nodes[4]);
        stored::check(&cluster.nodes[5], &keys, 0, LEN);
    }
}

#[test]
fn clients_are_told_where_a_shard_has_moved() {
    let _alone = alone();
    let flags = vec!["--advertise-replicas".to_owned()];
    let mut cluster = Cluster::start(&Options { groups: 1, flags, ..Options::single() });
    cluster.join(2);
    assert_eq!(cluster.nodes[1].client().run("SET key value"), Reply::OK, "a spare forwards");
    cluster.change(&join(2, &[2, 3]));
    cluster.change(&Change::Leave(vec![1]));
    let leader = cluster.settle().leaders[0] as usize - 1;
    let (mut old, port) = (cluster.nodes[0].core_client(), cluster.nodes[leader].ports.core);
    let moved = Reply::error(format!("MOVED 12539 127.0.0.1:{port}"));
    wait_until("the preferred leader is named", || old.run("GET key") == moved);
    assert_eq!(cluster.leader_of("key", 0), Some(leader));
    assert_eq!(text(&old.run("CLUSTER NODES")).lines().count(), 3);
    let Reply::Array(shards) = old.run("CLUSTER SHARDS") else { panic!("a list") };
    let has_slots = |shard: &String| shard.contains("Integer(16383)");
    let shard = shards.iter().map(text).find(has_slots).expect("one entry has all slots");
    let at = |node: usize| shard.find(&format!("Integer({})", cluster.nodes[node].ports.core));
    assert!(at(0).is_none() && at(leader).is_some() && at(leader) < at(3 - leader), "{shard}");
    let follower = &mut cluster.nodes[3 - leader];
    assert!(text(&old.run("CLUSTER SLOTS")).contains(&format!("Integer({})", follower.ports.core)));
    let mut client = follower.core_client();
    wait_until("the follower answers", || client.run("GET key") == bulk("value"));
    drop(client);

    assert!(follower.terminate().success());
    follower.set("--follower-reads", "readonly");
    follower.start();
    follower.wait_for_configuration(1);
    wait_until("the follower redirects", || follower.core_client().run("GET key") == moved);
}

#[test]
fn only_the_next_configuration_is_stored() {
    let _alone = alone();
    let cluster = Cluster::start(&Options { cores: 2, groups: 3, ..Options::single() });
    let first = cluster.settle();
    // The controller is on the other core, and still nothing is redirected.
    let mut client = cluster.nodes[0].core_client();
    let mut set =
        |json: &[u8]| text(&client.call(&[b"KV.CONFIG", &b"SET"[..], json]).expect("a reply"));
    let next = first.changed(&Change::Move { shard: 0, set: 1 }).expect("possible");
    let cases = [
        (b"{\"number\": \"\\r\\n\"}".to_vec(), "ERR the configuration is invalid"),
        (first.encode(), "OUTDATED"),
        (Configuration { number: u64::MAX, ..next.clone() }.encode(), "TRYAGAIN"),
        (Configuration { cores: 1, ..next.clone() }.encode(), "ERR the configuration is invalid"),
        // A program that does not know this field cannot remove it.
        (Configuration { standalone_databases: None, ..next.clone() }.encode(), "OK"),
    ];
    for (json, want) in cases {
        let reply = set(&json);
        assert!(reply.starts_with(want), "{want}: {reply}");
    }
    assert_ne!(set(&Configuration { number: 2, ..first.clone() }.encode()), "OK");
    for want in [Configuration::default(), first, next] {
        assert_eq!(
            client.run(&format!("KV.CONFIG GET {}", want.number)),
            Reply::Bulk(want.encode())
        );
    }
    assert_eq!(client.run("KV.CONFIG GET 3"), Reply::Null);
    for line in ["KV.CONFIG", "KV.CONFIG GET -1", "KV.CONFIG SET", "KV.CONFIG X", "KV.STATUS 1"] {
        assert!(text(&client.run(line)).starts_with("ERR "), "{line}");
    }
    assert_eq!(info(&mut client, "coracle_groups_hosted"), 3);
    assert_eq!(cluster.nodes[0].client().run("DBSIZE"), Reply::Integer(0));
    let resources = cluster.reports()[0].resources;
    assert!(resources.memory_free_bytes > Some(0) && resources.disk_free_bytes > Some(0));
}
