//! `WAIT` counts the replicas that have the earlier writes of its connection (Redis, "WAIT").

use coracle_driver::testing::{Cluster, ClusterOptions};
use coracle_engine::command::{Wait, lookup};
use coracle_engine::testing::{addr, show};
use coracle_engine::{ReadMode, Token, Via};

use crate::cross_shard::{A, B, C, cluster_of, command};
use crate::two_phase::leader_of;

/// Sends the lines and `WAIT` at once, on a new connection.
fn submit(
    cluster: &mut Cluster,
    node: u32,
    lines: &[&str],
    replicas: u64,
    timeout_ms: u64,
) -> Token {
    let mut commands: Vec<_> = lines.iter().map(|line| command(cluster, line)).collect();
    commands.push(Wait { replicas, timeout_ms }.command(lookup(b"WAIT").unwrap(), cluster.wall()));
    let tokens = cluster.submit_all(addr(node, 0), Via::Plain, ReadMode::Leader, None, commands);
    tokens[lines.len()]
}

/// The reply to `WAIT` with a timeout of 1000 ms, and whether it took that long.
fn wait(cluster: &mut Cluster, node: u32, lines: &[&str], replicas: u64) -> (String, bool) {
    let (began, token) = (cluster.wall().0, submit(cluster, node, lines, replicas, 1000));
    let reply = show(&cluster.wait(token));
    let took_ms = cluster.wall().0 - began;
    assert!(took_ms <= 1300, "{took_ms} ms");
    (reply, took_ms >= 1000)
}

#[test]
fn healthy_replicas_are_all_counted() {
    let mut cluster = cluster_of(3, 1);
    cluster.add_spare(1);
    let (one, several) = (format!("SET {A} 1"), format!("MSET {A} 1 {B} 1 {C} 1"));
    for node in 1..=4 {
        for lines in [&[][..], &[&*one], &[&*several], &["FLUSHALL"]] {
            assert_eq!(wait(&mut cluster, node, lines, 2), (":2".into(), false), "{lines:?}");
        }
        assert_eq!(wait(&mut cluster, node, &[&one], 3), (":2".into(), true));
    }
    assert_eq!(wait(&mut cluster_of(1, 1), 1, &[&one], 0), (":0".into(), false));
}

#[test]
fn a_node_that_is_down_is_not_counted_until_it_has_caught_up() {
    let mut cluster = cluster_of(3, 2);
    cluster.kill(3);
    cluster.wait_for_leaders();
    cluster.run(100);
    let write = format!("MSET {A} 1 {B} 1 {C} 1");
    for lines in [&[][..], &[&*write]] {
        assert_eq!(wait(&mut cluster, 1, lines, 1), (":1".into(), false));
        assert_eq!(wait(&mut cluster, 2, lines, 2), (":1".into(), true));
    }
    let token = submit(&mut cluster, 1, &[&write], 2, 0);
    cluster.run(2000);
    assert_eq!(cluster.answer(token), None, "it has no timeout");
    cluster.start(3);
    assert_eq!(show(&cluster.wait(token)), ":2");
}

/// The follower is connected and answers, but has written nothing since its disk began to hang.
#[test]
fn only_the_shards_that_the_connection_wrote_to_count() {
    let mut cluster = cluster_of(3, 3);
    let leaders = [A, B].map(|key| leader_of(&cluster, key));
    let follower = (1..=3).find(|node| !leaders.contains(node)).unwrap();
    let early = submit(&mut cluster, leaders[0], &[&format!("SET {A} 1")], 2, 0);
    assert_eq!(show(&cluster.wait(early)), ":2");
    cluster.freeze_disk(follower, true);
    assert_eq!(wait(&mut cluster, 1, &[&format!("SET {B} 1")], 2), (":1".into(), true));
    let again = vec![
        Wait { replicas: 2, timeout_ms: 1000 }.command(lookup(b"WAIT").unwrap(), cluster.wall()),
    ];
    let at = addr(leaders[0], 0);
    let again = cluster.submit_all(at, Via::Core, ReadMode::Leader, Some(early), again)[0];
    assert_eq!(show(&cluster.wait(again)), ":2");
}

#[test]
fn a_new_cluster_is_waited_for() {
    let mut cluster = Cluster::new(ClusterOptions::default());
    let token = submit(&mut cluster, 1, &[], 2, 0);
    assert_eq!(show(&cluster.wait(token)), ":2");
}
