//! Pops with default settings: what becomes of an element follows from what is known of its reply.

use coracle_driver::testing::Cluster;
use coracle_engine::testing::{addr, show};
use coracle_engine::{Delivery, DiskSpace};

use crate::cross_shard::{call, cluster_of, multi, total};
use crate::redelivery::{RETURN_STEPS, SECOND, Worker, holds};
use crate::two_phase::leader_of;

/// Each takes from the list `l` or the sorted set `z`, which have 1 to 5. `none` is missing.
const POPS: [&str; 13] = [
    "LPOP l",
    "RPOP l",
    "LPOP l 3",
    "RPOP l 9",
    "LMPOP 2 none l RIGHT COUNT 2",
    "BLPOP none l 0",
    "BRPOP l 0",
    "BLMPOP 0 1 l LEFT COUNT 2",
    "ZPOPMIN z",
    "ZPOPMAX z 9",
    "ZMPOP 2 none z MIN COUNT 2",
    "BZPOPMAX none z 0",
    "BZMPOP 0 1 z MAX COUNT 3",
];
const FULL: &str = "[$1 $2 $3 $4 $5] [[$1 Double(0.5)] [$2 Double(2.0)] [$3 Double(3.0)] \
                    [$4 Double(4.0)] [$5 Double(inf)]]";
const DEAD: &str = "coracle:dead:bpbp:";

/// Three nodes and the spare 4.
fn cluster() -> Cluster {
    let mut cluster = cluster_of(3, 1);
    cluster.add_spare(1);
    cluster
}

fn fill(cluster: &mut Cluster) {
    call(cluster, 1, &format!("DEL l z {DEAD}l {DEAD}z"));
    call(cluster, 1, "RPUSH l 1 2 3 4 5");
    call(cluster, 1, "ZADD z 0.5 1 2 2 3 3 4 4 inf 5");
}

fn content(cluster: &mut Cluster, prefix: &str) -> String {
    let lines = [format!("LRANGE {prefix}l 0 -1"), format!("ZRANGE {prefix}z 0 -1 WITHSCORES")];
    lines.map(|line| call(cluster, 1, &line)).join(" ")
}

fn count(cluster: &mut Cluster, prefix: &str) -> usize {
    content(cluster, prefix).matches('$').count()
}

/// Returns a worker whose reply is in the output of its node.
fn pop(cluster: &mut Cluster, node: u32, line: &str) -> Worker {
    let mut worker = Worker::on(node);
    let token = worker.send(cluster, line);
    assert!(show(&cluster.wait(token)).contains('$'), "{line}");
    worker
}

#[test]
fn an_element_whose_reply_never_left_is_back_in_its_place() {
    let mut cluster = cluster();
    fill(&mut cluster);
    for (node, line) in (1..=4).flat_map(|node| POPS.map(|line| (node, line))) {
        let worker = pop(&mut cluster, node, line);
        assert!(count(&mut cluster, "") < 10);
        worker.end(&mut cluster, "reset");
        assert_eq!((holds(&mut cluster), content(&mut cluster, "")), (0, FULL.into()), "{line}");
    }
    cluster.assert_replicas_agree();
}

#[test]
fn a_delivered_element_leaves_no_trace_also_if_its_node_dies_later() {
    let mut cluster = cluster();
    for line in POPS {
        fill(&mut cluster);
        Worker::on(4).call(&mut cluster, line);
        assert_eq!(call(&mut cluster, 1, "KEYS coracle*"), "[]");
        let left = content(&mut cluster, "");
        cluster.run(SECOND / 4);
        cluster.kill(4);
        cluster.start(4);
        assert_eq!((holds(&mut cluster), content(&mut cluster, "")), (0, left), "{line}");
        assert_eq!(count(&mut cluster, DEAD), 0, "{line}");
    }
}

#[test]
fn an_element_of_which_nobody_knows_is_among_the_dead_jobs() {
    let (mut cluster, mut dead) = (cluster(), 0);
    for (line, dies) in POPS.into_iter().flat_map(|line| [(line, false), (line, true)]) {
        fill(&mut cluster);
        let worker = pop(&mut cluster, 4, line);
        let left = count(&mut cluster, "");
        if dies {
            cluster.kill(4);
            cluster.start(4);
            cluster.run(SECOND);
        } else {
            worker.tell(&mut cluster, Delivery::Unknown);
        }
        assert_eq!(holds(&mut cluster), 0, "{line}");
        assert_eq!(
            [count(&mut cluster, ""), count(&mut cluster, DEAD)],
            [left, 10 - left],
            "{line}"
        );
        dead += 10 - left as u64;
    }
    assert_eq!(total(&cluster, |stats| stats.redelivery.dead), dead);
}

