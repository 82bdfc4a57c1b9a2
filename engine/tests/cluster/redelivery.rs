//! Redelivery: a popped element returns to its queue unless its connection acknowledges it. Also
//! the other means by which workers lose no job: the pause before a stop, and their memory.

use coracle_driver::testing::Cluster;
use coracle_engine::testing::{addr, show};
use coracle_engine::{DiskSpace, Input, ReadMode, Token, Via};

use crate::cross_shard::{A, B, C, call, cluster_of, multi, run, total};
use crate::databases;
use crate::two_phase::leader_of;

pub(super) const SECOND: u64 = 200;
/// Steps in which an abandoned element is back.
pub(super) const RETURN_STEPS: u64 = 13 * SECOND;

/// Three nodes and the spare 4. `A` and `B` have redelivery, and `C` has none.
pub(super) fn cluster() -> Cluster {
    let mut cluster = cluster_of(3, 1);
    cluster.add_spare(1);
    (1..=4).for_each(|node| cluster.core_mut(addr(node, 0)).set_redelivery(&["[bc]"]));
    cluster
}

/// One connection.
pub(super) struct Worker {
    pub(super) node: u32,
    pub(super) database: u8,
    pub(super) last: Option<Token>,
}

impl Worker {
    pub(super) const fn on(node: u32) -> Self {
        Self { node, database: 0, last: None }
    }

    pub(super) fn send(&mut self, cluster: &mut Cluster, line: &str) -> Token {
        let (at, command) = (addr(self.node, 0), databases::command(cluster, self.database, line));
        let tokens = cluster.submit_all(at, Via::Plain, ReadMode::Leader, self.last, vec![command]);
        *self.last.insert(tokens[0])
    }

    pub(super) fn call(&mut self, cluster: &mut Cluster, line: &str) -> String {
        let token = self.send(cluster, line);
        show(&cluster.wait(token))
    }

    pub(super) fn end(self, cluster: &mut Cluster, how: &str) {
        let client = cluster.client_of(self.last.unwrap());
        let core = cluster.core_mut(addr(self.node, 0));
        match how {
            "QUIT" => core.acknowledge(client),
            "close" => core.client_closed(client),
            _ => {}
        }
        core.handle(Input::ClientGone(client));
    }
}

/// The number of fields, two for each hold.
pub(super) fn fields(cluster: &mut Cluster, queue: &str) -> String {
    call(cluster, 1, &format!("HLEN coracle:held:ardp:{queue}"))
}

#[test]
pub(super) fn only_an_acknowledged_element_stays_away() {
    let cases: [(&[&str], &str, bool); 9] = [
        (&[], "QUIT", true),
        (&["BLPOP other 0.01"], "reset", true),
        (&["BLPOP c 0.01"], "reset", true),
        (&["SET done 1"], "close", true),
        (&[], "close", false),
        (&["GET job"], "close", false),
        (&["SET heartbeat 1"], "reset", false),
        (&["SET heartbeat 1", "HSET heartbeat a b"], "close", false),
        (&["XREAD BLOCK 1 STREAMS s 0"], "reset", false),
    ];
    let (mut cluster, mut want) = (cluster(), Vec::new());
    for (job, (lines, end, is_acknowledged)) in (0..).zip(cases) {
        call(&mut cluster, 1, &format!("RPUSH {A} {job}"));
        let mut worker = Worker::on(job % 4 + 1);
        assert_eq!(worker.call(&mut cluster, &format!("BLPOP {A} 0")), format!("[$b ${job}]"));
        lines.iter().for_each(|line| _ = worker.call(&mut cluster, line));
        worker.end(&mut cluster, end);
        want.extend((!is_acknowledged).then(|| format!("${job}")));
    }
    cluster.run(RETURN_STEPS);
    let returned = call(&mut cluster, 1, &format!("SORT {A}"));
    assert_eq!(returned, format!("[{}]", want.join(" ")), "jobs are lost or repeated");
    assert_eq!(fields(&mut cluster, A), ":0");
    cluster.assert_replicas_agree();
}

