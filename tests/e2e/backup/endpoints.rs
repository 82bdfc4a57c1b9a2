//! The way to the cluster: wrong and dead endpoints, round trips, and cuts that come too late.

use std::net::TcpListener;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use coracle_engine::Reply;

use super::{assert_fails, command, contents, json, scratch, single, stderr, write_values};
use crate::common::relay::{has_word, tap};
use crate::common::{Cluster, Options};

#[test]
fn no_tool_works_with_the_endpoints_of_two_clusters() {
    let (dir, ours, other) = (scratch(), single(1), single(1));
    let (backups, dump) = (dir.path().join("backups"), dir.path().join("dump"));
    ours.nodes[0].client().run("SET key ours");
    json(&ours, &backups, "backup create TARGET");
    json(&ours, &dump, "export TARGET");
    ours.nodes[0].client().run("FLUSHALL");
    let (new, [a, b]) = (dir.path().join("new"), [&ours, &other].map(|it| it.nodes[0].endpoint()));
    for endpoints in [format!("{a},{b}"), format!("{b},{a}"), format!("{a},{a},{a},{a},{b}")] {
        for (line, target) in [
            ("backup create TARGET", &new),
            ("export TARGET", &new),
            ("restore TARGET", &backups),
            ("import TARGET --match *", &dump),
        ] {
            let output = command(&endpoints, target, line).output().expect("start coracle");
            for part in ["nodes of two clusters answer", &a, &b] {
                assert_fails(&output, 1, part);
            }
        }
    }
    assert!(!new.exists() && contents(&ours).is_empty() && contents(&other).is_empty());
}

#[test]
fn a_dead_first_endpoint_is_tried_once() {
    let (dir, cluster) = (scratch(), single(2));
    let dead = TcpListener::bind("127.0.0.1:0").expect("bind");
    let endpoints = format!("{},{}", dead.local_addr().expect("bound"), super::endpoints(&cluster));
    let attempts = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&attempts);
    std::thread::spawn(move || {
        for _closed in dead.incoming() {
            counted.fetch_add(1, Ordering::SeqCst);
        }
    });
    write_values(&cluster, 0..1000);
    // At its end, a restore asks each endpoint how much room it has.
    for (line, want) in [("backup create TARGET", 1), ("restore TARGET", 2)] {
        let output = command(&endpoints, dir.path(), line).output().expect("start coracle");
        assert!(output.status.success(), "{line}: {}", stderr(&output));
        assert_eq!(attempts.swap(0, Ordering::SeqCst), want, "{line}");
        cluster.nodes[0].client().run("FLUSHALL");
    }
}

#[test]
fn an_almost_empty_cluster_takes_few_round_trips() {
    let (dir, cluster) = (scratch(), single(64));
    let trips = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&trips);
    let endpoint = tap(cluster.nodes[0].ports.plain, move |requests| {
        // How often a loader asks for this depends on the machine.
        counted.fetch_add(usize::from(!has_word(requests, "FOLLOWED")), Ordering::SeqCst);
        true
    });
    write_values(&cluster, 0..20);
    for line in ["backup create TARGET", "restore TARGET"] {
        let output = command(&endpoint, dir.path(), line).output().expect("start coracle");
        assert!(output.status.success(), "{line}: {}", stderr(&output));
        let trips = trips.swap(0, Ordering::SeqCst);
        assert!(trips < 100, "{line}: {trips} round trips");
        cluster.nodes[0].client().run("FLUSHALL");
    }
}

#[test]
fn one_large_collection_is_read_several_pages_at_a_time() {
    let (dir, cluster) = (scratch(), single(1));
    let mut client = cluster.nodes[0].client();
    let line = format!("RPUSH queue{}", format!(" {}", super::noise(9000)).repeat(100));
    (0..30).for_each(|_| drop(client.run(&line)));
    let most = Arc::new(AtomicUsize::new(0));
    let seen = Arc::clone(&most);
    let endpoint = tap(cluster.nodes[0].ports.plain, move |requests| {
        if has_word(requests, "KV.BACKUP") {
            std::thread::sleep(std::time::Duration::from_millis(20));
        }
        seen.fetch_max(memchr::memmem::find_iter(requests, "READ").count(), Ordering::SeqCst);
        true
    });
    let before = contents(&cluster);
    for line in ["backup create TARGET", "restore TARGET"] {
        cluster.nodes[0].client().run(if line.starts_with("restore") {
            "FLUSHALL"
        } else {
            "PING"
        });
        let output = command(&endpoint, dir.path(), line).output().expect("start coracle");
        assert!(
            output.status.success() && !stderr(&output).contains("warning"),
            "{}",
            stderr(&output)
        );
        assert!(most.swap(0, Ordering::SeqCst) > 1, "{line}");
    }
    assert!(contents(&cluster) == before, "the contents differ");
}

/// A write comes before each of the first three seals.
#[test]
fn a_failed_cut_doubles_the_pause_up_to_its_bound() {
    let (dir, cluster) = (scratch(), Cluster::start(&Options { groups: 1, ..Options::single() }));
    cluster.settle();
    let (pauses, writer) =
        (Arc::new(Mutex::new(Vec::new())), Mutex::new(cluster.nodes[0].client()));
    let seen = Arc::clone(&pauses);
    let endpoint = tap(cluster.nodes[0].ports.plain, move |requests| {
        let mut seen = seen.lock().expect("no panic");
        if has_word(requests, "MARK") {
            seen.extend(String::from_utf8_lossy(requests).lines().last().map(str::to_owned));
        } else if has_word(requests, "SEAL") && seen.len() <= 3 {
            assert_eq!(writer.lock().expect("no panic").run("SET key value"), Reply::OK);
        }
        true
    });
    for (flag, want) in [("", "250 500 1000 2000"), (" --max-pause 300ms", "250 300 300 300")] {
        let line = format!("backup create TARGET{flag}");
        let output = command(&endpoint, dir.path(), &line).output().expect("start coracle");
        assert!(output.status.success(), "{line}: {}", stderr(&output));
        assert_eq!(std::mem::take(&mut *pauses.lock().expect("no panic")).join(" "), want);
    }
}
