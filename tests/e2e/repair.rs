//! Values and entries that rot on the disks of real nodes are fetched from the other nodes.

use std::collections::BTreeMap;
use std::fs::{self, OpenOptions};
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;
use std::process::Command;
use std::thread;
use std::time::Duration;

use coracle_engine::Reply;

use crate::common::client::Client;
use crate::common::stored::{check, check_with, files, flip, in_flight, info, value, write};
use crate::common::{CORACLE, Cluster, Node, Options, wait_until};

const KEYS: usize = 300;
const VALUE: usize = 8 << 10;

/// Where the values of keys like `cold:7` stand in the oldest segment of a node: each behind its
/// length. `None` if one stands there twice.
fn value_offsets(node: &Node) -> Option<BTreeMap<String, u64>> {
    let bytes = fs::read(&files(node, ".seg")[0]).expect("a segment");
    let len = u32::try_from(VALUE).expect("small").to_le_bytes();
    let starts = memchr::memmem::find_iter(&bytes[..bytes.len() - VALUE + 4], b"cold:");
    let starts = starts.filter(|&at| bytes[..at].ends_with(&len));
    let key = |at: usize| {
        let end = bytes[at..].iter().position(|&byte| byte == b'/').expect("key/version");
        String::from_utf8(bytes[at..at + end].to_vec()).expect("text")
    };
    let mut value_offsets = BTreeMap::new();
    for start in starts {
        if value_offsets.insert(key(start), start as u64).is_some() {
            return None;
        }
    }
    Some(value_offsets)
}

/// Damages the values of some keys in a node's oldest segment.
fn damage<'a>(node: &Node, keys: impl Iterator<Item = &'a String>) -> u64 {
    let (file, value_offsets) =
        (&files(node, ".seg")[0], value_offsets(node).expect("each value once"));
    let mut count = 0;
    for key in keys {
        flip(file, value_offsets[key] + 100);
        count += 1;
    }
    count
}

/// A connection on which a node answers reads by itself. A read run might ask the leaders.
fn reader(node: &Node) -> Client {
    let mut client = node.client().in_bucket_order();
    assert_eq!(client.run("READONLY"), Reply::OK);
    client
}

/// Writes other keys until no recovery reads the oldest segments.
fn age_segments(cluster: &Cluster, version: &mut u32) {
    let keys = Cluster::keys("filler", 64);
    let mut client = cluster.nodes[0].client().in_bucket_order();
    let newest = |node: &Node| files(node, ".ckp").pop();
    let before: Vec<_> = cluster.nodes.iter().map(newest).collect();
    let segments: Vec<_> = cluster.nodes.iter().map(|node| files(node, ".seg").len()).collect();
    wait_until("old segments hold values only", || {
        *version += 1;
        write(&mut client, &keys, *version, 64 << 10);
        cluster.nodes.iter().zip(&before).zip(&segments).all(|((node, before), &segments)| {
            newest(node) > *before && files(node, ".seg").len() >= segments + 4
        })
    });
}

/// A cluster whose nodes have all of the values once and in their oldest segments. `None` if they
/// were written twice or have been moved, as when leaders change meanwhile.
fn prepared(keys: &[String], more_flags: &str) -> Option<Cluster> {
    // Old segments are not emptied: what is damaged stays where it is.
    let flags = format!("--value-cache 0 --checkpoint-bytes 1MiB --wal-max-size 1GiB {more_flags}");
    let flags = flags.split_whitespace().map(str::to_owned).collect();
    let cluster = Cluster::start(&Options { flags, ..Options::default() });
    write(&mut cluster.nodes[0].client().in_bucket_order(), keys, 1, VALUE);
    let mut version = 0;
    age_segments(&cluster, &mut version);
    age_segments(&cluster, &mut version);
    let has_all =
        |node| value_offsets(node).is_some_and(|value_offsets| value_offsets.len() == keys.len());
    cluster.nodes.iter().all(has_all).then_some(cluster)
}

