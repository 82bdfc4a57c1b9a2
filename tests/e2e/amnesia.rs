//! A node whose disk was wiped or replaced by an old copy may have forgotten votes and acknowledged
//! writes: the others refuse it, and it says why and ends. On a new disk that it knows to be new it
//! is rebuilt.

use std::fs;

use coracle_engine::Reply;

use crate::common::client::bulk;
use crate::common::stored::{copy, info};
use crate::common::{Cluster, Options, wait_until};

/// Status of a process that has another identity than the one it needs.
const WRONG_IDENTITY: i32 = 5;
const VICTIM: usize = 2;

/// Every node has written down the newest start of every other node.
fn wait_until_all_have_met(cluster: &Cluster) {
    let nonces = |text: &str, key: &str| -> Vec<String> {
        let file: serde_json::Value = serde_json::from_str(text).expect("JSON");
        let value = &file["content"];
        let all = value.as_object().expect("an object");
        match key {
            "nonces" => {
                let all = value["nonces"].as_array().expect("a list");
                all.last().and_then(|last| last.as_str()).into_iter().map(str::to_owned).collect()
            }
            _ => all.values().filter_map(|met| met[key].as_str()).map(str::to_owned).collect(),
        }
    };
    wait_until("all nodes have met", || {
        cluster.nodes.iter().all(|node| {
            let Ok(text) = fs::read_to_string(node.data_dir.join("starts.json")) else {
                return false;
            };
            let own = nonces(&text, "nonces");
            let mut others = cluster.nodes.iter().filter(|other| other.id != node.id);
            others.all(|other| {
                let book = fs::read_to_string(other.data_dir.join("peers-0.json"));
                book.is_ok_and(|book| {
                    own.iter().all(|nonce| nonces(&book, "nonce").contains(nonce))
                })
            })
        })
    });
}

/// The victim is refused each time it is started, and the other two go on.
fn expect_refusal(cluster: &mut Cluster, text: &str) {
    for attempt in 1..=3 {
        cluster.nodes[VICTIM].start();
        let status = cluster.nodes[VICTIM].wait_for_exit();
        let log = cluster.nodes[VICTIM].log();
        assert_eq!(status.code(), Some(WRONG_IDENTITY), "attempt {attempt}: {log}");
        let ending = "error: most other nodes refuse this one because of its data directory";
        let endings = log.lines().filter(|line| *line == ending).count();
        assert_eq!(endings, attempt, "{log}");
        assert!(log.contains(&format!("cause: {text}")), "{log}");
    }
    for node in 0..VICTIM {
        let refusal = "peer link refused: node 3";
        let log = cluster.nodes[node].log_with(refusal);
        assert_eq!(log.matches(refusal).count(), 1, "once per change: {log}");
        let mut client = cluster.nodes[node].client();
        for number in 0..8 {
            assert_eq!(client.run(&format!("GET k:{number}")), bulk("new"));
            assert_eq!(client.run(&format!("SET k:{number} new")), Reply::OK);
        }
    }
}

fn write(cluster: &Cluster, value: &str) {
    let mut client = cluster.nodes[0].client();
    for number in 0..8 {
        assert_eq!(client.run(&format!("SET k:{number} {value}")), Reply::OK);
    }
}

/// The directory is empty when the node comes back; with its own directory it is welcome again.
#[test]
fn a_node_with_a_wiped_disk_is_refused() {
    let mut cluster = Cluster::start(&Options::default());
    wait_until_all_have_met(&cluster);
    write(&cluster, "new");
    assert!(cluster.nodes[VICTIM].terminate().success());
    let data_dir = cluster.nodes[VICTIM].data_dir.clone();
    let kept = data_dir.with_extension("kept");
    fs::rename(&data_dir, &kept).expect("rename");
    cluster.wait_until_ready();

    expect_refusal(&mut cluster, "node 3's disk is not the one that this cluster knows");

    fs::remove_dir_all(&data_dir).expect("remove");
    fs::rename(&kept, &data_dir).expect("rename");
    cluster.nodes[VICTIM].start();
    cluster.wait_until_ready();
    assert_eq!(cluster.nodes[VICTIM].client().run("GET k:0"), bulk("new"));
}

/// The directory is lost for good: the node is rebuilt from the others, and then they can do
/// without any one of them again.
#[test]
fn a_node_is_rebuilt_on_a_new_disk() {
    let mut cluster = Cluster::start(&Options::default());
    wait_until_all_have_met(&cluster);
    write(&cluster, "new");
    cluster.nodes[VICTIM].kill();
    let data_dir = cluster.nodes[VICTIM].data_dir.clone();
    fs::remove_dir_all(&data_dir).expect("remove");
    cluster.wait_until_ready();
    expect_refusal(&mut cluster, "node 3's disk is not the one that this cluster knows");
    let log = cluster.nodes[VICTIM].log();
    let (_, lost) = log.rsplit_once("--replaces-disk ").expect("it says what to do");
    let lost = [("CORACLE_REPLACES_DISK", lost.get(..16).expect("a number"))];

    // What the refused starts have left does not know that anything is forgotten.
    cluster.nodes[VICTIM].start_with(&lost);
    assert_eq!(cluster.nodes[VICTIM].wait_for_exit().code(), Some(WRONG_IDENTITY));
    fs::remove_dir_all(&data_dir).expect("remove");
    cluster.nodes[VICTIM].start_with(&lost);
    cluster.wait_until_ready();
    let is_whole = |cluster: &Cluster| {
        info(&mut cluster.nodes[VICTIM].client(), "coracle_groups_recalling") == 0
    };
    wait_until("it is built anew", || is_whole(&cluster));
    cluster.nodes[VICTIM].log_with("all replicas are built anew, and vote");

    // Also without being told again; and its vote is needed now.
    assert!(cluster.nodes[VICTIM].terminate().success());
    cluster.nodes[VICTIM].start();
    cluster.wait_until_ready();
    assert!(is_whole(&cluster));
    cluster.nodes[0].kill();
    cluster.wait_until_ready();
    let mut client = cluster.nodes[VICTIM].client();
    for number in 0..8 {
        wait_until("the other two serve", || client.run(&format!("GET k:{number}")) == bulk("new"));
    }
}

/// A copy that is one start old reaches the number of the start that the others have met, and
/// then the one after it; neither helps.
#[test]
fn a_node_with_an_old_copy_of_its_disk_is_refused() {
    let mut cluster = Cluster::start(&Options::default());
    wait_until_all_have_met(&cluster);
    write(&cluster, "old");
    assert!(cluster.nodes[VICTIM].terminate().success());
    let data_dir = cluster.nodes[VICTIM].data_dir.clone();
    let backup = data_dir.with_extension("backup");
    copy(&data_dir, &backup);
    cluster.nodes[VICTIM].start();
    cluster.wait_until_ready();
    wait_until_all_have_met(&cluster);
    write(&cluster, "new");
    assert!(cluster.nodes[VICTIM].terminate().success());
    fs::remove_dir_all(&data_dir).expect("remove");
    fs::rename(&backup, &data_dir).expect("rename");
    cluster.wait_until_ready();

    expect_refusal(&mut cluster, "node 3's disk is an old copy of the one that this cluster knows");
}