#[test]
fn a_pipeline_and_a_large_pop_are_undone_in_their_order() {
    let mut cluster = cluster();
    let elements: String = (0..9000).map(|it| format!(" {it:0400}")).collect();
    (0..5).for_each(|_| _ = call(&mut cluster, 1, &format!("RPUSH l{elements}")));
    let before = call(&mut cluster, 1, "LRANGE l 0 -1");
    for lines in [&["LPOP l", "RPOP l 2000", "LPOP l 2"].repeat(5)[..], &["RPOP l 44000"]] {
        let mut worker = Worker::on(2);
        let tokens: Vec<_> = lines.iter().map(|line| worker.send(&mut cluster, line)).collect();
        tokens.into_iter().for_each(|token| _ = cluster.wait(token));
        worker.end(&mut cluster, "reset");
        cluster.run(4 * SECOND);
        assert!(call(&mut cluster, 1, "LRANGE l 0 -1") == before, "{}", lines[0]);
    }
    cluster.assert_replicas_agree();
}

#[test]
fn a_queue_gets_its_time_to_live_back() {
    let mut cluster = cluster();
    for (line, life_ms) in [("LPOP l", 60_000), ("LMPOP 2 none l LEFT", 60_000), ("LPOP l", 500)] {
        call(&mut cluster, 1, "RPUSH l 1");
        call(&mut cluster, 1, &format!("PEXPIRE l {life_ms}"));
        let (end, worker) = (call(&mut cluster, 1, "PEXPIRETIME l"), pop(&mut cluster, 2, line));
        cluster.run(SECOND);
        worker.end(&mut cluster, "reset");
        assert_eq!(holds(&mut cluster), 0);
        let want = if life_ms > 1000 { end.as_str() } else { ":-2" };
        assert_eq!(call(&mut cluster, 1, "PEXPIRETIME l"), want, "{line}");
        call(&mut cluster, 1, "DEL l");
    }
}

#[test]
fn a_transaction_is_undone_only_if_it_does_nothing_but_pop() {
    let mut cluster = cluster();
    let cases = [
        ("LPOP l;LLEN l;LPOP l", 0),
        ("RPOP l;ZPOPMIN z 2", 0),
        ("LPOP l;INCR {l}n", 1),
        ("INCR n;ZPOPMAX z", 1),
    ];
    for (lines, dead) in cases {
        fill(&mut cluster);
        let (mut worker, lines) =
            (Worker::on(2), Vec::from_iter(lines.split(';').map(String::from)));
        let command = multi(&cluster, &[], &lines);
        let token = worker.submit(&mut cluster, command);
        cluster.wait(token);
        worker.end(&mut cluster, "reset");
        assert_eq!((holds(&mut cluster), count(&mut cluster, DEAD)), (0, dead), "{lines:?}");
        assert!(dead > 0 || content(&mut cluster, "") == FULL, "{lines:?}");
    }
}

/// The worker's node leads some of the queues, and forwards or coordinates the other pops.
#[test]
fn a_blocking_pop_outwaits_a_stall_and_takes_the_first_element() {
    let mut cluster = cluster();
    let queues = Vec::from_iter((0..12).map(|it| format!("orders-{it}")));
    queues.iter().for_each(|it| _ = call(&mut cluster, 1, &format!("RPUSH {it} first second")));
    [2, 3].into_iter().for_each(|node| cluster.pause(node, true));
    let pop = |(at, it)| format!("BLPOP {} {it} 1", if at % 3 == 0 { "none" } else { it });
    let lines = queues.iter().map(String::as_str).enumerate().map(pop);
    let tokens: Vec<_> = lines.map(|line| Worker::on(1).send(&mut cluster, &line)).collect();
    cluster.run(15 * SECOND);
    [2, 3].into_iter().for_each(|node| cluster.pause(node, false));
    let mut served = 0;
    for (queue, token) in queues.iter().zip(tokens) {
        let reply = show(&cluster.wait(token));
        // It is closed if no try was sent before its timeout.
        let left = if cluster.is_disconnected(token) { ":2" } else { ":1" };
        assert!(left == ":2" || reply == format!("[${queue} $first]"), "{reply}");
        assert_eq!(call(&mut cluster, 1, &format!("LLEN {queue}")), left);
        served += usize::from(left == ":1");
    }
    assert!(served >= 6, "{served}");
}

#[test]
pub(crate) fn a_pop_that_fails_in_a_stall_takes_nothing() {
    let mut cluster = cluster();
    let queues = Vec::from_iter((0..12).map(|it| format!("orders-{it}")));
    queues.iter().for_each(|it| _ = call(&mut cluster, 1, &format!("RPUSH {it} first second")));
    [2, 3].into_iter().for_each(|node| cluster.pause(node, true));
    let mut pops = Vec::new();
    for queue in &queues {
        let mut worker = Worker::on(1);
        pops.push((worker.send(&mut cluster, &format!("LPOP {queue}")), worker));
    }
    cluster.run(15 * SECOND);
    for (token, worker) in pops {
        assert!(!show(&cluster.wait(token)).contains("first"));
        worker.tell(&mut cluster, Delivery::Sent);
    }
    [2, 3].into_iter().for_each(|node| cluster.pause(node, false));
    cluster.run(RETURN_STEPS);
    for queue in &queues {
        let left = call(&mut cluster, 1, &format!("LRANGE {queue} 0 -1"));
        assert_eq!(left, "[$first $second]", "an element is destroyed");
    }
}