/// Damage on all nodes, in different values and in part in the same ones on two of three: while
/// they run and while they are down. Nothing is lost, and every node has all of it again.
#[test]
fn values_that_rot_on_all_nodes_are_repaired() {
    let keys = Cluster::keys("cold", KEYS);
    let mut cluster = (0..5).find_map(|_| prepared(&keys, "")).expect("one of five");

    // Of the first half each value rots on one running node, some on two.
    let (first, second) = keys.split_at(KEYS / 2);
    let mut damaged = 0;
    for node in 0..3 {
        let here = first.iter().enumerate().filter(|&(n, _)| n % 3 == node || n % 7 == node);
        damaged += damage(&cluster.nodes[node], here.map(|(_, key)| key));
    }
    // Of these some are changed before anybody reads them.
    let changed: Vec<String> = first.iter().step_by(10).cloned().collect();
    let at = VALUE.to_string();
    let append = |client: &mut Client, key: &String| {
        client.send(&["SETRANGE", key, &at, "more"]).expect("send");
    };
    // A batch would log whole values, and so replace damaged ones without a repair.
    in_flight(
        &mut cluster.nodes[1].client().in_bucket_order(),
        &changed,
        &append,
        &|key, reply| {
            assert_eq!(reply, Reply::Integer(VALUE as i64 + 4), "{key}");
        },
    );
    let want = |key: &str| {
        let mut value = value(key, 1, VALUE);
        if changed.iter().any(|changed| changed == key) {
            value.extend_from_slice(b"more");
        }
        value
    };
    for node in &cluster.nodes {
        check_with(&mut reader(node), &keys, &want);
    }
    let count = |cluster: &Cluster, name: &str| -> u64 {
        cluster.nodes.iter().map(|node| info(&mut node.client(), name)).sum()
    };
    wait_until("all is repaired", || {
        count(&cluster, "coracle_values_repaired") >= damaged
            && count(&cluster, "coracle_repairs_open") == 0
            && count(&cluster, "coracle_values_lent") >= damaged
    });
    for node in &cluster.nodes {
        let log = node.log_with("a damaged value is repaired");
        let found = log.lines().find(|line| line.contains("a value is damaged"));
        let found = found.unwrap_or_else(|| panic!("nothing in {log}"));
        assert!(
            ["group=", "segment=", "offset="].iter().all(|part| found.contains(part)),
            "{found}"
        );
    }
    // What was repaired is read from its new place.
    let failed = count(&cluster, "coracle_failed_reads");
    for node in &cluster.nodes {
        check_with(&mut reader(node), &keys, &want);
    }
    assert_eq!(count(&cluster, "coracle_failed_reads"), failed);

    // The second half rots on nodes that are down.
    cluster.nodes.iter_mut().for_each(Node::kill);
    for node in 0..3 {
        let here = second.iter().enumerate().filter(|&(n, _)| n % 3 == node || n % 7 == node);
        damage(&cluster.nodes[node], here.map(|(_, key)| key));
    }
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.wait_until_ready();
    for node in &cluster.nodes {
        assert_eq!(info(&mut node.client(), "coracle_groups_hosted"), 4, "node {}", node.id);
        check_with(&mut reader(node), &keys, &want);
    }
    assert!(count(&cluster, "coracle_values_repaired") > 100);
}

/// Values that nobody asks for are read all the same, before they rot everywhere.
#[test]
fn values_that_nobody_reads_are_repaired() {
    let keys = Cluster::keys("cold", 60);
    let cluster = (0..5).find_map(|_| prepared(&keys, "--wal-scrub-interval 2"));
    let cluster = cluster.expect("one of five");
    let damaged = damage(&cluster.nodes[0], keys.iter());
    assert!(damaged >= 60);
    let mut client = cluster.nodes[0].client();
    wait_until("all is repaired", || info(&mut client, "coracle_values_repaired") >= damaged);
    check_with(&mut reader(&cluster.nodes[0]), &keys, &|key| value(key, 1, VALUE));
}

/// Where the entries that write these keys stand in the log of a node that is down.
fn entries(node: &Node) -> BTreeMap<String, (PathBuf, u64)> {
    let dir = node.data_dir.to_str().expect("UTF-8");
    let dump = Command::new(CORACLE).args(["ctl", "wal", "dump", dir, "--json"]).output();
    let dump = String::from_utf8(dump.expect("it runs").stdout).expect("UTF-8");
    let entry = |line: &str| {
        let line: serde_json::Value = serde_json::from_str(line).expect("a line is JSON");
        let (segment, offset) = (line["segment"].as_u64()?, line["offset"].as_u64()?);
        let file = node.data_dir.join(format!("core-0/{segment:010}.seg"));
        Some((line["keys"][0].as_str()?.to_owned(), (file, offset)))
    };
    dump.lines().filter_map(entry).collect()
}

/// Writes each key in a batch of its own, and waits until the logs say that all of it is durable,
/// which they do once they are idle.
fn write_singly(node: &Node, keys: &[String], len: usize) {
    let mut client = node.client();
    keys.iter().for_each(|key| write(&mut client, std::slice::from_ref(key), 1, len));
    thread::sleep(Duration::from_millis(500));
}

