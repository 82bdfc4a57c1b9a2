//! Transactions whose coordinators, leaders and replicas fail between their steps.

use coracle_driver::testing::{Cluster, ClusterOptions};
use coracle_engine::testing::{addr, show};
use coracle_engine::{ReadMode, Via};

use crate::cross_shard::{
    A, A2, B, C, assert_nothing_is_left, call, cluster_of, command, multi, multi_once, run,
    shard_of, submit, total,
};
use crate::moves::{checkpoint, move_to, restart};

pub(super) fn leader_of(cluster: &Cluster, key: &str) -> u32 {
    cluster.leader(shard_of(cluster, key)).unwrap().node.get()
}

/// A cluster whose node 4 holds nothing, so that it can be lost with its transactions alone.
fn cluster_with_spare(seed: u64) -> Cluster {
    let mut cluster = cluster_of(3, seed);
    cluster.add_spare(1);
    assert_eq!(call(&mut cluster, 4, &format!("MSET {A} 0 {A2} 0 {B} 0")), "+OK");
    assert_nothing_is_left(&mut cluster);
    cluster
}

/// How far a transaction has come.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Progress {
    /// It has its final prepares, and so is committed.
    Final,
    /// It is in a session, and has its prepares.
    Prepared,
    /// The same with its decision.
    Decided,
}

const COMMITTED: [Progress; 2] = [Progress::Final, Progress::Decided];

/// Node 4 begins a transaction, and hangs. Its links stay up, so the locks stay for a while.
fn orphan(seed: u64, prepare: fn(&mut Cluster), lines: &[String], progress: Progress) -> Cluster {
    let mut cluster = cluster_with_spare(seed);
    prepare(&mut cluster);
    let all = match progress {
        Progress::Final => multi(&cluster, &[], lines),
        _ => multi_once(&mut cluster, lines),
    };
    let decisions = u64::from(progress == Progress::Decided);
    let proposals = total(&cluster, |it| it.proposals) + 2 + decisions;
    submit(&mut cluster, 4, all);
    assert!(cluster.run_until(100, |it| total(it, |it| it.proposals) == proposals));
    cluster.pause(4, true);
    cluster.run(60);
    assert!(total(&cluster, |it| it.transactions_prepared) > 0);
    assert_eq!(total(&cluster, |it| it.transactions_decided), 3 * decisions);
    cluster
}

/// A cluster for each way in which the increments can be committed and not finished.
fn committed_orphans(seed: u64, prepare: fn(&mut Cluster)) -> impl Iterator<Item = Cluster> {
    COMMITTED.into_iter().map(move |progress| orphan(seed, prepare, &increments(), progress))
}

fn increments() -> [String; 3] {
    [A, A2, B].map(|key| format!("INCR {key}"))
}

/// Whichever node dies at whichever step, all keys change or none, as the client was told.
#[test]
fn a_crash_at_any_step_leaves_all_or_nothing() {
    let mut cluster = cluster_of(3, 1);
    let (mut count, mut outcomes) = (0, [0; 2]);
    for (victim, steps) in (1..=3)
        .flat_map(|victim| (0..24).filter(|n| *n < 8 || n % 3 == 0).map(move |n| (victim, n)))
    {
        let all = multi(&cluster, &[], &increments());
        let token = submit(&mut cluster, 1, all);
        cluster.run(steps);
        cluster.kill(victim);
        let reply = (victim != 1).then(|| show(&cluster.wait(token)));
        cluster.run(400);
        let found = call(&mut cluster, victim % 3 + 1, &format!("MGET {A} {A2} {B}"));
        let is_done = found.contains(&format!("${} ", count + 1));
        count += u32::from(is_done);
        outcomes[usize::from(is_done)] += 1;
        let each = if count == 0 { "_".to_owned() } else { format!("${count}") };
        assert_eq!(found, format!("[{each} {each} {each}]"), "node {victim} at step {steps}");
        if let Some(reply) = reply {
            assert_eq!(reply, format!("[:{count} :{count} :{count}]"), "{victim} at {steps}");
        }
        cluster.start(victim);
        cluster.run(2500);
    }
    assert!(outcomes.iter().all(|&count| count > 2), "{outcomes:?}");
    assert_nothing_is_left(&mut cluster);
}

