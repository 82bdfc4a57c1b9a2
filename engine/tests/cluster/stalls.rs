//! A shard that makes no progress is reported, and no other (`docs/operations/status.md`).

use coracle_driver::testing::{Cluster, ClusterOptions};
use coracle_engine::Stall;
use coracle_engine::testing::{addr, show};
use coracle_raft::NodeId;

use crate::all_or_nothing::SPARE;
use crate::cross_shard::{A, B, C, call, command, multi, submit, total};
use crate::guards::{Writer, run_beside};
use crate::large_commands::{self, push};
use crate::two_phase::leader_of;

/// Steps of a second.
const SECOND: u64 = 400;

/// Each report of the three nodes with replicas: the node, the shard and the cause.
fn reports(cluster: &Cluster) -> Vec<(u32, u32, Stall)> {
    let mut all = Vec::new();
    for node in 1..=3 {
        for at in cluster.map().cores_of(NodeId::new(node)) {
            let stuck = cluster.core(at).stuck_shards();
            all.extend(stuck.map(|(group, stall)| (node, group.get(), stall)));
        }
    }
    all
}

/// Stalls or resumes the logs of the followers of `A`. They still answer heartbeats.
fn freeze_followers(cluster: &mut Cluster, leader: u32, is_frozen: bool) {
    for node in (1..=3).filter(|&node| node != leader) {
        cluster.freeze_log(addr(node, 0), is_frozen);
    }
}

/// The shard of `A` must decide the transaction, and the other one keeps a lock until it has.
#[test]
fn a_log_that_commits_nothing_is_stuck_and_so_are_the_locks_that_wait_for_it() {
    let cores = 2;
    let mut cluster = Cluster::new(ClusterOptions { cores, ..Default::default() });
    cluster.configuration();
    cluster.run(300);
    cluster.add_spare(1);
    let (of_a, of_b) = (leader_of(&cluster, A), leader_of(&cluster, B));
    freeze_followers(&mut cluster, of_a, true);
    let both = command(&cluster, &format!("MSET {A} 1 {B} 1"));
    submit(&mut cluster, SPARE, both);
    let is_locked = |it: &Cluster| it.core(addr(of_b, 1)).stats().transactions_prepared == 1;
    assert!(cluster.run_until(SECOND, is_locked));
    cluster.kill(SPARE);
    assert!(!cluster.run_until(4 * SECOND, |it| !reports(it).is_empty()), "it is too early");
    cluster.run(2 * SECOND);
    let found = reports(&cluster);
    assert!(found.contains(&(of_a, 0, Stall::Log)), "{found:?}");
    assert!(found.contains(&(of_b, 1, Stall::Locks)), "{found:?}");
    assert!(found.iter().all(|&(_, shard, _)| shard != 3), "{found:?}");
    assert_eq!(call(&mut cluster, 1, &format!("SET {C} 1")), "+OK");
    freeze_followers(&mut cluster, of_a, false);
    assert!(cluster.run_until(3 * SECOND, |it| reports(it).is_empty()));
}

/// The log of the shard goes on, and so do the reads of all its other keys.
#[cfg(feature = "planted")]
#[test]
fn a_hold_whose_command_waits_in_vain_is_stuck() {
    use coracle_engine::planted::{Bug, plant};

    let mut cluster = crate::cross_shard::cluster_of(3, 1);
    crate::wait_order::let_fields_expire(&mut cluster, &[B]);
    plant(Some(Bug::HoldStopsSweep));
    let mut writers = [Writer::new(2, |n| format!("SET new{n} v"))];
    run_beside(&mut cluster, &mut writers, 20);
    let token = crate::passes::begin(&mut cluster, 1, &format!("DBSIZE;HLEN {B}"), &[]);
    run_beside(&mut cluster, &mut writers, 4 * SECOND);
    assert_eq!(reports(&cluster), []);
    run_beside(&mut cluster, &mut writers, 3 * SECOND);
    assert_eq!(reports(&cluster), [(1, 1, Stall::Barrier)]);
    assert_eq!(call(&mut cluster, 3, &format!("GET {{{B}}}other")), "_");
    plant(None);
    assert!(show(&cluster.wait(token)).starts_with('['));
    assert!(cluster.run_until(SECOND, |it| reports(it).is_empty()));
}

/// With a listing the command holds, so that the writers wait at its barriers all the time.
#[test]
fn neither_load_nor_a_blocked_pop_nor_a_long_large_command_is_stuck() {
    for listing in [None, Some("DBSIZE".to_owned())] {
        let mut cluster = large_commands::cluster(1);
        push(&mut cluster, A, 16_000);
        let mut writers = [Writer::new(2, |n| format!("SET new{n} v"))];
        let lines = Vec::from_iter(listing.into_iter().chain([format!("RENAME {A} {B}")]));
        let rename = multi(&cluster, &[], &lines);
        let pop = command(&cluster, "BLPOP empty 0");
        let (rename, pop) = (submit(&mut cluster, 1, rename), submit(&mut cluster, 3, pop));
        let mut seconds = 0;
        while cluster.answer(rename).is_none() || total(&cluster, |it| it.transactions_prepared) > 0
        {
            run_beside(&mut cluster, &mut writers, SECOND);
            assert_eq!(reports(&cluster), [], "{lines:?} after {seconds} s");
            seconds += 1;
        }
        assert!(seconds > 10 && cluster.answer(pop).is_none(), "{lines:?} takes {seconds} s");
        assert!(show(&cluster.wait(rename)).ends_with("+OK]"));
    }
}
