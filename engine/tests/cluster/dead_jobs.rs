//! The two ways in which a job stops returning: it has failed too often, or its queue is deleted.

use coracle_driver::testing::Cluster;
use coracle_engine::testing::{addr, show};

use crate::cross_shard::{A, A2, B, C, call, eval, multi, run, total};
use crate::redelivery::{RETURN_STEPS, Worker, cluster, holds};

/// Elements die at their third failure, and return several times as fast as usual.
fn limited(mut cluster: Cluster, nodes: u32) -> Cluster {
    for node in 1..=nodes {
        let core = cluster.core_mut(addr(node, 0));
        core.set_redelivery(&[A, B]);
        core.set_delivery_limit(3);
        core.set_look_period(10);
    }
    cluster
}

/// So many workers pop from `B` and fail. Returns the lengths of it and of its dead jobs.
fn fail(cluster: &mut Cluster, node: u32, pop: &str, workers: usize) -> [String; 2] {
    for _ in 0..workers {
        let mut worker = Worker::on(node);
        assert!(worker.call(cluster, pop).starts_with("[$c $"), "{pop}");
        worker.end(cluster, "reset");
    }
    cluster.run(RETURN_STEPS / 2);
    ["", "coracle:dead:bpbp:"].map(|prefix| call(cluster, 1, &format!("LLEN {prefix}{B}")))
}

/// The last pop is coordinated on a node that cannot fetch the queue.
#[test]
fn a_job_that_keeps_failing_dies_and_begins_anew_when_it_is_moved_back() {
    for (node, pop, bytes) in
        [(1, "BRPOP c 1", 9), (2, "BLPOP b c 1", 9), (4, "BLPOP b c 1", 70_000)]
    {
        let (mut cluster, job) = (limited(cluster(), 4), "x".repeat(bytes));
        call(&mut cluster, 1, &format!("LPUSH {B} {job}"));
        for _ in 0..2 {
            for want in [[":1", ":0"], [":1", ":0"], [":0", ":1"]] {
                assert_eq!(fail(&mut cluster, node, pop, 1), want, "{pop} on node {node}");
            }
            assert_eq!(holds(&mut cluster), 0);
            let back = format!("RPOPLPUSH coracle:dead:bpbp:{B} {B}");
            assert!(call(&mut cluster, 1, &back) == format!("${job}"));
        }
        assert_eq!(total(&cluster, |stats| stats.redelivery.dead), 2);
        cluster.assert_replicas_agree();
    }
}

#[test]
fn equal_jobs_do_not_add_up_their_failures_and_leave_no_count() {
    let mut cluster = limited(cluster(), 4);
    for _ in 0..3 {
        call(&mut cluster, 1, &format!("LPUSH {B}{}", " tick".repeat(5)));
        assert_eq!(fail(&mut cluster, 2, "BRPOP c 1", 5), [":5", ":0"]);
        Worker::on(1).call(&mut cluster, &format!("LPOP {B} 5"));
    }
}

#[test]
fn a_planned_stop_is_no_failed_delivery() {
    let mut cluster = limited(cluster(), 4);
    call(&mut cluster, 1, &format!("LPUSH {B} job"));
    for (node, want) in [(2, [":1", ":0"]), (3, [":1", ":0"]), (4, [":0", ":1"])] {
        let mut worker = Worker::on(node);
        worker.call(&mut cluster, "BRPOP c 1");
        assert!(!cluster.core_mut(addr(node, 0)).pause_blocking(), "the excuse is under way");
        cluster.run(50);
        assert!(cluster.core_mut(addr(node, 0)).pause_blocking());
        worker.end(&mut cluster, "reset");
        assert_eq!(fail(&mut cluster, 1, "BRPOP c 9", 1), want);
    }
}

/// `A` is empty but for its hold, and `B` has a further element.
#[test]
fn every_kind_of_deletion_removes_holds_and_counts_only_its_keys() {
    let many = format!("DEL {A} {B}{}", (0..9000).map(|n| format!(" k{n}")).collect::<String>());
    let cases = [
        ("plain", format!("DEL {A}"), ":0", 1),
        ("plain", format!("UNLINK {A2} {A} {A}"), ":0", 1),
        ("plain", format!("DEL {C} {B} {A}"), ":1", 0),
        ("plain", many, ":1", 0),
        ("plain", "FLUSHDB".to_owned(), "+OK", 0),
        ("plain", "FLUSHALL".to_owned(), "+OK", 0),
        ("multi", format!("LLEN {A};DEL {A}"), "[:0 :0]", 1),
        ("multi", format!("DEL {B};DEL {A}"), "[:1 :0]", 0),
        ("script", format!("DEL {A};UNLINK {B}"), "[:0 :1]", 0),
    ];
    let mut cluster = cluster();
    for (node, (kind, lines, want, left)) in
        (1..=4).flat_map(|n| cases.iter().map(move |it| (n, it)))
    {
        for line in ["DEL c", "RPUSH b 1", "RPUSH c 1 2", "BLPOP b 1", "BLPOP c 1"] {
            Worker::on(2).call(&mut cluster, line);
        }
        let command = match *kind {
            "multi" => multi(&cluster, &[], &Vec::from_iter(lines.split(';').map(String::from))),
            "script" => eval(&cluster, lines, &[A], false),
            _ => crate::databases::command(&cluster, 0, lines),
        };
        let got = (run(&mut cluster, node, command), holds(&mut cluster));
        assert_eq!((got.0.as_str(), got.1), (*want, *left), "{lines:.30} on node {node}");
    }
    cluster.assert_replicas_agree();
}

#[test]
fn a_pipelined_deletion_keeps_its_place_and_no_purged_job_returns() {
    let mut cluster = cluster();
    for (node, database) in (1..=4).flat_map(|node| [(node, 0), (node, 100)]) {
        let [mut worker, mut operator] = [2, node].map(|it| Worker { database, ..Worker::on(it) });
        worker.call(&mut cluster, "RPUSH b purged");
        worker.call(&mut cluster, "BLPOP b 1");
        worker.end(&mut cluster, "reset");
        let lines = ["RPUSH b old", "DEL b", "RPUSH b new", "LPOP b 9"];
        let tokens = lines.map(|line| operator.send(&mut cluster, line));
        assert_eq!(tokens.map(|it| show(&cluster.wait(it))), [":1", ":1", ":1", "[$new]"]);
    }
    cluster.run(RETURN_STEPS);
    crate::databases::check(&mut cluster, &[(0, "DBSIZE", ":0"), (100, "DBSIZE", ":0")]);
}