#[test]
pub(super) fn only_what_a_client_can_have_read_is_acknowledged() {
    let (mut cluster, mut worker) = (cluster(), Worker::on(4));
    worker.call(&mut cluster, &format!("RPUSH {B} 3 4 5"));
    worker.call(&mut cluster, &format!("RPUSH {A} 1 2"));
    let client = cluster.client_of(worker.last.unwrap());
    for unread in [1, 2, 3, 1, 2] {
        worker.call(&mut cluster, &format!("BLPOP {A} {B} 0"));
        cluster.core_mut(addr(4, 0)).set_unread_elements(client, unread);
    }
    worker.end(&mut cluster, "QUIT");
    cluster.run(RETURN_STEPS);
    let left = ["DBSIZE", &format!("SORT {B}")].map(|line| call(&mut cluster, 1, line));
    assert_eq!(left, [":1", "[$4 $5]"], "jobs are lost or repeated");
}

#[test]
fn a_pipeline_holds_a_bounded_number_of_elements() {
    let (mut cluster, mut worker, pop) = (cluster(), Worker::on(1), format!("BLPOP {A} 0"));
    worker.call(&mut cluster, &format!("RPUSH {A} 1 2"));
    let client = cluster.client_of(worker.last.unwrap());
    for (unread, want) in [(0, "[$b $1]"), (16_384, "-ERR nothing was popped"), (0, "[$b $2]")] {
        cluster.core_mut(addr(1, 0)).set_unread_elements(client, unread);
        assert!(worker.call(&mut cluster, &pop).starts_with(want), "{want}");
    }
}

#[test]
fn a_hold_lasts_as_long_as_its_node_and_then_goes_to_the_far_end() {
    for (database, pop) in [(0, "BLPOP"), (100, "BRPOP")] {
        let (mut cluster, pop) = (cluster(), format!("{pop} {A} 0"));
        let [mut first, mut second] = [3, 2].map(|node| Worker { database, ..Worker::on(node) });
        first.call(&mut cluster, &format!("RPUSH {A} 1 2 3"));
        first.call(&mut cluster, &pop);
        second.call(&mut cluster, &pop);
        cluster.run(3 * RETURN_STEPS);
        assert_eq!(second.call(&mut cluster, &format!("LLEN {A}")), ":1", "{pop}");
        cluster.kill(3);
        cluster.run(RETURN_STEPS);
        assert_eq!(second.call(&mut cluster, &format!("LRANGE {A} 0 -1")), "[$3 $1]", "{pop}");
        let counts = cluster.core(addr(2, 0)).stats().redelivery;
        assert_eq!((counts.holds, counts.held, counts.requeued), (1, 1, 1));
    }
}

#[test]
fn a_waiting_worker_gets_thousands_of_elements_back_after_all_nodes_have_crashed() {
    let mut cluster = cluster();
    call(&mut cluster, 1, &format!("RPUSH {A}{}", " job".repeat(1500)));
    let pops: Vec<_> =
        (0..1500).map(|_| Worker::on(1).send(&mut cluster, &format!("BLPOP {A} 0"))).collect();
    pops.into_iter().for_each(|token| assert_eq!(show(&cluster.wait(token)), "[$b $job]"));
    (1..=4).for_each(|node| cluster.kill(node));
    (1..=4).for_each(|node| cluster.start(node));
    cluster.core_mut(addr(2, 0)).set_redelivery(&[A]);
    assert_eq!(Worker::on(2).call(&mut cluster, &format!("BLPOP {A} 30")), "[$b $job]");
    cluster.run(5 * SECOND);
    assert_eq!(call(&mut cluster, 1, &format!("LLEN {A}")), ":1499");
}

