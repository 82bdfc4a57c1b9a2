//! Nodes on snapshots of their volumes, and the steps of `docs/operations/volume-snapshots.md`.

use std::fs;
use std::path::PathBuf;
use std::sync::atomic::{AtomicUsize, Ordering};

use coracle_engine::Reply;

use crate::common::client::Client;
use crate::common::http::health;
use crate::common::stored::{check, copy, files, flip, lose_disk, write};
use crate::common::{Cluster, Node, Options, wait_until};
use crate::monitoring::prometheus::{prepare, wait_until_healthy};
use crate::salvage::{Desk, audit, transfer};

const PAGE: &str = include_str!("../../docs/operations/volume-snapshots.md");

/// Returns the admin ports too.
fn start(nodes: u32, cores: u16) -> (Cluster, Vec<u16>) {
    let (mut cluster, ports) = prepare(&Options { nodes, cores, ..Options::default() });
    cluster.nodes.iter_mut().for_each(Node::start);
    wait_until_healthy(&ports);
    cluster.settle();
    (cluster, ports)
}

fn snapshot_of(node: &Node) -> PathBuf {
    node.data_dir.with_extension("snapshot")
}

/// Copies the directories at one instant.
fn snapshot(nodes: &[Node]) {
    nodes.iter().for_each(Node::pause);
    nodes.iter().for_each(|node| copy(&node.data_dir, &snapshot_of(node)));
    nodes.iter().for_each(Node::resume);
}

/// Ends a node, and exchanges its directory and its snapshot.
fn swap(node: &mut Node) {
    node.kill();
    let (own, other, aside) =
        (&node.data_dir, snapshot_of(node), node.data_dir.with_extension("aside"));
    for (from, to) in [(own, &aside), (&other, own), (&aside, &other)] {
        fs::rename(from, to).expect("rename");
    }
}

fn put(node: &Node, prefix: &str) {
    write(&mut node.client(), &Cluster::keys(prefix, 40), 1, 20);
}

fn expect(node: &Node, prefix: &str) {
    check(node, &Cluster::keys(prefix, 40), 1, 20);
}

/// Returns the disk that the advice names.
fn expect_refusal(node: &mut Node) -> String {
    assert_eq!(node.wait_for_exit().code(), Some(5), "{}", node.log());
    let log = node.log();
    let error = log.rsplit("\nerror: ").next().expect("one part");
    assert!(error.contains("disk is an old copy") && error.contains("--from-data"), "{log}");
    error.split_once("--replaces-disk ").expect("advice").1[..16].to_owned()
}

fn restart(node: &mut Node) {
    assert!(node.terminate().success());
    node.start();
}

/// Node 3 gets a snapshot that lacks the keys `earlier`, of which node 2 knows nothing. Both
/// are down.
fn roll_back_during_maintenance(cluster: &mut Cluster, restarts: bool) {
    assert!(cluster.nodes[1].terminate().success());
    cluster.wait_until_ready();
    snapshot(&cluster.nodes[2..]);
    if restarts {
        restart(&mut cluster.nodes[2]);
        cluster.wait_until_ready();
    }
    put(&cluster.nodes[0], "earlier");
    swap(&mut cluster.nodes[2]);
}

#[test]
fn one_node_that_knows_is_enough_and_the_own_disk_returns() {
    let (mut cluster, ports) = start(3, 2);
    roll_back_during_maintenance(&mut cluster, false);
    restart(&mut cluster.nodes[0]);
    cluster.nodes[1].start();
    cluster.wait_until_ready();
    cluster.nodes[2].start();
    expect_refusal(&mut cluster.nodes[2]);

    cluster.nodes[0].kill();
    cluster.nodes[2].start();
    expect_refusal(&mut cluster.nodes[2]);

    swap(&mut cluster.nodes[2]);
    cluster.nodes[2].start();
    wait_until_healthy(&ports[1..]);
    expect(&cluster.nodes[1], "earlier");
}

#[test]
fn a_copy_that_has_run_alone_is_refused_and_rebuilt() {
    let (mut cluster, ports) = start(5, 2);
    snapshot(&cluster.nodes[..1]);
    put(&cluster.nodes[0], "key");
    swap(&mut cluster.nodes[0]);
    cluster.nodes[1..].iter().for_each(Node::pause);
    for _ in 0..2 {
        let node = &mut cluster.nodes[0];
        node.kill();
        node.start();
        wait_until("it answers", || {
            Client::connect(node.ports.plain).and_then(|mut it| it.call(&["PING"])).is_ok()
        });
    }
    cluster.nodes[1..].iter().for_each(Node::resume);
    let node = &mut cluster.nodes[0];
    let disk = expect_refusal(node);
    fs::remove_dir_all(&node.data_dir).expect("remove");
    node.set("--replaces-disk", &disk);
    node.start();
    wait_until_healthy(&ports);
    expect(node, "key");
}

