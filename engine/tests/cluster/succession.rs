//! A leader stands still, is cut off or ends: what clients get whose commands were sent to it.

use coracle_driver::testing::{Cluster, ClusterOptions};
use coracle_engine::command::decode;
use coracle_engine::testing::{addr, show};
use coracle_engine::{CoreAddr, Reply, Token};
use coracle_raft::GroupId;

use crate::pipeline::together;

/// Steps of a tick, and ticks for which a command may wait for an answer.
const TICK: u64 = 10;
const PATIENCE: u64 = 100;

/// One group, its leader, and another node.
fn one_group() -> (Cluster, CoreAddr, CoreAddr) {
    let options = ClusterOptions { groups: 1, buckets: 4, ..ClusterOptions::default() };
    let mut cluster = Cluster::new(options);
    cluster.wait_for_leaders();
    let leader = cluster.leader(0).expect("it was waited for");
    assert_eq!(cluster.call(leader, "SET k v"), Reply::OK);
    cluster.wait_for_log_time();
    cluster.configuration();
    cluster.run(10 * TICK);
    (cluster, leader, addr(leader.node.get() % 3 + 1, 0))
}

/// Waits for a leader that is not `old`, and then a little longer: for the first entry of its term,
/// a question and an answer.
fn answers(cluster: &mut Cluster, old: CoreAddr, tokens: &[Token]) -> Vec<String> {
    let other = |cluster: &Cluster| cluster.leader(0).is_some_and(|at| at != old);
    assert!(cluster.run_until(2 * PATIENCE * TICK, other), "nobody else leads");
    cluster.run(6 * TICK);
    let show = |token: &Token| cluster.answer(*token).map_or_else(String::new, show);
    tokens.iter().map(show).collect()
}

/// The old leader stands still with commands that it has not seen: the next one executes them, and
/// the old one, when it wakes up, does not do it again.
#[test]
fn commands_to_a_paused_leader_go_to_the_next_one() {
    let (mut cluster, old, at) = one_group();
    cluster.pause(old.node.get(), true);
    let read = cluster.submit(at, &[b"GET", b"k"]);
    let write = cluster.submit(at, &[b"INCR", b"n"]);
    let run = ["APPEND a 1", "APPEND a 2"].map(|text| {
        let args: Vec<&[u8]> = text.split(' ').map(str::as_bytes).collect();
        decode(&args, cluster.wall()).expect("a command")
    });
    let run = together(&mut cluster, at, run.to_vec());
    let got = answers(&mut cluster, old, &[read, write, run[0], run[1]]);
    assert_eq!(got, ["$v", ":1", ":1", ":2"]);
    cluster.pause(old.node.get(), false);
    cluster.wait_for_leaders();
    cluster.assert_replicas_agree();
    assert_eq!(
        ["n", "a"].map(|key| show(&cluster.call(old, &format!("GET {key}")))),
        ["$1", "$12"]
    );
}

/// The same when it ends, and its links with it.
#[test]
fn commands_to_a_leader_that_ends_go_to_the_next_one() {
    let (mut cluster, old, at) = one_group();
    cluster.pause(old.node.get(), true);
    let write = cluster.submit(at, &[b"INCR", b"n"]);
    cluster.run(TICK);
    cluster.kill(old.node.get());
    cluster.pause(old.node.get(), false);
    assert_eq!(answers(&mut cluster, old, &[write]), [":1"]);
    cluster.start(old.node.get());
    cluster.wait_for_leaders();
    cluster.assert_replicas_agree();
}

/// A leadership that is handed over under load leaves nothing open: the old leader goes on and
/// answers.
#[test]
fn nothing_is_left_open_when_leadership_is_handed_over() {
    let (mut cluster, _, _) = one_group();
    let mut sum = 0;
    for round in 0..60u32 {
        let leader = cluster.leader(0).expect("it leads");
        let at = addr(leader.node.get() % 3 + 1, 0);
        let next = addr(round % 3 + 1, 0).node;
        let mut tokens = Vec::new();
        for step in 0..12 {
            if step == 4 {
                cluster.core_mut(leader).transfer_leadership(GroupId::new(0), next);
            }
            tokens.push(cluster.submit(at, &[b"INCR", b"n"]));
            cluster.run(u64::from(round % 3));
        }
        let mut got: Vec<_> = tokens.into_iter().map(|token| cluster.wait(token)).collect();
        got.sort_by_key(|reply| if let Reply::Integer(n) = reply { *n } else { -1 });
        let want: Vec<_> = (sum + 1..=sum + 12).map(Reply::Integer).collect();
        assert_eq!(got, want, "round {round}");
        sum += 12;
        cluster.wait_for_leaders();
    }
}

/// The log of a restarted node matches long before it is applied. It got the leadership back by
/// that alone, and clients waited for the rest of its replay.
#[test]
fn a_node_leads_again_only_after_its_replay() {
    let options = ClusterOptions { groups: 1, buckets: 4, ..ClusterOptions::default() };
    let mut cluster = Cluster::with_config(options, |config| config.balance_after_ticks = 20);
    cluster.wait_for_leaders();
    cluster.wait_for_log_time();
    cluster.configuration();
    cluster.run(PATIENCE * TICK);
    let preferred = cluster.leader(0).expect("it was waited for");
    let push = format!("RPUSH list {}", "v".repeat(2000));
    for length in 1..=600 {
        assert_eq!(cluster.call(preferred, &push), Reply::Integer(length));
    }
    cluster.kill(preferred.node.get());
    answers(&mut cluster, preferred, &[]);

    cluster.start(preferred.node.get());
    cluster.delay_reads(preferred, true);
    let leads = |cluster: &Cluster| cluster.leader(0) == Some(preferred);
    assert!(!cluster.run_until(3 * PATIENCE * TICK, leads), "it leads while it replays");
    cluster.delay_reads(preferred, false);
    assert!(cluster.run_until(3 * PATIENCE * TICK, leads), "it never leads again");
}
