//! Commands of one connection on one bucket take effect in their order.

use std::cell::Cell;
use std::rc::Rc;

use coracle_driver::testing::{Cluster, ClusterOptions, Watch};
use coracle_engine::command::{Command, decode};
use coracle_engine::testing::{addr, show};
use coracle_engine::{Core, CoreAddr, Effects, ReadMode, Reply, Token, Via};
use coracle_raft::{GroupId, Record};

fn one_group() -> (Cluster, CoreAddr) {
    let options = ClusterOptions { groups: 1, buckets: 4, ..ClusterOptions::default() };
    let mut cluster = Cluster::new(options);
    cluster.wait_for_log_time();
    let leader = cluster.leader(0).unwrap();
    (cluster, leader)
}

fn command(cluster: &Cluster, text: &str) -> Command {
    let args: Vec<&[u8]> = text.split(' ').map(str::as_bytes).collect();
    decode(&args, cluster.wall()).expect("a command")
}

fn words(text: &str) -> Vec<&[u8]> {
    text.split(' ').map(str::as_bytes).collect()
}

/// Sends a command behind an earlier one, on its connection.
fn follow(cluster: &mut Cluster, at: CoreAddr, before: Token, text: &str) -> Token {
    cluster.submit_as(at, Via::Plain, ReadMode::Leader, Some(before), &words(text))
}

/// Sends commands that arrive together on one connection.
pub(super) fn together(cluster: &mut Cluster, at: CoreAddr, commands: Vec<Command>) -> Vec<Token> {
    cluster.submit_all(at, Via::Plain, ReadMode::Leader, None, commands)
}

/// Commands overlap only at the leader, and never a write over a read.
#[test]
fn commands_overlap_only_where_their_order_is_sure() {
    let cases = [
        ("SET k 1", "SET k 2", true, false),
        ("SET k 1", "GET k", true, false),
        ("GET k", "GET k", true, false),
        ("GET k", "SET k 1", false, false),
        ("MSET {k}a 1 {k}b 2", "GET {k}a", true, false),
        ("SET k 1", "SET q 1", true, true),
        ("SET k 1", "FLUSHALL", false, false),
        ("FLUSHALL", "SET k 1", false, false),
        ("FLUSHALL", "FLUSHALL", false, false),
    ];
    let (mut cluster, leader) = one_group();
    let follower = addr(leader.node.get() % 3 + 1, 0);
    for (first, second, at_leader, at_follower) in cases {
        for (at, overlap) in [(leader, at_leader), (follower, at_follower)] {
            let first = cluster.submit(at, &words(first));
            let token = follow(&mut cluster, at, first, second);
            assert_eq!(cluster.waiting(at, token), usize::from(!overlap), "{first:?} {second}");
            cluster.wait(token);
            cluster.wait(first);
        }
    }
}

#[test]
pub(super) fn what_follows_sees_what_is_before_it() {
    let (mut cluster, leader) = one_group();
    for i in 0..30 {
        let first = cluster.submit(leader, &[b"SET", b"k", format!("{i}").as_bytes()]);
        let second = follow(&mut cluster, leader, first, "APPEND k x");
        let third = follow(&mut cluster, leader, first, "GET k");
        assert_eq!(show(&cluster.wait(third)), format!("${i}x"));
        assert_eq!(cluster.wait(first), Reply::OK);
        assert!(matches!(cluster.wait(second), Reply::Integer(_)));
    }
}

/// Found by the simulator: the write found its way to the next leader, and the read behind it,
/// sent on by itself, was there before it.
#[test]
pub(super) fn what_follows_a_write_that_lost_its_leader_begins_again() {
    let (mut cluster, old) = one_group();
    cluster.isolate(old.node.get());
    let first = cluster.submit(old, &[b"INCR", b"n"]);
    let behind = ["INCR n", "GET n"].map(|text| follow(&mut cluster, old, first, text));
    assert!(cluster.run_until(1000, |c| c.leader(0).is_some_and(|at| at != old)));
    cluster.heal();
    assert_eq!(cluster.wait(first), Reply::Integer(1));
    assert_eq!(behind.map(|token| show(&cluster.wait(token))), [":2", "$2"]);
    // All of them are answered: the next one follows nothing.
    let late = follow(&mut cluster, old, first, "INCR n");
    assert_eq!(cluster.wait(late), Reply::Integer(3));
    cluster.assert_replicas_agree();
}