/// Reads on every replica, scans and writes wait for the outcome, which the shards find themselves.
#[test]
fn locked_keys_wait_for_the_outcome_of_a_lost_coordinator() {
    for progress in [Progress::Prepared, Progress::Decided, Progress::Final] {
        let lines = [format!("INCR {A}"), format!("INCR {B}"), format!("DEL {A2}")];
        let mut cluster = orphan(2, |_| {}, &lines, progress);
        let mut waiting = Vec::new();
        for node in 1..=3 {
            let get = vec![command(&cluster, &format!("GET {B}"))];
            let at = addr(node, 0);
            waiting.extend(cluster.submit_all(at, Via::Core, ReadMode::AnyReplica, None, get));
        }
        let size = command(&cluster, "DBSIZE");
        waiting.push(submit(&mut cluster, 1, size));
        assert_eq!(call(&mut cluster, 1, &format!("GET {{{B}}}other")), "_");
        assert!(waiting.iter().all(|&token| cluster.answer(token).is_none()));
        let replies: Vec<_> = waiting.into_iter().map(|it| show(&cluster.wait(it))).collect();
        let wanted = if progress == Progress::Prepared { "$0 $0 $0 :3" } else { "$1 $1 $1 :2" };
        assert_eq!(replies.join(" "), wanted, "{progress:?}");
        assert_nothing_is_left(&mut cluster);
    }
}

/// No later message of the leader would tell the follower that the outcome is committed.
#[test]
fn a_read_of_a_locked_key_on_a_follower_waits_for_no_heartbeat() {
    let mut cluster = cluster_of(3, 1);
    for delay in 0..30 {
        let write = command(&cluster, &format!("MSET {A} {delay} {B} {delay}"));
        let write = submit(&mut cluster, 1, write);
        cluster.run(delay);
        let read = |node| {
            let get = vec![command(&cluster, &format!("GET {B}"))];
            cluster.submit_all(addr(node, 0), Via::Core, ReadMode::AnyReplica, None, get)[0]
        };
        let reads = [1, 2, 3].map(read);
        cluster.wait(write);
        let are_answered = |it: &Cluster| reads.iter().all(|&read| it.answer(read).is_some());
        assert!(cluster.run_until(24, are_answered), "begun after {delay} steps");
        cluster.run(20);
    }
}

#[test]
fn commands_behind_one_that_waits_keep_their_order() {
    for node in 1..=3 {
        let mut cluster = orphan(3, |_| {}, &increments(), Progress::Final);
        let other = format!("{{{B}}}other");
        let lines =
            [format!("APPEND {B} x"), format!("SET {other} 1"), format!("MGET {B} {other}")];
        let commands = lines.iter().map(|line| command(&cluster, line)).collect();
        let tokens =
            cluster.submit_all(addr(node, 0), Via::Plain, ReadMode::Leader, None, commands);
        cluster.run(30);
        assert_eq!(call(&mut cluster, 1, &format!("GET {other}")), "_");
        let replies: Vec<_> = tokens.into_iter().map(|token| show(&cluster.wait(token))).collect();
        assert_eq!(replies.join(" "), ":2 +OK [$1x $1]");
    }
}

#[test]
fn a_flush_waits_for_prepared_transactions() {
    for mut cluster in committed_orphans(4, |_| {}) {
        assert_eq!(call(&mut cluster, 1, "FLUSHALL"), "+OK");
        assert_nothing_is_left(&mut cluster);
        assert_eq!(call(&mut cluster, 1, "DBSIZE"), ":0");
    }
}

