//! S3 as providers have it, and writers that lose their lock or are stopped.

use std::io::{BufRead as _, BufReader};
use std::os::unix::process::ExitStatusExt as _;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, mpsc};

use rustix::process::{Pid, Signal, kill_process};

use super::{assert_fails, contents, endpoints, single, stderr, write_values};
use crate::common::store::{ADDRESS, Provider, Store};
use crate::common::{Cluster, PATIENCE, wait_until};

const CREATE: &str = "backup create TARGET --keep 2";

pub(super) fn command(endpoints: &str, store: &Store, line: &str) -> Command {
    let mut command = super::command(endpoints, Path::new(ADDRESS), line);
    command.envs(store.variables()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

#[track_caller]
pub(super) fn succeeds(cluster: &Cluster, store: &Store, line: &str) {
    let output = command(&endpoints(cluster), store, line).output().expect("start coracle");
    assert!(output.status.success(), "{line}: {}", stderr(&output));
}

pub(super) fn signal(child: &Child, signal: Signal) {
    kill_process(Pid::from_child(child), signal).expect("it was not waited for");
}

/// Starts a writer, and holds its first request of this kind until the sender is dropped.
fn held_at(
    (cluster, store): (&Cluster, &Store),
    line: &str,
    (method, part): (&'static str, &'static str),
) -> (Child, mpsc::Sender<()>) {
    let ((arrived, has_arrived), (release, released)) = (mpsc::channel(), mpsc::channel::<()>());
    let (is_taken, released) = (AtomicBool::new(false), Mutex::new(released));
    store.on_request(move |found, name| {
        if found == method && name.contains(part) && !is_taken.swap(true, Ordering::SeqCst) {
            arrived.send(()).expect("the test waits");
            let _ = released.lock().expect("no panic").recv();
        }
        None
    });
    let writer = command(&endpoints(cluster), store, line).spawn().expect("start coracle");
    has_arrived.recv_timeout(PATIENCE).expect("the request arrives");
    (writer, release)
}

/// Three requests in 17 get 429 or 503, which meets every kind sooner or later.
#[test]
fn each_provider_takes_backups_and_gives_them_back() {
    std::thread::scope(|scope| {
        use Provider::{Alibaba, Amazon, Cloudflare, Google};
        for provider in [Amazon, Google, Cloudflare, Alibaba] {
            scope.spawn(move || {
                let (cluster, store, count) = (single(1), Store::start(provider), Mutex::new(0));
                store.on_request(move |_, _| {
                    let mut count = count.lock().expect("no panic");
                    *count += 1;
                    [(3, 429), (8, 503), (13, 503)]
                        .iter()
                        .find(|it| it.0 == *count % 17)
                        .map(|it| it.1)
                });
                for round in 0..3 {
                    write_values(&cluster, 70 * round..100 + 70 * round);
                    succeeds(&cluster, &store, CREATE);
                    assert_eq!(store.names("lock"), [""; 0], "{provider:?}");
                }
                assert_eq!(store.names("backups/").len(), 2, "{provider:?}");
                let before = contents(&cluster);
                cluster.nodes[0].client().run("FLUSHALL");
                succeeds(&cluster, &store, "restore TARGET");
                assert!(contents(&cluster) == before, "{provider:?}: the contents differ");
            });
        }
    });
}

#[test]
fn a_bucket_keeps_a_held_backup_until_it_is_released() {
    let (cluster, store) = (single(1), Store::start(Provider::Amazon));
    write_values(&cluster, 0..20);
    succeeds(&cluster, &store, CREATE);
    cluster.nodes[0].client().run("FLUSHALL");
    (0..3).for_each(|_| succeeds(&cluster, &store, CREATE));
    assert_eq!(store.names("backups/").len(), 3);
    for line in ["backup verify TARGET --all", "backup release TARGET 1", CREATE] {
        succeeds(&cluster, &store, line);
    }
    assert_eq!([store.names("backups/").len(), store.names("released/").len()], [2, 0]);
}

#[test]
fn a_late_manifest_is_no_backup_and_harms_none() {
    let cluster = single(1);
    write_values(&cluster, 0..50);
    for (provider, is_killed) in [(Provider::Amazon, true), (Provider::Alibaba, false)] {
        let store = Store::start(provider);
        let (mut first, release) = held_at((&cluster, &store), CREATE, ("PUT", "/backups/"));
        store.let_locks_lapse();
        succeeds(&cluster, &store, CREATE);
        if is_killed {
            first.kill().expect("it runs");
        }
        drop(release);
        let output = first.wait_with_output().expect("it ends");
        if is_killed {
            wait_until("its manifest arrives", || store.names("backups/").len() == 2);
        } else {
            assert_fails(&output, 1, "was lost");
            assert_eq!(store.names("backups/").len(), 1);
        }
        for round in 0..2 {
            succeeds(&cluster, &store, "backup verify TARGET --all");
            write_values(&cluster, round..=round);
            succeeds(&cluster, &store, CREATE);
        }
        succeeds(&cluster, &store, "backup verify TARGET --all");
        assert_eq!(store.names("backups/").len(), 2);
    }
}

/// The first writer is held at each kind of step by which it removes something.
#[test]
fn a_writer_without_the_lock_removes_nothing_that_is_needed() {
    let cluster = single(1);
    write_values(&cluster, 0..50);
    let steps = [("GET", ""), ("PUT", "/revoked/"), ("DELETE", "/backups/"), ("DELETE", "/data/")];
    for step in steps {
        let store = Store::start(Provider::Amazon);
        (0..2).for_each(|_| succeeds(&cluster, &store, CREATE));
        let (mut killed, release) =
            held_at((&cluster, &store), "backup create TARGET", ("PUT", "-l0"));
        killed.kill().and_then(|()| killed.wait()).expect("it runs");
        drop(release);
        store.let_locks_lapse();
        let (stale, release) = held_at((&cluster, &store), "backup create TARGET --keep 1", step);
        store.let_locks_lapse();
        for round in 0..2 {
            write_values(&cluster, round..=round);
            succeeds(&cluster, &store, CREATE);
        }
        drop(release);
        stale.wait_with_output().expect("it ends");
        succeeds(&cluster, &store, "backup verify TARGET --all");
    }
}

#[test]
fn a_service_waits_for_the_lock_and_releases_it_on_sigterm() {
    let (cluster, store) = (single(1), Store::start(Provider::Amazon));
    let line = "backup create TARGET --every 1h";
    let (mut old, _release) = held_at((&cluster, &store), line, ("PUT", "/data/"));
    let mut new = command(&endpoints(&cluster), &store, line).spawn().expect("start coracle");
    let mut said = BufReader::new(new.stderr.take().expect("piped")).lines();
    let first = said.next().expect("a line").expect("text");
    assert!(first.starts_with("waiting: another backup is being written"), "{first}");
    signal(&old, Signal::TERM);
    assert_eq!(old.wait().expect("it ends").signal(), Some(Signal::TERM.as_raw()));
    wait_until("the new one has made a backup", || store.names("backups/").len() == 1);
    signal(&new, Signal::TERM);
    new.wait().expect("it ends");
    assert_eq!(store.names("lock"), [""; 0]);
}