/// Clients of core ports find the next leader themselves.
#[test]
pub(super) fn what_follows_a_write_that_lost_its_leader_is_refused() {
    let (mut cluster, old) = one_group();
    cluster.isolate(old.node.get());
    let commands = ["INCR n", "INCR n", "GET n"].map(|text| command(&cluster, text)).to_vec();
    let tokens = cluster.submit_all(old, Via::Core, ReadMode::Leader, None, commands);
    assert!(cluster.run_until(1000, |c| c.leader(0).is_some_and(|at| at != old)));
    cluster.heal();
    assert!(show(&cluster.wait(tokens[0])).starts_with("-MOVED"));
    for &token in &tokens[1..] {
        let got = show(&cluster.wait(token));
        assert!(got.starts_with("-TRYAGAIN the leader changed during the pipeline"), "{got}");
    }
    assert_eq!(cluster.call(old, "GET n"), Reply::Null);
}

fn batch_of(cluster: &Cluster, texts: &[String]) -> Vec<Command> {
    texts.iter().map(|text| command(cluster, text)).collect()
}

#[test]
fn what_goes_to_another_node_goes_together() {
    let (mut cluster, leader) = one_group();
    let follower = addr(leader.node.get() % 3 + 1, 0);
    let mut begun = |read_mode, texts: &[&str]| {
        let commands =
            batch_of(&cluster, &texts.iter().map(|&text| text.into()).collect::<Vec<_>>());
        let tokens = cluster.submit_all(follower, Via::Plain, read_mode, None, commands);
        let begun = tokens.len() - cluster.waiting(follower, tokens[0]);
        tokens.into_iter().for_each(|token| drop(cluster.wait(token)));
        begun
    };
    let cases: &[(&[&str], usize)] = &[
        (&["SET k 1", "APPEND k 2", "DEL k", "GET k"], 3),
        (&["GET k", "STRLEN k", "SET k 1"], 3),
        (&["GET k", "STRLEN k", "GETDEL k"], 2),
        (&["SET k 1", "GET k", "SET q 1"], 2),
        (&["SET k 1", "SET q 1", "SET k 1", "GET q"], 3),
        (&["SET {k}a 1", "SET {k}b 1", "MSET {k}c 1 {k}d 1"], 3),
        (&["DBSIZE", "DBSIZE"], 1),
        (&["SET k 1", "FLUSHALL"], 1),
    ];
    for &(texts, count) in cases {
        assert_eq!(begun(ReadMode::Leader, texts), count, "{texts:?}");
    }
    let reads = ["GET k"; 1100];
    assert_eq!(begun(ReadMode::AnyReplica, &reads), 1, "it reads here");
    assert_eq!(begun(ReadMode::Leader, &reads), 1024);
    let long = format!("SET k {}", "x".repeat(400 << 10));
    assert_eq!(begun(ReadMode::Leader, &[&*long; 3]), 2);
}

/// Each command of a batch is executed once and in its place, and answered, while the leader
/// changes: nothing is refused as long as somebody leads in time.
#[test]
pub(super) fn batches_keep_their_order_while_leaders_change() {
    let (mut cluster, _) = one_group();
    let mut appended = String::new();
    for round in 0..420u32 {
        let leader = cluster.leader(0).expect("it leads");
        let at = addr(leader.node.get() % 3 + 1, 0);
        let digits: Vec<u32> = (0..5).map(|i| (round * 5 + i) % 10).collect();
        let texts: Vec<String> = digits.iter().map(|n| format!("APPEND k {n}")).collect();
        let commands = batch_of(&cluster, &texts);
        let writes = together(&mut cluster, at, commands);
        cluster.run(u64::from(round % 7));
        let to = addr(round % 3 + 1, 0).node;
        cluster.core_mut(leader).transfer_leadership(GroupId::new(0), to);
        cluster.run(u64::from(round / 7 % 5));
        let reads = {
            let commands = batch_of(&cluster, &["GET k", "STRLEN k"].map(str::to_owned));
            together(&mut cluster, at, commands)
        };
        for (token, digit) in writes.into_iter().zip(digits) {
            appended.push_str(&digit.to_string());
            let len = Reply::Integer(i64::try_from(appended.len()).unwrap());
            assert_eq!(cluster.wait(token), len, "round {round}");
        }
        let [value, len] = [reads[0], reads[1]].map(|token| show(&cluster.wait(token)));
        let seen = value.trim_start_matches(['$', '_']);
        assert!(appended.starts_with(seen), "round {round}: {value}");
        assert!(len[1..].parse::<usize>().unwrap() >= seen.len(), "round {round}: {len}");
        cluster.wait_for_leaders();
    }
    cluster.assert_replicas_agree();
}

