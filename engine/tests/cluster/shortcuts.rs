//! Work that is skipped or done only once gives the results of the long way.

use coracle_driver::testing::Cluster;
use coracle_engine::testing::{Nowhere, StepLimits, addr, set_step_limits, show};
use coracle_engine::{ClientId, Drain, Effects, Input, ReadMode, Request, Token, Via};

use crate::checkpoint::full_checkpoint;
use crate::connection_order::Connection;
use crate::cross_shard::{assert_nothing_is_left, call, cluster_of, command, eval, run, submit};
use crate::eager_commits::sole;
use crate::large_commands::{list_of, push, words};
use crate::shared_batches::{TICK, replies};

/// A client that has sent nothing.
const IDLE: ClientId = ClientId(5000);

fn at_once(cluster: &mut Cluster, client: ClientId, line: &str) -> Option<String> {
    let mut read = command(cluster, line);
    cluster.core_mut(addr(1, 0)).read_at_once(client, &mut read, 100).map(|it| show(&it.reply))
}

#[test]
fn a_sole_replica_reads_at_once_what_needs_no_wait() {
    let mut cluster = sole(2);
    call(&mut cluster, 1, &format!("SET {{b}}long {}", "v".repeat(101)));
    call(&mut cluster, 1, "HSET {b}hash field value");
    cluster.freeze_disk(1, true);
    let write = cluster.submit(addr(1, 0), &[b"SET", b"{b}new", b"1"]);
    cluster.run(5);
    for (why, line, want) in [
        ("a string", "GET b", Some("$0")),
        ("a missing key", "EXISTS aa", Some(":0")),
        ("a collection", "HGET {b}hash field", Some("$value")),
        ("keys of one bucket", "MGET b {b}old", Some("[$0 $0]")),
        ("keys of two", "MGET b aa", None),
        ("another core", "GET c", None),
        ("unsynced", "GET {b}new", None),
        ("a long reply", "GET {b}long", None),
        ("an error", "GET {b}hash", None),
        ("a write", "GETDEL b", None),
        ("it may block", "XREAD BLOCK 1 STREAMS {b}stream 0", None),
        ("all keys", "DBSIZE", None),
    ] {
        assert_eq!(at_once(&mut cluster, IDLE, line).as_deref(), want, "{why}");
    }
    let writer = cluster.client_of(write);
    assert_eq!(at_once(&mut cluster, writer, "GET b"), None, "it passes its client's write");

    cluster.freeze_disk(1, false);
    cluster.wait(write);
    cluster.pause_core(addr(1, 1), true);
    cluster.submit(addr(1, 0), &[b"MSET", b"b", b"1", b"c", b"1"]);
    cluster.run(10);
    assert_eq!(at_once(&mut cluster, IDLE, "GET b"), None, "the key is locked");
    assert_eq!(at_once(&mut cluster_of(3, 1), IDLE, "GET b"), None, "there are other replicas");
}

/// They are answered when they are committed, and are more than two drains apply.
#[test]
pub(super) fn no_read_passes_a_set_that_was_answered() {
    const COUNT: u32 = 9000;
    let mut cluster = sole(1);
    for number in 1..=COUNT {
        let (client, token) = (ClientId(100 + number % 100), Token(u64::from(number) << 32));
        let (at, command) = (cluster.wall(), command(&cluster, &format!("SET {{b}}{number} 1")));
        let (via, read_mode) = (Via::Plain, ReadMode::Leader);
        let request = Request { client, token, via, read_mode, at, command };
        cluster.core_mut(addr(1, 0)).handle(Input::Request(request));
    }
    let (mut effects, last) = (Effects::default(), format!("GET {{b}}{COUNT}"));
    for _ in 0..10 {
        let core = cluster.core_mut(addr(1, 0));
        core.drain(Drain::All, &mut Nowhere, &mut Nowhere, &mut effects);
        effects.batch.take().into_iter().for_each(|batch| core.handle(Input::Persisted(batch)));
        let read = at_once(&mut cluster, IDLE, &last);
        let is_answered = effects.replies.len() == COUNT as usize;
        assert!(!is_answered || read.is_none_or(|it| it == "$1"), "a stale read");
    }
    assert_eq!(at_once(&mut cluster, IDLE, &last).as_deref(), Some("$1"));
}