/// Contents and headers of entries rot in the log proper of all nodes while they are down, and on
/// one of them 240 KiB in a row. All take part at once, and each has everything again.
#[test]
fn entries_that_rot_on_all_nodes_are_fetched() {
    const LEN: usize = 1500;
    const HEADER: u64 = 48;
    let keys = Cluster::keys("entry", 240);
    let mut cluster = Cluster::start(&Options::default());
    write_singly(&cluster.nodes[0], &keys, LEN);
    cluster.nodes.iter_mut().for_each(Node::kill);
    for (node_index, node) in cluster.nodes.iter().enumerate() {
        let entries = entries(node);
        for (n, key) in keys.iter().enumerate().filter(|(n, _)| n % 3 == node_index) {
            let (file, offset) = &entries[key];
            flip(file, offset + if n % 2 == 0 { HEADER + 700 } else { 20 });
        }
        if node_index == 1 {
            let (file, offset) = &entries[&keys[120]];
            let file = OpenOptions::new().write(true).open(file).expect("open");
            file.write_all_at(&[0; 240 << 10], offset & !4095).expect("write");
        }
    }
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.wait_until_ready();
    for node in &cluster.nodes {
        assert_eq!(info(&mut node.client(), "coracle_groups_hosted"), 4, "node {}", node.id);
        check_with(&mut reader(node), &keys, &|key| value(key, 1, LEN));
        node.log_with("contents of entries are lost: ");
        node.log_with("came from another replica");
    }
    // Who asks whom depends on who is there first.
    let count =
        |name| -> u64 { cluster.nodes.iter().map(|node| info(&mut node.client(), name)).sum() };
    wait_until("all is fetched", || {
        count("coracle_fetches_open") == 0
            && count("coracle_entries_fetched").min(count("coracle_entries_lent")) >= 150
    });
    // They go on, and find the same damage at the next start.
    write(&mut cluster.nodes[2].client(), &keys, 2, LEN);
    cluster.nodes.iter_mut().for_each(Node::kill);
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.wait_until_ready();
    for node in &cluster.nodes {
        check_with(&mut reader(node), &keys, &|key| value(key, 2, LEN));
    }
}

/// Where nobody else has an entry, a node does not go on without it: it says what is lost and
/// where, and leaves everything as it is.
#[test]
fn a_cluster_of_one_node_does_not_start_without_an_entry() {
    const LEN: usize = 1500;
    let keys = Cluster::keys("entry", 20);
    let mut cluster = Cluster::start(&Options::single());
    write_singly(&cluster.nodes[0], &keys, LEN);
    let node = &mut cluster.nodes[0];
    node.kill();
    let (file, offset) = entries(node)[&keys[7]].clone();
    flip(&file, offset + 700);
    let before = fs::read(&file).expect("a segment");
    for _ in 0..2 {
        node.start();
        assert_eq!(node.wait_for_exit().code(), Some(3), "{}", node.log());
    }
    let log = node.log();
    for wanted in ["no other replica has its content", &file.display().to_string()] {
        assert!(log.contains(wanted), "{wanted} in {log}");
    }
    let after = fs::read(&file).expect("a segment");
    let rest = before.strip_prefix(&after[..]).expect("nothing that was written is changed");
    assert!(rest.iter().all(|&byte| byte == 0), "only room for more may be given up");
    // The damage is gone, as if the file had come from a copy.
    flip(&file, offset + 700);
    node.start();
    cluster.wait_until_ready();
    check_with(&mut cluster.nodes[0].client(), &keys, &|key| value(key, 1, LEN));
}

/// More of a log is gone than the batches behind it repeat: nobody can tell what the replicas in it
/// have promised. They are rebuilt from the others, and then any two of the three will do.
#[test]
fn replicas_in_a_log_with_a_long_hole_are_rebuilt() {
    let mut cluster = Cluster::start(&Options::default());
    cluster.settle();
    let keys = Cluster::keys("k", 200);
    write(&mut cluster.nodes[0].client(), &keys, 1, 32 << 10);
    cluster.nodes[2].kill();
    let segment = files(&cluster.nodes[2], ".seg").remove(0);
    let file = OpenOptions::new().write(true).open(segment).expect("open");
    file.write_all_at(&vec![0; 3 << 20], 1 << 20).expect("write");
    write(&mut cluster.nodes[0].client(), &keys, 2, 32 << 10);
    cluster.nodes[2].start();
    cluster.wait_until_ready();
    wait_until("all replicas remember", || {
        info(&mut cluster.nodes[2].client(), "coracle_groups_recalling") == 0
    });
    let log = cluster.nodes[2].log();
    let count = log.matches("this replica is built anew from the others").count();
    assert_eq!(count, 5, "one for each shard, and the controller: {log}");
    cluster.nodes[0].kill();
    cluster.wait_until_ready();
    check(&cluster.nodes[2], &keys, 2, 32 << 10);
}
