//! Data that fills `maxmemory`: all cores share it, and the process stays within the container for
//! which it is the default.

use std::fs;

use coracle_engine::Reply;
use coracle_net::resp::encode_request;

use crate::common::client::{Client, text, words};
use crate::common::{Cluster, Node, Options, alone, wait_until};

const MAX_BYTES: usize = 144 << 20;
const PIPELINE: usize = 200;

fn start(options: &Options) -> Cluster {
    let mut cluster = Cluster::prepare(options);
    for node in &mut cluster.nodes {
        node.set("--maxmemory", "144mb");
        node.set("--wal-segment-size", "64mb");
        node.start();
    }
    cluster.wait_until_ready();
    cluster
}

/// Returns how many of the commands were executed. The others must have found the memory full.
fn pipeline(client: &mut Client, lines: impl Iterator<Item = String>) -> usize {
    let (mut requests, mut count) = (Vec::new(), 0);
    for line in lines {
        encode_request(&Vec::from_iter(line.splitn(4, ' ').map(str::as_bytes)), &mut requests);
        count += 1;
    }
    client.send_raw(&requests).expect("it is not closed");
    let is_executed = |_: &usize| match client.reply().expect("it is not closed") {
        Reply::Error(error) if error.starts_with("OOM ") => false,
        Reply::Error(error) => panic!("{error}"),
        _ => true,
    };
    (0..count).filter(is_executed).count()
}

/// Adds values of this length until one is refused, and returns their number.
fn fill(client: &mut Client, bytes: usize, command: impl Fn(usize) -> String) -> usize {
    let (value, mut count) = ("x".repeat(bytes), 0);
    loop {
        let lines = (count..count + PIPELINE).map(|n| format!("{} {value}", command(n)));
        let executed = pipeline(client, lines);
        count += executed;
        assert!(count * bytes < MAX_BYTES, "nothing is refused");
        if executed < PIPELINE {
            return count;
        }
    }
}

fn assert_fits_container(node: &Node) {
    let bytes = node.peak_bytes();
    assert!(bytes <= MAX_BYTES / 3 * 4, "a peak of {} MiB", bytes >> 20);
}

/// Every node turns them off while it reads its settings.
#[test]
fn only_a_large_node_takes_huge_pages() {
    let are_enabled = |pid: &str| {
        let status = fs::read_to_string(format!("/proc/{pid}/status")).expect("it runs");
        status.contains("THP_enabled:\t1")
    };
    for (limit, want) in [("144mb", false), ("4gb", are_enabled("self"))] {
        let mut cluster = Cluster::prepare(&Options::single());
        cluster.nodes[0].set("--maxmemory", limit);
        cluster.nodes[0].start();
        cluster.wait_until_ready();
        assert_eq!(are_enabled(&cluster.nodes[0].pid().to_string()), want, "{limit}");
    }
}

/// The first start replays the log, and the second maps a checkpoint as large as the data.
#[test]
fn one_queue_fills_all_cores_and_restarts_within_the_limit() {
    let _alone = alone();
    let mut cluster = start(&Options { cores: 2, ..Options::single() });
    let count = fill(&mut cluster.nodes[0].client(), 4000, |_| "RPUSH queue".to_owned());
    let data = cluster.nodes[0].client().info::<usize>("coracle_data_memory_bytes");
    assert!(data > MAX_BYTES / 2, "{data}");
    for stop in [Node::kill, |node: &mut Node| assert!(node.terminate().success())] {
        stop(&mut cluster.nodes[0]);
        cluster.nodes[0].start();
        cluster.wait_until_ready();
        assert_eq!(cluster.nodes[0].client().run("LLEN queue"), Reply::Integer(count as i64));
        assert_fits_container(&cluster.nodes[0]);
    }
}

/// Each time of a field copies its name. They once took a node to twice its limit.
#[test]
fn times_of_fields_leave_a_full_node_near_its_limit_and_the_log_tells_of_it() {
    let _alone = alone();
    let cluster = start(&Options::single());
    let (node, field) = (&cluster.nodes[0], "f".repeat(20_000));
    let (mut client, mut count) = (node.client(), 0);
    while client.run(&format!("HSET {count} {field} 1")) == Reply::Integer(1) {
        count += 1;
    }
    let expire = |n| client.run(&format!("HEXPIRE {n} 999 FIELDS 1 {field}"));
    let replies: Vec<_> = (0..count).map(expire).collect();
    assert!(matches!(replies.last(), Some(Reply::Error(error)) if error.starts_with("OOM ")));
    assert_fits_container(node);
    wait_until("the log says that it is full", || node.log().contains("memory is full"));
    assert_eq!(client.run("FLUSHALL"), Reply::OK);
    wait_until("the log says that this has ended", || node.log().contains("memory has room again"));
}