#[test]
fn a_copy_from_before_a_restart_waits_while_a_minority_knows() {
    let (mut cluster, ports) = start(3, 1);
    roll_back_during_maintenance(&mut cluster, true);
    cluster.nodes[1..].iter_mut().for_each(Node::start);
    cluster.nodes[2].log_with("node 1 would not admit this node: node 3's disk is an old copy");
    wait_until("it says so", || health(ports[2]) == "old_copy");
    assert!(cluster.nodes[2].client().call(&["PING"]).is_err());
    wait_until_healthy(&ports[..2]);
    expect(&cluster.nodes[1], "earlier");
    swap(&mut cluster.nodes[2]);
    cluster.nodes[2].start();
    wait_until_healthy(&ports);
}

#[test]
fn snapshots_of_one_instant_start() {
    let (mut cluster, ports) = start(3, 2);
    put(&cluster.nodes[0], "key");
    snapshot(&cluster.nodes);
    cluster.wait_until_ready();
    put(&cluster.nodes[0], "later");
    cluster.nodes.iter_mut().for_each(swap);
    cluster.nodes.iter_mut().for_each(Node::start);
    wait_until_healthy(&ports);
    expect(&cluster.nodes[2], "key");
}

#[test]
fn snapshots_of_different_moments_are_refused_and_make_a_whole_backup() {
    let (mut cluster, _) = start(3, 1);
    let count = &AtomicUsize::new(0);
    std::thread::scope(|scope| {
        let client = cluster.nodes[2].client();
        scope.spawn(move || transfer(client, 0, count));
        for node in cluster.nodes.chunks(1) {
            let goal = count.load(Ordering::Relaxed) + 100;
            wait_until("transfers are made", || count.load(Ordering::Relaxed) >= goal);
            // Reads make each node catch up, and writes make it store what it has heard.
            put(&cluster.nodes[0], "key");
            cluster.nodes.iter().for_each(|node| expect(node, "key"));
            snapshot(node);
        }
        cluster.nodes.iter_mut().for_each(swap);
    });
    cluster.nodes.iter_mut().for_each(Node::start);
    for node in &mut cluster.nodes[..2] {
        expect_refusal(node);
    }
    cluster.nodes[2].kill();
    let (desk, new) = (Desk::new(&cluster), Cluster::start(&Options::single()));
    let report = desk.follow_page(PAGE, "All nodes", Some(&new));
    assert!(report.contains("uncertain") && !report.contains("complete"), "{report}");
    let strings = desk.strings("rescued");
    assert!(strings.len() >= 600, "{}", strings.len());
    assert!(audit(&strings) == (0, vec![]) || report.contains("MAY BE TORN"), "{report}");
    expect(&new.nodes[0], "key");
}

#[test]
fn a_rehearsal_leaves_the_live_cluster_alone() {
    let (mut cluster, ports) = start(3, 1);
    put(&cluster.nodes[0], "key");
    snapshot(&cluster.nodes);
    cluster.wait_until_ready();
    put(&cluster.nodes[0], "later");
    let (desk, new) =
        (Desk::of(cluster.nodes.iter().map(snapshot_of)), Cluster::start(&Options::single()));
    desk.follow_page(PAGE, "A rehearsal", Some(&new));
    expect(&new.nodes[0], "key");
    assert_eq!(new.nodes[0].client().run("FLUSHALL"), Reply::OK);

    // Against the advice, a copy starts at another address while its node is down.
    let (before, elsewhere) = (cluster.configuration(), cluster.free_ports().of(3));
    let own: Vec<_> = cluster.nodes.iter().map(|node| node.ports.of(node.id)).collect();
    let node = &mut cluster.nodes[2];
    swap(node);
    node.set_node_addresses(&[own[0].clone(), own[1].clone(), elsewhere]);
    node.start();
    expect_refusal(node);
    swap(node);
    node.set_node_addresses(&own);
    node.start();
    wait_until_healthy(&ports);
    expect(node, "later");
    assert_eq!(cluster.configuration(), before);
}

/// Nodes 2 and 3 have the keys `later` in place of `earlier`, while `leave` keeps node 1 away.
pub(crate) fn forked(restarts: bool, leave: fn(&mut Node)) -> (Cluster, Vec<u16>) {
    let (mut cluster, ports) = start(3, 1);
    roll_back_during_maintenance(&mut cluster, restarts);
    leave(&mut cluster.nodes[0]);
    cluster.nodes[1..].iter_mut().for_each(Node::start);
    wait_until_healthy(&ports[1..]);
    put(&cluster.nodes[1], "later");
    (cluster, ports)
}