/// All their tries at once would overflow the queues of the coordinator.
#[test]
fn many_workers_on_many_queues_take_turns() {
    let (mut cluster, queues) = (cluster(), String::from_iter((0..270).map(|n| format!("q{n} "))));
    let pop = format!("BLPOP {queues}{A} 0");
    let pops: Vec<_> = (0..150).map(|_| Worker::on(2).send(&mut cluster, &pop)).collect();
    let blocked = |it: &Cluster| it.core(addr(2, 0)).stats().blocked_clients;
    cluster.run_until(RETURN_STEPS, |it| blocked(it) == 150);
    call(&mut cluster, 1, &format!("RPUSH {A}{}", " job".repeat(150)));
    let asleep = |it: &Cluster| it.core(addr(2, 0)).awaited_keys().map(|it| it.1).max();
    cluster.run_until(SECOND, |it| asleep(it) < Some(150));
    assert!(asleep(&cluster) > Some(0), "all are woken at once");
    pops.into_iter().for_each(|token| assert_eq!(show(&cluster.wait(token)), "[$b $job]"));
}

#[test]
fn a_busy_worker_needs_one_entry_for_each_job() {
    let (mut cluster, mut worker) = (cluster(), Worker::on(2));
    call(&mut cluster, 1, &format!("RPUSH {A}{}", " job".repeat(21)));
    cluster.run(SECOND);
    let before = total(&cluster, |stats| stats.proposals);
    (0..20).for_each(|_| _ = worker.call(&mut cluster, &format!("BRPOP {A} {B} {C} 0")));
    assert!(total(&cluster, |stats| stats.proposals) - before <= 22);
    assert_eq!(fields(&mut cluster, A), ":2");
}

/// On node 4 the queue and its holds are too long to be fetched.
#[test]
pub(super) fn coordinated_pops_hold_the_elements_of_matching_queues() {
    let (mut cluster, job) = (cluster(), "x".repeat(70_000));
    for node in [1, 4] {
        let (mut worker, pop) = (Worker::on(node), format!("BLPOP {A} {B} {C} 0"));
        call(&mut cluster, 1, &format!("RPUSH {B} {job} {job}"));
        call(&mut cluster, 1, &format!("RPUSH {C} {job}"));
        for (queue, want) in [(B, ":2"), (B, ":2"), (C, ":0")] {
            assert!(worker.call(&mut cluster, &pop) == format!("[${queue} ${job}]"));
            cluster.run(50);
            assert_eq!(fields(&mut cluster, B), want, "the job is not held on node {node}");
        }
        assert_eq!(fields(&mut cluster, C), ":0");
    }
}

/// The renewal is written here, at each moment around the tenth read.
#[test]
pub(super) fn a_renewal_stops_a_requeue_that_is_on_its_way() {
    let (mut cluster, key) = (cluster(), format!("coracle:held:ardp:{A}"));
    let (leader, mut renewals) = (leader_of(&cluster, A), 0);
    let is_sent = |count| move |it: &Cluster| it.core(addr(4, 0)).stats().forwarded > count;
    for forwards in 9..13 {
        Worker::on(4).call(&mut cluster, &format!("BLPOP {A} 0.01"));
        call(&mut cluster, leader, &format!("HSET {key} L-1 job L-1:renewals {forwards}0"));
        let before = cluster.core(addr(4, 0)).stats().forwarded;
        cluster.run_until(RETURN_STEPS, is_sent(before + forwards));
        let is_renewed =
            call(&mut cluster, leader, &format!("HINCRBY {key} L-1:renewals 1")) != ":1";
        cluster.run(50);
        let is_back = call(&mut cluster, leader, &format!("LPOP {A}")) != "_";
        assert_ne!(is_renewed, is_back, "a renewed job is repeated");
        renewals += u32::from(is_renewed);
    }
    assert!((1..4).contains(&renewals), "both orders were tried");
}

