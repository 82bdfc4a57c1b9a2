//! Blocking commands (Redis, "BLPOP").

use coracle_driver::testing::{Cluster, ClusterOptions};
use coracle_engine::testing::{addr, show};
use coracle_engine::{Input, ReadMode, Reply, Token, Unblock, Via};

use crate::cross_shard::{A, B, C, call, cluster_of, command, multi, run, total};
use crate::two_phase::leader_of;

/// Steps in which a waiter has its element. A poll that is not answered takes up to 500.
const PROMPTLY: u64 = 60;

fn send(cluster: &mut Cluster, node: u32, line: &str) -> Token {
    send_all(cluster, node, &[line])[0]
}

pub(super) fn send_all(cluster: &mut Cluster, node: u32, lines: &[&str]) -> Vec<Token> {
    let commands = lines.iter().map(|line| command(cluster, line)).collect();
    cluster.submit_all(addr(node, 0), Via::Plain, ReadMode::Leader, None, commands)
}

/// Sends a command, and waits until it blocks.
fn block(cluster: &mut Cluster, node: u32, line: &str) -> Token {
    let (before, token) = (blocked(cluster), send(cluster, node, line));
    assert!(cluster.run_until(100, |it| blocked(it) > before), "{:?}", cluster.answer(token));
    token
}

fn blocked(cluster: &Cluster) -> u64 {
    total(cluster, |stats| stats.blocked_clients)
}

#[track_caller]
fn prompt_reply(cluster: &mut Cluster, token: Token) -> String {
    assert!(cluster.run_until(PROMPTLY, |it| it.answer(token).is_some()), "it sleeps on");
    show(&cluster.wait(token))
}

fn other_than(node: u32) -> u32 {
    node % 3 + 1
}

#[test]
fn every_pop_is_woken_on_every_node_and_gives_the_same_without_waiting() {
    let mut cluster = cluster_of(3, 1);
    cluster.add_spare(1);
    let (list, set) = (format!("RPUSH {B} x y"), format!("ZADD {B} 1 x 2 y"));
    let cases = [
        (format!("BLPOP {B} 0"), &list, "[$c $x]"),
        (format!("BRPOP {A} {B} {C} 0"), &list, "[$c $y]"),
        (format!("BRPOP {B} {A} {B} 0"), &list, "[$c $y]"),
        (format!("BLMPOP 0 2 {A} {B} RIGHT COUNT 5"), &list, "[$c [$y $x]]"),
        (format!("BLMPOP 0 2 {B} {A} LEFT"), &list, "[$c [$x]]"),
        (format!("BLMOVE {B} {A} LEFT LEFT 0"), &list, "$x"),
        (format!("BRPOPLPUSH {B} {{{B}}}2 0"), &list, "$y"),
        (format!("BZPOPMIN {A} {B} 0"), &set, "[$c $x Double(1.0)]"),
        (format!("BZPOPMAX {B} {A} 0"), &set, "[$c $y Double(2.0)]"),
        (format!("BZMPOP 0 2 {B} {C} MAX"), &set, "[$c [[$y Double(2.0)]]]"),
    ];
    for (node, (pop, push, want)) in (1..=4).flat_map(|n| cases.iter().map(move |it| (n, it))) {
        let token = block(&mut cluster, node, pop);
        call(&mut cluster, 1, push);
        assert_eq!(prompt_reply(&mut cluster, token), *want, "{pop} on {node}");
        call(&mut cluster, 1, &format!("DEL {A} {B}"));
        call(&mut cluster, 1, push);
        assert_eq!(call(&mut cluster, node, pop), *want, "{pop} on {node}");
        call(&mut cluster, 1, &format!("DEL {A} {B}"));
    }
    assert_eq!(blocked(&cluster), 0);
}

