//! Snapshots on their way to other members, and when they fail.

use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Arc, mpsc};

use coracle_raft::{Body, Payload};
use coracle_replica::{Error, Failure, Replica, Status};
use futures_lite::future::block_on;

use crate::common::{Cluster, Journal, PATIENCE, until};

/// Member 1 has a snapshot of several pieces, and member 3 is down and has nothing.
fn with_a_wiped_member() -> Cluster {
    let mut cluster = Cluster::new(3, |options| options.snapshot_log_bytes_min = 1_500_000);
    cluster.wipe(3);
    cluster.fill(1, 20, 100_000);
    until("there are snapshots", || (1..=2).all(|id| cluster.status(id).snapshot_index > 0));
    // After a restart, the log begins at the snapshot.
    cluster.restart_all();
    cluster.lead(1);
    cluster
}

#[test]
fn a_transfer_survives_lost_and_wrong_pieces_and_a_damaged_source() {
    let mut cluster = with_a_wiped_member();
    std::fs::write(cluster.options[&1].dir.join("snapshot"), "damaged").unwrap();
    let mut count = 0;
    cluster.relay.pass(move |message| {
        let Body::Snapshot { payload, .. } = &mut message.body else { return true };
        count += 1;
        if count == 3 {
            *payload = Payload::empty();
        }
        count != 2
    });
    cluster.start(3);
    assert_eq!(cluster.at(3).replicate("waits for the snapshot"), Ok(21));
    assert_eq!(cluster.at(3).read(|journal| journal.snapshots_read), Ok(1));
    cluster.restart_all();
    assert!(cluster.lines(3) == cluster.lines(1));
}

#[test]
fn a_slow_receiver_needs_one_snapshot_although_the_leader_takes_more() {
    let mut cluster = with_a_wiped_member();
    let (seen, held) = mpsc::channel();
    cluster.relay.pass(move |it| {
        !matches!(it.body, Body::Snapshot { piece: 1, .. }) || seen.send(()).is_err()
    });
    cluster.start(3);
    held.recv_timeout(PATIENCE).unwrap();
    let Status { snapshot_index: old, term, .. } = cluster.status(1);
    cluster.fill(1, 30, 100_000);
    until("there is a newer one", || cluster.status(1).snapshot_index > old);
    // Only another leader may begin again.
    cluster.relay.pass(move |it| match it.body {
        Body::Snapshot { base, .. } => base.index.get() <= old || it.term.get() > term,
        _ => true,
    });
    assert_eq!(cluster.at(3).read(|it| (it.lines.len(), it.snapshots_read)), Ok((50, 1)));
}

#[test]
fn a_snapshot_replaces_a_longer_log_that_disagrees_with_it() {
    let mut cluster = Cluster::new(3, |options| options.snapshot_log_bytes_min = 1);
    cluster.lead(1);
    cluster.relay.isolate(1);
    let lost: Vec<_> = (0..50).map(|_| cluster.at(1).replicate_async("lost")).collect();
    cluster.fill(2, 1, 1000);
    let index = cluster.status(2).applied_index;
    until("it is saved", || (2..=3).all(|id| cluster.status(id).snapshot_index >= index));
    cluster.lines(3);
    cluster.relay.heal();
    // The snapshot might have included them, so not even a new term may repeat them.
    cluster.lead(1);
    assert!(lost.into_iter().all(|call| block_on(call) == Err(Error::Unknown)));
    assert_eq!(cluster.at(1).replicate("next"), Ok(2));
    cluster.restart_all();
    assert_eq!(cluster.lines(1)[1..], ["next"]);
}

#[test]
fn a_member_that_is_sent_another_version_stops_and_keeps_nothing_of_it() {
    let mut cluster = with_a_wiped_member();
    let options = cluster.options[&3].clone();
    let newer = Replica::start(options.clone(), Journal::<7>::default()).unwrap();
    assert_eq!(newer.wait(), Err(Failure::SnapshotVersion { found: 1, known: 7 }));
    assert_eq!(std::fs::read_dir(options.dir).unwrap().count(), 2, "the log and the member file");
    cluster.start(3);
    assert_eq!(cluster.lines(3).len(), 20);
}

#[test]
fn a_failed_snapshot_is_taken_again() {
    let mut cluster = Cluster::new(1, |options| options.snapshot_log_bytes_min = 100_000);
    let controls = cluster.at(1).read(|journal| Arc::clone(&journal.controls)).unwrap();
    controls.fails_once.store(true, SeqCst);
    cluster.fill(1, 1, 100_000);
    until("there is one", || cluster.status(1).snapshot_index > 0);
    assert!(!controls.fails_once.load(SeqCst));
    cluster.restart_all();
    assert_eq!(cluster.lines(1).len(), 1);
}
