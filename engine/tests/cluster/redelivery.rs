//! Redelivery: a popped element returns to its queue unless its connection acknowledges it. Also
//! the other means by which workers lose no job: the pause before a stop, and their memory.

use coracle_driver::testing::Cluster;
use coracle_engine::command::Command;
use coracle_engine::testing::{addr, show};
use coracle_engine::{Delivery, DiskSpace, FeatureLevel, Input, ReadMode, Token, Via};
use coracle_raft::GroupId;

use crate::cross_shard::{A, B, C, call, cluster_at, multi, run, total};
use crate::databases;
use crate::two_phase::leader_of;

pub(super) const SECOND: u64 = 200;
/// Steps in which an abandoned element is back.
pub(super) const RETURN_STEPS: u64 = 13 * SECOND;

/// Three nodes and the spare 4. `A` and `B` have redelivery, and `C` has none.
pub(super) fn cluster() -> Cluster {
    cluster_with(FeatureLevel::NEWEST)
}

fn cluster_with(level: FeatureLevel) -> Cluster {
    let mut cluster = cluster_at(level, 3, 1);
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
        self.submit(cluster, databases::command(cluster, self.database, line))
    }

    pub(super) fn submit(&mut self, cluster: &mut Cluster, mut command: Command) -> Token {
        command.hold_elements();
        let at = addr(self.node, 0);
        let tokens = cluster.submit_all(at, Via::Plain, ReadMode::Leader, self.last, vec![command]);
        *self.last.insert(tokens[0])
    }

    pub(super) fn call(&mut self, cluster: &mut Cluster, line: &str) -> String {
        let token = self.send(cluster, line);
        let reply = show(&cluster.wait(token));
        self.tell(cluster, Delivery::Sent);
        reply
    }

    /// Reports on all its replies.
    pub(super) fn tell(&self, cluster: &mut Cluster, delivery: Delivery) {
        let client = cluster.client_of(self.last.unwrap());
        cluster.core_mut(addr(self.node, 0)).note_replies(client, delivery, &|_| true);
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

/// The holds that the leaders have, once releases have had their time.
pub(super) fn holds(cluster: &mut Cluster) -> usize {
    cluster.run(SECOND / 2);
    let of_leader = |id| cluster.core(cluster.leader(id).unwrap()).stored_holds(GroupId::new(id));
    (0..cluster.map().group_count()).map(of_leader).sum()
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
    assert_eq!(holds(&mut cluster), 0);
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
        assert_eq!((counts.holds, counts.held), (1, 1));
        assert_eq!(total(&cluster, |stats| stats.redelivery.requeued), 1);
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
    assert_eq!(holds(&mut cluster), 1);
}

/// On node 4 the queue is too long to be fetched.
#[test]
pub(super) fn coordinated_pops_hold_the_elements_of_matching_queues() {
    let (mut cluster, job) = (cluster(), "x".repeat(70_000));
    for node in [1, 4] {
        let (mut worker, pop) = (Worker::on(node), format!("BLPOP {A} {B} {C} 0"));
        call(&mut cluster, 1, &format!("RPUSH {B} {job} {job}"));
        call(&mut cluster, 1, &format!("RPUSH {C} {job}"));
        for (queue, want) in [(B, 1), (B, 1), (C, 0)] {
            assert!(worker.call(&mut cluster, &pop) == format!("[${queue} ${job}]"));
            assert_eq!(holds(&mut cluster), want, "the job is not held on node {node}");
        }
    }
}

/// Nodes of release 0.5.0 know no other form.
#[test]
fn during_an_upgrade_holds_are_hashes() {
    let (mut cluster, job) = (cluster_with(FeatureLevel::OLDEST), "x".repeat(70_000));
    let fields = |cluster: &mut Cluster| {
        cluster.run(SECOND / 2);
        call(cluster, 1, &format!("HLEN coracle:held:ardp:{B}"))
    };
    for (node, pop) in [(1, format!("BLPOP {B} 0")), (4, format!("BLPOP {A} {B} 0"))] {
        let mut worker = Worker::on(node);
        call(&mut cluster, 1, &format!("RPUSH {B} {job} {job}"));
        for _ in 0..2 {
            assert!(worker.call(&mut cluster, &pop) == format!("[${B} ${job}]"));
            assert_eq!(fields(&mut cluster), ":2");
        }
        let mut next = Worker::on(node);
        let token = next.send(&mut cluster, &pop);
        cluster.run(RETURN_STEPS);
        assert!(cluster.answer(token).is_none(), "it was not renewed");
        worker.end(&mut cluster, "reset");
        cluster.run(RETURN_STEPS);
        assert!(show(&cluster.wait(token)) == format!("[${B} ${job}]"));
        next.end(&mut cluster, "QUIT");
        assert_eq!((fields(&mut cluster).as_str(), holds(&mut cluster)), (":0", 0));
    }
}

/// The hash is as a restore leaves it. The renewal is on its way when the leader gives up.
#[test]
pub(super) fn a_hold_in_a_hash_returns_to_a_worker_unless_it_is_renewed() {
    let (mut cluster, key, pop) = (cluster(), "coracle:held:ardp:q", "BLPOP q 0");
    let leader = leader_of(&cluster, "q");
    let put = |it: &mut Cluster, n: u8| {
        call(it, leader, &format!("HSET {key} L-{n} job L-{n}:renewals 0"))
    };
    put(&mut cluster, 0);
    cluster.run(RETURN_STEPS);
    assert_eq!(call(&mut cluster, leader, "LLEN q"), ":0");
    assert_eq!(Worker::on(4).call(&mut cluster, pop), "[$q $job]");
    put(&mut cluster, 1);
    let token = Worker::on(4).send(&mut cluster, pop);
    cluster.run(21 * SECOND / 2);
    (1..=3).filter(|&it| it != leader).for_each(|node| cluster.freeze_disk(node, true));
    let renewal = Worker::on(leader).send(&mut cluster, &format!("HINCRBY {key} L-1:renewals 1"));
    let before = cluster.core(addr(leader, 0)).stats().proposals;
    assert!(cluster.run_until(SECOND, |it| it.core(addr(leader, 0)).stats().proposals > before));
    (1..=3).for_each(|node| cluster.freeze_disk(node, false));
    assert_eq!(show(&cluster.wait(renewal)), ":1");
    cluster.run(SECOND);
    assert!(cluster.answer(token).is_none(), "a renewed job is repeated");
}

#[test]
fn a_queue_of_another_type_leaves_its_job_to_the_dead_jobs() {
    let (mut cluster, mut worker, dead) = (cluster(), Worker::on(4), "coracle:dead:bpbp:c");
    call(&mut cluster, 1, &format!("RPUSH {B} job"));
    assert_eq!(worker.call(&mut cluster, &format!("BLPOP {B} 1")), "[$c $job]");
    worker.end(&mut cluster, "reset");
    call(&mut cluster, 1, &format!("MSET {B} text {dead} text"));
    cluster.run(RETURN_STEPS);
    assert_eq!(holds(&mut cluster), 1);
    call(&mut cluster, 1, &format!("DEL {dead}"));
    cluster.run(2 * SECOND);
    assert_eq!(call(&mut cluster, 1, &format!("LRANGE {dead} 0 -1")), "[$job]");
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
    assert_eq!(holds(&mut cluster), 0);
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
