//! The effect of each option.

use std::sync::mpsc;
use std::time::{Duration, Instant};

use coracle_raft::Body;
use coracle_replica::{Options, Role, Secret};

use crate::common::{Cluster, PATIENCE, until};

#[test]
fn snapshot_log_bytes_min_starts_a_snapshot_which_frees_segments_of_segment_bytes() {
    let cluster = Cluster::new(1, |options| {
        (options.snapshot_log_bytes_min, options.segment_bytes) = (1_000_000, 64 << 10);
    });
    cluster.fill(1, 70, 10_000);
    let status = cluster.status(1);
    assert!(status.snapshot_index == 0 && status.log_bytes > 700_000, "{status:?}");
    let sizes = || {
        let files = std::fs::read_dir(cluster.options[&1].dir.join("log")).unwrap();
        files.filter_map(|file| Some(file.ok()?.metadata().ok()?.len()))
    };
    assert_eq!(sizes().max(), Some(64 << 10));
    // Each of these takes a block of the log, however small it is.
    (0..80)
        .take_while(|_| cluster.status(1).snapshot_index == 0)
        .for_each(|_| cluster.fill(1, 1, 4));
    until("the log has shrunk", || sizes().count() <= 8);
    assert!(cluster.status(1).snapshot_index > 70);
}

#[test]
fn snapshot_period_starts_a_snapshot_of_a_short_log() {
    let began = Instant::now();
    let cluster = Cluster::new(1, |options| options.snapshot_period = Duration::from_secs(2));
    cluster.at(1).replicate("x").unwrap();
    until("there is a snapshot", || cluster.status(1).snapshot_index > 0);
    assert!(began.elapsed() >= Duration::from_secs(2));
}

#[test]
fn request_entries_max_splits_what_a_follower_lacks() {
    let mut cluster = Cluster::new(3, |options| options.request_entries_max = 7);
    let (seen, counts) = mpsc::channel();
    cluster.relay.pass(move |message| match &message.body {
        Body::Append { entries, .. } => seen.send(entries.len()).is_ok(),
        _ => true,
    });
    cluster.stop(3);
    cluster.fill(1, 100, 10);
    cluster.start(3);
    assert_eq!(cluster.lines(3).len(), 100);
    assert_eq!(counts.try_iter().max(), Some(7));
}

#[test]
fn heartbeat_period_and_election_timeout_set_the_timers() {
    const PERIOD: Duration = Duration::from_millis(300);
    let cluster = Cluster::new(2, |options| {
        options.heartbeat_period = PERIOD;
        options.election_timeout = if options.id == 1 { 3 * PERIOD } else { 9 * PERIOD };
    });
    cluster.lead(1);
    let (seen, beats) = mpsc::channel();
    let began = Instant::now();
    cluster
        .relay
        .pass(move |it| !matches!(it.body, Body::Heartbeat { .. }) || seen.send(()).is_ok());
    (0..5).for_each(|_| beats.recv_timeout(PATIENCE).unwrap());
    assert!(began.elapsed() >= 3 * PERIOD, "the default would take a third");

    let timed = |_| {
        let began = Instant::now();
        cluster.at(2).replicate("x").unwrap();
        began.elapsed()
    };
    assert!((0..9).map(timed).skip(1).min().unwrap() < PERIOD / 2, "no call waits for a heartbeat");

    let began = Instant::now();
    cluster.at(2).replicate("x").unwrap();
    cluster.relay.isolate(1);
    until("it campaigns", || cluster.status(2).role == Role::Candidate);
    assert!(began.elapsed() >= 8 * PERIOD, "the default would take at most 2 s");
}

#[test]
fn founders_must_agree_on_the_secret_the_name_and_the_list() {
    type Case = (&'static str, fn(&mut Options));
    let cases: [Case; 4] = [
        ("the secrets differ", |options| options.secret = None),
        ("the clusters differ", |options| options.cluster = "other".to_owned()),
        ("the secrets differ", |options| options.secret = Some(Secret::new("wrong"))),
        ("the lists of members differ", |options| {
            options.members.insert(3, crate::common::free_address().to_string());
        }),
    ];
    let mut cluster = Cluster::plan(2, |options| options.secret = Some(Secret::new("sesame")));
    let right = cluster.options[&2].clone();
    assert!(format!("{right:?}").contains("Secret(..)"));
    cluster.start(1);
    for (problem, change) in cases {
        change(cluster.options.get_mut(&2).unwrap());
        cluster.start(2);
        let found = || cluster.status(1).members.remove(1).problem.unwrap_or_default();
        until(problem, || found().starts_with(problem));
        assert_eq!(cluster.status(1).role, Role::Joining);
        cluster.wipe(2);
        cluster.options.insert(2, right.clone());
    }
    cluster.start(2);
    assert_eq!(cluster.at(2).replicate("x"), Ok(1));
}

#[test]
fn members_that_do_not_try_io_uring_replicate_and_restart() {
    let mut cluster = Cluster::new(3, |options| options.tries_io_uring = false);
    assert_eq!(cluster.at(1).replicate("x"), Ok(1));
    cluster.restart_all();
    assert_eq!(cluster.at(2).replicate("y"), Ok(2));
}

/// Runs other tests again, under a filter that refuses io_uring, or kills the process for it.
#[test]
fn members_work_without_io_uring() {
    let usual = ["every_member_serves", "members_and_addresses_survive", "a_transfer_survives"];
    for (action, tests) in
        [(crate::confine::REFUSE, &usual[..]), ("KILL", &["do_not_try_io_uring"])]
    {
        let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
        let launcher = crate::confine::without_io_uring(action, dir.path());
        let mut again = std::process::Command::new(launcher);
        let output = again.arg(std::env::current_exe().unwrap()).args(tests).output().unwrap();
        let said = String::from_utf8_lossy(&output.stdout);
        assert!(said.contains(&format!("ok. {} passed", tests.len())), "{action}: {said}");
    }
}
