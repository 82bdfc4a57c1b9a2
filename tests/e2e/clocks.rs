//! Wall clocks that are wrong, or set while nodes run: a time to live lasts as it was given.

use std::time::{Duration, Instant};

use coracle_engine::Reply;

use crate::common;
use crate::common::client::text;
use crate::common::clock::Clock;
use crate::common::{Cluster, Options, wait_until};
use crate::monitoring::prometheus::{self, Prometheus};

/// `INFO` names the clock that is wrong, and so does the log. Locks that are taken at that node are
/// held as long as others.
#[test]
fn a_node_whose_clock_is_wrong_gives_no_lock_away() {
    let mut cluster = Cluster::prepare(&Options::default());
    let clock = Clock::new(cluster.nodes[0].data_dir.parent().expect("a directory"), -3);
    cluster.nodes[0].start_with(&clock.environment());
    cluster.nodes[1..].iter_mut().for_each(common::Node::start);
    cluster.wait_until_ready();
    let mut client = cluster.nodes[0].client();
    for key in Cluster::keys("lock", 16) {
        let (take, asked) = (format!("SET {key} me NX PX 2000"), Instant::now());
        assert_eq!(client.run(&take), Reply::OK, "{key}");
        let again = client.run(&take);
        assert!(again == Reply::Null || asked.elapsed() > Duration::from_secs(2), "{key}");
    }
    for node in &cluster.nodes {
        wait_until("the clocks are compared", || {
            let info = text(&node.client().run("INFO cluster"));
            let name = if node.id == 1 { "coracle" } else { "coracle_node1" };
            let name = format!("{name}_clock_error_ms:");
            let error = info.lines().find_map(|line| line.strip_prefix(&name)?.parse::<i64>().ok());
            error.is_some_and(|error| (-3_200..=-2_800).contains(&error))
        });
    }
    cluster.nodes[1].log_with("the clock of the node is wrong");
}

/// With one wrong clock a majority names it. With two there is no majority to measure against.
#[test]
fn the_alert_fires_for_one_wrong_clock_and_for_several() {
    if !Prometheus::is_installed("the_alert_fires_for_one_wrong_clock_and_for_several") {
        return;
    }
    let (mut cluster, ports) = prometheus::prepare(&Options::default());
    let dirs =
        [(); 2].map(|()| tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("temp dir"));
    let clocks = dirs.each_ref().map(|dir| Clock::new(dir.path(), 0));
    for (node, clock) in cluster.nodes.iter_mut().zip(&clocks) {
        node.start_with(&clock.environment());
    }
    cluster.nodes[2].start();
    prometheus::wait_until_healthy(&ports);
    let prometheus = Prometheus::watch(&ports);
    prometheus.expect(&[]);
    clocks[0].set(30);
    prometheus.expect(&["CoracleClockWrong"]);
    clocks[1].set(60);
    cluster.nodes.iter().for_each(|node| drop(node.log_with("no majority agrees")));
    prometheus.expect(&["CoracleClockWrong"]);
}

/// A clock that was an hour ahead is put right: what is written then lives as long as it should,
/// and what was written before has lost nothing.
#[test]
fn a_clock_may_be_put_right() {
    let mut cluster = Cluster::prepare(&Options::single());
    let clock = Clock::new(cluster.nodes[0].data_dir.parent().expect("a directory"), 3600);
    cluster.nodes[0].start_with(&clock.environment());
    cluster.wait_until_ready();
    let mut client = cluster.nodes[0].client();
    assert_eq!(client.run("SET {k}before v EX 600"), Reply::OK);
    clock.set(0);
    let Reply::Array(_) = client.run("TIME") else { panic!("it tells the time") };
    for round in 0..2 {
        let mut lives = |key: &str, seconds: i64| {
            let Reply::Integer(left) = client.run(&format!("TTL {key}")) else { panic!("{key}") };
            assert!((seconds - 60..=seconds).contains(&left), "{key} in round {round}: {left}");
        };
        lives("{k}before", 600);
        assert_eq!(cluster.nodes[0].client().run("SET {k}after v EX 300"), Reply::OK);
        lives("{k}after", 300);
        wait_until("Unix times follow the clock", || {
            let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
            let at = now.expect("after 1970").as_secs() + 1000;
            let mut client = cluster.nodes[0].client();
            client.run(&format!("SET {{k}}unix v EXAT {at}"));
            matches!(client.run("TTL {k}unix"), Reply::Integer(940..=1000))
        });
        if round == 0 {
            cluster.nodes[0].terminate();
            cluster.nodes[0].start_with(&clock.environment());
            cluster.wait_until_ready();
            client = cluster.nodes[0].client();
        }
    }
}
