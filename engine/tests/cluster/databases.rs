//! Databases 0 to 15: each sees only its own keys, and a flush of one leaves the others.

use std::ops::Range;

use coracle_driver::testing::{Cluster, ClusterOptions};
use coracle_engine::command::{Command, Selection, decode_in, lookup, transaction};
use coracle_engine::testing::{addr, show};
use coracle_engine::{Database, SlotId, Token};
use coracle_raft::{GroupId, LogIndex};

use crate::checkpoint::base;
use crate::cross_shard::{A, B, assert_nothing_is_left, cluster_of, submit, total};
use crate::moves::{checkpoint, restart};
use crate::values::long;

/// Keys of each database: with them a bucket needs many parts and pieces.
const KEYS: u32 = 2000;

pub(super) fn command(cluster: &Cluster, database: u8, line: &str) -> Command {
    let args: Vec<_> = line.split(' ').map(str::as_bytes).collect();
    let selection = Selection::of(Database::numbered(database).unwrap());
    decode_in(selection, lookup(args[0]).unwrap(), &args, cluster.wall()).unwrap()
}

pub(super) fn send(cluster: &mut Cluster, node: u32, database: u8, line: &str) -> Token {
    let command = command(cluster, database, line);
    submit(cluster, node, command)
}

pub(super) fn call(cluster: &mut Cluster, node: u32, database: u8, line: &str) -> String {
    let token = send(cluster, node, database, line);
    show(&cluster.wait(token))
}

/// Sends each line to node 1, in its database, and compares the start of the reply.
pub(super) fn check(cluster: &mut Cluster, cases: &[(u8, &str, &str)]) {
    for &(database, line, want) in cases {
        let got = call(cluster, 1, database, line);
        assert!(got.starts_with(want), "{line} in database {database}: {got}");
    }
}

/// One bucket, and the node that leads it.
fn one_bucket() -> (Cluster, u32) {
    let options = ClusterOptions { groups: 1, buckets: 1, ..ClusterOptions::default() };
    let mut cluster = Cluster::new(options);
    cluster.configuration();
    cluster.run(300);
    let leader = cluster.leader(0).unwrap().node.get();
    (cluster, leader)
}

/// Appends to keys of one slot, so that an entry that is applied twice or never shows.
fn append(cluster: &mut Cluster, node: u32, databases: &[u8], keys: Range<u32>) {
    for &database in databases {
        let send = |n| send(cluster, node, database, &format!("APPEND {{t}}{n} x"));
        for token in keys.clone().map(send).collect::<Vec<_>>() {
            assert!(show(&cluster.wait(token)).starts_with(':'));
        }
    }
}

fn sizes(cluster: &Cluster, node: u32) -> [u64; 3] {
    let all = cluster.core(addr(node, 0)).keys_by_database();
    [0, 1, 2].map(|number| all.get(&Database::numbered(number).unwrap()).map_or(0, |it| it.keys))
}

