//! The recordings `fields`: expiring fields, functions, and all else of feature level 7.

use coracle_engine::Reply;

use super::recordings::{
    expect_digests, expect_replies, open_twice, prepare, recordings, restore, start, unpack,
};
use crate::common::Node;

/// The log has replaced `old`, and `calls` is 11.
fn expect_functions(node: &Node) {
    let mut client = node.client();
    assert_eq!(client.run("FCALL old_add 1 calls"), Reply::Integer(111));
    assert_eq!(client.run("FCALL new_add 1 calls"), Reply::Integer(121));
    assert_eq!(client.run("FCALL deleted_add 1 calls"), Reply::error("ERR Function not found"));
}

#[test]
fn sweeps_conditions_and_guards_are_replayed_as_the_release_applied_them() {
    for folder in recordings("fields") {
        open_twice(&folder, 1, |cluster| expect_digests(&cluster.nodes[0], &folder));
    }
}

#[test]
fn times_of_fields_and_functions_outlast_an_upgrade_and_a_restore() {
    for folder in recordings("fields") {
        let (mut upgraded, mut restored) = (unpack(&folder, 1), prepare(1));
        start(&mut upgraded, &[]);
        restore(&mut restored, &folder);
        for node in [&upgraded.nodes[0], &restored.nodes[0]] {
            expect_replies(node, &folder, "state.txt");
            expect_functions(node);
        }
    }
}
