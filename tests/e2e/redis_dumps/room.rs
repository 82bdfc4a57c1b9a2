//! An import begins only if all nodes will have room for writes afterwards.

use std::fs::File;
use std::path::Path;

use coracle_engine::Reply;
use coracle_rdb::{Record, Value, Version, Writer};

use super::{assert_refused, coracle, json, printed, scratch};
use crate::common::client::words;
use crate::common::{Cluster, Node, Options, wait_until};

/// Writes a dump with a key for each megabyte, which begins with `prefix`.
fn write_dump(path: &Path, prefix: &str, megabytes: usize, value: fn(Vec<u8>) -> Value) {
    let mut writer = Writer::new(File::create_new(path).unwrap(), Version::V9);
    for number in 0..megabytes {
        let (key, value) = (format!("{prefix}{number}").into(), value(vec![b'x'; 1_000_000]));
        let record =
            Record { database: 0, key, expires_at_ms: None, value, is_first: true, is_last: true };
        writer.write(&record).unwrap();
    }
    writer.finish().unwrap();
}

fn set(member: Vec<u8>) -> Value {
    Value::Set(vec![member])
}

#[track_caller]
fn configure(node: &Node, setting: &str) {
    assert_eq!(node.client().run(&format!("CONFIG SET {setting}")), Reply::OK);
}

/// The first size in a message, as a setting takes it.
fn advised(text: &str) -> &str {
    text.split([' ', ',', '.']).find(|word| word.ends_with("mb")).expect(text)
}

/// Only the node that answered was checked, against a third of what it needs.
#[test]
fn an_import_and_its_dry_run_name_the_node_that_lacks_memory() {
    let (dir, cluster) = (scratch(), Cluster::start(&Options::default()));
    write_dump(&dir.path().join("dump.rdb"), "key", 16, set);
    let import = |flags| coracle(dir.path(), Some(&cluster), &format!("import dump.rdb {flags}"));
    configure(&cluster.nodes[2], "maxmemory 64mb");
    let alone = json(&coracle(dir.path(), None, "import dump.rdb --dry-run -o json"));
    let needed = alone["needs"]["maxmemory_bytes"].as_u64().unwrap() >> 20;
    let cause = format!("node 3 needs a maxmemory of {needed} MiB, and has 64 MiB");
    assert_refused(&import("--dry-run"), &cause);
    assert_refused(&import(""), &format!("CONFIG SET maxmemory {needed}mb"));
    assert_eq!(words(&cluster.nodes[0].client().run("DBSIZE")), "0");

    // With so little data, the buffers of a busy build for tests vary by more than the margin.
    configure(&cluster.nodes[2], &format!("maxmemory {}mb", 2 * needed));
    assert!(printed(&import("--dry-run")).ends_with("has room for it; nothing was imported"));
    let done = printed(&import(""));
    assert!(done.contains("node 3, the fullest, uses"), "{done}");
    assert_refused(&import("--dry-run"), "the cluster is not empty");
}

#[test]
fn a_colocated_database_counts_for_the_nodes_that_hold_it() {
    let (dir, cluster) = (scratch(), Cluster::start(&Options { nodes: 5, ..Options::default() }));
    write_dump(&dir.path().join("dump.rdb"), "key", 16, set);
    cluster.nodes.iter().for_each(|node| configure(node, "maxmemory 64mb"));
    let output = coracle(dir.path(), Some(&cluster), "import dump.rdb --map-db 0:100");
    let (text, holders) = (printed(&output), cluster.configuration().replicas(0).to_vec());
    for node in 1..=5 {
        let is_named = text.contains(&format!("node {node} needs"));
        assert_eq!(is_named, holders.contains(&node), "{node}: {text}");
    }
}

#[test]
fn an_import_that_would_fill_a_disk_names_the_quota_to_set() {
    let flags = vec!["--maxdisk=120MiB".to_owned()];
    let (dir, mut cluster) = (scratch(), Cluster::prepare(&Options { flags, ..Options::single() }));
    cluster.nodes[0].set("--wal-segment-size", "10MiB");
    cluster.nodes[0].start();
    cluster.wait_until_ready();
    write_dump(&dir.path().join("dump.rdb"), "key", 70, Value::String);
    let refused = coracle(dir.path(), Some(&cluster), "import dump.rdb");
    assert_refused(&refused, "MiB of disk, and has 1");
    configure(&cluster.nodes[0], &format!("maxdisk {}", advised(&printed(&refused))));
    let mut client = cluster.nodes[0].client();
    wait_until("it counts", || client.info::<u64>("coracle_disk_free_bytes") > 100 << 20);
    json(&coracle(dir.path(), Some(&cluster), "import dump.rdb -o json"));
    assert_eq!(client.run("SET key value"), Reply::OK);
}

#[test]
fn a_copy_counts_the_keys_of_the_cluster_and_none_twice() {
    let flags = vec!["--maxmemory=400MiB".to_owned()];
    let (dir, cluster) = (scratch(), Cluster::start(&Options { flags, ..Options::single() }));
    write_dump(&dir.path().join("old.rdb"), "old", 40, set);
    write_dump(&dir.path().join("new.rdb"), "new", 40, set);
    let copy =
        |file| coracle(dir.path(), Some(&cluster), &format!("import {file} --match * -o json"));
    let room = json(&copy("old.rdb"))["room"]["nodes"][0]["memory_room_bytes"].as_u64().unwrap();
    let limit = (400 << 20) - (room - (24 << 20)) / 7 * 8;
    configure(&cluster.nodes[0], &format!("maxmemory {limit}"));
    assert_refused(&copy("new.rdb"), "would leave no room for writes");
    assert_eq!(json(&copy("old.rdb"))["imported"]["skipped"], 40);
}
