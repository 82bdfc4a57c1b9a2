//! Clusters of real processes that change while they run. One test runs at a time: each has up to
//! seven nodes, and some allow no failed command.

mod history;
mod identity;
mod load;
mod moves;
mod nodes;
mod shard_count;

use std::fs;

use crate::common::Node;

/// Exit statuses of a node.
const DAMAGED: i32 = 3;
const WRONG_IDENTITY: i32 = 5;
const REMOVED: i32 = 7;

/// Starts a node, which has to end with this status and say this.
fn expect_exit(node: &mut Node, status: i32, text: &str) {
    let before = node.log().len();
    node.start();
    let code = node.wait_for_exit().code();
    let log = node.log().split_off(before);
    assert_eq!(code, Some(status), "{text}: {log}");
    assert!(log.contains(text) && log.contains("\nfix: "), "{text}: {log}");
}

/// Kills a node and removes its directory. Returns the number of the lost disk.
fn lose_disk(node: &mut Node) -> String {
    node.kill();
    let starts = fs::read(node.data_dir.join("starts.json")).expect("it has run");
    let starts: serde_json::Value = serde_json::from_slice(&starts).expect("JSON");
    fs::remove_dir_all(&node.data_dir).expect("remove");
    starts["content"]["disk"].as_str().expect("a number").to_owned()
}
