//! Delegations to siblings, and several in flight (`docs/internals/leader-execution.md`).

use coracle_driver::testing::{Cluster, ClusterOptions};
use coracle_engine::command::Command;
use coracle_engine::testing::{addr, show};
use coracle_engine::{CoreAddr, ReadMode, Token, Via};

use crate::colocated::{WHOLE, cluster, cluster_with, script, script_on};
use crate::connection_order::Connection;
use crate::cross_shard::{assert_nothing_is_left, call, command, submit};
use crate::outcomes::{follower, leader};
use crate::pipeline::together;
use crate::shared_batches::{TICK, key, replies};
use crate::sibling_reads::of_all_cores;

/// Each core has one of the three shards.
fn three_cores(nodes: u32) -> Cluster {
    cluster_with(ClusterOptions { nodes, cores: 3, ..Default::default() })
}

fn count_both(one: &str, other: &str) -> Command {
    script_on(0, &[one, other], &format!("INCR {one};INCR {other}"))
}

fn delegated(cluster: &Cluster, at: CoreAddr) -> u64 {
    cluster.core(at).stats().commands_delegated
}

/// Lets each client repeat its command for so many steps. Returns how many were executed.
fn repeat(cluster: &mut Cluster, clients: &[(CoreAddr, Command)], steps: u64) -> u64 {
    let (mut tokens, mut all): (Vec<Option<Token>>, _) = (vec![None; clients.len()], Vec::new());
    for _ in 0..steps {
        for ((at, command), token) in clients.iter().zip(&mut tokens) {
            if token.is_none_or(|it| cluster.answer(it).is_some()) {
                *token = together(cluster, *at, vec![command.clone()]).pop();
                all.extend(*token);
            }
        }
        cluster.step();
    }
    let replies = replies(cluster, all);
    assert_eq!(replies.iter().find(|it| it.contains('-')), None, "a command has failed");
    replies.len() as u64
}

/// Four clients on each core, each with its own key in shard 2 beside the hot one in shard 1.
fn rivals(cluster: &Cluster) -> Vec<(CoreAddr, Command)> {
    let cores = cluster.map().cores().flat_map(|at| [at; 4]).enumerate();
    cores.map(|(n, at)| (at, count_both(&key(cluster, 2, n + 1), &key(cluster, 1, 0)))).collect()
}

#[test]
fn the_cores_of_a_node_share_one_queue_for_as_long_as_a_key_is_contended() {
    for nodes in [1, 3] {
        let mut cluster = three_cores(nodes);
        let (clients, hot) = (rivals(&cluster), key(&cluster, 1, 0));
        let count = repeat(&mut cluster, &clients, 200 * TICK);
        assert_eq!(call(&mut cluster, 1, &format!("GET {hot}")), format!("${count}"));
        let sent: u64 = cluster.map().cores().map(|at| delegated(&cluster, at)).sum();
        let commits = of_all_cores(&cluster, |it| it.transactions_committed);
        assert!(2 * sent > count && 5 * commits < count, "{count} in {commits}, {sent} delegated");
        repeat(&mut cluster, &clients[..1], 100 * TICK);
        let before = delegated(&cluster, addr(1, 0));
        repeat(&mut cluster, &clients[..1], 10 * TICK);
        assert_eq!(delegated(&cluster, addr(1, 0)), before, "it has no rival any more");
        assert_nothing_is_left(&mut cluster);
    }
}

/// Their commands are seldom in one batch, and the sibling took that for the end of the contention.
#[test]
fn two_clients_that_take_turns_keep_their_common_queue() {
    let mut cluster = three_cores(1);
    let clients = [0, 4].map(|at| rivals(&cluster).swap_remove(at));
    repeat(&mut cluster, &clients, 20 * TICK);
    let before = of_all_cores(&cluster, |it| it.transaction_conflicts);
    assert!(repeat(&mut cluster, &clients, 200 * TICK) > 100 && before > 0);
    assert_eq!(of_all_cores(&cluster, |it| it.transaction_conflicts), before);
}

