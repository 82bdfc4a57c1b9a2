//! Independent commands on several shards share one transaction, and do not hold each other up.

use coracle_driver::testing::Cluster;
use coracle_engine::testing::{addr, show};
use coracle_engine::{ReadMode, Token, Via};

use crate::cross_shard::{
    assert_nothing_is_left, call, cluster_of, command, shard_of, submit, total,
};

pub(super) const TICK: u64 = 10;

/// Different keys of a shard, by number.
pub(super) fn key(cluster: &Cluster, shard: u32, number: usize) -> String {
    let mut keys = (0..).map(|n| format!("k{n}")).filter(|key| shard_of(cluster, key) == shard);
    keys.nth(number).expect("there is no end")
}

/// Sends each line on a connection of its own, all in one step.
fn send(cluster: &mut Cluster, node: u32, lines: &[String]) -> Vec<Token> {
    let commands: Vec<_> = lines.iter().map(|line| command(cluster, line)).collect();
    commands.into_iter().map(|command| submit(cluster, node, command)).collect()
}

pub(super) fn replies(cluster: &mut Cluster, tokens: Vec<Token>) -> Vec<String> {
    tokens.into_iter().map(|token| show(&cluster.wait(token))).collect()
}

fn mset(cluster: &Cluster, [first, second]: [u32; 2], number: usize, value: &str) -> String {
    format!("MSET {} {value} {} {value}", key(cluster, first, number), key(cluster, second, number))
}

pub(super) fn committed(cluster: &Cluster) -> u64 {
    total(cluster, |it| it.transactions_committed)
}

#[test]
fn commands_that_arrive_while_one_is_prepared_commit_together() {
    let mut cluster = cluster_of(3, 1);
    let mut tokens = Vec::new();
    for step in 0..4 {
        let lines: Vec<_> = (0..10).map(|n| mset(&cluster, [0, 1], 10 * step + n, "v")).collect();
        tokens.extend(send(&mut cluster, 3, &lines));
        cluster.step();
    }
    assert_eq!(replies(&mut cluster, tokens), ["+OK"; 40]);
    assert!(committed(&cluster) <= 3, "{} transactions", committed(&cluster));
    assert_eq!(call(&mut cluster, 2, "DBSIZE"), ":80");
    assert_nothing_is_left(&mut cluster);
}

#[test]
fn each_command_has_its_own_reply() {
    let mut cluster = cluster_of(3, 2);
    let [a, b, c, d] = [(0, 0), (1, 0), (2, 0), (3, 0)].map(|(s, n)| key(&cluster, s, n));
    let [e, f] = [0, 1].map(|shard| key(&cluster, shard, 1));
    for line in [format!("SET {a} 1"), format!("SET {c} 1"), format!("SET {e} 1")] {
        call(&mut cluster, 1, &line);
    }
    let lines = [format!("DEL {a} {b}"), format!("MSETNX {c} 2 {d} 2"), format!("SMOVE {e} {f} x")];
    let tokens = send(&mut cluster, 1, &lines);
    let got = replies(&mut cluster, tokens);
    assert_eq!([&got[0], &got[1], &got[2][..10]], [":1", ":0", "-WRONGTYPE"]);
    assert_eq!(committed(&cluster), 1);
}

#[test]
fn a_refusal_concerns_only_the_command_that_has_caused_it() {
    let mut cluster = cluster_of(1, 1);
    let [a, b, c, d] = [0, 1, 2, 3].map(|shard| key(&cluster, shard, 0));
    call(&mut cluster, 1, &format!("MSET {a} 1 {b} 1"));
    cluster.run(2 * TICK);
    cluster.core_mut(addr(1, 0)).set_memory_budget(1);
    let tokens = send(&mut cluster, 1, &[format!("MSETNX {c} 1 {d} 1"), format!("DEL {a} {b}")]);
    let got = replies(&mut cluster, tokens);
    assert_eq!([&got[0][..4], &got[1]], ["-OOM", ":2"]);
    assert_nothing_is_left(&mut cluster);
}

#[test]
fn a_shard_that_stands_still_holds_up_the_others_once_and_briefly() {
    let mut cluster = cluster_of(3, 1);
    let leader = |shard| cluster.leader(shard).expect("it is led").node.get();
    let (node, paused) = (leader(0), leader(2));
    assert!(node != paused && leader(1) != paused);
    cluster.pause(paused, true);
    let mut stalled = Vec::new();
    for (round, ticks) in [(0, 4..11), (3, 0..4)] {
        // The first begins at once, and the other two wait for it together.
        let shards = [[0, 1], [0, 2], [0, 1]];
        let lines = [0, 1, 2].map(|n| mset(&cluster, shards[n], round + n, "v"));
        let tokens = send(&mut cluster, node, &lines);
        cluster.run(ticks.start * TICK);
        assert_eq!(cluster.answer(tokens[2]), None, "it has not joined");
        cluster.run((ticks.end - ticks.start) * TICK);
        assert_eq!(cluster.answer(tokens[2]).map(show).as_deref(), Some("+OK"), "round {round}");
        stalled.push(tokens[1]);
    }
    assert_eq!(replies(&mut cluster, stalled), ["+OK"; 2]);
    cluster.pause(paused, false);
    assert_nothing_is_left(&mut cluster);
}

#[test]
fn shared_batches_of_three_nodes_on_the_same_keys_stay_atomic() {
    let mut cluster = cluster_of(3, 3);
    let mut tokens = Vec::new();
    for node in 1..=3 {
        let lines: Vec<_> = (0..20).map(|n| mset(&cluster, [0, 1], n, &node.to_string())).collect();
        tokens.extend(send(&mut cluster, node, &lines));
    }
    assert_eq!(replies(&mut cluster, tokens), ["+OK"; 60]);
    assert!(total(&cluster, |it| it.transaction_conflicts) > 0);
    for number in 0..20 {
        let [a, b] = [0, 1].map(|shard| format!("GET {}", key(&cluster, shard, number)));
        assert_eq!(call(&mut cluster, 1, &a), call(&mut cluster, 2, &b));
    }
    assert_nothing_is_left(&mut cluster);
}

#[test]
fn a_pipeline_keeps_its_order_when_its_attempt_is_given_up() {
    let mut cluster = cluster_of(3, 4);
    let rival = [mset(&cluster, [0, 1], 1, "rival")];
    let mut tokens = send(&mut cluster, 2, &rival);
    let other = [mset(&cluster, [0, 1], 1, "other")];
    tokens.extend(send(&mut cluster, 1, &other));
    let line = |value: usize| mset(&cluster, [0, 1], 0, &value.to_string());
    let commands = (0..30).map(|value| command(&cluster, &line(value))).collect();
    tokens.extend(cluster.submit_all(addr(1, 0), Via::Plain, ReadMode::Leader, None, commands));
    assert_eq!(replies(&mut cluster, tokens), ["+OK"; 32]);
    let get = format!("GET {}", key(&cluster, 1, 0));
    assert_eq!(call(&mut cluster, 3, &get), "$29");
}
