//! While a load holds expiry, no key expires by its Unix time.

use coracle_control::{Configuration, Loading};
use coracle_driver::testing::{Cluster, ClusterOptions};
use coracle_engine::Reply;
use coracle_engine::testing::{addr, show};

use crate::moves::options;

fn ask(cluster: &mut Cluster, node: u32, command: &str) -> String {
    show(&cluster.call(addr(node, 0), command))
}

/// Stores a configuration through node 1. `holds` is `None` for one without a load.
fn configure(cluster: &mut Cluster, holds: Option<bool>) {
    let current = cluster.configuration();
    let loading = Loading { source: "test".into(), started_ms: 1, paused_at_ms: None, loader: 1 };
    let (number, loading) = (current.number + 1, holds.map(|_| loading));
    let next = Configuration { number, loading, ..Configuration::clone(&current) };
    let next = holds.iter().fold(next, |next, &holds| next.with_expiry_held(holds));
    let reply = cluster.store(1, next);
    assert!(!matches!(reply, Reply::Error(_)), "{reply:?}");
    cluster.run(3_000);
}

fn cluster() -> Cluster {
    let mut cluster = Cluster::new(ClusterOptions { groups: 1, ..options() });
    cluster.wait_for_leaders();
    cluster.wait_for_log_time();
    cluster.run(3_000);
    cluster
}

/// A cluster that holds expiry, with a key and a field whose times have passed.
fn holding() -> Cluster {
    let mut cluster = cluster();
    configure(&mut cluster, Some(true));
    let past = cluster.wall().0 - 1_000;
    assert_eq!(ask(&mut cluster, 1, &format!("SET lock v PXAT {past}")), "+OK");
    assert_eq!(ask(&mut cluster, 2, &format!("HSETEX hash PXAT {past} FIELDS 1 f v")), ":1");
    cluster
}

fn assert_alive(cluster: &mut Cluster, node: u32, when: &str) {
    cluster.run(2_000);
    assert_eq!(ask(cluster, node, "GET lock"), "$v", "a key has expired {when}");
    assert_eq!(ask(cluster, node, "HGET hash f"), "$v", "a field has expired {when}");
}

#[test]
pub(super) fn the_hold_outlasts_leaders_and_restarts() {
    let mut cluster = holding();
    assert_alive(&mut cluster, 3, "at once");
    for _ in 0..3 {
        let leader = cluster.leader(0).unwrap().node.get();
        cluster.kill(leader);
        assert_alive(&mut cluster, leader % 3 + 1, "with a new leader");
        cluster.start(leader);
        cluster.run(2_000);
    }
    cluster.checkpoint(usize::MAX);
    (1..=3).for_each(|node| cluster.kill(node));
    cluster.advance_wall(60_000);
    (1..=3).for_each(|node| cluster.start(node));
    cluster.wait_for_leaders();
    assert_alive(&mut cluster, 2, "after a restart");
    cluster.assert_replicas_agree();
}

/// Also if the load is abandoned.
#[test]
fn after_the_hold_only_renewed_keys_live() {
    for end in [Some(false), None] {
        let mut cluster = holding();
        let later = cluster.wall().0 + 3_600_000;
        assert_eq!(ask(&mut cluster, 1, &format!("PEXPIREAT lock {later}")), ":1");
        configure(&mut cluster, end);
        assert_eq!(ask(&mut cluster, 2, "PEXPIRETIME lock"), format!(":{later}"));
        assert_eq!(ask(&mut cluster, 2, "EXISTS hash"), ":0");
        let left: u64 = ask(&mut cluster, 3, "PTTL lock")[1..].parse().unwrap();
        assert!(left.abs_diff(later - cluster.wall().0) < 200, "{left} ms are left");
        cluster.assert_replicas_agree();
    }
}

/// Makes `node` the leader of shard 0.
fn elect(cluster: &mut Cluster, node: u32) {
    for _ in 0..50 {
        let leader = cluster.leader(0).unwrap().node.get();
        if leader == node {
            return;
        }
        cluster.isolate(leader);
        cluster.run(1_500);
        cluster.heal();
        cluster.run(50);
        cluster.wait_for_leaders();
    }
    panic!("node {node} is never elected");
}

#[test]
fn a_leader_that_has_missed_the_beginning_keeps_the_hold() {
    let mut cluster = cluster();
    let behind = [2, 3].into_iter().find(|&it| it != cluster.leader(0).unwrap().node.get());
    let behind = behind.unwrap();
    cluster.block_configurations(behind, true);
    configure(&mut cluster, Some(true));
    assert_eq!(ask(&mut cluster, 1, "SET lock v PXAT 1000"), "+OK");
    elect(&mut cluster, behind);
    assert!(!cluster.core(addr(behind, 0)).config().map.configuration().holds_expiry());
    cluster.run(200);
    assert_eq!(ask(&mut cluster, 1, "GET lock"), "$v");
}

#[test]
fn a_shard_with_keys_is_not_held() {
    let mut cluster = cluster();
    let soon = cluster.wall().0 + 600_000;
    assert_eq!(ask(&mut cluster, 1, &format!("SET lock v PXAT {soon}")), "+OK");
    configure(&mut cluster, Some(true));
    cluster.advance_wall(600_000);
    assert_eq!(ask(&mut cluster, 1, "GET lock"), "_");
}

#[test]
pub(super) fn a_claim_keeps_the_time_of_its_delivery() {
    let mut cluster = holding();
    let at = cluster.wall().0 - 500_000;
    assert_eq!(ask(&mut cluster, 1, "XADD jobs 1-1 f v"), "$1-1");
    assert_eq!(ask(&mut cluster, 1, "XGROUP CREATE jobs all 0"), "+OK");
    ask(&mut cluster, 1, &format!("XCLAIM jobs all me 0 1-1 TIME {at} RETRYCOUNT 1 FORCE JUSTID"));
    configure(&mut cluster, None);
    let idle_for = |cluster: &mut Cluster, ms: u64| {
        ask(cluster, 2, &format!("XPENDING jobs all IDLE {ms} - + 1")).contains("me")
    };
    assert!(idle_for(&mut cluster, 500_000));
    assert!(!idle_for(&mut cluster, 1_000_000), "the entry looks abandoned");
}
