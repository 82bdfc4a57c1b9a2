//! Listings and flushes are atomic with the commands around them (`docs/internals/guards.md`).

use std::collections::BTreeSet;

use coracle_driver::testing::Cluster;
use coracle_engine::testing::{addr, show};
use coracle_engine::{ReadMode, Reply, SlotId, Token, Via};
use coracle_raft::{GroupId, NodeId};

use crate::backups::cut_around;
use crate::cross_shard::{
    A, B, C, assert_nothing_is_left, call, cluster_of, command, shard_of, submit,
};
use crate::passes::begin;

/// A client that sends its next write as soon as it has the reply to the last.
pub(super) struct Writer {
    node: u32,
    line: fn(usize) -> String,
    sent: usize,
    token: Option<Token>,
}

impl Writer {
    pub(super) const fn new(node: u32, line: fn(usize) -> String) -> Self {
        Self { node, line, sent: 0, token: None }
    }

    fn step(&mut self, cluster: &mut Cluster) {
        if self.token.is_none_or(|token| cluster.answer(token).is_some()) {
            self.finish(cluster);
            self.token = Some(send(cluster, self.node, &(self.line)(self.sent)));
            self.sent += 1;
        }
    }

    fn finish(&mut self, cluster: &mut Cluster) {
        let reply = self.token.take().map(|token| cluster.wait(token));
        assert!(!matches!(reply, Some(Reply::Error(_))), "a write fails: {reply:?}");
    }
}

pub(super) fn send(cluster: &mut Cluster, node: u32, line: &str) -> Token {
    let command = command(cluster, line);
    submit(cluster, node, command)
}

pub(super) fn run_beside(cluster: &mut Cluster, writers: &mut [Writer], steps: u64) {
    for _ in 0..steps {
        writers.iter_mut().for_each(|writer| writer.step(cluster));
        cluster.step();
    }
}

pub(super) fn wait_beside(cluster: &mut Cluster, writers: &mut [Writer], token: Token) -> Reply {
    for _ in 0..5000 {
        if cluster.answer(token).is_some() {
            return cluster.wait(token);
        }
        run_beside(cluster, writers, 1);
    }
    panic!("the command starves");
}

fn items(reply: &Reply) -> &[Reply] {
    if let Reply::Array(items) = reply { items } else { panic!("{reply:?}") }
}

/// The numbers behind a prefix in the names of a listing, ascending.
fn numbers(listing: &Reply, prefix: &str) -> Vec<usize> {
    let number = |name| show(name)[1..].strip_prefix(prefix)?.parse().ok();
    let mut numbers: Vec<_> = items(listing).iter().filter_map(number).collect();
    numbers.sort_unstable();
    numbers
}

fn move_leader(cluster: &mut Cluster, group: u32) {
    if let Some(at) = cluster.leader(group) {
        let to = NodeId::new(at.node.get() % 3 + 1);
        cluster.core_mut(at).transfer_leadership(GroupId::new(group), to);
    }
}

fn creators() -> [Writer; 2] {
    [
        Writer::new(2, |n| format!("SET s{n} v")),
        Writer::new(3, |n| format!("MSET {{{A}}}{n} v {{{B}}}{n} v {{{C}}}{n} v")),
    ]
}

/// Checks that a listing shows the keys of [`creators`] at one moment.
fn assert_whole(listing: &Reply) {
    let [a, b, c] = [A, B, C].map(|tag| numbers(listing, &format!("{{{tag}}}")));
    let has_gap = numbers(listing, "s").windows(2).any(|pair| pair[0] + 1 != pair[1]);
    assert!(a == b && b == c && !has_gap, "torn: {}", show(listing));
}

#[test]
fn a_flush_is_one_moment_or_says_that_it_may_not_be() {
    let (mut cluster, mut writers, mut certain) = (cluster_of(3, 1), creators(), 0);
    for round in 0..90 {
        run_beside(&mut cluster, &mut writers, round % 30);
        let token = send(&mut cluster, 1, ["FLUSHDB", "FLUSHALL"][round as usize % 2]);
        run_beside(&mut cluster, &mut writers, round);
        match round % 3 {
            0 => move_leader(&mut cluster, round as u32 % 4),
            // Only the shards that this node leads get their entries at once.
            _ => cluster.pause(1, true),
        }
        run_beside(&mut cluster, &mut writers, 20);
        cluster.pause(1, false);
        let reply = show(&wait_beside(&mut cluster, &mut writers, token));
        writers.iter_mut().for_each(|writer| writer.finish(&mut cluster));
        if reply == "+OK" {
            assert_whole(&cluster.call(addr(1, 0), "KEYS *"));
            certain += 1;
        } else {
            assert!(reply.starts_with("-UNCERTAIN"), "{reply}");
        }
    }
    assert!(certain >= 60, "{certain}");
    assert_nothing_is_left(&mut cluster);
}

