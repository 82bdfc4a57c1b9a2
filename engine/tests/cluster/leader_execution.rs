//! Reads without a round, delegations, and scripts on a core.

use coracle_driver::testing::{Cluster, ClusterOptions};
use coracle_engine::command::Command;
use coracle_engine::testing::{addr, show};
use coracle_engine::{CoreStats, Reply};

use crate::colocated::{WHOLE, cluster, cluster_with, multi, script, script_on};
use crate::cross_shard::{assert_nothing_is_left, run, submit, total};
use crate::databases::{call, command, send};
use crate::outcomes::{Failure, follower, leader, wait_for_next_leader};
use crate::pipeline::together;

/// Steps of a message in [`steady_cluster`].
const HOP: u64 = 5;

fn steady_cluster() -> Cluster {
    cluster_with(ClusterOptions { net_steps: HOP..=HOP, disk_steps: 1..=1, ..Default::default() })
}

fn counts(cluster: &Cluster, node: u32) -> CoreStats {
    cluster.core(addr(node, 0)).stats()
}

fn round_trips(cluster: &mut Cluster, node: u32, command: Command) -> u64 {
    cluster.run(100);
    let (token, mut steps) = (submit(cluster, node, command), 0);
    while cluster.answer(token).is_none() {
        cluster.step();
        steps += 1;
    }
    assert!(!show(&cluster.wait(token)).contains('-'));
    steps / (2 * HOP)
}

/// Returns a node that believes that it leads, and has stood still since another took over.
fn depose(cluster: &mut Cluster) -> u32 {
    cluster.run(30);
    let old = leader(cluster);
    cluster.pause(old, true);
    (1..=3).filter(|&other| other != old).for_each(|other| cluster.mute(other, old));
    wait_for_next_leader(cluster, old);
    old
}

fn run_on_deposed(cluster: &mut Cluster, old: u32, command: Command) -> Reply {
    cluster.pause(old, false);
    let token = submit(cluster, old, command);
    cluster.heal();
    cluster.wait(token)
}

#[test]
fn a_command_takes_one_round_trip_at_the_leader_and_two_elsewhere() {
    let mut cluster = steady_cluster();
    cluster.add_spare(1);
    call(&mut cluster, 1, WHOLE, "MSET next job job 0");
    for (node, want) in [(leader(&cluster), 1), (follower(&cluster), 2), (4, 2)] {
        let commands = [
            script_on(WHOLE, &["a"], "INCR a"),
            script_on(WHOLE, &["next"], "GET next;INCR $;RPUSH done $;TIME"),
            script(WHOLE, "LPOP nothing"),
            multi(&cluster, WHOLE, &["INCR a", "INCR b"]),
            command(&cluster, WHOLE, "MSET a 1 b 2"),
        ];
        assert_eq!(commands.map(|it| round_trips(&mut cluster, node, it)), [want; 5], "{node}");
    }
}

#[test]
fn clients_of_all_nodes_and_cores_share_one_queue() {
    let mut cluster = cluster_with(ClusterOptions { cores: 2, ..Default::default() });
    let mut tokens = Vec::new();
    for n in 0..300 {
        let at = addr(n % 3 + 1, n as u16 % 2);
        tokens.extend(together(&mut cluster, at, vec![script(WHOLE, "INCR a")]));
        cluster.step();
    }
    let mut replies: Vec<_> = tokens.into_iter().map(|it| show(&cluster.wait(it))).collect();
    replies.sort_by_key(|reply| (reply.len(), reply.clone()));
    assert_eq!(replies, (1..=300).map(|n| format!("[:{n}]")).collect::<Vec<_>>());
    assert_eq!(total(&cluster, |it| it.transaction_conflicts), 0);
    assert_eq!(counts(&cluster, leader(&cluster)).scripts_on_core, 300);
}

