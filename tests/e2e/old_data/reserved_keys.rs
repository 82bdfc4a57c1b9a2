//! A key of database 0 that begins with the prefix of database 100, as
//! `tests/fixtures/reserved_keys.py` has recorded it.

use std::path::Path;
use std::process::Command;

use coracle_engine::testing::show;

use super::extract;
use super::recordings::{prepare, recordings, start};
use crate::common::Cluster;

fn unpack(name: &str) -> Cluster {
    let cluster = prepare(1);
    extract(&recordings("reserved")[0].join(format!("{name}.tar.gz")), &cluster.nodes[0].data_dir);
    cluster
}

fn checksums(dir: &Path) -> Vec<u8> {
    let mut find = Command::new("find");
    let output = find.arg(dir).args("-type f -exec cksum {} +".split(' ')).output();
    Some(output.expect("start find").stdout).filter(|it| !it.is_empty()).expect("there are files")
}

#[test]
fn a_node_names_the_key_and_changes_no_file() {
    for name in ["in-log", "in-checkpoint"] {
        let mut cluster = unpack(name);
        let node = &mut cluster.nodes[0];
        let before = checksums(&node.data_dir);
        node.start();
        assert_eq!(node.wait_for_exit().code(), Some(6), "{name}");
        node.log_with(r"\x8e{\x10}job");
        assert!(checksums(&node.data_dir) == before, "{name}: a file has changed");
    }
}

#[test]
fn the_data_opens_once_the_key_is_renamed() {
    let mut cluster = unpack("renamed");
    start(&mut cluster, &[]);
    let mut client = cluster.nodes[0].client();
    let replies = ["GET renamed", "DBSIZE", "SELECT 100", "DBSIZE"].map(|it| show(&client.run(it)));
    assert_eq!(replies, ["$kept", ":1", "+OK", ":0"]);
    // Such keys are now those of database 100, whatever level the saved configuration has.
    assert_eq!(show(&client.run("SET job new")), "+OK");
    cluster.nodes[0].kill();
    start(&mut cluster, &[]);
    let mut client = cluster.nodes[0].client();
    assert_eq!(["SELECT 100", "GET job"].map(|it| show(&client.run(it))), ["+OK", "$new"]);
}