#[test]
fn the_oldest_waiters_are_served_and_only_they_take_log_entries() {
    let mut cluster = cluster_of(3, 2);
    let node = other_than(leader_of(&cluster, A));
    let before = total(&cluster, |stats| stats.proposals);
    let tokens: Vec<_> = (0..5).map(|_| block(&mut cluster, node, "BLPOP b 0")).collect();
    call(&mut cluster, 1, "RPUSH b 0 1 2");
    for (number, &token) in tokens[..3].iter().enumerate() {
        assert_eq!(prompt_reply(&mut cluster, token), format!("[$b ${number}]"));
    }
    assert_eq!(total(&cluster, |stats| stats.proposals) - before, 4);
    // The pusher's own pop comes too late.
    send_all(&mut cluster, node, &["RPUSH b 3", "RPUSH b 4", "BLPOP b 0"]);
    assert_eq!(prompt_reply(&mut cluster, tokens[3]), "[$b $3]");
    assert_eq!(prompt_reply(&mut cluster, tokens[4]), "[$b $4]");
}

#[test]
fn the_order_of_keys_is_their_priority_across_shards() {
    let mut cluster = cluster_of(3, 3);
    for keys in [[A, B, C], [C, B, A], [B, C, A]] {
        let token = block(&mut cluster, 1, &format!("BLPOP {} 0", keys.join(" ")));
        let pushes = multi(&cluster, &[], &[A, B, C].map(|key| format!("RPUSH {key} x")));
        run(&mut cluster, 2, pushes);
        assert_eq!(prompt_reply(&mut cluster, token), format!("[${} $x]", keys[0]));
        call(&mut cluster, 1, &format!("DEL {A} {B} {C}"));
    }
}

#[test]
fn later_commands_wait_until_the_timeout_and_transactions_do_not_block() {
    let mut cluster = cluster_of(3, 4);
    let began = cluster.wall().0;
    let tokens = send_all(&mut cluster, 1, &["BLPOP b c 0.5", "RPUSH b x", "SET k v"]);
    cluster.wait(tokens[2]);
    assert!((500..700).contains(&(cluster.wall().0 - began)));
    assert_eq!(cluster.answer(tokens[0]), Some(&Reply::Null));
    let lines = ["BLPOP c b 0", "BLPOP b 0", "BZPOPMIN a 0", "XREAD BLOCK 0 STREAMS a $"];
    let transaction = multi(&cluster, &[], &lines.map(String::from));
    assert_eq!(run(&mut cluster, 1, transaction), "[[$b $x] _ _ _]");
    assert!(call(&mut cluster, 1, "BLPOP b k 0").starts_with("-WRONGTYPE"));
}

#[test]
fn a_waiter_whose_client_has_left_takes_nothing() {
    let mut cluster = cluster_of(3, 5);
    let [closed, half_closed, stays] = [(); 3].map(|()| block(&mut cluster, 1, "BLPOP b 0"));
    let clients = [closed, half_closed].map(|token| cluster.client_of(token));
    cluster.core_mut(addr(1, 0)).handle(Input::ClientGone(clients[0]));
    cluster.core_mut(addr(1, 0)).client_leaves(clients[1]);
    call(&mut cluster, 2, "RPUSH b x y");
    assert_eq!(prompt_reply(&mut cluster, stays), "[$b $x]");
    assert!(cluster.is_disconnected(half_closed));
    assert_eq!((call(&mut cluster, 2, "LLEN b"), blocked(&cluster)), (":1".into(), 0));
}

#[test]
fn a_try_that_waits_for_a_leader_ends_with_its_client() {
    let mut cluster = cluster_of(3, 6);
    let leader = leader_of(&cluster, A);
    let node = other_than(leader);
    call(&mut cluster, node, "RPUSH b x");
    cluster.run(100);
    cluster.kill(leader);
    cluster.run(10);
    let token = send(&mut cluster, node, "BLPOP b 0");
    let client = cluster.client_of(token);
    cluster.core_mut(addr(node, 0)).handle(Input::ClientGone(client));
    assert_eq!(call(&mut cluster, node, "LLEN b"), ":1");
}

