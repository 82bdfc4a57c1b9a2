//! A client whose node stays up gets the true reply to each write, whatever happens to the leader.

use std::cell::RefCell;
use std::rc::Rc;

use coracle_driver::testing::{Cluster, ClusterOptions, Watch};
use coracle_engine::command::{Command, decode, transaction};
use coracle_engine::testing::{addr, show};
use coracle_engine::{
    ClientId, Core, CoreAddr, DiskSpace, Effects, Input, PeerMessage, ReadMode, Reply, Request,
    Token, Via,
};
use coracle_raft::{GroupId, LogIndex, Record};

use crate::checkpoint::base;
use crate::cross_shard::{A, C, assert_nothing_is_left, call, command, submit, total};
use crate::locked_reads::{self, stall};
use crate::moves::place;
use crate::pipeline::together;
use crate::two_phase::leader_of;

const SHARD: GroupId = GroupId::new(0);
/// Steps of a tick.
const TICK: u64 = 10;
/// A node without a replica.
const SPARE: u32 = 4;

/// One shard on three nodes, and so many spares.
fn one_shard(spares: u32) -> Cluster {
    let segment_bytes = 32 << 20;
    let options = ClusterOptions { groups: 1, buckets: 4, segment_bytes, ..Default::default() };
    let mut cluster = Cluster::with_config(options, |config| {
        (config.kept_entries_max, config.kept_bytes_min, config.balance_after_ticks) = (0, 0, 0);
    });
    cluster.configuration();
    (0..spares).for_each(|_| cluster.add_spare(1));
    cluster.run(30 * TICK);
    cluster
}

pub(super) fn leader(cluster: &Cluster) -> u32 {
    cluster.leader(0).unwrap().node.get()
}

pub(super) fn follower(cluster: &Cluster) -> u32 {
    leader(cluster) % 3 + 1
}

fn last_index(cluster: &Cluster, node: u32) -> LogIndex {
    cluster.core(addr(node, 0)).group_status(SHARD).unwrap().last
}

fn receipt_bytes(cluster: &Cluster) -> u64 {
    total(cluster, |it| it.receipt_bytes)
}

/// Sends a write, and runs until both followers have its entry. The leader has not committed it.
fn replicate(cluster: &mut Cluster, node: u32, line: &str) -> Token {
    let (before, command) = (last_index(cluster, leader(cluster)), command(cluster, line));
    let token = submit(cluster, node, command);
    assert!(cluster.run_until(100, |it| (1..=3).all(|node| last_index(it, node) > before)));
    assert!(cluster.answer(token).is_none());
    token
}