/// The leader fails at each step of a delegation's way.
fn delegated_commands_get_their_true_replies(failure: Failure) {
    const STEPS: u64 = 14;
    let mut cluster = cluster();
    let jobs: Vec<_> = (0..=STEPS).map(|job| job.to_string()).collect();
    call(&mut cluster, 1, WHOLE, &format!("RPUSH b {}", jobs.join(" ")));
    let mut resolved = 0;
    for round in 0..STEPS {
        let (old, node) = (leader(&cluster), follower(&cluster));
        let count = |it: &Cluster| it.core(addr(node, 0)).stats().forwards_resolved;
        let commands = vec![
            script_on(WHOLE, &["b"], "LPOP b"),
            command(&cluster, WHOLE, "INCR a"),
            multi(&cluster, WHOLE, &["GET a", "LLEN b"]),
        ];
        let (before, tokens) = (count(&cluster), together(&mut cluster, addr(node, 0), commands));
        cluster.run(round);
        failure.begin(&mut cluster, old, node);
        let replies: Vec<_> = tokens.into_iter().map(|it| show(&cluster.wait(it))).collect();
        let (done, left) = (round + 1, STEPS - round);
        assert_eq!(replies.join(" "), format!("[${round}] :{done} [${done} :{left}]"), "untrue");
        resolved += count(&cluster) - before;
        failure.end(&mut cluster, old);
    }
    assert!(resolved >= 4, "only {resolved} delegations were in doubt");
    assert_nothing_is_left(&mut cluster);
}

#[test]
pub(super) fn delegations_are_answered_when_the_leader_is_killed() {
    delegated_commands_get_their_true_replies(Failure::Killed);
}

#[test]
fn delegations_are_answered_when_the_leader_is_paused_or_its_link_breaks() {
    delegated_commands_get_their_true_replies(Failure::Paused);
    delegated_commands_get_their_true_replies(Failure::LinkBroken);
}

/// It waits behind a batch that cannot commit, while the question about it is appended.
#[test]
pub(super) fn a_delegation_that_was_resolved_as_not_executed_never_is() {
    let mut cluster = cluster();
    let (leader, node) = (leader(&cluster), follower(&cluster));
    (1..=3).for_each(|node| cluster.freeze_disk(node, true));
    submit(&mut cluster, leader, script(WHOLE, "INCR a"));
    let token = submit(&mut cluster, node, script(WHOLE, "INCR b"));
    cluster.run(5);
    cluster.cut(leader, node);
    cluster.heal();
    cluster.run(80);
    (1..=3).for_each(|node| cluster.freeze_disk(node, false));
    assert_eq!(show(&cluster.wait(token)), "[:1]", "executed twice");
    assert_eq!(call(&mut cluster, node, WHOLE, "GET b"), "$1", "executed twice");
}

#[test]
fn what_the_leader_returns_keeps_its_place_in_a_pipeline() {
    let mut cluster = cluster();
    let node = follower(&cluster);
    call(&mut cluster, node, WHOLE, &format!("RPUSH long {}", "x".repeat(300_000)));
    for reason in ["LONG", "DBSIZE", "SELECT 163;INCR elsewhere", "LINDEX long 0"] {
        let before = counts(&cluster, node).delegations_returned;
        let bodies = ["SET a 1", &format!("APPEND a 2;{reason}"), "APPEND a 3;GET a"];
        let tokens =
            together(&mut cluster, addr(node, 0), bodies.map(|it| script(WHOLE, it)).into());
        assert_eq!(show(&cluster.wait(tokens[2])), "[:3 $123]", "{reason}");
        assert_eq!(counts(&cluster, node).delegations_returned, before + 1, "{reason}");
    }
    assert_nothing_is_left(&mut cluster);
}

#[test]
fn a_leader_with_older_users_runs_no_script_of_others() {
    let mut cluster = cluster();
    let (leader, node) = (leader(&cluster), follower(&cluster));
    cluster.set_users_version(node, 2);
    for (version, runs) in [(1, 0), (2, 1), (3, 2)] {
        cluster.set_users_version(leader, version);
        cluster.run(100);
        assert_eq!(run(&mut cluster, node, script(WHOLE, "INCR a")), format!("[:{version}]"));
        assert_eq!(counts(&cluster, leader).scripts_on_core, runs);
    }
}

#[test]
pub(super) fn a_script_that_is_too_long_for_a_core_leaves_nothing_there() {
    let mut cluster = cluster();
    let node = leader(&cluster);
    let reply = run(&mut cluster, node, script(WHOLE, "INCR a;LONG;INCR b"));
    assert_eq!(call(&mut cluster, node, WHOLE, "MGET a b"), "[$1 $1]", "half of it");
    assert_eq!(reply, "[:1 :1]");
    run(&mut cluster, node, script(WHOLE, "INCR a;LONG;INCR b"));
    assert_eq!(counts(&cluster, node).scripts_declined, 1, "the next call goes to a thread");
}