#[test]
pub(crate) fn a_job_of_a_known_library_returns_only_if_its_node_has_failed() {
    let cases = [
        ("close", false),
        ("stop", false),
        ("pop, kill", false),
        ("stall, QUIT", false),
        ("stall, wait, close", false),
        ("kill", true),
        ("stall, close", true),
        ("pause, close", true),
        ("full disk, close", true),
    ];
    let queues = ["celery", "queue:default", "rq:queue:high"];
    for ((events, returns), queue) in cases.into_iter().zip(queues.into_iter().cycle()) {
        let (mut cluster, mut worker) = (cluster(), Some(Worker::on(4)));
        call(&mut cluster, 1, &format!("LPUSH {queue} job"));
        worker.as_mut().unwrap().call(&mut cluster, &format!("BRPOP {queue} 1"));
        assert_eq!(holds(&mut cluster), 1);
        for event in events.split(", ") {
            match event {
                "close" | "QUIT" => worker.take().unwrap().end(&mut cluster, event),
                "pop" => _ = worker.as_mut().unwrap().call(&mut cluster, "BRPOP other 0.3"),
                "kill" => cluster.kill(4),
                "full disk" => {
                    for space in [DiskSpace::Low, DiskSpace::Ample] {
                        (1..=3).for_each(|node| cluster.set_disk_space(node, space));
                        cluster.run(2 * SECOND);
                    }
                }
                "wait" => cluster.run(40 * SECOND),
                "stop" => {
                    cluster.core_mut(addr(4, 0)).end_delivered_holds();
                    while !cluster.core_mut(addr(4, 0)).pause_blocking() {
                        cluster.step();
                    }
                    cluster.kill(4);
                }
                _ => {
                    let nodes = if event == "pause" { 4..=4 } else { 1..=3 };
                    nodes.clone().for_each(|node| cluster.pause(node, true));
                    cluster.run(5 * SECOND);
                    nodes.for_each(|node| cluster.pause(node, false));
                    cluster.run(SECOND);
                }
            }
        }
        cluster.run(RETURN_STEPS);
        let want = if returns { format!("[${queue}]") } else { "[]".to_owned() };
        let left = (call(&mut cluster, 1, "KEYS *"), holds(&mut cluster));
        assert_eq!(left, (want, 0), "lost or repeated: {events}");
    }
}

#[test]
fn celery_and_bullmq_are_known_by_their_pops() {
    let mut cluster = cluster();
    call(&mut cluster, 1, "LPUSH mail job");
    call(&mut cluster, 1, "ZADD bull:mail:marker 0 0");
    for line in ["BRPOP mail mail\x06\x163 mail\x06\x169 1", "BZPOPMIN bull:mail:marker 1"] {
        Worker::on(4).call(&mut cluster, line);
    }
    assert_eq!(holds(&mut cluster), 2);
    cluster.kill(4);
    cluster.run(RETURN_STEPS);
    assert_eq!(call(&mut cluster, 1, "EXISTS mail bull:mail:marker"), ":2");
}

#[test]
fn holds_pass_through_checkpoints_and_snapshots() {
    let mut cluster = cluster();
    fill(&mut cluster);
    let behind = leader_of(&cluster, "l") % 3 + 1;
    cluster.kill(behind);
    cluster.wait_for_leaders();
    let workers = ["LPOP l 2", "ZPOPMAX z"].map(|line| pop(&mut cluster, 4, line));
    (0..3).for_each(|_| cluster.checkpoint(usize::MAX));
    cluster.lose_log(addr(behind, 0));
    cluster.start(behind);
    cluster.run(5 * SECOND);
    (1..=3).for_each(|node| cluster.kill(node));
    (1..=3).for_each(|node| cluster.start(node));
    cluster.wait_for_leaders();
    cluster.assert_replicas_agree();
    assert_eq!(holds(&mut cluster), 2);
    workers.into_iter().for_each(|worker| worker.end(&mut cluster, "reset"));
    assert_eq!((holds(&mut cluster), content(&mut cluster, "")), (0, FULL.into()));
}

#[test]
fn a_busy_client_needs_no_entry_for_its_releases() {
    let (mut cluster, mut worker) = (cluster(), Worker::on(2));
    call(&mut cluster, 1, &format!("RPUSH l{}", " job".repeat(100)));
    cluster.run(SECOND);
    let before = total(&cluster, |stats| stats.proposals);
    (0..100).for_each(|_| _ = worker.call(&mut cluster, "LPOP l"));
    assert_eq!(total(&cluster, |stats| stats.proposals) - before, 100);
    assert_eq!(holds(&mut cluster), 0);
}