#[test]
fn unblocking_ends_a_waiter() {
    let mut cluster = cluster_of(1, 7);
    for (how, want) in [(Unblock::Timeout, "_"), (Unblock::Error, "-UNBLOCKED")] {
        let token = block(&mut cluster, 1, "BLPOP b 0");
        let client = cluster.client_of(token);
        cluster.core_mut(addr(1, 0)).unblock(client, how);
        assert!(prompt_reply(&mut cluster, token).starts_with(want));
        let next = vec![command(&cluster, "BLPOP b 0")];
        let next = cluster.submit_all(addr(1, 0), Via::Plain, ReadMode::Leader, Some(token), next);
        cluster.run(50);
        assert_eq!(cluster.answer(next[0]), None, "only one command was unblocked");
    }
}

#[test]
fn readers_of_streams_are_woken_by_entries_and_by_the_end_of_their_group() {
    let mut cluster = cluster_of(3, 8);
    cluster.add_spare(1);
    // The spare answers once it knows all leaders.
    call(&mut cluster, 4, "DBSIZE");
    call(&mut cluster, 1, "XADD b 1-1 f old");
    call(&mut cluster, 1, "XGROUP CREATE b g $");
    let read = "XREAD BLOCK 0 STREAMS c b $ $";
    let readers = [1, 1, 4].map(|node| block(&mut cluster, node, read));
    let consume = "XREADGROUP GROUP g me BLOCK 0 STREAMS b >";
    let consumers = [(); 2].map(|()| block(&mut cluster, 2, consume));
    call(&mut cluster, 1, "XADD b 2-1 f new");
    let want = call(&mut cluster, 1, "XREAD STREAMS b 1-1");
    for token in readers.into_iter().chain([consumers[0]]) {
        assert_eq!(prompt_reply(&mut cluster, token), want);
    }
    assert_eq!(call(&mut cluster, 4, "XREAD COUNT 5 BLOCK 0 STREAMS c b + +"), want);
    let last = block(&mut cluster, 4, "XREAD BLOCK 0 STREAMS c b + $");
    call(&mut cluster, 1, "XADD c 0-1 f first");
    assert_eq!(prompt_reply(&mut cluster, last), call(&mut cluster, 1, "XREAD STREAMS c 0"));
    call(&mut cluster, 1, "XGROUP DESTROY b g");
    assert!(prompt_reply(&mut cluster, consumers[1]).starts_with("-NOGROUP"));
    for (end, want) in [("DEL b", "-NOGROUP"), ("FLUSHALL", "-NOGROUP"), ("SET b 1", "-WRONGTYPE")]
    {
        call(&mut cluster, 1, "XGROUP CREATE b g $ MKSTREAM");
        let token = block(&mut cluster, 2, consume);
        call(&mut cluster, 1, end);
        assert!(prompt_reply(&mut cluster, token).starts_with(want), "{end}");
    }
}

#[test]
fn waiters_outlast_their_leader() {
    for is_paused in [false, true] {
        let mut cluster = cluster_of(3, 9);
        let leader = leader_of(&cluster, A);
        let nodes = [other_than(leader), other_than(other_than(leader))];
        let tokens = nodes.map(|node| block(&mut cluster, node, "BRPOP b 0"));
        if is_paused {
            cluster.pause(leader, true);
        } else {
            cluster.kill(leader);
        }
        assert_eq!(call(&mut cluster, nodes[0], "LLEN b"), ":0");
        call(&mut cluster, nodes[0], "RPUSH b x x");
        assert_eq!(tokens.map(|token| prompt_reply(&mut cluster, token)), ["[$b $x]"; 2]);
    }
}