/// The answers of one batch fit into memory: what is beyond comes with the next one.
#[test]
fn a_batch_that_asks_for_much_is_answered_in_parts() {
    let (mut cluster, leader) = one_group();
    let at = addr(leader.node.get() % 3 + 1, 0);
    let value = "v".repeat(600 << 10);
    assert_eq!(cluster.call(at, &format!("SET k {value}")), Reply::OK);
    // A follower that can would read by itself.
    cluster.set_disk_space(at.node.get(), coracle_engine::DiskSpace::Out);
    let reads = {
        let commands = batch_of(&cluster, &["GET k"; 9].map(str::to_owned));
        together(&mut cluster, at, commands)
    };
    for token in reads {
        assert_eq!(show(&cluster.wait(token)), format!("${value}"));
    }
    assert_eq!(cluster.core(at).stats().forwarded, 1 + 9);
}

/// One command that is refused is its own affair.
#[test]
fn a_batch_goes_on_behind_a_refusal() {
    let (mut cluster, leader) = one_group();
    let at = addr(leader.node.get() % 3 + 1, 0);
    let texts = ["SET k 1", "LPUSH k 2", "APPEND k 3"].map(str::to_owned);
    let commands = batch_of(&cluster, &texts);
    let tokens = together(&mut cluster, at, commands);
    let replies: Vec<_> = tokens.into_iter().map(|token| show(&cluster.wait(token))).collect();
    assert_eq!(replies[0], "+OK");
    assert!(replies[1].starts_with("-WRONGTYPE "), "{replies:?}");
    assert_eq!(replies[2], ":2");
}

/// Long values that grow while a batch is on its way do not make its answer too long.
#[test]
fn values_may_grow_before_a_batch_reads_them() {
    let (mut cluster, leader) = one_group();
    let at = addr(leader.node.get() % 3 + 1, 0);
    let grows = cluster.submit(leader, &[b"SETRANGE", b"k", b"999999", b"x"]);
    let reads = {
        let commands = batch_of(&cluster, &["GET k"; 20].map(str::to_owned));
        together(&mut cluster, at, commands)
    };
    let mut seen = 0;
    for token in reads {
        let len = match cluster.wait(token) {
            Reply::Null => 0,
            reply => show(&reply).len() - 1,
        };
        assert!(len == 0 || len == 1_000_000, "{len}");
        assert!(len >= seen, "a later read sees less");
        seen = len;
    }
    assert_eq!(cluster.wait(grows), Reply::Integer(1_000_000));
}

/// The most answers that one turn gives.
struct Answers(Rc<Cell<usize>>);

impl Watch for Answers {
    fn started(&mut self, _: CoreAddr, _: &Core) {}
    fn stopped(&mut self, _: CoreAddr) {}
    fn drained(&mut self, _: CoreAddr, _: &Core, effects: &Effects) {
        self.0.set(self.0.get().max(effects.replies.len()));
    }
    fn durable(&mut self, _: CoreAddr, _: &[Record]) {}
}

/// A thousand commands may ask for one long value: its copies are not made all at once.
#[test]
fn copies_of_a_long_value_are_made_turn_by_turn() {
    let (mut cluster, leader) = one_group();
    assert_eq!(cluster.call(leader, "SETRANGE k 2999999 x"), Reply::Integer(3_000_000));
    let most = Rc::new(Cell::new(0));
    cluster.watch(Box::new(Answers(Rc::clone(&most))));
    for command in [&[&b"GET"[..], b"k"][..], &[b"GETEX", b"k", b"PERSIST"]] {
        let tokens: Vec<_> = (0..30).map(|_| cluster.submit(leader, command)).collect();
        for token in tokens {
            assert_eq!(show(&cluster.wait(token)).len(), 3_000_001);
        }
        assert_eq!(most.take(), 3, "{command:?}");
    }
}

/// A read of a key that is due waits for the log clock. What was sent behind it must not be
/// answered before.
#[test]
fn a_read_that_waits_for_the_clock_is_not_overtaken() {
    let (mut cluster, leader) = one_group();
    let get: &[&[u8]] = &[b"GET", b"k"];
    let mut written = 0;
    let mut next = || {
        written += 1;
        format!("{written:06}")
    };
    for round in 0..400 {
        let value = next();
        cluster.call(leader, &format!("SET k {value} PX 1"));
        cluster.run(round % 12);
        let before = cluster.submit(leader, get);
        let mut behind = None;
        for step in 0..12 {
            cluster.submit(leader, &[b"SET", b"k", next().as_bytes()]);
            cluster.run(1);
            if step == round / 12 % 6 {
                behind = Some(follow(&mut cluster, leader, before, "GET k"));
            }
        }
        let before = show(&cluster.wait(before));
        let behind = show(&cluster.wait(behind.expect("it was sent")));
        assert!(before == "_" || before <= behind, "round {round}: {before}, then {behind}");
    }
}