pub(super) fn wait_for_next_leader(cluster: &mut Cluster, old: u32) {
    assert!(cluster.run_until(100 * TICK, |it| it.leader(0).is_some_and(|at| at != addr(old, 0))));
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Failure {
    Killed,
    Paused,
    /// It goes on leading, but its answers are lost.
    LinkBroken,
}

impl Failure {
    /// The leader `old` fails, as a client's `node` sees it.
    pub(super) fn begin(self, cluster: &mut Cluster, old: u32, node: u32) {
        match self {
            Self::Killed => cluster.kill(old),
            Self::Paused => cluster.pause(old, true),
            Self::LinkBroken => cluster.cut(old, node),
        }
        cluster.heal();
    }

    pub(super) fn end(self, cluster: &mut Cluster, old: u32) {
        match self {
            Self::Killed => cluster.start(old),
            Self::Paused => cluster.pause(old, false),
            Self::LinkBroken => {}
        }
        cluster.wait_for_leaders();
        cluster.run(25 * TICK);
    }
}

/// Begins each kind of write on a connection of its own. Returns them with their true replies.
fn write_all_kinds(cluster: &mut Cluster, node: u32, round: u64) -> Vec<(Token, String)> {
    let (first, next) = (2 * round + 1, 2 * round + 2);
    let (count, sum) = (format!(":{first}"), format!(":{next}"));
    let pipelines = [
        vec![("INCR single".to_owned(), format!(":{}", round + 1))],
        vec![("LPOP jobs".to_owned(), format!("${round}"))],
        vec![(format!("GETSET old {}", round + 1), format!("${round}"))],
        vec![(format!("SET blind {round}"), "+OK".to_owned())],
        // Several buckets.
        vec![(format!("MSETNX {A}{round} 1 {C}{round} 1"), ":1".to_owned())],
        vec![(format!("COPY source {{source}}{round}"), ":1".to_owned())],
        // A batch, and a pop that must stay behind it.
        vec![
            ("INCR batch".to_owned(), count.clone()),
            (format!("RPUSH {{batch}}list {round}"), ":1".to_owned()),
            ("INCR batch".to_owned(), sum.clone()),
            ("LPOP {batch}list".to_owned(), format!("${round}")),
        ],
        // A mixed run.
        vec![
            ("INCR run".to_owned(), count.clone()),
            ("GET run".to_owned(), format!("${first}")),
            ("INCR run".to_owned(), sum.clone()),
        ],
    ];
    let mut writes = Vec::new();
    for pipeline in pipelines {
        let commands = pipeline.iter().map(|(line, _)| command(cluster, line)).collect();
        let tokens = together(cluster, addr(node, 0), commands);
        writes.extend(tokens.into_iter().zip(pipeline.into_iter().map(|(_, reply)| reply)));
    }
    let both = [(); 2].map(|()| command(cluster, "INCR multi"));
    let multi = transaction(&[], &both, cluster.wall());
    writes.push((submit(cluster, node, multi), format!("[{count} {sum}]")));
    writes
}

/// The leader fails at each step of the writes' way: before it has them, when they are in its log,
/// replicated, committed, and answered.
fn writes_get_their_true_replies(failure: Failure) {
    const STEPS: u64 = 12;
    let mut cluster = one_shard(1);
    let jobs: Vec<_> = (0..=2 * STEPS).map(|job| job.to_string()).collect();
    call(&mut cluster, 1, &format!("RPUSH jobs {}", jobs.join(" ")));
    call(&mut cluster, 1, "MSET old 0 source 0");
    let mut resolved = 0;
    for round in 0..2 * STEPS {
        let (old, node) = (leader(&cluster), [follower(&cluster), SPARE][round as usize % 2]);
        let count = |it: &Cluster| it.core(addr(node, 0)).stats().forwards_resolved;
        let (before, writes) = (count(&cluster), write_all_kinds(&mut cluster, node, round));
        cluster.run(round / 2);
        failure.begin(&mut cluster, old, node);
        for (token, reply) in writes {
            assert_eq!(show(&cluster.wait(token)), reply, "untrue reply in round {round}");
        }
        resolved += count(&cluster) - before;
        failure.end(&mut cluster, old);
    }
    assert!(resolved > 4 * STEPS, "only {resolved} writes were in doubt");
    assert_eq!(call(&mut cluster, 1, "MGET single batch run multi"), "[$24 $48 $48 $48]");
    assert_eq!(call(&mut cluster, 1, "LLEN jobs"), ":1");
    assert_nothing_is_left(&mut cluster);
}

#[test]
pub(crate) fn writes_get_their_replies_when_the_link_to_the_leader_breaks() {
    writes_get_their_true_replies(Failure::LinkBroken);
}

#[test]
fn writes_get_their_replies_when_the_leader_is_killed() {
    writes_get_their_true_replies(Failure::Killed);
}

#[test]
fn writes_get_their_replies_when_the_leader_is_paused_and_comes_back() {
    writes_get_their_true_replies(Failure::Paused);
}

/// A second flush would remove what another client has written in between.
#[test]
fn a_flush_is_answered_and_not_repeated() {
    for flush in ["FLUSHALL", "FLUSHDB"] {
        let mut cluster = one_shard(1);
        let (old, other) = (leader(&cluster), follower(&cluster));
        call(&mut cluster, other, "SET before 1");
        let token = replicate(&mut cluster, SPARE, flush);
        cluster.pause(SPARE, true);
        cluster.kill(old);
        assert_eq!(call(&mut cluster, other, "SET after 1"), "+OK");
        cluster.pause(SPARE, false);
        assert_eq!(cluster.wait(token), Reply::OK);
        assert_eq!(call(&mut cluster, other, "KEYS *"), "[$after]");
    }
}

/// Receipts are in checkpoints and snapshots, so any later leader has them.
#[test]
fn a_reply_is_found_after_its_shard_has_moved_and_restarted() {
    let mut cluster = one_shard(2);
    let token = replicate(&mut cluster, SPARE, "INCR n");
    cluster.pause(SPARE, true);
    cluster.cut(leader(&cluster), SPARE);
    cluster.run(TICK);
    crate::checkpoint::write_some(&mut cluster, addr(1, 0), 0, 20);
    let written = last_index(&cluster, 1);
    cut_logs(&mut cluster, &[1, 2, 3], written);
    place(&mut cluster, 1, &[5]);
    let is_gone = |it: &Cluster, node| it.core(addr(node, 0)).raft(SHARD).is_none();
    assert!(cluster.run_until(20_000, |it| (1..=3).all(|node| is_gone(it, node))));
    let written = last_index(&cluster, 5);
    cut_logs(&mut cluster, &[5], written);
    cluster.kill(5);
    cluster.start(5);
    cluster.heal();
    cluster.pause(SPARE, false);
    assert_eq!(show(&cluster.wait(token)), ":1");
    assert_eq!(call(&mut cluster, SPARE, "GET n"), "$1");
}

/// Writes checkpoints until the logs of these nodes begin at `index` or later.
fn cut_logs(cluster: &mut Cluster, nodes: &[u32], index: LogIndex) {
    for _ in 0..3000 {
        if nodes.iter().all(|&node| base(cluster, addr(node, 0), 0) >= index) {
            return;
        }
        nodes.iter().for_each(|&node| cluster.checkpoint_on(addr(node, 0), 1 << 20));
        cluster.run(1);
    }
    panic!("the logs are not cut");
}

/// The leader has appended a pop of its own client, which its followers have, and a pipeline that
/// they lack. It stands still, and the next leader commits the pop.
fn depose(cluster: &mut Cluster) -> (u32, Vec<Token>) {
    let old = leader(cluster);
    call(cluster, old, "RPUSH jobs a b c");
    cluster.run(TICK);
    let mut tokens = vec![replicate(cluster, old, "LPOP jobs")];
    cluster.isolate(old);
    let lost = ["LPOP jobs", "RPUSH jobs d", "LPOP jobs"].map(|line| command(cluster, line));
    tokens.extend(together(cluster, addr(old, 0), lost.into()));
    cluster.run(TICK);
    cluster.pause(old, true);
    wait_for_next_leader(cluster, old);
    (old, tokens)
}

fn assert_deposed_leader_answers(cluster: &mut Cluster, old: u32, tokens: Vec<Token>) {
    cluster.heal();
    cluster.pause(old, false);
    let replies: Vec<_> = tokens.into_iter().map(|token| show(&cluster.wait(token))).collect();
    assert_eq!(replies, ["$a", "$b", ":2", "$c"], "untrue replies");
    assert_eq!(call(cluster, old, "LRANGE jobs 0 -1"), "[$d]");
}

#[test]
fn a_deposed_leader_answers_its_own_writes() {
    let mut cluster = one_shard(0);
    let (old, tokens) = depose(&mut cluster);
    assert_deposed_leader_answers(&mut cluster, old, tokens);
}

#[test]
pub(crate) fn a_deposed_leader_answers_before_a_snapshot_replaces_its_log() {
    let mut cluster = one_shard(0);
    let (old, tokens) = depose(&mut cluster);
    let others = [old % 3 + 1, (old + 1) % 3 + 1];
    crate::checkpoint::write_some(&mut cluster, addr(others[0], 0), 0, 20);
    let written = last_index(&cluster, leader(&cluster));
    cut_logs(&mut cluster, &others, written);
    assert_deposed_leader_answers(&mut cluster, old, tokens);
    cluster.assert_replicas_agree();
    assert!(base(&cluster, addr(old, 0), 0) >= written, "it got no snapshot");
}

/// No replica that has seen the end of its term is left.
#[test]
fn a_deposed_leader_answers_before_it_deletes_a_shard_that_has_moved() {
    let mut cluster = one_shard(1);
    let (old, tokens) = depose(&mut cluster);
    let others = [old % 3 + 1, (old + 1) % 3 + 1];
    crate::checkpoint::write_some(&mut cluster, addr(others[0], 0), 0, 20);
    let written = last_index(&cluster, leader(&cluster));
    cut_logs(&mut cluster, &others, written);
    place(&mut cluster, others[0], &[SPARE]);
    let is_gone = |it: &Cluster, node| it.core(addr(node, 0)).raft(SHARD).is_none();
    assert!(cluster.run_until(20_000, |it| others.iter().all(|&node| is_gone(it, node))));
    assert_deposed_leader_answers(&mut cluster, old, tokens);
    cluster.wait_for_moves();
}

/// The write waits for a lock at its leader, which says meanwhile that it was not executed.
#[test]
pub(crate) fn a_write_that_was_resolved_as_not_executed_never_is() {
    let mut cluster = locked_reads::cluster();
    stall(&mut cluster, 4, &[format!("INCR {C}"), format!("INCR {A}")], 2);
    let incr = command(&cluster, &format!("INCR {A}"));
    let token = submit(&mut cluster, 5, incr);
    cluster.run(TICK);
    cluster.cut(leader_of(&cluster, A), 5);
    cluster.heal();
    let is_resolved = |it: &Cluster| it.core(addr(5, 0)).stats().forwards_resolved > 0;
    assert!(cluster.run_until(25 * TICK, is_resolved));
    cluster.pause(4, false);
    let reply = show(&cluster.wait(token));
    assert_nothing_is_left(&mut cluster);
    let sums = [A, C].map(|key| call(&mut cluster, 1, &format!("GET {key}")));
    assert_eq!((&*reply, sums), (":2", ["$2", "$1"].map(String::from)), "executed twice");
}

/// The two directions of a broken link come back one after the other (`queues 3 4287258`).
#[test]
fn a_question_whose_answer_is_lost_is_asked_again() {
    let mut cluster = one_shard(1);
    let leader = leader(&cluster);
    let token = replicate(&mut cluster, SPARE, "INCR n");
    cluster.cut(leader, SPARE);
    cluster.heal();
    let (written, sent) = (last_index(&cluster, leader), Rc::<RefCell<Vec<_>>>::default());
    cluster.watch(Box::new(Tap(Rc::clone(&sent))));
    assert!(cluster.run_until(25 * TICK, |_| !sent.borrow().is_empty()));
    cluster.mute(leader, SPARE);
    cluster.run(2 * TICK);
    assert!(last_index(&cluster, leader) > written && cluster.answer(token).is_none());
    cluster.heal();
    assert_eq!(show(&cluster.wait(token)), ":1");
}

/// Keeps the commands that cores forward.
struct Tap(Rc<RefCell<Vec<PeerMessage>>>);

impl Watch for Tap {
    fn started(&mut self, _: CoreAddr, _: &Core) {}
    fn stopped(&mut self, _: CoreAddr) {}
    fn durable(&mut self, _: CoreAddr, _: &[Record]) {}
    fn drained(&mut self, _: CoreAddr, _: &Core, effects: &Effects) {
        let messages = effects.sends.iter().map(|(_, message)| message.clone());
        self.0.borrow_mut().extend(messages.filter(|it| matches!(it, PeerMessage::Forward(_))));
    }
}

/// The first attempt arrives when its receiver leads again, and knows nothing of the question.
#[test]
pub(crate) fn a_write_that_arrives_in_a_later_term_is_not_executed() {
    let mut cluster = one_shard(1);
    let (old, sent) = (leader(&cluster), Rc::default());
    cluster.watch(Box::new(Tap(Rc::clone(&sent))));
    let incr = command(&cluster, "INCR n");
    let token = submit(&mut cluster, SPARE, incr);
    cluster.kill(old);
    assert_eq!(show(&cluster.wait(token)), ":1");
    cluster.start(old);
    cluster.assert_replicas_agree();
    cluster.core_mut(cluster.leader(0).unwrap()).transfer_leadership(SHARD, addr(old, 0).node);
    cluster.run(5 * TICK);
    assert_eq!(leader(&cluster), old);
    let message = sent.borrow()[0].clone();
    cluster.core_mut(addr(old, 0)).handle(Input::Peer { from: addr(SPARE, 0), message });
    cluster.run(TICK);
    assert_eq!(call(&mut cluster, old, "GET n"), "$1", "executed twice");
}

/// The client's node stands still for longer than receipts are kept.
#[test]
pub(crate) fn a_write_whose_receipt_has_expired_stays_unknown() {
    let mut cluster = one_shard(1);
    let old = leader(&cluster);
    let token = replicate(&mut cluster, SPARE, "DEL nothing");
    cluster.pause(SPARE, true);
    cluster.cut(old, SPARE);
    cluster.run(TICK);
    assert!(receipt_bytes(&cluster) > 0);
    cluster.run(1400 * TICK);
    assert_eq!(receipt_bytes(&cluster), 0);
    cluster.heal();
    cluster.pause(SPARE, false);
    let reply = show(&cluster.wait(token));
    assert!(reply.starts_with("-UNCERTAIN "), "executed twice: {reply}");
    // The floor does not hide that a new write was not executed.
    let incr = command(&cluster, "INCR nothing");
    let token = submit(&mut cluster, SPARE, incr);
    cluster.kill(leader(&cluster));
    assert_eq!(show(&cluster.wait(token)), ":1");
}

/// Numbers followed the clock of their own node until it led, so they stayed below that floor.
#[test]
fn a_floor_that_a_wrong_clock_has_left_hides_no_outcome_after_a_restart() {
    let mut cluster = one_shard(0);
    let (sender, day_ms) = (follower(&cluster), 86_400_000);
    (1..=3).for_each(|node| cluster.set_clock(node, day_ms));
    cluster.run(40 * TICK);
    assert_eq!(call(&mut cluster, sender, "INCR n"), ":1");
    (1..=3).for_each(|node| cluster.set_clock(node, 0));
    cluster.run(1400 * TICK);
    assert_eq!(receipt_bytes(&cluster), 0);
    cluster.kill(sender);
    cluster.start(sender);
    cluster.run(20 * TICK);
    let incr = command(&cluster, "INCR n");
    let token = submit(&mut cluster, sender, incr);
    cluster.kill(leader(&cluster));
    assert_eq!(show(&cluster.wait(token)), ":2");
}

fn push_long(cluster: &mut Cluster, count: usize, bytes: usize) {
    let element = vec![b'x'; bytes];
    let push: Command = decode(&[b"RPUSH", b"jobs", &element], cluster.wall()).unwrap();
    for _ in 0..count {
        let token = submit(cluster, leader(cluster), push.clone());
        cluster.wait(token);
    }
    cluster.run(5 * TICK);
}

#[test]
fn a_pop_of_the_longest_receipt_outlasts_its_leader() {
    let mut cluster = one_shard(1);
    push_long(&mut cluster, 4, (5 << 20) - 1000);
    cluster.run(5 * TICK);
    let token = replicate(&mut cluster, SPARE, "LPOP jobs 3");
    cluster.kill(leader(&cluster));
    let Reply::Array(jobs) = cluster.wait(token) else { panic!("the pop has failed") };
    assert!(jobs.len() == 3 && jobs.iter().all(|job| job.bytes() > 5_000_000));
    assert_eq!(call(&mut cluster, SPARE, "LLEN jobs"), ":1");
    cluster.run(10 * TICK);
    assert_eq!(receipt_bytes(&cluster), 0);
}

#[test]
fn full_nodes_take_forwarded_pops_and_free_their_replies() {
    let mut cluster = one_shard(1);
    call(&mut cluster, SPARE, "SET old 1");
    push_long(&mut cluster, 10, 100_000);
    for node in 1..=3 {
        cluster.core_mut(addr(node, 0)).set_memory_budget(0);
        cluster.set_disk_space(node, DiskSpace::Low);
    }
    assert!(call(&mut cluster, SPARE, "RPUSH jobs x").starts_with("-OOM "));
    assert_eq!(call(&mut cluster, SPARE, "GETDEL old"), "$1");
    for _ in 0..9 {
        assert_eq!(call(&mut cluster, SPARE, "LPOP jobs").len(), 100_001);
    }
    let token = replicate(&mut cluster, SPARE, "LPOP jobs");
    cluster.kill(leader(&cluster));
    assert_eq!(show(&cluster.wait(token)).len(), 100_001);
    cluster.run(10 * TICK);
    assert!(receipt_bytes(&cluster) < 1000, "large receipts are still kept");
}

/// A step that a full leader refused must not take effect behind the later ones of its batch.
#[test]
fn a_batch_keeps_its_order_when_a_step_was_refused() {
    let mut cluster = one_shard(1);
    let (old, before) = (leader(&cluster), last_index(&cluster, leader(&cluster)));
    cluster.core_mut(addr(old, 0)).set_memory_budget(0);
    let commands = ["SET k 1", "DEL k", "SET k 2"].map(|line| command(&cluster, line));
    let tokens = together(&mut cluster, addr(SPARE, 0), commands.into());
    assert!(cluster.run_until(100, |it| (1..=3).all(|node| last_index(it, node) > before)));
    cluster.kill(old);
    let code = |token| show(&cluster.wait(token)).split(' ').next().unwrap().to_owned();
    assert_eq!(tokens.into_iter().map(code).collect::<Vec<_>>(), ["-OOM", ":0", "+OK"]);
    assert_eq!(call(&mut cluster, SPARE, "GET k"), "$2");
}

#[test]
fn a_blocking_pop_gets_the_element_that_a_killed_leader_took_for_it() {
    let mut cluster = one_shard(1);
    call(&mut cluster, SPARE, "RPUSH jobs a b");
    cluster.run(5 * TICK);
    let token = replicate(&mut cluster, SPARE, "BLPOP jobs 0");
    cluster.kill(leader(&cluster));
    assert_eq!(show(&cluster.wait(token)), "[$jobs $a]");
    assert_eq!(call(&mut cluster, SPARE, "LRANGE jobs 0 -1"), "[$b]");
}

#[test]
fn a_blocking_pop_is_not_sent_again_after_its_client_has_left() {
    let mut cluster = one_shard(1);
    call(&mut cluster, SPARE, "RPUSH jobs a");
    let (old, at, client) = (leader(&cluster), addr(SPARE, 0), ClientId(1000));
    cluster.pause(old, true);
    let (command, wall) = (command(&cluster, "BLPOP jobs 0"), cluster.wall());
    let (token, via, read_mode) = (Token(u64::MAX), Via::Plain, ReadMode::Leader);
    let request = Request { client, token, via, read_mode, at: wall, command };
    cluster.core_mut(at).handle(Input::Request(request));
    cluster.run(2 * TICK);
    cluster.core_mut(at).handle(Input::ClientGone(client));
    assert!(cluster.run_until(100 * TICK, |it| it.core(at).stats().forwards_resolved == 1));
    cluster.run(5 * TICK);
    assert_eq!(call(&mut cluster, SPARE, "LLEN jobs"), ":1");
}

#[test]
fn a_write_stays_unknown_if_no_leader_comes_in_time() {
    let mut cluster = one_shard(1);
    let token = replicate(&mut cluster, SPARE, "INCR n");
    [leader(&cluster), follower(&cluster)].into_iter().for_each(|node| cluster.kill(node));
    cluster.run(95 * TICK);
    assert!(cluster.answer(token).is_none());
    cluster.run(10 * TICK);
    assert!(show(cluster.answer(token).unwrap()).starts_with("-UNCERTAIN "));
    assert_eq!(total(&cluster, |it| it.forwards_open + it.parked), 0);
}

/// Such a batch has no tag, so its sender cannot ask again once the leader has given up.
#[test]
fn a_batch_for_another_core_of_the_node_waits_for_a_majority_until_its_deadline() {
    let mut cluster = Cluster::new(ClusterOptions { cores: 2, groups: 1, ..Default::default() });
    cluster.wait_for_leaders();
    cluster.wait_for_log_time();
    cluster.run(10 * TICK);
    let leader = leader(&cluster);
    let followers = [leader % 3 + 1, (leader + 1) % 3 + 1];
    followers.into_iter().for_each(|node| cluster.freeze_disk(node, true));
    let commands = ["INCR n", "INCR n"].map(|line| command(&cluster, line));
    let tokens = together(&mut cluster, addr(leader, 1), commands.into());
    cluster.run(85 * TICK);
    assert!(tokens.iter().all(|&token| cluster.answer(token).is_none()));
    followers.into_iter().for_each(|node| cluster.freeze_disk(node, false));
    let replies: Vec<_> = tokens.into_iter().map(|token| show(&cluster.wait(token))).collect();
    assert_eq!(replies, [":1", ":2"]);
}

#[test]
fn writes_at_their_leader_leave_no_receipts() {
    let mut cluster = one_shard(0);
    let node = leader(&cluster);
    assert_eq!(call(&mut cluster, node, "DEL nothing"), ":0");
    cluster.assert_replicas_agree();
    assert_eq!(receipt_bytes(&cluster), 0);
}
