//! Each write takes effect once, whatever is interrupted.

use std::fs;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use super::super::assert_refused;
use super::{Kind, Move, assert_stops};
use crate::common::relay::{Relay, has_word, tap};
use crate::common::wait_until;

fn count(it: &Move, times: usize) {
    it.source.run(&format!("SELECT 2\n{}", "INCR counter\nRPUSH list x\n".repeat(times)));
}

#[track_caller]
fn assert_counted(it: &Move, times: usize) {
    assert_eq!(it.ask("SELECT 2; GET counter"), times.to_string());
    assert_eq!(it.ask("SELECT 2; LLEN list"), times.to_string());
    assert_eq!(it.ask("DBSIZE"), "0", "no key of the import stays");
}

#[test]
fn lost_replies_repeat_no_write() {
    let Some(mut it) = Move::new("lost_replies_repeat_no_write", Kind::Redis8) else { return };
    let seen = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&seen);
    it.endpoints = tap(it.cluster.nodes[0].ports.plain, move |requests| {
        !has_word(requests, "INCR") || counter.fetch_add(1, Ordering::SeqCst) % 2 == 1
    });
    let _follower = it.follow("");
    for round in 0..5 {
        count(&it, 100);
        wait_until("a transaction is sent", || seen.load(Ordering::SeqCst) > round);
    }
    assert_eq!(it.cut_over("")["copied"], 0);
    assert_counted(&it, 500);
}

/// The transaction of a killed follower arrives after the next one has replayed the same writes.
#[test]
fn a_late_transaction_has_no_effect() {
    let Some(mut it) = Move::new("a_late_transaction_has_no_effect", Kind::Redis8) else { return };
    let relay = Relay::start(it.cluster.nodes[0].ports.plain, "INCR");
    let direct = std::mem::replace(&mut it.endpoints, relay.endpoint.clone());
    let (follower, mut next) = (it.follow(""), None);
    it.endpoints = direct;
    count(&it, 1);
    relay.release_after(|| {
        drop(follower);
        next = Some(it.follow(""));
    });
    count(&it, 1);
    assert_eq!(it.cut_over("")["copied"], 0);
    assert_counted(&it, 2);
}

#[test]
fn a_follower_resumes_the_load_the_replay_and_without_its_spool() {
    let Some(mut it) = Move::new("a_follower_resumes", Kind::Redis8) else { return };
    count(&it, 10);
    let relay = Relay::start(it.cluster.nodes[0].ports.plain, "RESTORE");
    let direct = std::mem::replace(&mut it.endpoints, relay.endpoint.clone());
    let follower = it.start("--follow --spool spool");
    relay.release_after(|| drop(follower));
    it.endpoints = direct;
    for round in 0..3 {
        count(&it, 10);
        if round == 2 {
            fs::remove_dir_all(it.dir.path().join("spool")).unwrap();
        }
        let _follower = it.follow("--spool spool");
        it.source.run("CLIENT KILL TYPE replica");
        count(&it, 10);
    }
    assert_refused(&it.run("--follow --spool spool --map-db 2:3"), "began without --db");
    assert_eq!(it.cut_over("--spool spool")["copied"], 0);
    assert_counted(&it, 70);
    assert_eq!(it.source.client().info::<u32>("sync_full"), 1, "one dump was enough");
}

#[test]
fn the_successor_of_a_server_continues_it() {
    let test = "the_successor_of_a_server_continues_it";
    let Some(mut it) = Move::new(test, Kind::Redis8) else { return };
    let replica = it.add_replica(test, Kind::Redis8);
    let primary = std::mem::replace(&mut it.from, replica.url(""));
    assert_refused(&it.run("--follow"), "it is a replica");
    it.from = primary;
    let follower = it.follow("--spool spool");
    count(&it, 10);
    drop(follower);
    count(&it, 1);
    let offset: u64 = it.source.client().info("master_repl_offset");
    wait_until("it has all", || replica.client().info::<u64>("master_repl_offset") >= offset);
    it.from = replica.url("");
    it.source = replica;
    it.source.run("REPLICAOF NO ONE");
    count(&it, 10);
    it.cut_over("--spool spool");
    assert_counted(&it, 21);
}

#[test]
fn a_server_that_lacks_the_missing_writes_stops_the_follower_without_a_fork() {
    let small = "--repl-backlog-size 16kb";
    let Some(it) = Move::with("a_server_that_lacks", Kind::Redis8, small) else { return };
    let follower = it.follow("");
    assert!(follower.output().contains("repl-backlog-size is 16 KiB"));
    drop(follower);
    wait_until("the backlog is overrun", || {
        it.source.run(&format!("SELECT 5\nSET filler {}", "x".repeat(100_000)));
        it.source.client().info::<u64>("repl_backlog_first_byte_offset") > 50_000
    });
    count(&it, 3);
    assert_stops(&mut it.start("--follow"), "raise repl-backlog-size");
    assert_eq!(it.source.client().info::<u32>("sync_full"), 1);
    let _follower = it.follow("--restart");
    it.cut_over("");
    assert_counted(&it, 3);
}

/// The words are those of its steps: the seal, the ending, and the removal of the marker.
#[test]
fn a_cut_over_is_finished_from_each_step_unless_the_server_has_written() {
    for word in ["sealed", "\"sealed\":", "DEL\r"] {
        for has_written in [false, true] {
            let Some(mut it) = Move::new("a_cut_over_is_finished", Kind::Redis8) else { return };
            let follower = it.follow("");
            count(&it, 3);
            it.pause();
            let relay = Relay::start(it.cluster.nodes[0].ports.plain, word);
            let direct = std::mem::replace(&mut it.endpoints, relay.endpoint.clone());
            let cut_over = it.start("--cutover");
            relay.release_after(|| drop(cut_over));
            it.endpoints = direct;
            drop(follower);
            wait_until("the step is done", || {
                super::super::printed(&it.run("--follow --psync-command none"))
                    .contains("has begun")
            });
            it.source.run("CLIENT UNPAUSE\nPUBLISH news no-write");
            if has_written {
                count(&it, 1);
                it.pause();
                assert_refused(&it.run("--cutover"), "has taken writes since");
                assert!(it.ask("DBSIZE").starts_with("LOADING"));
                it.source.run("CLIENT UNPAUSE");
                drop(it.follow("--restart"));
            }
            assert_eq!(it.cut_over("")["resumed"], !has_written, "{word}");
            assert_counted(&it, 3 + usize::from(has_written));
            assert_eq!(it.cut_over("")["resumed"], true, "{word}");
        }
    }
}