#[test]
fn each_database_sees_only_its_own_keys() {
    let mut cluster = cluster_of(3, 1);
    check(
        &mut cluster,
        &[
            (0, "MSET a 0 b 0 c 0", "+OK"),
            (1, &format!("SET a {}", long(1)), "+OK"),
            (15, "MSET a 15 b 15", "+OK"),
            (15, "HSET h f v", ":1"),
            (1, "STRLEN b", ":0"),
            (15, "MGET a b c", "[$15 $15 _]"),
            (0, "DBSIZE", ":3"),
            (1, "DBSIZE", ":1"),
            (2, "DBSIZE", ":0"),
            (1, "KEYS *", "[$a]"),
            (15, "KEYS b*", "[$b]"),
            (1, "RANDOMKEY", "$a"),
            (2, "RANDOMKEY", "_"),
            (1, "SCAN 0", "[$0 [$a]]"),
            (15, "SCAN 0 TYPE HASH", "[$0 [$h]]"),
            (15, "SCAN 0 TYPE string MATCH [ah]", "[$0 [$a]]"),
            (15, "SCAN 0 TYPE list", "[$0 []]"),
            (15, "PEXPIRE h 5000", ":1"),
            (15, "MOVE h 2", ":1"),
            (15, "MOVE h 2", ":0"),
            (15, "MOVE a 0", ":0"),
            (2, "COPY h c DB 0", ":0"),
            (2, "COPY h c DB 0 REPLACE", ":1"),
            (0, "HGET c f", "$v"),
        ],
    );
    assert_eq!(cluster.core(addr(1, 0)).keys_in_slot(SlotId::of_key(b"a")), 1);
    assert_eq!(cluster.core(addr(1, 0)).keys_of_slot(SlotId::of_key(b"a"), 9), [b"a"]);
    cluster.run(2000);
    assert_eq!(sizes(&cluster, 1), [2, 1, 0], "expiries move with their keys, and end them");
    checkpoint(&mut cluster);
    check(&mut cluster, &[(0, "FLUSHDB", "+OK"), (15, "FLUSHDB", "+OK"), (15, "INCR a", ":1")]);
    restart(&mut cluster, 1..=3);
    let value = format!("${}", long(1));
    check(&mut cluster, &[(0, "DBSIZE", ":0"), (1, "GET a", &value), (15, "KEYS *", "[$a]")]);
    cluster.assert_replicas_agree();
    check(&mut cluster, &[(7, "FLUSHALL", "+OK"), (1, "DBSIZE", ":0"), (15, "DBSIZE", ":0")]);
    cluster.assert_replicas_agree();
    // The receipts of forwarded writes outlast a flush.
    let core = cluster.core(addr(1, 0));
    assert_eq!(core.index_bytes() - core.stats().receipt_bytes, cluster_bytes_when_empty());
}

fn cluster_bytes_when_empty() -> u64 {
    cluster_of(3, 1).core(addr(1, 0)).index_bytes()
}

/// If each flush made the section begin again, this checkpoint would never end.
#[test]
fn a_checkpoint_goes_on_through_flushes() {
    for flushed in [0, 2] {
        let (mut cluster, leader) = one_bucket();
        append(&mut cluster, leader, &[0, 1, 2], 0..KEYS);
        let victim = leader % 3 + 1;
        let mut parts = 0;
        while cluster.core(addr(victim, 0)).stats().checkpointed_buckets == 0 {
            cluster.checkpoint_on(addr(victim, 0), 4 << 10);
            assert_eq!(call(&mut cluster, leader, flushed, "FLUSHDB"), "+OK");
            append(&mut cluster, leader, &[0, 1, 2], parts * 5..parts * 5 + 5);
            parts += 1;
            assert!(parts < KEYS / 5, "the checkpoint does not end");
        }
        assert!(parts > 10, "{parts} parts");
        cluster.kill(victim);
        cluster.start(victim);
        cluster.assert_replicas_agree();
        let want = [0, 1, 2].map(|it| if it == flushed { 5 } else { u64::from(KEYS) });
        assert_eq!(sizes(&cluster, victim), want);
    }
}

#[test]
fn a_snapshot_goes_on_through_flushes() {
    for flushed in [0, 2] {
        let (mut cluster, leader) = one_bucket();
        let victim = leader % 3 + 1;
        cluster.kill(victim);
        append(&mut cluster, leader, &[0, 1, 2], 0..KEYS);
        let live = [addr(leader, 0), addr(victim % 3 + 1, 0)];
        while live.iter().any(|&at| base(&cluster, at, 0) < LogIndex::new(u64::from(KEYS))) {
            cluster.checkpoint(1 << 20);
            append(&mut cluster, leader, &[1], 0..1);
        }
        cluster.start(victim);
        assert!(
            cluster.run_until(5000, |it| it.core(live[0]).is_sending_snapshot(GroupId::new(0)))
        );
        let mut flushes = 0;
        while cluster.core(addr(victim, 0)).stats().snapshots_installed == 0 {
            send(&mut cluster, leader, flushed, "FLUSHDB");
            send(&mut cluster, leader, 1, "APPEND {t}7 x");
            cluster.run(1);
            flushes += 1;
            assert!(flushes < 2000, "no snapshot arrives");
        }
        assert!(flushes > 8, "{flushes} steps: no flush is applied while it is sent");
        cluster.assert_replicas_agree();
        let want = [0, 1, 2].map(|it| if it == flushed { 0 } else { u64::from(KEYS) });
        assert_eq!(sizes(&cluster, victim), want);
    }
}