fn wait_until_forked(ports: &[u16]) {
    wait_until("they say so", || ports.iter().all(|&port| health(port) == "forked"));
}

fn expect_both_sides(cluster: &mut Cluster) {
    for at in cluster.running() {
        assert!(cluster.nodes[at].terminate().success());
    }
    let desk = Desk::new(cluster);
    desk.follow_page(PAGE, "A fork", None);
    for side in ["earlier", "later"] {
        let keys = desk.strings(side);
        assert!(keys.len() == 40 && keys.keys().all(|key| key.starts_with(side)), "{keys:?}");
    }
    let (status, _, error) = desk.run("backup create both --from-data node-1 node-2", None);
    assert!(status == 5 && error.contains("different sides of a fork"), "{error}");
}

#[test]
fn a_fork_is_loud_and_both_sides_keep_their_data() {
    let (mut cluster, ports) = forked(false, Node::kill);
    cluster.nodes[0].start();
    expect_refusal(&mut cluster.nodes[2]);
    wait_until_forked(&ports[..2]);
    cluster.nodes[0].log_with("conflict with node 2");
    cluster.nodes[1].log_with("node 1 have worked with different copies of node 3's disk");
    let status = Desk::new(&cluster).run("ctl status", Some(&cluster)).1;
    assert!(
        status.contains("node 1 is on one side of a fork") && status.contains(" 4 unhealthy"),
        "{status}"
    );
    expect_both_sides(&mut cluster);

    fs::remove_file(cluster.nodes[2].data_dir.join("old-copy.json")).expect("remove");
    cluster.nodes[1..].iter_mut().for_each(Node::start);
    wait_until_forked(&ports[1..2]);
    let node = &mut cluster.nodes[0];
    let disk = lose_disk(node);
    node.set("--replaces-disk", &disk);
    node.start();
    wait_until_healthy(&ports);
    expect(node, "later");
}

#[test]
fn a_fork_is_found_without_the_copy() {
    let (mut cluster, ports) = forked(true, |node| node.pause());
    cluster.nodes[2].kill();
    cluster.nodes[0].resume();
    wait_until_forked(&ports[..2]);
    expect_both_sides(&mut cluster);
}

#[test]
fn a_majority_of_copies_ends_when_the_third_node_returns() {
    let (mut cluster, ports) = start(3, 1);
    snapshot(&cluster.nodes);
    cluster.wait_until_ready();
    put(&cluster.nodes[0], "earlier");
    expect(&cluster.nodes[0], "earlier");
    assert!(cluster.nodes[0].terminate().success());
    cluster.nodes[1..].iter_mut().for_each(swap);
    cluster.nodes[1..].iter_mut().for_each(Node::start);
    wait_until_healthy(&ports[1..]);
    put(&cluster.nodes[1], "later");
    cluster.nodes[0].start();
    for node in &mut cluster.nodes[1..] {
        expect_refusal(node);
        node.log_with("the cluster may have forked");
    }
    expect_both_sides(&mut cluster);
}

/// As with peers of an older version, which record no timelines.
#[test]
fn replicas_find_a_fork_by_their_entries() {
    let (mut cluster, ports) = forked(false, |node| node.pause());
    // Node 2 is to win the elections, by its higher terms.
    for _ in 0..3 {
        cluster.nodes[1..].iter_mut().for_each(Node::kill);
        cluster.nodes[1..].iter_mut().for_each(Node::start);
        wait_until_healthy(&ports[1..]);
    }
    cluster.nodes[1..].iter_mut().for_each(Node::kill);
    fs::remove_file(cluster.nodes[1].data_dir.join("timelines-0.json")).expect("remove");
    cluster.nodes[1].start();
    cluster.nodes[0].resume();
    cluster.nodes[0].log_with("node 2 leads without entries that are committed here");
    wait_until_forked(&ports[..2]);
    restart(&mut cluster.nodes[0]);
    wait_until_forked(&ports[..1]);
}

#[test]
fn a_node_with_a_repaired_end_of_its_log_is_admitted() {
    let (mut cluster, ports) = start(3, 1);
    for offset in [8, 70, 130] {
        put(&cluster.nodes[2], "key");
        let node = &mut cluster.nodes[2];
        node.kill();
        let last_batch = |path: PathBuf| {
            let block =
                fs::read(&path).ok()?.chunks(4096).rposition(|it| it.starts_with(b"CWB1"))?;
            Some((path, 4096 * block as u64))
        };
        let (path, at) = files(node, ".seg").into_iter().rev().find_map(last_batch).expect("a log");
        flip(&path, at + offset);
        node.start();
        wait_until_healthy(&ports);
        put(node, "more");
    }
    cluster.nodes[2].log_with("unfinished write");
}