#[test]
fn no_read_shows_half_a_flush() {
    let mut cluster = cluster_of(3, 2);
    for _ in 0..10 {
        call(&mut cluster, 1, &format!("MSET {A} v {B} v {C} v"));
        let (flush, mut reads) = (send(&mut cluster, 1, "FLUSHDB"), Vec::new());
        while cluster.answer(flush).is_none() {
            reads.extend((1..=3).map(|at| send(&mut cluster, at, &format!("MGET {A} {B} {C}"))));
            cluster.step();
        }
        for reply in reads.into_iter().map(|token| show(&cluster.wait(token))) {
            assert!(["[$v $v $v]", "[_ _ _]"].contains(&&*reply), "{reply}");
        }
    }
}

/// A flush that has removed [`A`], and is held back in the shard of [`C`] by the pause of a backup.
fn half_a_flush() -> (Cluster, Token) {
    let mut cluster = cluster_of(3, 2);
    call(&mut cluster, 1, &format!("MSET {A} v {C} v"));
    assert_nothing_is_left(&mut cluster);
    call(&mut cluster, 1, &format!("KV.BACKUP MARK {} 9000", SlotId::of_key(C.as_bytes()).get()));
    let flush = send(&mut cluster, 1, "FLUSHDB");
    cluster.run(90);
    assert_eq!(cluster.answer(flush), None);
    (cluster, flush)
}

#[test]
pub(super) fn no_follower_shows_half_a_flush() {
    let (mut cluster, flush) = half_a_flush();
    for key in [A, C] {
        let leader = cluster.leader(shard_of(&cluster, key)).unwrap();
        let (follower, args) = (addr(leader.node.get() % 3 + 1, 0), [b"GET", key.as_bytes()]);
        let read = cluster.submit_as(follower, Via::Core, ReadMode::AnyReplica, None, &args);
        assert_eq!(cluster.wait(read), Reply::Null, "torn at {key}");
    }
    assert_eq!(cluster.wait(flush), Reply::OK);
}

#[test]
pub(super) fn no_backup_has_half_a_flush() {
    let (mut cluster, flush) = half_a_flush();
    let lost = cut_around(&mut cluster, 1000, |_| {}).expect_err("a torn cut");
    assert!(lost.0.contains("a flush is in progress"), "{lost:?}");
    assert_eq!(cluster.wait(flush), Reply::OK);
    cut_around(&mut cluster, 1000, |_| {}).unwrap();
}

#[test]
pub(super) fn keys_shows_one_moment() {
    let mut cluster = cluster_of(3, 3);
    // The walk of each shard takes several steps.
    let padding: String = (0..4500).map(|n| format!(" pad{n} v")).collect();
    assert_eq!(call(&mut cluster, 1, &format!("MSET r0 v{padding}")), "+OK");
    let [sets, msets] = creators();
    let mut writers = [sets, msets, Writer::new(1, |n| format!("RENAME r{n} r{}", n + 1))];
    for round in 0..12 {
        let token = send(&mut cluster, 1 + round % 3, "KEYS [^p]*");
        run_beside(&mut cluster, &mut writers, 9 * u64::from(round));
        if round % 2 == 1 {
            move_leader(&mut cluster, round / 2 % 4);
        }
        let listing = wait_beside(&mut cluster, &mut writers, token);
        assert!(matches!(listing, Reply::Array(_)), "no moment is found: {listing:?}");
        assert_whole(&listing);
        assert_eq!(numbers(&listing, "r").len(), 1, "torn: {}", show(&listing));
    }
}

#[test]
fn keys_shows_one_moment_beside_flushes() {
    let (mut cluster, [sets, msets]) = (cluster_of(3, 4), creators());
    let mut writers = [sets, msets, Writer::new(1, |_| "FLUSHDB".to_owned())];
    for round in 0..30 {
        let token = send(&mut cluster, 1 + round % 3, "KEYS *");
        assert_whole(&wait_beside(&mut cluster, &mut writers, token));
    }
}