#[test]
pub(super) fn a_deposed_leader_does_not_answer_that_there_is_no_job() {
    let mut cluster = cluster();
    let old = depose(&mut cluster);
    assert_eq!(call(&mut cluster, old % 3 + 1, WHOLE, "RPUSH jobs one"), ":1");
    let reply = run_on_deposed(&mut cluster, old, script(WHOLE, "LPOP jobs"));
    assert_eq!(show(&reply), "[$one]", "stale");
}

/// It hears of the next leader while its round is open. The confirming read used to become a
/// follower read then, and succeed (`sim --seed 912535 --profile scripts`).
#[test]
pub(super) fn a_successor_confirms_no_read_of_a_deposed_leader() {
    for steps in 0..12 {
        let mut cluster = cluster();
        let old = depose(&mut cluster);
        let next = old % 3 + 1;
        assert_eq!(call(&mut cluster, next, WHOLE, "RPUSH jobs one"), ":1");
        (1..=3).filter(|&other| other != old).for_each(|other| cluster.mute(old, other));
        cluster.pause(old, false);
        let token = submit(&mut cluster, old, script(WHOLE, "LPOP jobs"));
        cluster.run(5 * steps);
        send(&mut cluster, next, WHOLE, "INCR other");
        cluster.heal();
        assert_eq!(show(&cluster.wait(token)), "[$one]", "stale");
    }
}

/// The next leader has moved the shard's Unix time, which changes the version of no key.
#[test]
pub(super) fn what_a_deposed_leader_has_computed_by_its_time_is_not_committed() {
    let mut cluster = cluster();
    let end = cluster.wall().0 / 1000 + 7200;
    call(&mut cluster, 1, WHOLE, &format!("SET lock 1 EXAT {end}"));
    let old = depose(&mut cluster);
    (1..=3).for_each(|node| cluster.set_clock(node, 3_600_000));
    cluster.run(400);
    let token = send(&mut cluster, old % 3 + 1, WHOLE, "TTL lock");
    assert!(matches!(cluster.wait(token), Reply::Integer(1..=3600)));
    let reply = run_on_deposed(&mut cluster, old, script(WHOLE, "TTL lock;INCR a"));
    let Reply::Array(replies) = reply else { panic!("{reply:?}") };
    assert!(matches!(replies[0], Reply::Integer(1..=3600)), "time goes back: {replies:?}");
}

/// Scripts on two shards are not delegated.
#[test]
fn a_follower_that_is_behind_gives_no_stale_reply() {
    let mut cluster = cluster();
    let (leader, node) = (leader(&cluster), follower(&cluster));
    for (value, rest, want) in [(1, "GET a", "[$1 _]"), (2, "SET a $", "[$2 +OK]")] {
        cluster.run(100);
        cluster.mute(leader, node);
        call(&mut cluster, leader, 0, &format!("SET b {value}"));
        let token = submit(&mut cluster, node, script_on(0, &["a", "b"], &format!("GET b;{rest}")));
        cluster.heal();
        assert_eq!(show(&cluster.wait(token)), want);
    }
    assert_eq!(call(&mut cluster, leader, 0, "GET a"), "$2");
}

#[test]
fn plain_writes_do_not_starve_a_script_or_make_it_log_locks() {
    let mut cluster = cluster();
    let node = leader(&cluster);
    let mut count = 0;
    for body in ["INCR a", "LONG;INCR a"] {
        send(&mut cluster, node, WHOLE, "INCR a");
        let token = submit(&mut cluster, node, script_on(WHOLE, &["a"], body));
        for _ in 0..60 {
            send(&mut cluster, node, WHOLE, "INCR a");
            cluster.step();
            assert_eq!(total(&cluster, |it| it.transactions_prepared), 0);
        }
        assert!(matches!(cluster.answer(token), Some(Reply::Array(_))), "{body} is starved");
        cluster.run(30);
        count += 62;
        assert_eq!(call(&mut cluster, node, WHOLE, "GET a"), format!("${count}"));
    }
}