#[test]
pub(super) fn locked_keys_do_not_expire_and_new_times_to_live_begin_with_the_outcome() {
    // In a session the bucket of `A2` decides.
    let lines = [format!("INCR {A2}"), format!("PERSIST {B}"), format!("PEXPIRE {A} 1000")];
    for progress in COMMITTED {
        let mut cluster =
            orphan(5, |it| _ = call(it, 1, &format!("PEXPIRE {B} 500")), &lines, progress);
        assert_eq!(call(&mut cluster, 1, &format!("MGET {A2} {A} {B}")), "[$1 $0 $0]");
        assert_eq!(call(&mut cluster, 1, &format!("TTL {B}")), ":-1");
        assert_eq!(call(&mut cluster, 1, &format!("TTL {A}")), ":1");
    }
}

#[test]
fn a_new_leader_knows_the_locks() {
    for mut cluster in committed_orphans(6, |_| {}) {
        let leader = leader_of(&cluster, B);
        cluster.kill(leader);
        assert_eq!(call(&mut cluster, leader % 3 + 1, &format!("SET {B} 7")), "+OK");
        cluster.start(leader);
        assert_nothing_is_left(&mut cluster);
        assert_eq!(call(&mut cluster, 1, &format!("MGET {A} {B}")), "[$1 $7]");
    }
}

#[test]
fn checkpoints_keep_locks_and_decisions() {
    for mut cluster in committed_orphans(7, |_| {}) {
        for _ in 0..24 {
            cluster.checkpoint(1 << 20);
            cluster.run(8);
        }
        assert!(total(&cluster, |it| it.checkpoints) >= 6);
        assert!(total(&cluster, |it| it.transactions_prepared) > 0);
        restart(&mut cluster, 1..=3);
        assert_nothing_is_left(&mut cluster);
        assert_eq!(call(&mut cluster, 1, &format!("MGET {A} {A2} {B}")), "[$1 $1 $1]");
    }
}

#[test]
fn shards_move_with_their_transactions() {
    let grow = |cluster: &mut Cluster| {
        (0..3).for_each(|_| cluster.add_spare(1));
        (0..3).for_each(|_| checkpoint(cluster));
    };
    for mut cluster in committed_orphans(8, grow) {
        cluster.kill(4);
        cluster.pause(4, false);
        cluster.start(4);
        move_to(&mut cluster, &[5, 6, 7]);
        let again = multi(&cluster, &[], &increments());
        assert_eq!(run(&mut cluster, 4, again), "[:2 :2 :2]");
        assert_nothing_is_left(&mut cluster);
    }
}

/// The coordinator stands still until its transaction is aborted, and then goes on with it.
#[test]
fn a_coordinator_that_comes_too_late_begins_again() {
    for steps in (0..30).step_by(2) {
        let mut cluster = cluster_with_spare(9);
        let all = multi(&cluster, &[], &[format!("INCR {A}"), format!("INCR {B}")]);
        let token = submit(&mut cluster, 4, all);
        cluster.run(steps);
        cluster.pause(4, true);
        cluster.run(800);
        assert!(call(&mut cluster, 1, &format!("MSET {A2} 1 {C} 1")).starts_with("+OK"));
        cluster.pause(4, false);
        assert_eq!(show(&cluster.wait(token)), "[:1 :1]", "step {steps}");
        assert_eq!(call(&mut cluster, 1, &format!("MGET {A} {B}")), "[$1 $1]", "step {steps}");
    }
}

/// A lock whose prepare was not applied yet did not count, and the write got `CLUSTERDOWN`.
#[test]
fn a_write_that_waits_too_long_for_a_lock_is_told_to_try_again() {
    let options = ClusterOptions::default();
    let mut cluster = Cluster::with_config(options, |config| config.forward_timeout_ticks = 8);
    cluster.configuration();
    cluster.run(300);
    let leader = leader_of(&cluster, B);
    (1..=3).for_each(|node| cluster.freeze_disk(node, true));
    let both = command(&cluster, &format!("MSET {A} 1 {B} 1"));
    let coordinator = leader % 3 + 1;
    submit(&mut cluster, coordinator, both);
    cluster.run(5);
    // It would give up, and so unlock the key.
    cluster.pause(coordinator, true);
    let reply = call(&mut cluster, leader, &format!("SET {B} 2"));
    assert!(reply.starts_with("-TRYAGAIN other transactions kept its keys locked"), "{reply}");
}