/// No lane holds the write that turns out to be large.
#[test]
fn an_overlapped_write_that_comes_back_keeps_its_place_and_waits_for_no_tick() {
    let mut cluster = sole(1);
    push(&mut cluster, "{b}list", 40);
    let limits = StepLimits { changed: 4, searched: 8, keys: 4, piece_items: 3, piece_bytes: 60 };
    set_step_limits(Some(limits));
    let connection = Connection::open(&mut cluster, 1);
    let lines = ["INCR c", "LREM {b}list 0 7", "RPUSH {b}list 7", "INCR a", "LPOS {b}list 7"];
    let tokens = connection.send(&mut cluster, &lines.map(String::from));
    assert!(cluster.run_until(TICK - 1, |it| it.answer(tokens[2]).is_some()), "it has waited");
    assert_eq!(replies(&mut cluster, tokens), [":1", ":1", ":40", ":1", ":39"]);
}

/// The attempts of three nodes conflict, so their replicas keep copies that no entry commits.
#[test]
pub(super) fn replicas_take_only_the_copies_of_their_entries() {
    let mut cluster = cluster_of(3, 1);
    push(&mut cluster, "b", 20);
    for round in 0..4 {
        let tokens = (1..=3).map(|node| {
            let body = format!("RPUSH b {round}.{node};HSET c {round}.{node} 1;INCR a");
            let script = eval(&cluster, &body, &["a", "b", "c"], false);
            submit(&mut cluster, node, script)
        });
        let tokens = tokens.collect();
        replies(&mut cluster, tokens);
    }
    assert_nothing_is_left(&mut cluster);
    assert_eq!(["LLEN b", "HLEN c"].map(|it| call(&mut cluster, 1, it)), [":32", ":12"]);
}

/// Also where the hash stops being small, and with fields that it has already.
#[test]
pub(super) fn many_fields_are_set_as_one_by_one() {
    let mut cluster = sole(1);
    for (count, different) in [(3, 2), (20, 13), (40, 40), (200, 150)] {
        call(&mut cluster, 1, "DEL together apart");
        let pair = |at: usize| format!("f{} {at}", at * 7 % different);
        for key in ["together", "apart"] {
            call(&mut cluster, 1, &format!("HSET {key} f1 old"));
        }
        let added = call(&mut cluster, 1, &format!("HSET together {}", words(count, pair)));
        assert_eq!(added, format!(":{}", different - 1), "a wrong count");
        for at in 0..count {
            call(&mut cluster, 1, &format!("HSET apart {}", pair(at)));
        }
        let all = ["together", "apart"].map(|it| call(&mut cluster, 1, &format!("HGETALL {it}")));
        assert_eq!(all[0], all[1], "{count} fields");
    }
}

/// A replica that loads a collection computes the checksum that the others have kept up.
#[test]
pub(super) fn an_edited_leaf_has_the_checksum_of_its_rows() {
    let mut cluster = cluster_of(3, 1);
    for line in ["RPUSH b 1 2", "LSET b 0 3", "HSET c f 1", "HSET c g 2", "SADD a 1 2", "SREM a 1"]
    {
        call(&mut cluster, 1, line);
    }
    cluster.assert_replicas_agree();
    full_checkpoint(&mut cluster, 1 << 20, 2);
    cluster.kill(3);
    cluster.start(3);
    cluster.assert_replicas_agree();
}

#[test]
pub(super) fn a_pass_that_exceeds_its_step_leaves_nothing() {
    let mut cluster = crate::large_commands::cluster(1);
    push(&mut cluster, "c", 40);
    let script = eval(&cluster, "INCR b;LRANGE c 0 -1;INCR a", &["a", "b", "c"], false);
    let reply = run(&mut cluster, 1, script);
    assert_eq!(reply, format!("[:1 {} :1]", list_of(40)), "the first pass has counted");
}
