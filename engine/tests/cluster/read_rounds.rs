//! The leaders of a core share their read rounds.

use coracle_driver::testing::{Cluster, ClusterOptions};
use coracle_engine::Reply;
use coracle_engine::testing::{addr, show};

/// Node 1 leads the only shard, and knows the epochs of the others.
fn cluster_after_a_read() -> Cluster {
    let options = ClusterOptions { groups: 1, ..Default::default() };
    let mut cluster = Cluster::new(options);
    cluster.configuration();
    assert_eq!(cluster.call(addr(1, 0), "SET k old"), Reply::OK);
    assert_eq!(show(&cluster.call(addr(1, 0), "GET k")), "$old");
    cluster.run(200);
    assert_eq!(cluster.leader(0), Some(addr(1, 0)));
    cluster
}

#[test]
pub(crate) fn a_deposed_leader_serves_no_read() {
    for reaches_a_follower in [false, true] {
        let mut cluster = cluster_after_a_read();
        cluster.isolate(1);
        cluster.pause(1, true);
        cluster.run(1000);
        assert_eq!(cluster.call(addr(2, 0), "SET k new"), Reply::OK);
        if reaches_a_follower {
            let leader = if cluster.core(addr(2, 0)).stats().keys_led == 1 { 2 } else { 3 };
            cluster.heal();
            cluster.cut(1, leader);
        }
        cluster.pause(1, false);
        assert_ne!(show(&cluster.call(addr(1, 0), "GET k")), "$old", "a stale read");
    }
}

#[test]
fn a_lost_round_is_sent_again() {
    let mut cluster = cluster_after_a_read();
    cluster.isolate(1);
    let token = cluster.submit(addr(1, 0), &[b"GET", b"k"]);
    cluster.run(20);
    assert_eq!(cluster.answer(token), None);
    cluster.heal();
    cluster.run(50);
    assert_eq!(cluster.answer(token).map(show).as_deref(), Some("$old"));
}

#[test]
fn a_restarted_follower_confirms_reads_in_one_round_trip() {
    let mut cluster = cluster_after_a_read();
    cluster.kill(2);
    cluster.start(2);
    cluster.run(200);
    cluster.kill(3);
    let token = cluster.submit(addr(1, 0), &[b"GET", b"k"]);
    cluster.run(9);
    assert_eq!(cluster.answer(token).map(show).as_deref(), Some("$old"));
}
