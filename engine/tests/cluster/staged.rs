//! Large transactions whose coordinators, leaders and replicas fail between their pieces.

use coracle_driver::testing::Cluster;
use coracle_engine::testing::{addr, show};
use coracle_engine::{ReadMode, Token, Via};

use crate::all_or_nothing::SPARE;
use crate::backups::{cut_around, read};
use crate::cross_shard::{
    A, B, assert_nothing_is_left, call, command, run, shard_of, submit, total,
};
use crate::large_commands::{cluster, list_of, push, words};
use crate::moves::{checkpoint, move_to, restart};

const COUNT: usize = 400;

/// A node begins to rename a list from `A` to `B`.
fn begin_rename(cluster: &mut Cluster, node: u32) -> Token {
    call(cluster, 1, &format!("DEL {A} {B}"));
    push(cluster, A, COUNT);
    assert_nothing_is_left(cluster);
    let rename = command(cluster, &format!("RENAME {A} {B}"));
    submit(cluster, node, rename)
}

/// Whether the list has its new name. It must be whole, and have only one.
fn is_renamed(cluster: &mut Cluster, node: u32) -> bool {
    let lists = [A, B].map(|key| call(cluster, node, &format!("LRANGE {key} 0 -1")));
    let is_renamed = lists[0] == "[]";
    let want =
        if is_renamed { ["[]".into(), list_of(COUNT)] } else { [list_of(COUNT), "[]".into()] };
    assert!(lists == want, "half of it: {:.60} and {:.60}", lists[0], lists[1]);
    is_renamed
}

#[test]
pub(super) fn a_crash_at_any_step_leaves_all_or_nothing() {
    let (mut cluster, mut outcomes) = (cluster(1), [0; 2]);
    for (victim, steps) in (1..=3).flat_map(|it| (10..130).step_by(9).map(move |n| (it, n))) {
        let token = begin_rename(&mut cluster, 1);
        cluster.run(steps);
        cluster.kill(victim);
        let reply = (victim != 1).then(|| show(&cluster.wait(token)));
        cluster.run(400);
        let is_renamed = is_renamed(&mut cluster, victim % 3 + 1);
        assert!(reply.is_none_or(|it| it == "+OK" && is_renamed), "node {victim} at step {steps}");
        outcomes[usize::from(is_renamed)] += 1;
        cluster.start(victim);
        cluster.run(2500);
    }
    assert!(outcomes.iter().all(|&count| count > 1), "{outcomes:?}");
    assert_nothing_is_left(&mut cluster);
}

/// The coordinator stands still, so nothing ends the transaction before the restart.
#[test]
fn pieces_outlast_checkpoints_restarts_and_moves() {
    let mut outcomes = [0; 2];
    for steps in (20..180).step_by(24) {
        let mut cluster = cluster(steps);
        cluster.add_spare(1);
        begin_rename(&mut cluster, SPARE);
        cluster.run(steps);
        cluster.kill(SPARE);
        for _ in 0..3 {
            cluster.checkpoint(1 << 20);
            cluster.run(4);
        }
        restart(&mut cluster, 1..=3);
        checkpoint(&mut cluster);
        cluster.start(SPARE);
        move_to(&mut cluster, &[1, 4, 5]);
        outcomes[usize::from(is_renamed(&mut cluster, 5))] += 1;
        assert_nothing_is_left(&mut cluster);
    }
    assert!(outcomes.iter().all(|&count| count > 0), "{outcomes:?}");
}

#[test]
pub(super) fn a_backup_at_any_step_has_all_or_nothing() {
    let (mut cluster, mut outcomes) = (cluster(1), [0; 2]);
    let whole = words(COUNT, |it| it.to_string()).replace(' ', "");
    for steps in (0..140).step_by(9) {
        let token = begin_rename(&mut cluster, 2);
        cluster.run(steps);
        let views = cut_around(&mut cluster, 1000, |_| {}).unwrap();
        let keys = Vec::from_iter(read(&mut cluster, &views).unwrap());
        assert!(keys.len() == 1 && keys[0].1 == whole, "half of it at step {steps}");
        outcomes[usize::from(keys[0].0 == B)] += 1;
        assert_eq!(show(&cluster.wait(token)), "+OK");
    }
    assert!(outcomes.iter().all(|&count| count > 1), "{outcomes:?}");
}

/// Its renewals end, and it is back too soon for its node to count as silent.
#[test]
pub(super) fn the_locks_of_a_restarted_coordinator_end() {
    // Some restarts fall between two ticks.
    for steps in [250, 253, 256, 259] {
        let mut cluster = cluster(1);
        let long = command(&cluster, &format!("RPUSH {A} {}", words(6000, |it| it.to_string())));
        submit(&mut cluster, SPARE, long);
        cluster.run(steps);
        assert!(total(&cluster, |it| it.transactions_prepared) > 0);
        cluster.kill(SPARE);
        cluster.start(SPARE);
        assert_nothing_is_left(&mut cluster);
        assert_eq!(show(&cluster.call(addr(1, 0), &format!("LLEN {A}"))), ":0");
    }
}

/// The deciding bucket aborts and drops its pieces while the coordinator stands still.
#[test]
pub(super) fn a_coordinator_that_was_given_up_commits_no_rest() {
    let mut cluster = cluster(1);
    let long = command(&cluster, &format!("RPUSH {A} {}", words(COUNT, |it| it.to_string())));
    let token = submit(&mut cluster, SPARE, long);
    assert!(cluster.run_until(200, |it| total(it, |it| it.proposals) > 12));
    cluster.pause(SPARE, true);
    cluster.run(50);
    assert_nothing_is_left(&mut cluster);
    cluster.pause(SPARE, false);
    assert_eq!(show(&cluster.wait(token)), format!(":{COUNT}"));
    assert!(call(&mut cluster, 1, &format!("LRANGE {A} 0 -1")) == list_of(COUNT), "half of it");
}

/// The read began before the large transaction, and has waited for another one.
#[test]
pub(super) fn an_old_read_passes_no_half_applied_transaction() {
    let mut cluster = cluster(1);
    let small = command(&cluster, &format!("MSET {A} 1 {B} 1"));
    assert_eq!(run(&mut cluster, SPARE, small.clone()), "+OK");
    assert_nothing_is_left(&mut cluster);
    submit(&mut cluster, SPARE, small);
    assert!(cluster.run_until(100, |it| total(it, |it| it.transactions_prepared) > 0));
    cluster.pause(SPARE, true);
    cluster.run(8);
    // On a core's port it has no guard, and so is one read of each shard that the core leads.
    let [of_a, at] = [A, B].map(|key| cluster.leader(shard_of(&cluster, key)).expect("a leader"));
    let count = vec![command(&cluster, "DBSIZE")];
    let token = cluster.submit_all(at, Via::Core, ReadMode::Leader, None, count)[0];
    cluster.run(8);
    let all = format!("MSET {}", words(150, |it| format!("{{{B}}}{it} 1")));
    assert_eq!(call(&mut cluster, 2, &all), "+OK");
    assert!(cluster.answer(token).is_none(), "it has not waited");
    cluster.pause(SPARE, false);
    assert_eq!(show(&cluster.wait(token)), if of_a == at { ":152" } else { ":151" }, "half of it");
}
