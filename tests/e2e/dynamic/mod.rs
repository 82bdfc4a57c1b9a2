//! Clusters of real processes that change while they run. One test runs at a time: each has up to
//! seven nodes, and some allow no failed command.

mod addresses;
mod cores;
mod going_back;
mod history;
mod identity;
mod leaders;
mod load;
mod many_cores;
mod moves;
mod nodes;
mod pipelines;
mod replicas;
mod safety;
mod shard_count;
mod split;
mod upgrade;
mod zones;

use crate::common::Node;
use crate::common::stored::lose_disk;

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