/// `FLUSHALL` drops the commands that wait for a value. Here they may be of another database.
#[test]
fn a_flush_waits_in_line_behind_commands_that_need_a_value() {
    for seed in 1..=4 {
        // With one shard the flush needs no guard, and is appended ahead of the last command.
        let options = ClusterOptions { groups: 1, seed, ..ClusterOptions::default() };
        let mut cluster = Cluster::with_config(options, |config| {
            (config.value_cache_bytes_max, config.computed_bytes_max) = (0, 0);
        });
        cluster.configuration();
        cluster.run(300);
        let (value, grown) = (long(1), format!(":{}", long(1).len() + 1));
        let set = format!("SET {A} {value}");
        check(&mut cluster, &[(1, &set, "+OK"), (2, &set, "+OK")]);
        cluster.run(100);
        let (leader, reads) =
            (cluster.leader(0).unwrap().node.get(), total(&cluster, |it| it.values_read));
        let append = format!("APPEND {A} x");
        let lines = [(1, &*append), (2, &*append), (2, "FLUSHDB"), (2, &*append)];
        let tokens = lines.map(|(database, line)| send(&mut cluster, leader, database, line));
        assert_eq!(tokens.map(|it| show(&cluster.wait(it))), [&*grown, &*grown, "+OK", ":1"]);
        cluster.assert_replicas_agree();
        assert!(total(&cluster, |it| it.values_read) > reads, "no command has waited");
        let get = format!("GET {A}");
        check(&mut cluster, &[(1, &get, &format!("${value}x")), (2, &get, "$x")]);
    }
}

#[test]
fn only_the_flush_of_its_database_ends_the_wait_for_a_lost_value() {
    let mut cluster = cluster_of(3, 1);
    let value = "q".repeat(100);
    check(&mut cluster, &[(1, &format!("SET {A} {value}"), "+OK")]);
    cluster.run(100);
    (1..=3).for_each(|node| cluster.damage_values(addr(node, 0), value.as_bytes()));
    check(&mut cluster, &[(1, &format!("APPEND {A} x"), "-UNCERTAIN"), (2, "FLUSHDB", "+OK")]);
    let is_stuck = |it: &Cluster, node| it.core(addr(node, 0)).content(GroupId::new(0)).is_none();
    cluster.run(300);
    assert!((1..=3).all(|node| is_stuck(&cluster, node)));
    check(&mut cluster, &[(1, "FLUSHDB", "+OK")]);
    assert!(cluster.run_until(2000, |it| !(1..=3).any(|node| is_stuck(it, node))));
    cluster.assert_replicas_agree();
    check(&mut cluster, &[(1, "DBSIZE", ":0")]);
}

#[test]
fn a_flush_waits_for_a_prepared_transaction() {
    let mut cluster = crate::locked_reads::cluster();
    let writes = [(1, A), (2, B)].map(|(it, key)| command(&cluster, it, &format!("INCR {key}")));
    let (all, before) =
        (transaction(&[], &writes, cluster.wall()), total(&cluster, |it| it.proposals));
    let commit = submit(&mut cluster, 4, all);
    assert!(cluster.run_until(100, |it| total(it, |it| it.proposals) == before + 2));
    cluster.pause(4, true);
    cluster.run(20);
    check(&mut cluster, &[(0, &format!("INCR {A}"), ":1")]);
    let flush = send(&mut cluster, 1, 1, "FLUSHDB");
    cluster.run(20);
    assert!(cluster.answer(flush).is_none());
    cluster.pause(4, false);
    assert_eq!([commit, flush].map(|it| show(&cluster.wait(it))), ["[:1 :1]", "+OK"]);
    assert_nothing_is_left(&mut cluster);
    assert_eq!(sizes(&cluster, 1), [3, 0, 1]);
}
