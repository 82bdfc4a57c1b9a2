//! What `replicate`, `read` and `shutdown` promise.

use std::sync::Arc;
use std::time::{Duration, Instant};

use coracle_raft::Body;
use coracle_replica::{Error, Failure, Role};
use futures_lite::future::block_on;

use crate::common::{Cluster, PATIENCE, until};

#[test]
fn every_member_serves_threads_and_futures() {
    let mut cluster = Cluster::new(3, |_| {});
    for id in 1..=3 {
        assert_eq!(cluster.at(id).replicate(""), Ok(2 * id as usize - 1));
        let (one, other) = (cluster.at(id).clone(), cluster.at(id % 3 + 1).clone());
        let task = async move {
            (one.replicate_async("x").await, other.read_async(|it| it.lines.len()).await)
        };
        let results = std::thread::spawn(|| block_on(task)).join().unwrap();
        assert_eq!(results, (Ok(2 * id as usize), Ok(2 * id as usize)));
    }
    let clone = cluster.at(1).clone();
    cluster.stop(1);
    assert_eq!(clone.replicate("x"), Err(Error::Stopped));
    assert_eq!(clone.read(|_| ()), Err(Error::Stopped));
    assert_eq!(clone.shutdown(), Ok(()));
    // Dropping the last handle frees the directory and the port too.
    cluster.running.clear();
    (1..=3).for_each(|id| cluster.start(id));
    assert_eq!(cluster.lines(1), ["", "x", "", "x", "", "x"]);
}

#[test]
fn commands_are_applied_once_whether_or_not_they_survive_their_leader() {
    let cluster = Cluster::new(3, |_| {});
    for (survives, before) in [(false, 0), (true, 2)] {
        cluster.lead(1);
        cluster.relay.pass(move |it| it.to.get() != 1 && (survives || it.from.get() != 1));
        let (own, forwarded) =
            (cluster.at(1).replicate_async("a"), cluster.at(2).replicate_async("b"));
        let forwarded = block_on(forwarded).unwrap();
        cluster.relay.heal();
        let own = block_on(own).unwrap();
        let lines = cluster.lines(3);
        assert_eq!((lines.len(), &*lines[own - 1], &*lines[forwarded - 1]), (before + 2, "a", "b"));
    }
}

#[test]
fn a_cut_off_leader_serves_nothing_and_says_what_is_certain() {
    let cluster = Cluster::new(3, |options| options.call_timeout = Duration::from_millis(500));
    cluster.lead(1);
    cluster.relay.isolate(1);
    let appended = cluster.at(1).replicate_async("perhaps");
    assert_eq!(cluster.at(1).read(|_| ()), Err(Error::Unavailable));
    assert_eq!(block_on(appended), Err(Error::Unknown));
    until("it steps down", || cluster.status(1).role != Role::Leader);
    assert_eq!(cluster.at(1).replicate("never"), Err(Error::Unavailable));
    cluster.relay.heal();
    assert!(!cluster.lines(1).contains(&"never".to_owned()));
}

#[test]
fn a_follower_that_lacks_a_command_serves_no_read() {
    let cluster = Cluster::new(3, |options| {
        if options.id == 3 {
            options.call_timeout = Duration::from_millis(500);
        }
    });
    cluster.lead(1);
    cluster.relay.pass(|it| it.to.get() != 3 || !matches!(it.body, Body::Append { .. }));
    cluster.at(1).replicate("x").unwrap();
    assert_eq!(cluster.at(3).read(|it| it.lines.len()), Err(Error::Unavailable));
    cluster.relay.heal();
    assert_eq!(cluster.lines(3), ["x"]);
}

#[test]
fn a_leader_hands_over_when_it_shuts_down() {
    let mut cluster = Cluster::new(3, |options| options.election_timeout = Duration::from_secs(1));
    cluster.lead(2);
    cluster.lead(1);
    cluster.relay.pass(|message| !matches!(message.body, Body::PreVote { .. }));
    let last = cluster.at(1).replicate_async("last");
    cluster.stop(1);
    assert_eq!((block_on(last), cluster.at(2).replicate("next")), (Ok(1), Ok(2)));
}

#[test]
fn a_panic_in_apply_stops_the_member_and_one_in_a_read_does_not() {
    let cluster = Cluster::new(1, |_| {});
    let replica = cluster.at(1).clone();
    assert!(std::thread::spawn(move || replica.read(|_| panic!("as asked"))).join().is_err());
    assert_eq!(cluster.at(1).replicate("fine"), Ok(1));
    assert_eq!(cluster.at(1).replicate("panic"), Err(Error::Unknown));
    assert_eq!(cluster.at(1).wait(), Err(Failure::Panicked("as asked".to_owned())));
    assert_eq!(cluster.at(1).read(|_| ()), Err(Error::Stopped));
}

#[test]
fn a_slow_state_machine_takes_bounded_memory_and_catches_up() {
    let cluster = Cluster::new(3, |options| options.pending_bytes_max = 50_000);
    cluster.lead(1);
    let controls = cluster.at(3).read(|journal| Arc::clone(&journal.controls)).unwrap();
    let brake = controls.brake.lock().unwrap();
    let call = cluster.at(3).replicate_async("x".repeat(30_000));
    assert_eq!(cluster.at(3).replicate("x".repeat(30_000)), Err(Error::Busy));
    (0..100).for_each(|_| cluster.fill(1, 1, 10_000));
    assert!(cluster.status(3).commit_index < 50, "it has stopped taking entries");
    drop(brake);
    assert!(block_on(call).is_ok());
    assert_eq!(cluster.lines(3).len(), 101);
}

/// The transfer began again as soon as it had timed out, and refused commands all the time.
#[test]
fn a_transfer_to_a_stalled_member_ends_and_lets_commands_pass() {
    let cluster = Cluster::new(3, |options| {
        (options.pending_bytes_max, options.change_timeout) = (50_000, 10 * PATIENCE);
    });
    cluster.lead(1);
    let controls = cluster.at(3).read(|journal| Arc::clone(&journal.controls)).unwrap();
    let brake = controls.brake.lock().unwrap();
    (0..100).for_each(|_| cluster.fill(1, 1, 10_000));
    let start = Instant::now();
    assert!(cluster.at(1).transfer_leadership(3).is_err());
    assert!(start.elapsed() < PATIENCE, "it was tried until its time was over");
    assert_eq!(cluster.at(1).replicate("x"), Ok(101));
    drop(brake);
}
