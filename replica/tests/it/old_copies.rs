//! Members that start on an old copy of their directory.

use std::fs;
use std::process::Command;

use coracle_replica::{Failure, Replica};

use crate::common::{Cluster, Journal, until};

/// Member 1 leads, and member 3 has a copy from before any command.
fn with_copy() -> Cluster {
    let mut cluster = Cluster::new(3, |options| options.snapshot_log_bytes_min = 500_000);
    cluster.stop(3);
    let dir = &cluster.options[&3].dir;
    let copied = Command::new("cp").arg("-r").args([dir, &dir.with_extension("old")]).status();
    assert!(copied.unwrap().success());
    cluster.start(3);
    cluster.lead(1);
    cluster
}

fn roll_back(cluster: &mut Cluster) {
    cluster.wipe(3);
    let dir = &cluster.options[&3].dir;
    fs::rename(dir.with_extension("old"), dir).unwrap();
}

#[test]
fn a_copy_beside_a_leader_gets_its_commands_again() {
    let mut cluster = with_copy();
    cluster.fill(1, 20, 10);
    assert_eq!(cluster.lines(3).len(), 20);
    roll_back(&mut cluster);
    cluster.start(3);
    assert_eq!(cluster.lines(3).len(), 20);
}

#[test]
fn a_member_keeps_the_commands_that_the_others_have_lost() {
    check_fork(|_| {});
}

#[test]
fn no_snapshot_replaces_them() {
    check_fork(|cluster| {
        until("both have snapshots", || {
            cluster.fill(2, 50, 4000);
            [2, 3].into_iter().all(|id| cluster.status(id).snapshot_index > 100)
        });
        // Their logs then begin at the snapshots.
        cluster.restart_all();
        cluster.lead(2);
    });
}

fn check_fork(meanwhile: fn(&mut Cluster)) {
    let mut cluster = with_copy();
    cluster.stop(2);
    cluster.fill(1, 20, 10);
    roll_back(&mut cluster);
    cluster.stop(1);
    [2, 3].into_iter().for_each(|id| cluster.start(id));
    [2, 3, 2, 3].into_iter().for_each(|id| cluster.lead(id));
    assert_eq!(cluster.lines(2).len(), 0);
    meanwhile(&mut cluster);

    cluster.start(1);
    let options = cluster.options[&1].clone();
    let forked = Failure::Forked(options.dir.clone());
    until("it stops", || options.dir.join("forked").exists());
    assert_eq!(cluster.running.remove(&1).unwrap().shutdown(), Err(forked.clone()));
    assert_eq!(Replica::start(options.clone(), <Journal>::default()).err(), Some(forked));

    [2, 3].into_iter().for_each(|id| cluster.stop(id));
    fs::remove_file(options.dir.join("forked")).unwrap();
    cluster.start(1);
    until("it applies them alone", || cluster.status(1).applied_index > 20);
}