/// The pause is longer than any deadline.
#[test]
pub(crate) fn a_batch_is_executed_once_however_slow_its_sibling_is() {
    let mut cluster = three_cores(1);
    let (clients, client) = (rivals(&cluster), Connection::open(&mut cluster, 1));
    let (own, hot, plain) = (key(&cluster, 2, 0), key(&cluster, 1, 0), key(&cluster, 0, 0));
    repeat(&mut cluster, &clients, 30 * TICK);
    let pair = [command(&cluster, &format!("INCR {plain}")), count_both(&own, &hot)];
    cluster.pause_core(addr(1, 1), true);
    let tokens = client.submit(&mut cluster, [pair.clone(), pair].concat());
    cluster.run(150 * TICK);
    cluster.pause_core(addr(1, 1), false);
    let got = replies(&mut cluster, tokens);
    cluster.run(10 * TICK);
    assert_eq!(call(&mut cluster, 1, &format!("MGET {plain} {own}")), "[$2 $2]", "executed twice");
    assert_eq!([&got[0], &got[2]], [":1", ":2"]);
}

/// Plain writes make core 1 lock a key of shard 0, while core 0 only knows of that in shard 1.
#[test]
pub(crate) fn queues_that_choose_each_other_do_not_pass_commands_back() {
    let mut cluster = three_cores(1);
    let (low, hot, mut clients) = (key(&cluster, 0, 0), key(&cluster, 1, 0), rivals(&cluster));
    clients.push((addr(1, 1), count_both(&low, &hot)));
    clients.push((addr(1, 0), command(&cluster, &format!("INCR {low}"))));
    assert!(repeat(&mut cluster, &clients, 100 * TICK) > 100);
    assert!(delegated(&cluster, addr(1, 0)) > 0);
    assert_nothing_is_left(&mut cluster);
}

#[test]
fn what_a_sibling_returns_keeps_its_place_in_a_pipeline() {
    let mut cluster = three_cores(1);
    let (clients, own, hot) = (rivals(&cluster), key(&cluster, 2, 0), key(&cluster, 1, 0));
    call(&mut cluster, 1, &format!("RPUSH long {}", "x".repeat(300_000)));
    for reason in ["LONG", "DBSIZE", "LINDEX long 0"] {
        repeat(&mut cluster, &clients, 30 * TICK);
        let returned = |it: &Cluster| it.core(addr(1, 0)).stats().delegations_returned;
        let (before, bodies) =
            (returned(&cluster), ["SET # 1", &format!("APPEND # 2;{reason}"), "APPEND # 3;GET #"]);
        let scripts = bodies.map(|it| script_on(0, &[&own, &hot], &it.replace('#', &own)));
        let tokens = together(&mut cluster, addr(1, 0), scripts.into());
        assert_eq!(show(&cluster.wait(tokens[2])), "[:3 $123]", "{reason}");
        assert_eq!(returned(&cluster), before + 1, "{reason}");
    }
}

#[test]
fn connections_do_not_wait_for_each_others_delegations() {
    let mut cluster = cluster();
    let (leader, node) = (addr(leader(&cluster), 0), follower(&cluster));
    let before = cluster.core(leader).stats().forwards_received;
    (1..=3).for_each(|node| cluster.freeze_disk(node, true));
    let tokens =
        Vec::from_iter((0..10).map(|_| submit(&mut cluster, node, script(WHOLE, "INCR a"))));
    cluster.run(TICK);
    assert_eq!(cluster.core(leader).stats().forwards_received - before, 4);
    (1..=3).for_each(|node| cluster.freeze_disk(node, false));
    assert_eq!(replies(&mut cluster, tokens), Vec::from_iter((1..=10).map(|n| format!("[:{n}]"))));
}

/// The leader returns the second script, and the third has come meanwhile.
#[test]
pub(crate) fn a_command_waits_for_the_delegation_of_its_own_connection() {
    let mut cluster = cluster();
    let at = addr(follower(&cluster), 0);
    let first = together(
        &mut cluster,
        at,
        ["SET a 1", "APPEND a 2;LONG"].map(|it| script_on(WHOLE, &["a"], it)).into(),
    );
    let third = vec![script_on(WHOLE, &["a"], "APPEND a 3;GET a")];
    let third = cluster.submit_all(at, Via::Plain, ReadMode::Leader, Some(first[0]), third);
    assert_eq!(show(&cluster.wait(third[0])), "[:3 $123]", "overtaken");
}
