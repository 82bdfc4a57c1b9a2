//! The folders that `tests/fixtures/record.py` has written: today's nodes give the replies that the
//! release gave.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use coracle_control::FeatureLevel;
use coracle_engine::Reply;
use coracle_engine::testing::show;
use coracle_script::Sha;

use super::{
    check, clock_after_the_stop, compare_replicas, coracle, expect_cluster_mode, expect_no_worries,
    extract, is_final, releases, rows,
};
use crate::common::{CORACLE, Cluster, Node, Options, wait_until};

const PEER_SECRET: &str = "fixture-peers-0123456789abcdef";

/// The folders of this name in all releases.
pub(super) fn recordings(name: &str) -> Vec<PathBuf> {
    let all = releases().into_iter().map(|release| release.join(name));
    let found: Vec<_> = all.filter(|folder| folder.exists()).collect();
    assert!(!found.is_empty(), "no release has {name}");
    found
}

pub(super) fn prepare(nodes: u32) -> Cluster {
    let mut cluster = Cluster::prepare(&Options { nodes, ..Options::default() });
    let secret = cluster.dir().join("secret");
    fs::write(&secret, PEER_SECRET).expect("write");
    fs::set_permissions(&secret, Permissions::from_mode(0o600)).expect("make it private");
    for node in &mut cluster.nodes {
        node.set("--peer-secret-file", secret.to_str().expect("UTF-8"));
    }
    cluster
}

pub(super) fn start(cluster: &mut Cluster, environment: &[(&str, &str)]) {
    cluster.nodes.iter_mut().for_each(|node| node.start_with(environment));
    cluster.wait_until_ready();
    wait_until("the level is raised", || {
        cluster.nodes.iter().all(|node| node.configuration().level == FeatureLevel::NEWEST)
    });
}

/// Like [`show`], but keeps bytes that are not UTF-8.
fn notation(reply: &Reply) -> Vec<u8> {
    match reply {
        Reply::Bulk(bytes) => [b"$", &bytes[..]].concat(),
        Reply::Array(items) => {
            let items: Vec<_> = items.iter().map(notation).collect();
            [b"[", &items.join(&b' ')[..], b"]"].concat()
        }
        other => show(other).into_bytes(),
    }
}

pub(super) fn expect_replies(node: &Node, folder: &Path, file: &str) {
    let (mut client, rows) = (node.client(), rows(folder, file));
    assert!(!rows.is_empty(), "{} lacks {file}", folder.display());
    for row in rows {
        let (commands, recorded) = row.split_once(" => ").expect("a reply");
        let mut reply = Reply::Null;
        wait_until(commands, || {
            commands.split("; ").for_each(|command| reply = client.run(command));
            is_final(&reply)
        });
        let got = notation(&reply);
        let is_same = match recorded.strip_prefix("sha1 ") {
            Some(sum) => Sha::of(&got).to_string() == sum,
            None => got == recorded.as_bytes(),
        };
        let start = got[..got.len().min(1000)].escape_ascii();
        assert!(is_same, "{}/{file}: {row}\nnode {}: {start}", folder.display(), node.id);
    }
}

/// Digests also cover what no command shows. Old and new nodes compare them during an upgrade.
pub(super) fn expect_digests(node: &Node, folder: &Path) {
    let json = coracle(&["ctl", "digest", "--timeout", "30", "-o", "json", "-u", &node.endpoint()]);
    let json: serde_json::Value = serde_json::from_str(&json).expect("JSON");
    let replicas = json["replicas"].as_array().expect("a list").iter();
    let digests: Vec<_> = replicas
        .map(|it| format!("{} {}", it["group"], it["digest"].as_str().expect("text")))
        .collect();
    assert_eq!(digests, rows(folder, "digests.txt"), "{}", folder.display());
}

pub(super) fn unpack(folder: &Path, nodes: u32) -> Cluster {
    let cluster = prepare(nodes);
    for node in &cluster.nodes {
        extract(&folder.join(format!("node-{}.tar.gz", node.id)), &node.data_dir);
        check(node);
    }
    cluster
}

/// Starts a new node, and restores the backup there.
pub(super) fn restore(cluster: &mut Cluster, folder: &Path) {
    let backup = cluster.dir().join("backup");
    extract(&folder.join("backup.tar.gz"), &backup);
    start(cluster, &[]);
    let mut restore = Command::new(CORACLE);
    restore.arg("restore").arg(backup).args(["--endpoints", &cluster.nodes[0].endpoint()]);
    let output = restore.output().expect("it runs");
    assert!(output.status.success(), "{output:?}");
    expect_cluster_mode(&cluster.nodes[0], folder);
}

/// The second start has the newest feature level from the beginning.
pub(super) fn open_twice(folder: &Path, nodes: u32, expect: impl Fn(&Cluster)) {
    let mut cluster = unpack(folder, nodes);
    let clock = clock_after_the_stop(&cluster);
    for _ in 0..2 {
        start(&mut cluster, &clock.environment());
        for node in &cluster.nodes {
            expect_replies(node, folder, "state.txt");
            expect_replies(node, folder, "retries.txt");
            expect_no_worries(node);
            expect_cluster_mode(node, folder);
        }
        expect(&cluster);
        cluster.nodes.iter_mut().for_each(Node::kill);
    }
}

#[test]
fn all_types_databases_sessions_and_users_outlast_an_upgrade() {
    for folder in recordings("types") {
        open_twice(&folder, 3, |cluster| {
            compare_replicas(cluster);
            assert_eq!(cluster.nodes[2].client().run("AUTH shop shop-password"), Reply::OK);
        });
    }
}

/// All nodes die as soon as one of them has locked the earlier release out.
#[test]
fn a_crash_during_the_first_start_on_older_data_loses_nothing() {
    for folder in recordings("types") {
        let mut cluster = unpack(&folder, 3);
        let clock = clock_after_the_stop(&cluster);
        let identity = cluster.nodes[0].data_dir.join("identity.json");
        cluster.nodes.iter_mut().for_each(|node| node.start_with(&clock.environment()));
        wait_until("the format is raised", || {
            let json = std::fs::read(&identity).expect("it is replaced at once");
            let json: serde_json::Value = serde_json::from_slice(&json).expect("JSON");
            json["format"].as_u64() >= Some(6)
        });
        cluster.nodes.iter_mut().for_each(Node::kill);
        start(&mut cluster, &clock.environment());
        cluster.nodes.iter().for_each(|node| expect_replies(node, &folder, "state.txt"));
        compare_replicas(&cluster);
    }
}

/// A limit that is checked when an entry is applied is a part of the log's format.
#[test]
fn entries_that_a_release_refused_are_refused_again_when_they_are_replayed() {
    for folder in recordings("refused") {
        open_twice(&folder, 1, |cluster| expect_digests(&cluster.nodes[0], &folder));
    }
}

#[test]
fn the_backups_of_a_release_are_restored() {
    for folder in [recordings("types"), recordings("refused")].concat() {
        let mut cluster = prepare(1);
        restore(&mut cluster, &folder);
        expect_replies(&cluster.nodes[0], &folder, "state.txt");
    }
}