#[test]
fn without_a_majority_a_waiter_times_out_or_is_disconnected() {
    let mut cluster = cluster_of(3, 10);
    let early = block(&mut cluster, 1, "BLPOP b 1");
    cluster.kill(2);
    cluster.kill(3);
    let [late, patient] = ["BLPOP c 1", "BLPOP c 0"].map(|line| send(&mut cluster, 1, line));
    assert_eq!((cluster.wait(early), cluster.is_disconnected(early)), (Reply::Null, false));
    cluster.wait(late);
    assert!(cluster.is_disconnected(late), "nobody knows whether the list is empty");
    cluster.start(2);
    cluster.wait_for_leaders();
    call(&mut cluster, 1, "RPUSH c x");
    assert_eq!(show(&cluster.wait(patient)), "[$c $x]");
}

/// The leader appends the pop, and is alone until the deadline has passed.
#[test]
fn a_pop_with_an_unknown_outcome_closes_the_connection() {
    let mut cluster = cluster_of(3, 13);
    let leader = leader_of(&cluster, A);
    call(&mut cluster, leader, "RPUSH b x y");
    cluster.isolate(leader);
    let token = send(&mut cluster, leader, "BLPOP b 0");
    assert!(cluster.run_until(2500, |it| it.is_disconnected(token)));
}

#[cfg(feature = "planted")]
#[test]
fn planted_bugs_of_queues_are_found() {
    use coracle_engine::planted::{Bug, plant};
    let cases: [(Bug, fn()); 3] = [
        (Bug::UnknownPopRepeated, a_pop_with_an_unknown_outcome_closes_the_connection),
        (Bug::KeyPriorityIgnored, the_order_of_keys_is_their_priority_across_shards),
        (Bug::PushOvertakes, crate::push_order::a_push_does_not_overtake_the_data_of_its_job),
    ];
    for (bug, test) in cases {
        plant(Some(bug));
        assert!(std::panic::catch_unwind(test).is_err(), "{bug:?}");
    }
}

#[test]
fn core_ports_redirect() {
    let mut cluster = cluster_of(3, 11);
    let leader = leader_of(&cluster, A);
    let cases = [
        (leader, "BLPOP b 0.01", "_"),
        (other_than(leader), "BLPOP b 0", "-MOVED"),
        (leader, "BLMOVE b c LEFT LEFT 0", "-CROSSSLOT"),
    ];
    for (node, line, want) in cases {
        let commands = vec![command(&cluster, line)];
        let token = cluster.submit_all(addr(node, 0), Via::Core, ReadMode::Leader, None, commands);
        assert!(prompt_reply(&mut cluster, token[0]).starts_with(want), "{line}");
    }
}

#[test]
fn idle_waiters_share_few_polls_and_need_neither_reads_nor_entries() {
    let mut cluster = cluster_of(3, 12);
    let tokens: Vec<_> =
        (0..600).map(|n| send(&mut cluster, 1, &format!("BLPOP k{n} 0"))).collect();
    cluster.run(600);
    let work = |cluster: &Cluster| {
        (total(cluster, |it| it.forwarded), total(cluster, |it| it.reads_served + it.proposals))
    };
    let before = work(&cluster);
    cluster.run(500);
    let (polls, others) = (work(&cluster).0 - before.0, work(&cluster).1 - before.1);
    assert!(blocked(&cluster) == 600 && polls <= 14 && others <= 4, "{polls}, {others}");
    call(&mut cluster, 2, "RPUSH k77 x");
    assert_eq!(prompt_reply(&mut cluster, tokens[77]), "[$k77 $x]");
}

#[test]
fn waiters_count_against_a_limit() {
    let options = ClusterOptions { nodes: 1, ..ClusterOptions::default() };
    let mut cluster = Cluster::with_config(options, |config| config.inflight_bytes_max = 10 << 20);
    let line = format!("BLPOP {}0", format!("{} ", "k".repeat(1000)).repeat(2000));
    let first = send(&mut cluster, 1, &line);
    assert!(cluster.run_until(1000, |it| blocked(it) == 1), "it waits for the new cluster");
    assert!(call(&mut cluster, 1, &line).starts_with("-OOM the blocked commands"));
    let client = cluster.client_of(first);
    cluster.core_mut(addr(1, 0)).handle(Input::ClientGone(client));
    block(&mut cluster, 1, &line);
}