#[test]
fn a_key_of_another_type_loses_nothing() {
    let (mut cluster, mut worker) = (cluster(), Worker::on(4));
    call(&mut cluster, 1, &format!("RPUSH {B} {}", "x".repeat(70_000)));
    call(&mut cluster, 1, &format!("SET coracle:held:ardp:{B} text"));
    for pop in [format!("BLPOP {B} 0"), format!("BLPOP {A} {B} 0")] {
        assert!(worker.call(&mut cluster, &pop).starts_with("-WRONGTYPE"), "{pop}");
    }
    call(&mut cluster, 1, &format!("DEL coracle:held:ardp:{B}"));
    assert!(worker.call(&mut cluster, &format!("BLPOP {B} 1")).starts_with("[$c $x"));
    worker.end(&mut cluster, "reset");
    call(&mut cluster, 1, &format!("SET {B} text"));
    cluster.run(RETURN_STEPS);
    call(&mut cluster, 1, &format!("GETDEL {B}"));
    cluster.run(2 * SECOND);
    assert_eq!(call(&mut cluster, 1, &format!("LLEN {B}")), ":1");
}

#[test]
fn full_nodes_hold_and_requeue() {
    let mut cluster = cluster();
    call(&mut cluster, 1, &format!("RPUSH {B} 1 2"));
    for node in 1..=3 {
        cluster.core_mut(addr(node, 0)).set_memory_budget(1);
        cluster.set_disk_space(node, DiskSpace::Low);
    }
    for pop in [format!("BLPOP {B} 0"), format!("BLPOP {A} {B} 0")] {
        let mut worker = Worker::on(2);
        assert!(worker.call(&mut cluster, &pop).starts_with("[$c"), "{pop}");
        worker.end(&mut cluster, "reset");
    }
    cluster.run(RETURN_STEPS);
    assert_eq!(call(&mut cluster, 1, &format!("LLEN {B}")), ":2");
}

#[test]
fn a_paused_core_ends_its_tries_and_stores_acknowledgements() {
    let (mut cluster, mut worker, pop) = (cluster(), Worker::on(4), format!("BLPOP {A} 0"));
    let pause = |cluster: &mut Cluster| cluster.core_mut(addr(4, 0)).pause_blocking();
    call(&mut cluster, 1, &format!("RPUSH {A} 1 2"));
    let first = worker.send(&mut cluster, &pop);
    assert!(!pause(&mut cluster), "a try is under way");
    assert_eq!(show(&cluster.wait(first)), "[$b $1]");
    let second = worker.send(&mut cluster, &pop);
    assert!(!pause(&mut cluster), "an acknowledgement is under way");
    cluster.run(SECOND);
    assert!(pause(&mut cluster) && cluster.answer(second).is_none());
    assert_eq!(fields(&mut cluster, A), ":0");
    assert_eq!(call(&mut cluster, 4, &format!("LLEN {A}")), ":1");
}

/// A follower has the least memory. Producers push alone, as Celery does, or in a transaction, as
/// RQ does.
#[test]
pub(super) fn producers_leave_memory_for_workers() {
    for is_transaction in [false, true] {
        let (mut cluster, job) = (cluster(), "x".repeat(10_000));
        let follower = leader_of(&cluster, A) % 3 + 1;
        cluster.core_mut(addr(follower, 0)).set_memory_budget(800_000);
        let refusal = (0..100).find_map(|_| {
            let lines = [format!("RPUSH {A} {job}"), format!("INCR {B}")];
            let push = multi(&cluster, &[], &lines[..=usize::from(is_transaction)]);
            cluster.run(20);
            Some(run(&mut cluster, 1, push)).filter(|reply| reply.starts_with("-OOM"))
        });
        assert!(refusal.unwrap().contains(&format!("node {follower} ")));
        for line in [
            format!("HSET {{{A}}}unacked id {job}"),
            format!("LPUSH {{{A}}}reply {job}"),
            format!("BLMOVE {A} {C} LEFT RIGHT 0"),
        ] {
            assert!(!call(&mut cluster, 1, &line).starts_with('-'), "a worker is refused");
        }
    }
}