/// Every tenth key stays, so no page of the allocator becomes free by itself.
#[test]
fn larger_items_get_the_memory_of_deleted_ones() {
    let _alone = alone();
    let cluster = start(&Options::single());
    let mut client = cluster.nodes[0].client();
    for bytes in [900, 2000, 5000] {
        let mut count = 0;
        wait_until("the deleted data has made room", || {
            count += fill(&mut client, bytes, |n| format!("HSET {bytes}:{} f", count + n));
            count * bytes > MAX_BYTES / 4
        });
        let doomed = (0..count).filter(|n| n % 10 > 0);
        pipeline(&mut client, doomed.map(|n| format!("DEL {bytes}:{n}")));
    }
    assert_fits_container(&cluster.nodes[0]);
}

#[test]
fn the_value_cache_yields_to_data() {
    let _alone = alone();
    let cluster = start(&Options::single());
    let (mut client, value) = (cluster.nodes[0].client(), "x".repeat(100_000));
    (0..300).for_each(|n| assert_eq!(client.run(&format!("SET {n} {value}")), Reply::OK));
    (0..300).for_each(|n| assert!(text(&client.run(&format!("GET {n}"))) == value));
    let cached = |client: &mut Client| client.info::<usize>("coracle_value_cache_bytes");
    assert!(cached(&mut client) > MAX_BYTES / 8);
    fill(&mut client, 4000, |_| "RPUSH queue".to_owned());
    wait_until("the cache has shrunk", || cached(&mut client) < MAX_BYTES / 8);
}

#[test]
fn a_follower_with_a_lower_limit_stops_growth_until_it_is_raised() {
    let _alone = alone();
    let cluster = start(&Options { groups: 1, ..Options::default() });
    let leader = cluster.leader_of("queue", 0).expect("a leader");
    let (mut client, follower) = (cluster.nodes[leader].client(), &cluster.nodes[(leader + 1) % 3]);
    assert_eq!(follower.client().run("CONFIG SET maxmemory 64mb"), Reply::OK);
    let mut fields = 0;
    wait_until("the follower is full", || {
        fill(&mut client, 4000, |_| "RPUSH queue".to_owned());
        // A long list leaves the last of the memory to its workers.
        fields += fill(&mut client, 4000, |n| format!("HSET results {}", fields + n));
        text(&client.run("SET a b")).contains(&format!("node {} ", follower.id))
    });
    assert_eq!(text(&client.run("LPOP queue")).len(), 4000);
    assert_eq!(follower.client().run("CONFIG SET maxmemory 1gb"), Reply::OK);
    wait_until("the leader knows", || client.run("SET a b") == Reply::OK);
}

#[test]
fn config_set_changes_the_limit_or_nothing() {
    let cluster = start(&Options::single());
    let mut client = cluster.nodes[0].client();
    for (value, reply, bytes) in [
        ("63mb", "at least 64mb", "150994944"),
        ("4GB", "OK", "4294967296"),
        ("1g", "OK", "1000000000"),
        ("-1", "must be a memory value", "1000000000"),
        ("9999999gb", "at most", "1000000000"),
        ("2gb port 1", "immutable", "1000000000"),
        ("64MiB", "OK", "67108864"),
    ] {
        let found = text(&client.run(&format!("CONFIG SET maxmemory {value}")));
        assert!(found.contains(reply), "{value}: {found}");
        assert!(words(&client.run("CONFIG GET maxmemory")).contains(bytes), "{value}");
        assert_eq!(client.info::<usize>("maxmemory").to_string(), bytes);
    }
    assert_eq!(client.run("CONFIG SET maxmemory 0"), Reply::OK);
    assert!(client.info::<usize>("maxmemory") >= MAX_BYTES);
}

/// A load needs more buffers than the writes that have filled the node. The cluster opens only when
/// it has room for writes.
#[test]
fn the_backup_of_a_full_node_fits_another() {
    let _alone = alone();
    let options = Options { flags: vec!["--maxmemory=96MiB".to_owned()], ..Options::single() };
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a directory");
    let run = |cluster: &Cluster, words: &[&str]| {
        let mut command = std::process::Command::new(crate::common::CORACLE);
        command.env_clear().env("CORACLE_ENDPOINTS", cluster.nodes[0].endpoint());
        command.args(words).arg(dir.path()).output().expect("start coracle")
    };
    let (full, value) = (Cluster::start(&options), "v".repeat(2000));
    let (mut client, mut numbers) = (full.nodes[0].client().in_bucket_order(), 0..);
    let mut hashes = numbers.by_ref().map(|number| format!("HSET h{number} field {value}"));
    while pipeline(&mut client, hashes.by_ref().take(50)) > 0 {}
    assert!(run(&full, &["backup", "create"]).status.success());
    let other = Cluster::start(&options);
    let first = run(&other, &["restore"]);
    if !first.status.success() {
        let said = String::from_utf8_lossy(&first.stderr);
        assert!(said.contains("the cluster has no room for writes"), "{said}");
        assert_eq!(other.nodes[0].client().run("CONFIG SET maxmemory 192mb"), Reply::OK);
        assert!(run(&other, &["restore"]).status.success());
    }
    let mut restored = other.nodes[0].client();
    assert_eq!(restored.run("DBSIZE"), client.run("DBSIZE"));
    assert_eq!(restored.run("SET key value"), Reply::OK);
}
