//! Concurrent clients during restarts, partitions, lost disks, snapshots and changes of members.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, Mutex, Weak};
use std::thread;
use std::time::Duration;

use coracle_replica::{Error, Failure, Replica};

use crate::common::{Cluster, Journal, pause, until};

#[derive(Default)]
struct Shared {
    replicas: Mutex<Vec<Replica<Journal>>>,
    /// The longest journal that any completed call has seen: later calls must not see less.
    seen: AtomicUsize,
}

/// Returns lines with what was learnt of them, when no replica is left.
fn client(id: usize, shared: &Weak<Shared>) -> Vec<(String, Result<usize, Error>)> {
    let mut results = Vec::new();
    for turn in id.. {
        let Some(shared) = shared.upgrade() else { break };
        let replicas = shared.replicas.lock().unwrap().clone();
        if replicas.is_empty() {
            break;
        }
        // Even clients stay with one member, so that a partition does not hold up all of them.
        let replica = &replicas[if id.is_multiple_of(2) { id / 2 } else { turn } % replicas.len()];
        let (line, before) = (format!("{id}-{turn}"), shared.seen.load(SeqCst));
        let result = replica.replicate(&line);
        match result {
            Ok(number) => {
                assert!(number > before, "{line} is line {number}, but began after {before}");
                shared.seen.fetch_max(number, SeqCst);
            }
            Err(_) => pause(),
        }
        results.push((line, result));
        let before = shared.seen.load(SeqCst);
        if let Ok((count, last)) = replica.read(|it| (it.lines.len(), it.lines.last().cloned())) {
            assert!(count >= before, "a read saw {count} lines, but began after {before}");
            shared.seen.fetch_max(count, SeqCst);
            results.extend(last.map(|line| (line, Ok(count))));
        }
    }
    results
}

#[test]
fn results_are_linearizable_and_no_command_is_lost_or_repeated() {
    let mut cluster = Cluster::new(3, |options| {
        (options.snapshot_log_bytes_min, options.segment_bytes) = (2000, 64 << 10);
        options.call_timeout = Duration::from_secs(3);
    });
    let shared = Arc::new(Shared::default());
    let publish = |cluster: &Cluster| {
        *shared.replicas.lock().unwrap() = cluster.running.values().cloned().collect();
    };
    let work = |cluster: &Cluster| {
        publish(cluster);
        let goal = shared.seen.load(SeqCst) + 100;
        until("the clients make progress", || shared.seen.load(SeqCst) >= goal);
    };
    publish(&cluster);
    let spawn = |id| {
        let shared = Arc::downgrade(&shared);
        thread::spawn(move || client(id, &shared))
    };
    let clients: Vec<_> = (0..8).map(spawn).collect();
    for oldest in 1..=3 {
        cluster.lead(oldest);
        cluster.relay.isolate(oldest);
        work(&cluster);
        cluster.relay.heal();
        cluster.stop(oldest + 1);
        work(&cluster);
        cluster.start(oldest + 1);
        cluster.wipe(oldest + 2);
        cluster.start(oldest + 2);
        work(&cluster);
        cluster.await_vote(oldest + 2);
        assert!(cluster.status(oldest + 2).snapshot_index > 0);
        cluster.add(oldest + 3, oldest + 1);
        work(&cluster);
        cluster.at(oldest + 3).remove_member(oldest).unwrap();
        assert_eq!(cluster.running.remove(&oldest).unwrap().wait(), Err(Failure::Removed));
        cluster.restart_all();
        work(&cluster);
    }
    shared.replicas.lock().unwrap().clear();
    let results: Vec<_> = clients.into_iter().flat_map(|it| it.join().unwrap()).collect();
    cluster.restart_all();
    assert_eq!(cluster.ids(4), [4, 5, 6]);
    let lines = cluster.lines(4);
    assert!(lines == cluster.lines(5) && lines == cluster.lines(6));
    let distinct: BTreeSet<_> = lines.iter().collect();
    assert_eq!(distinct.len(), lines.len(), "a command was applied twice");
    for (line, result) in results {
        match result {
            Ok(number) => assert_eq!(lines[number - 1], line),
            Err(Error::Unknown) => {}
            Err(error) => assert!(!distinct.contains(&line), "{line} was applied after: {error}"),
        }
    }
}
