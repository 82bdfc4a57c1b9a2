//! No commands wait for each other in a circle (`docs/internals/waits.md`).

use coracle_driver::testing::Cluster;
use coracle_engine::testing::{StepLimits, set_step_limits, show};

use crate::cross_shard::{A, B, C, call, cluster_of, multi, submit, total};
use crate::guards::{Writer, run_beside, send};
use crate::passes::begin;
use crate::{colocated, databases};

/// Steps of a second.
const SECOND: u64 = 400;

/// Gives each hash a field that stays, and one that expires every 10 ms for the next 3 s.
pub(super) fn let_fields_expire(cluster: &mut Cluster, keys: &[&str]) {
    let start = cluster.wall().0 + 600_000;
    for key in keys {
        let timed =
            (0..300).map(|n| format!("HSETEX {key} PXAT {} FIELDS 1 f{n} v", start + 10 * n));
        let lines = Vec::from_iter(timed.chain([format!("HSET {key} kept 1")]));
        let all = multi(cluster, &[], &lines);
        let token = submit(cluster, 1, all);
        cluster.wait(token);
    }
    cluster.advance_wall(start - cluster.wall().0);
}

/// The writer makes the checks of the listings fail, so each command comes to hold its keys.
#[test]
pub(super) fn a_hold_lets_the_sweeps_pass_that_its_command_waits_for() {
    for listing in ["DBSIZE", "KEYS *", "SCAN 0 COUNT 100"] {
        for rest in [format!("HLEN {A};HLEN {B}"), format!("HSET {A} new 1;HDEL {C} new")] {
            let mut cluster = cluster_of(3, 1);
            let_fields_expire(&mut cluster, &[A, B, C]);
            let mut writers = [Writer::new(2, |n| format!("SET new{n} v"))];
            run_beside(&mut cluster, &mut writers, 20);
            let token = begin(&mut cluster, 1, &format!("{listing};{rest}"), &[]);
            run_beside(&mut cluster, &mut writers, 2 * SECOND);
            let reply = cluster.answer(token).map(show).unwrap_or_default();
            assert!(reply.starts_with('['), "{listing};{rest} hangs: {reply}");
        }
    }
}

/// A large script locks the hash that it declares, and then finds the one that its rival has.
#[test]
pub(super) fn scripts_that_lock_expiring_hashes_crosswise_do_not_wait_for_each_other() {
    let mut cluster = cluster_of(3, 1);
    let_fields_expire(&mut cluster, &[A, B]);
    let (changed, searched, keys) = (2, 10_000, 1000);
    set_step_limits(Some(StepLimits {
        changed,
        searched,
        keys,
        piece_items: 64,
        piece_bytes: 999,
    }));
    for _ in 0..5 {
        let tokens = [(1, A, B), (2, B, A)].map(|(node, own, other)| {
            begin(&mut cluster, node, &format!("HSET {own} a 1 b 2 c 3;HLEN {other}"), &[own])
        });
        cluster.run_until(SECOND, |it| tokens.iter().all(|&token| it.answer(token).is_some()));
        for reply in tokens.map(|token| cluster.answer(token).map(show).unwrap_or_default()) {
            assert!(reply.starts_with('['), "a script hangs: {reply}");
        }
    }
    set_step_limits(None);
    assert!(total(&cluster, |it| it.transaction_conflicts) > 0);
}

/// Clients keep two queues busy with commands that turn out to be large.
#[test]
pub(super) fn queues_take_turns_at_large_commands() {
    let mut cluster = cluster_of(3, 1);
    for key in [A, B, C] {
        call(&mut cluster, 1, &format!("SADD {key} a b c d e f g h i"));
    }
    let (changed, searched, keys) = (2, 4, 1000);
    let limits = StepLimits { changed, searched, keys, piece_items: 64, piece_bytes: 999 };
    set_step_limits(Some(limits));
    let lines: [fn(usize) -> String; 2] =
        [|_| format!("SUNIONSTORE x {A}"), |_| format!("SUNIONSTORE y {C}")];
    let mut writers = [0, 0, 1, 1].map(|at| Writer::new(1, lines[at]));
    run_beside(&mut cluster, &mut writers, 100);
    let token = send(&mut cluster, 1, &format!("SUNIONSTORE z {B}"));
    run_beside(&mut cluster, &mut writers, SECOND);
    set_step_limits(None);
    assert_eq!(cluster.answer(token).map(show).as_deref(), Some(":9"), "it hangs");
}

/// Database 0 is in the shards 0 to 2, and database 142 in the last two.
#[test]
pub(super) fn guards_of_overlapping_shards_take_turns() {
    let mut cluster = colocated::cluster();
    for (node, other) in (1..=3).flat_map(|node| (1..=3).map(move |other| (node, other))) {
        for head_start in 0..8 {
            let of_all = databases::send(&mut cluster, node, 0, "FLUSHDB");
            cluster.run(head_start);
            let tokens = [of_all, databases::send(&mut cluster, other, 142, "FLUSHDB")];
            cluster.run_until(SECOND, |it| tokens.iter().all(|&token| it.answer(token).is_some()));
            for reply in tokens.map(|token| cluster.answer(token).map(show).unwrap_or_default()) {
                assert_eq!(reply, "+OK", "a flush hangs");
            }
        }
    }
}
