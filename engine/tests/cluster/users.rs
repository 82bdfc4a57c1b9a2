//! The controller stores users by compare-and-set, and they reach every node.

use coracle_control::Change;
use coracle_driver::testing::{Cluster, ClusterOptions};
use coracle_engine::command::{self, Command};
use coracle_engine::testing::addr;
use coracle_engine::{Document, ReadMode, Reply, StoredDocument, Token, Via};

use crate::moves::{checkpoint, cluster_of, options, restart};

fn cluster(spares: u32) -> Cluster {
    let mut cluster = cluster_of(options(), spares);
    cluster.configuration();
    cluster.run(100);
    cluster
}

/// Too long for the index.
fn users(version: u64, text: &str) -> StoredDocument {
    StoredDocument { version, bytes: text.repeat(500).as_bytes().into() }
}

fn submit(cluster: &mut Cluster, node: u32, command: Command) -> Token {
    cluster.submit_all(addr(node, 0), Via::Plain, ReadMode::Leader, None, vec![command])[0]
}

fn controller_core(cluster: &Cluster) -> u16 {
    cluster.map().replica_at(cluster.map().controller(), addr(1, 0).node).core.0
}

fn store(cluster: &mut Cluster, node: u32, users: &StoredDocument) -> Reply {
    let token =
        submit(cluster, node, command::store_document(Document::Users, users, cluster.wall()));
    cluster.wait(token)
}

fn read(cluster: &mut Cluster, node: u32) -> Option<StoredDocument> {
    let token = submit(cluster, node, command::read_document(Document::Users, cluster.wall()));
    command::parse_document(&cluster.wait(token))
}

fn assert_spread(cluster: &mut Cluster, nodes: &[u32], users: &StoredDocument) {
    let have = |it: &Cluster| nodes.iter().all(|&node| it.users(node) == users);
    assert!(cluster.run_until(5000, have), "{nodes:?} do not get {users:?}");
}

#[test]
fn of_concurrent_changes_one_is_stored_and_outlasts_restarts() {
    let mut cluster = cluster(0);
    assert_eq!(read(&mut cluster, 1), Some(StoredDocument::default()));
    for version in 1..=3 {
        let rivals = ["a", "b", "c"].map(|text| users(version, text));
        let (at, mut tokens) = (cluster.wall(), Vec::new());
        for (node, rival) in (1..).zip(&rivals) {
            tokens.push(submit(
                &mut cluster,
                node,
                command::store_document(Document::Users, rival, at),
            ));
        }
        let replies: Vec<_> = tokens.into_iter().map(|token| cluster.wait(token)).collect();
        assert_eq!(replies.iter().filter(|it| **it == Reply::Null).count(), 2, "{replies:?}");
        let winner = &rivals[replies.iter().position(|it| *it == Reply::OK).unwrap()];
        assert_spread(&mut cluster, &[1, 2, 3], winner);
        checkpoint(&mut cluster);
        restart(&mut cluster, 1..=3);
        cluster.wait_for_leaders();
        assert_eq!(read(&mut cluster, 2).as_ref(), Some(winner));
    }
    assert_eq!(store(&mut cluster, 1, &users(2, "late")), Reply::Null);
}

#[test]
fn users_reach_nodes_that_were_down_or_are_new_also_without_the_controller() {
    let mut cluster = cluster(1);
    cluster.kill(4);
    let first = users(1, "a");
    assert_eq!(store(&mut cluster, 1, &first), Reply::OK);
    cluster.add_spare(1);
    assert_spread(&mut cluster, &[1, 2, 3, 5], &first);
    (1..=3).for_each(|node| cluster.kill(node));
    cluster.start(4);
    assert_spread(&mut cluster, &[4], &first);
}

#[test]
fn a_node_tells_who_lags_and_gets_users_again_that_it_could_not_save() {
    let mut cluster = cluster(0);
    let core = controller_core(&cluster);
    let lowest = |it: &Cluster| {
        let versions = it.core(addr(1, core)).document_versions(Document::Users);
        versions.into_iter().map(|(node, version)| (version, node.get())).min().unwrap()
    };
    cluster.block_configurations(3, true);
    assert_eq!(store(&mut cluster, 3, &users(1, "a")), Reply::OK);
    cluster.run(1000);
    assert_eq!(lowest(&cluster), (0, 3));
    cluster.block_configurations(3, false);
    assert!(cluster.run_until(2000, |it| lowest(it).0 == 1));

    cluster.isolate(3);
    cluster.run(2000);
    assert_eq!(store(&mut cluster, 1, &users(2, "b")), Reply::OK);
    assert!(cluster.run_until(2000, |it| lowest(it).0 == 2), "nobody waits for a lost node");
    assert_eq!(cluster.users(3).version, 1);
}

#[test]
fn a_starting_node_learns_what_it_has_missed_only_from_a_majority() {
    let mut cluster = cluster(0);
    let at = addr(3, controller_core(&cluster));
    assert_eq!(store(&mut cluster, 1, &users(1, "a")), Reply::OK);
    (1..=3).for_each(|node| cluster.kill(node));
    cluster.start(3);
    for expected in [None, None, Some(1)] {
        if expected.is_some() {
            cluster.start(1);
        }
        cluster.run(3000);
        assert_eq!(cluster.core_mut(at).first_document_version(Document::Users), expected);
    }
}

/// The test cluster asserts that no node goes back to an older version.
#[test]
fn under_faults_no_acknowledged_change_is_lost_and_all_nodes_agree() {
    for seed in crate::seeds(4, 100) {
        let options = ClusterOptions { seed, ..options() };
        let (mut cluster, mut acknowledged) = (cluster_of(options, 1), Vec::new());
        for round in 0..24u8 {
            let dice = (seed * 24 + u64::from(round)).wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 32;
            let (victim, via) = (1 + (dice % 4) as u32, 1 + (dice / 4 % 4) as u32);
            // A base that is read from a node's copy may be outdated.
            let base = read(&mut cluster, via).filter(|_| dice & 16 == 0);
            let base = base.unwrap_or_else(|| cluster.users(via).clone());
            let bytes = [&base.bytes[..], &[round; 100]].concat().into();
            let next = StoredDocument { version: base.version + 1, bytes };
            let command = command::store_document(Document::Users, &next, cluster.wall());
            let token = submit(&mut cluster, via, command);
            cluster.run(dice / 32 % 8);
            if victim == via || dice & 256 == 0 {
                cluster.isolate(victim);
            } else {
                cluster.kill(victim);
            }
            acknowledged.extend((cluster.wait(token) == Reply::OK).then_some(round));
            cluster.run(dice / 512 % 300);
            cluster.heal();
            if !cluster.is_up(victim) {
                cluster.start(victim);
            }
        }
        cluster.wait_for_leaders();
        cluster.run(500);
        let last = read(&mut cluster, 1).unwrap();
        assert!(acknowledged.len() >= 4, "seed {seed}: {acknowledged:?}");
        assert!(acknowledged.iter().all(|round| last.bytes.contains(round)), "seed {seed}");
        cluster.replace_disk(2);
        assert_spread(&mut cluster, &[1, 2, 3, 4], &last);
    }
}

/// The keys of users must not count as configurations.
#[test]
fn the_controller_removes_a_node_after_users_were_stored() {
    let mut cluster = cluster(1);
    assert_eq!(store(&mut cluster, 1, &users(1, "a")), Reply::OK);
    cluster.change(1, &Change::Remove(vec![4]));
    assert!(cluster.run_until(5000, |it| it.map().configuration().removed.contains(&4)));
}
