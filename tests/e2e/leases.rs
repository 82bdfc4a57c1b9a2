//! Lease reads on real clocks (thesis §6.4.1).

use std::time::{Duration, Instant};

use coracle_engine::{PROMISE_MS, Reply};

use crate::common::client::{Client, bulk, text};
use crate::common::{Cluster, Node, Options, alone, wait_until};

const PROMISE: Duration = Duration::from_millis(PROMISE_MS);

fn with_leases(nodes: u32) -> Cluster {
    let flags = ["--raft-lease-reads", "true"].map(str::to_owned).to_vec();
    Cluster::start(&Options { nodes, groups: 1, flags, ..Options::default() })
}

fn lease_reads(node: &Node) -> u64 {
    let info = text(&node.client().run("INFO"));
    let count = info.lines().find_map(|line| line.strip_prefix("coracle_lease_reads:"));
    count.expect("a line of INFO").parse().expect("a number")
}

/// Stops the leader (SIGSTOP) right after it has served reads by its lease. Returns it and the
/// client of those reads.
fn pause_leader(cluster: &Cluster) -> (usize, Client) {
    wait_until("a write is done", || cluster.nodes[0].client().run("SET key old") == Reply::OK);
    let mut found = None;
    wait_until("a lease serves a read", || {
        let Some(leader) = cluster.leader_of("key", 0) else { return false };
        let (node, before) = (&cluster.nodes[leader], lease_reads(&cluster.nodes[leader]));
        let mut client = node.client();
        let is_read = (0..20).all(|_| client.run("GET key") == bulk("old"));
        found = Some((leader, client));
        is_read && lease_reads(node) > before
    });
    let (leader, client) = found.expect("just set");
    cluster.nodes[leader].pause();
    (leader, client)
}

fn is_refusal(reply: &Reply) -> bool {
    matches!(reply, Reply::Error(text) if text.starts_with("TRYAGAIN"))
}

#[test]
fn a_leader_that_stood_still_serves_no_stale_value() {
    let _alone = alone();
    let cluster = with_leases(3);
    let (leader, mut client) = pause_leader(&cluster);
    // So this socket is likely to be served before those with the news of the election.
    client.send(&["PING"]).expect("sent");
    let other = &cluster.nodes[(leader + 1) % 3];
    wait_until("another node leads", || other.client().run("SET key new") == Reply::OK);
    client.send(&["GET", "key"]).expect("sent");
    cluster.nodes[leader].resume();
    client.reply().expect("an answer to PING");
    let reply = client.reply().expect("an answer");
    assert!(reply == bulk("new") || is_refusal(&reply), "{reply:?}");
}

/// Here no message can tell the leader that time has passed, only its clock.
#[test]
fn a_lease_runs_out_while_its_leader_stands_still() {
    let _alone = alone();
    let mut cluster = with_leases(3);
    let (leader, mut client) = pause_leader(&cluster);
    (1..3).for_each(|step| cluster.nodes[(leader + step) % 3].kill());
    let killed = Instant::now();
    wait_until("all promises are over", || killed.elapsed() > PROMISE);
    client.send(&["GET", "key"]).expect("sent");
    cluster.nodes[leader].resume();
    let reply = client.reply().expect("an answer");
    assert!(matches!(reply, Reply::Error(_)), "{reply:?}");
}

#[test]
fn a_node_without_leases_waits_for_the_promises_of_its_last_process() {
    let _alone = alone();
    let mut cluster = with_leases(1);
    let node = &mut cluster.nodes[0];
    let marker = node.data_dir.join("LEASES");
    node.kill();
    assert!(marker.exists());
    node.unset("--raft-lease-reads");
    let began = Instant::now();
    node.start();
    wait_until("the file is removed", || !marker.exists());
    assert!(began.elapsed() >= PROMISE);
    cluster.wait_until_ready();
}