#[test]
fn the_barrier_of_a_dead_node_opens() {
    for steps in (10..50).step_by(8) {
        let mut cluster = cluster_of(3, 5);
        cluster.add_spare(1);
        send(&mut cluster, 4, "FLUSHALL");
        cluster.run(steps);
        cluster.kill(4);
        assert_eq!(call(&mut cluster, 1, &format!("MSET {A} v {C} v")), "+OK");
    }
}

/// Each script counts the keys and adds one, so no two may count alike. Node 1 has more than it can
/// make listings for at once.
#[test]
pub(super) fn scripts_that_count_keys_are_serial() {
    let mut cluster = cluster_of(3, 6);
    let count = |reply: &Reply| match reply {
        Reply::Integer(count) => *count as usize,
        _ => show(reply).matches("slot").count(),
    };
    for (database, moves) in [(0, false), (100, false), (0, true), (100, true)] {
        for read in ["KEYS slot*", "SCAN 0 MATCH slot* COUNT 99", "DBSIZE"] {
            let body = |n| format!("SELECT {database};{read};SET slot{n} v");
            let tokens: Vec<_> = (0..12_u32)
                .map(|n| begin(&mut cluster, 1 + n.saturating_sub(9), &body(n), &[]))
                .collect();
            for group in (0..4).filter(|_| moves) {
                cluster.run(70);
                move_leader(&mut cluster, group);
            }
            let counts = tokens.into_iter().map(|token| count(&items(&cluster.wait(token))[1]));
            assert_eq!(
                counts.collect::<BTreeSet<_>>(),
                (0..12).collect(),
                "not serial: {}",
                body(0)
            );
            call(&mut cluster, 1, "FLUSHALL");
        }
    }
    assert_nothing_is_left(&mut cluster);
}

#[test]
fn scripts_list_one_moment_beside_clients_that_create_keys() {
    let (mut cluster, mut writers) = (cluster_of(3, 7), creators());
    for node in 1..=3 {
        for write in ["PING", "INCR other", "RANDOMKEY;GET $"] {
            let body = format!("KEYS *;SCAN 0 COUNT 9999;DBSIZE;{write}");
            let token = begin(&mut cluster, node, &body, &[]);
            let reply = wait_beside(&mut cluster, &mut writers, token);
            let [keys, page, size, ..] = items(&reply) else { panic!("{reply:?}") };
            for listing in [keys, &items(page)[1]] {
                assert_whole(listing);
                assert_eq!(*size, Reply::Integer(items(listing).len() as i64));
            }
        }
    }
}

/// Each reply to `line`, while the only key is renamed from shard to shard.
fn replies_beside_renames(line: &str) -> BTreeSet<String> {
    let mut cluster = cluster_of(3, 8);
    call(&mut cluster, 1, "SET r0 v");
    let mut writers = [Writer::new(1, |n| format!("RENAME r{n} r{}", n + 1))];
    let reply = |round: u32| {
        run_beside(&mut cluster, &mut writers, (round % 13).into());
        let token = send(&mut cluster, 2, line);
        // Node 3 answers for its shards after the key has moved on.
        cluster.pause(3, round.is_multiple_of(2));
        run_beside(&mut cluster, &mut writers, 30);
        cluster.pause(3, false);
        show(&wait_beside(&mut cluster, &mut writers, token))
    };
    (0..60).map(reply).collect()
}

#[test]
pub(super) fn dbsize_counts_the_keys_of_one_moment() {
    assert_eq!(Vec::from_iter(replies_beside_renames("DBSIZE")), [":1"], "torn");
}

#[test]
pub(super) fn randomkey_finds_a_key_that_moves_between_shards() {
    let names = replies_beside_renames("RANDOMKEY");
    assert!(names.iter().all(|name| name.starts_with("$r")), "torn: {names:?}");
}

/// Each `MSET` adds three keys, and none of the writers ever rests.
#[test]
fn dbsize_gets_through_beside_writers_and_changes_of_leaders() {
    let (mut cluster, [_, msets]) = (cluster_of(3, 9), creators());
    let (mut writers, mut last) = ([msets], 0);
    for round in 0..24 {
        let token = send(&mut cluster, 1 + round % 3, "DBSIZE");
        run_beside(&mut cluster, &mut writers, round.into());
        if round % 2 == 1 {
            move_leader(&mut cluster, round / 2 % 4);
        }
        let reply = wait_beside(&mut cluster, &mut writers, token);
        let Reply::Integer(size) = reply else { panic!("{reply:?}") };
        assert!(size % 3 == 0 && size >= std::mem::replace(&mut last, size), "torn: {size}");
    }
    assert!(last > 24, "the writer starves: {last}");
}
