//! Commands on hot keys: batches, lock sets, and shards or coordinators that fail.

use std::collections::BTreeSet;

use coracle_control::Change;
use coracle_driver::testing::Cluster;
use coracle_engine::command::Watched;
use coracle_engine::testing::{addr, show};
use coracle_engine::{ReadMode, Reply, Token, Via};

use crate::cross_shard::{
    A, A2, B, C, assert_nothing_is_left, call, cluster_of, command, eval, multi, shard_of, submit,
    total,
};
use crate::passes::{begin, script};

/// Clients that each send their next script as soon as the last one is answered.
struct Load {
    clients: Vec<(u32, String, Vec<&'static str>, Option<Token>)>,
    replies: Vec<String>,
}

impl Load {
    fn new(clients: impl IntoIterator<Item = (u32, String, Vec<&'static str>)>) -> Self {
        let clients = clients.into_iter().map(|(node, body, keys)| (node, body, keys, None));
        Self { clients: clients.collect(), replies: Vec::new() }
    }

    fn run(&mut self, cluster: &mut Cluster, steps: u64) {
        for _ in 0..steps {
            for (node, body, keys, token) in &mut self.clients {
                let reply = token.map(|token| cluster.answer(token).map(show));
                if cluster.is_up(*node) && reply != Some(None) {
                    self.replies.extend(reply.flatten());
                    *token = Some(begin(cluster, *node, body, keys));
                }
            }
            cluster.step();
        }
    }

    /// Returns the number of scripts that were answered, none with an error.
    fn finish(mut self, cluster: &mut Cluster) -> usize {
        for (node, .., token) in self.clients {
            if let Some(token) = token.filter(|_| cluster.is_up(node)) {
                self.replies.push(show(&cluster.wait(token)));
            }
        }
        let error = self.replies.iter().find(|reply| reply.starts_with('-'));
        assert_eq!(error, None, "slow, or refused");
        self.replies.len()
    }
}

fn on_all_nodes(body: &str, keys: &[&'static str]) -> Load {
    Load::new((0..6).map(|client| (client % 3 + 1, body.to_owned(), keys.to_vec())))
}

/// Far more commands than could commit one by one before their deadlines.
#[test]
fn a_burst_on_one_key_commits_in_batches() {
    let mut cluster = cluster_of(3, 1);
    let body = format!("INCR {A}");
    let tokens: Vec<_> = (0..900).map(|at| begin(&mut cluster, at % 3 + 1, &body, &[A])).collect();
    let replies: BTreeSet<_> = tokens.into_iter().map(|it| show(&cluster.wait(it))).collect();
    assert_eq!(replies, (1..=900).map(|number| format!("[:{number}]")).collect());
    assert!(total(&cluster, |it| it.transactions_committed) < 20);
    assert_nothing_is_left(&mut cluster);
}

#[test]
fn one_connection_fills_a_batch_in_order_and_a_failure_in_it_writes_nothing() {
    let mut cluster = cluster_of(3, 2);
    let push = |at: usize| {
        let end = if at % 20 == 7 { ";STOP" } else { "" };
        eval(&cluster, &format!("APPEND {A} {at},;INCR {B}{end}"), &[A], false)
    };
    let mut commands: Vec<_> = (0..60).map(push).collect();
    commands.push(command(&cluster, &format!("GET {A}")));
    let tokens = cluster.submit_all(addr(1, 0), Via::Plain, ReadMode::Leader, None, commands);
    let want: String = (0..60).filter(|at| at % 20 != 7).map(|at| format!("{at},")).collect();
    assert_eq!(show(&cluster.wait(tokens[60])), format!("${want}"));
    assert_eq!(show(&cluster.wait(tokens[27])), "-ERR stopped");
    assert_eq!(call(&mut cluster, 2, &format!("GET {B}")), "$57");
    assert_eq!(total(&cluster, |it| it.transactions_committed), 4);
}

#[test]
fn a_refused_batch_is_tried_command_by_command() {
    let mut cluster = cluster_of(1, 1);
    call(&mut cluster, 1, &format!("RPUSH {A} 1 2 3"));
    cluster.core_mut(addr(1, 0)).set_memory_budget(1);
    let bodies = [format!("LPOP {A}"), format!("SET {B} 1;LPOP {A}"), format!("LPOP {A}")];
    let commands = bodies.map(|body| eval(&cluster, &body, &[A], false)).into();
    let tokens = cluster.submit_all(addr(1, 0), Via::Plain, ReadMode::Leader, None, commands);
    let replies: Vec<_> = tokens.into_iter().map(|it| show(&cluster.wait(it))).collect();
    assert_eq!([&replies[0], &replies[1][..4], &replies[2]], ["[$1]", "-OOM", "[$2]"]);
}

#[test]
pub(super) fn a_batch_writes_other_buckets_of_a_shard_that_it_has_locked() {
    let mut cluster = cluster_of(3, 3);
    cluster.decline_scripts();
    let mut load = on_all_nodes(&format!("INCR {A}"), &[A]);
    load.run(&mut cluster, 60);
    let body = format!("GET {A};SET {A2} 1;SET {B} 1");
    assert!(script(&mut cluster, 1, &body, &[A]).ends_with("+OK]"));
    load.finish(&mut cluster);
    assert_eq!(call(&mut cluster, 2, &format!("GET {A2}")), "$1", "lost");
}

/// Each node first learns to lock one key, and then wants the other node's too.
#[test]
pub(super) fn crossed_lock_sets_and_a_flush_do_not_deadlock() {
    (0..16).for_each(cross_lock_sets_and_flush);
}

fn cross_lock_sets_and_flush(seed: u64) {
    let mut cluster = cluster_of(3, seed);
    // These keys are in the last shard, so the rivals conflict only on `A` and on `B`.
    let own = ["{a}1", "{a}2", "{a}3", "{a}4"];
    let rival = |node, key, own| (node, format!("INCR {key};INCR {own}"), vec![key, own]);
    let rivals = [(1, A), (3, A), (2, B), (3, B)].into_iter().zip(own);
    let mut load = Load::new(rivals.map(|((node, key), own)| rival(node, key, own)));
    load.run(&mut cluster, 100);
    load.finish(&mut cluster);
    let body = format!("INCR {A};INCR {B}");
    let both = [(1, [A, own[0]]), (2, [B, own[2]])]
        .map(|(node, keys)| begin(&mut cluster, node, &body, &keys));
    cluster.run(2 + seed % 8);
    let flush = command(&cluster, "FLUSHALL");
    let all = [both[0], both[1], submit(&mut cluster, 3, flush)];
    assert!(
        cluster.run_until(250, |it| all.iter().all(|&token| it.answer(token).is_some())),
        "slow"
    );
    assert!(all.iter().all(|&token| !matches!(cluster.answer(token), Some(Reply::Error(_)))));
    assert_eq!(total(&cluster, |it| it.transactions_recovered), 0);
}

/// With a missing key, a read of several must wait for later locks too.
#[test]
pub(super) fn busy_queues_do_not_starve_a_read() {
    let mut cluster = cluster_of(3, 5);
    cluster.decline_scripts();
    let mut load = on_all_nodes(&format!("INCR {A}"), &[A]);
    load.run(&mut cluster, 100);
    for _ in 0..4 {
        let read = command(&cluster, &format!("EXISTS {A} {{{A}}}missing"));
        let token = submit(&mut cluster, 1, read);
        load.run(&mut cluster, 50);
        assert_eq!(cluster.answer(token), Some(&Reply::Integer(1)), "starved");
    }
    load.finish(&mut cluster);
}

/// The script before the transaction changes the watched key only in its first attempt.
#[test]
pub(super) fn a_watch_fails_only_by_a_commit() {
    let mut cluster = cluster_of(3, 6);
    cluster.add_spare(1);
    for delay in 0..10 {
        call(&mut cluster, 1, &format!("MSET {A} {B} {B} 0"));
        let Reply::Array(versions) = cluster.call(addr(1, 0), &format!("WATCH {B}")) else {
            panic!("no versions")
        };
        let Reply::Integer(version) = versions[0] else { panic!("{versions:?}") };
        let watched = [Watched { key: B.into(), version }];
        let commands = vec![
            eval(&cluster, &format!("GET {A};INCR $"), &[A, B], false),
            multi(&cluster, &watched, &[format!("INCR {C}")]),
        ];
        let tokens = cluster.submit_all(addr(4, 0), Via::Plain, ReadMode::Leader, None, commands);
        cluster.run(delay);
        cluster.pause(4, true);
        call(&mut cluster, 1, &format!("SET {A} other"));
        cluster.pause(4, false);
        let has_changed = show(&cluster.wait(tokens[0])).starts_with(&format!("[${B} "));
        assert_eq!(cluster.wait(tokens[1]) == Reply::Null, has_changed, "uncommitted");
    }
}

#[test]
fn commands_on_a_shard_without_a_leader_keep_nobody_from_their_other_keys() {
    let mut cluster = cluster_of(3, 7);
    (0..3).for_each(|_| cluster.add_spare(1));
    cluster.change(1, &Change::Join([(2, vec![4, 5, 6])].into()));
    for (key, set) in [(A, 1), (C, 2)] {
        let shard = shard_of(&cluster, key);
        cluster.change(1, &Change::Move { shard, set });
    }
    cluster.wait_for_moves();
    call(&mut cluster, 1, &format!("SET {A} 0"));
    [4, 5].into_iter().for_each(|node| cluster.kill(node));
    let mset = |cluster: &mut Cluster| {
        let mset = command(cluster, &format!("MSET {A} 1 {C} 1"));
        submit(cluster, 1, mset)
    };
    let mut repeated = mset(&mut cluster);
    cluster.run(900);
    for round in 1..=60 {
        if let Some(reply) = cluster.answer(repeated).map(show) {
            assert!(reply.starts_with("-CLUSTERDOWN"), "{reply}");
            repeated = mset(&mut cluster);
        }
        // This one shares the queue of the other.
        let token = begin(&mut cluster, 1, &format!("INCR {A}"), &[A]);
        cluster.run(40);
        assert_eq!(cluster.answer(token).map(show), Some(format!("[:{round}]")));
        assert_eq!(total(&cluster, |it| it.transactions_prepared), 0);
    }
}

#[test]
fn the_others_see_no_error_when_a_node_fails_in_the_middle_of_its_batches() {
    for seed in 0..6 {
        let mut cluster = cluster_of(3, seed);
        let body = format!("INCR {A};INCR {B};INCR {C}");
        let (mut load, victim) = (on_all_nodes(&body, &[A, B]), seed as u32 % 3 + 1);
        load.run(&mut cluster, 100 + 7 * seed);
        load.clients.retain(|client| client.0 != victim);
        if seed < 3 {
            cluster.kill(victim);
        } else {
            cluster.pause(victim, true);
        }
        let plain = command(&cluster, &format!("INCRBY {A} 0"));
        let plain = submit(&mut cluster, victim % 3 + 1, plain);
        load.run(&mut cluster, 700);
        assert!(matches!(cluster.wait(plain), Reply::Integer(_)), "seed {seed}");
        let answered = load.finish(&mut cluster);
        let values = call(&mut cluster, victim % 3 + 1, &format!("MGET {A} {B} {C}"));
        let is_sum = |sum| values == format!("[${sum} ${sum} ${sum}]");
        assert!((answered..=answered + 2).any(is_sum), "{answered} scripts: {values}");
    }
}
