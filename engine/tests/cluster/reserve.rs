//! The reserve for workers stops producers, and only them. A follower has the least memory.

use coracle_driver::testing::Cluster;
use coracle_engine::testing::addr;

use crate::cross_shard::{A, B, C, call, eval, multi, run};
use crate::redelivery::{Worker, cluster};
use crate::two_phase::leader_of;

const BUDGET_BYTES: u64 = 2_000_000;

fn set_budget(cluster: &mut Cluster, bytes: u64) {
    let follower = leader_of(cluster, C) % 3 + 1;
    cluster.core_mut(addr(follower, 0)).set_memory_budget(bytes);
    cluster.run(20);
}

/// Sends transactions until one is refused, and returns that error.
fn fill(cluster: &mut Cluster, lines: impl Fn(u32) -> Vec<String>) -> String {
    set_budget(cluster, BUDGET_BYTES);
    let refusal = (0..2000).find_map(|n| {
        let command = multi(cluster, &[], &lines(n));
        Some(run(cluster, 1, command)).filter(|reply| reply.starts_with("-OOM"))
    });
    refusal.expect("the node fills up")
}

fn job(id: u32, time: u32) -> String {
    format!(r#"{{"at":{time},"jid":"{id:024x}"}}"#)
}

/// Producers have filled `C` well into the reserve, and jobs are scheduled in `A`.
fn with_backlog() -> Cluster {
    let mut cluster = cluster();
    (0..50).for_each(|id| _ = call(&mut cluster, 1, &format!("ZADD {A} {id} {}", job(id, 1))));
    fill(&mut cluster, |_| vec![format!("LPUSH {C} {}", "x".repeat(10_000))]);
    set_budget(&mut cluster, BUDGET_BYTES - 60_000);
    cluster
}

#[test]
fn the_reserve_applies_to_a_backlog_in_hashes_and_not_to_a_cache() {
    for is_backlog in [true, false] {
        let (mut cluster, value) = (cluster(), "x".repeat(4000));
        call(&mut cluster, 1, &format!("LPUSH {C}{}", " id".repeat(300)));
        let refusal = fill(&mut cluster, |n| {
            let store = if is_backlog { "HSET" } else { "SADD" };
            vec![format!("{store} key{n} data {value}"), format!("LPUSH {C} {n}")]
        });
        assert_eq!(refusal.contains("workers"), is_backlog, "{refusal}");
    }
}

#[test]
fn a_removed_job_can_be_pushed_once_on_any_connection_even_to_a_full_node() {
    let (mut cluster, mut ids) = (with_backlog(), 0..);
    for budget in [BUDGET_BYTES - 60_000, 1] {
        set_budget(&mut cluster, budget);
        for ((node, way), id) in (1..=4).flat_map(|n| [(n, 0), (n, 1), (n, 2)]).zip(&mut ids) {
            let removal = match way {
                0 => crate::databases::command(&cluster, 0, &format!("ZREM {A} {}", job(id, 1))),
                1 => multi(&cluster, &[], &[format!("ZPOPMIN {A}")]),
                _ => eval(&cluster, &format!("ZPOPMIN {A}"), &[A], false),
            };
            run(&mut cluster, node, removal);
            let is_taken = [999, id, id].map(|id| {
                let lines = [format!("LPUSH {C} {}", job(id, 22)), format!("SADD {B} queue")];
                let push = multi(&cluster, &[], &lines[..=way.min(1)]);
                !run(&mut cluster, node, push).starts_with("-OOM")
            });
            assert_eq!(is_taken, [false, true, false], "way {way}, node {node}, budget {budget}");
        }
    }
    cluster.assert_replicas_agree();
}

#[test]
fn a_connection_that_removes_may_push_anything_until_a_node_is_full() {
    let (mut cluster, push) = (with_backlog(), format!("RPUSH {C} other"));
    let removals = ["ZREMRANGEBYRANK b 0 0", "BRPOP a 1", "HDEL unacked tag", "LPOP delayed"];
    for (node, removal) in (1..).zip(removals) {
        let mut worker = Worker::on(node);
        assert!(worker.call(&mut cluster, &push).starts_with("-OOM"));
        worker.send(&mut cluster, removal);
        assert!(worker.call(&mut cluster, &push).starts_with(':'), "{removal}");
    }
    // As Celery restores a message.
    let restore = multi(&cluster, &[], &["ZREM unacked_index tag".into(), push]);
    assert!(run(&mut cluster, 2, restore.clone()).starts_with('['));
    set_budget(&mut cluster, 1);
    assert!(run(&mut cluster, 2, restore).starts_with("-OOM"));
}
