//! Reads that followers confirm in one exchange, and reads that span the shards of a core.

use coracle_driver::testing::{Cluster, ClusterOptions};
use coracle_engine::testing::{Nowhere, addr, show};
use coracle_engine::{ClientId, Drain, Effects, Input, PeerMessage, ReadMode, Request, Token, Via};
use coracle_raft::{GroupId, Payload};

use crate::cross_shard::{A, A2, B, call, cluster_of, command, total};

const TICK: u64 = 10;
/// The kinds of the two signals, and the bytes of a question.
const ASK: u8 = 13;
const INDEX: u8 = 14;
const ASK_BYTES: usize = 21;

/// Node 1 leads the only shard, in which `A` is "old" on all replicas. A message takes two steps.
fn one_shard(nodes: u32) -> Cluster {
    let options = ClusterOptions { nodes, groups: 1, net_steps: 2..=2, ..Default::default() };
    let mut cluster = Cluster::new(options);
    cluster.configuration();
    cluster.run(30 * TICK);
    assert_eq!(call(&mut cluster, 1, &format!("SET {A} old")), "+OK");
    cluster.run(10 * TICK);
    assert_eq!(cluster.leader(0), Some(addr(1, 0)));
    cluster
}

fn newest() -> Cluster {
    one_shard(3)
}

/// The answer to a command after so many steps.
fn after(cluster: &mut Cluster, node: u32, line: &str, steps: u64) -> Option<String> {
    let args: Vec<_> = line.split(' ').map(str::as_bytes).collect();
    let token = cluster.submit(addr(node, 0), &args);
    cluster.run(steps);
    cluster.answer(token).map(show)
}

fn forwarded(cluster: &Cluster) -> u64 {
    total(cluster, |it| it.forwarded)
}

fn mute_both(cluster: &mut Cluster, a: u32, b: u32) {
    cluster.mute(a, b);
    cluster.mute(b, a);
}

/// Node 1 stands still, and has not heard that `A` is "new". Returns the leader and the follower.
fn replace_the_leader(cluster: &mut Cluster) -> (u32, u32) {
    mute_both(cluster, 1, 2);
    mute_both(cluster, 1, 3);
    cluster.pause(1, true);
    cluster.run(100 * TICK);
    let leader = cluster.leader(0).expect("two nodes run").node.get();
    assert_eq!(call(cluster, leader, &format!("SET {A} new")), "+OK");
    (leader, 5 - leader)
}

/// Gives an input to a node past the network, and returns what it hands out.
fn step(cluster: &mut Cluster, node: u32, input: Input) -> Effects {
    let (core, mut effects) = (cluster.core_mut(addr(node, 0)), Effects::default());
    core.handle(input);
    core.drain(Drain::Urgent, &mut Nowhere, &mut Nowhere, &mut effects);
    effects
}

fn signal(from: u32, bytes: &[u8]) -> Input {
    let message = PeerMessage::Signals(Payload::new(bytes, coracle_crc::crc32c(bytes)));
    Input::Peer { from: addr(from, 0), message }
}

fn only_signal(effects: &Effects) -> Vec<u8> {
    let [(_, PeerMessage::Signals(signals))] = &effects.sends[..] else { panic!("{effects:?}") };
    signals.bytes().to_vec()
}

fn term(cluster: &Cluster, node: u32) -> u64 {
    cluster.core(addr(node, 0)).raft(GroupId::new(0)).expect("it has a replica").term().get()
}

/// Whether a node answers the question of another, which is in `term`, with a read index.
fn confirms(cluster: &mut Cluster, node: u32, asker: u32, term: u64) -> bool {
    let ask = [&[ASK, 0, 0, 0, 0][..], &term.to_le_bytes(), &[1; 8]].concat();
    let sends = step(cluster, node, signal(asker, &ask)).sends;
    let answer = sends.iter().find_map(|(to, message)| match message {
        PeerMessage::Signals(signals) if *to == addr(asker, 0) => Some(signals.bytes()),
        _ => None,
    });
    let answer = answer.filter(|it| it[0] == INDEX).expect("every question is answered");
    answer[ASK_BYTES..][..8] != [0; 8]
}

/// Begins a read of `A` at node 2.
fn begin_read(cluster: &mut Cluster, number: u32) -> Effects {
    let (client, token) = (ClientId(100 + number), Token(number.into()));
    let (command, at) = (command(cluster, &format!("GET {A}")), cluster.wall());
    let request =
        Request { client, token, via: Via::Plain, read_mode: ReadMode::Leader, at, command };
    step(cluster, 2, Input::Request(request))
}

/// The leader's answer to the question that node 2 has handed out.
fn answer_to(cluster: &mut Cluster, effects: &Effects) -> Vec<u8> {
    let ask = only_signal(effects);
    assert_eq!((ask[0], ask.len()), (ASK, ASK_BYTES));
    only_signal(&step(cluster, 1, signal(2, &ask)))
}

fn tokens(effects: &Effects) -> Vec<u64> {
    effects.replies.iter().map(|(token, _)| token.0).collect()
}

#[test]
fn a_follower_reads_after_one_round_trip_to_its_leader() {
    let mut cluster = one_shard(3);
    cluster.kill(3);
    assert_eq!(call(&mut cluster, 1, &format!("SET {A} new")), "+OK");
    let before = forwarded(&cluster);
    let got = after(&mut cluster, 2, &format!("GET {A}"), 5);
    assert_eq!(got.as_deref(), Some("$new"));
    assert_eq!(forwarded(&cluster), before);
}

#[test]
fn a_transaction_fetches_at_a_follower_and_carries_a_time_to_live() {
    let mut cluster = newest();
    assert_eq!(call(&mut cluster, 1, &format!("PEXPIRE {A} 60000")), ":1");
    cluster.run(10 * TICK);
    let before = forwarded(&cluster);
    assert_eq!(call(&mut cluster, 2, &format!("COPY {A} {B}")), ":1");
    assert_eq!(forwarded(&cluster) - before, 1, "only the write goes to the leader");
    let [source, copy] = [A, B].map(|key| call(&mut cluster, 1, &format!("PEXPIRETIME {key}")));
    assert_eq!(source, copy);
}

#[test]
pub(crate) fn a_follower_of_a_later_term_trusts_no_earlier_leader() {
    let mut cluster = newest();
    let (leader, follower) = replace_the_leader(&mut cluster);
    cluster.heal();
    mute_both(&mut cluster, leader, follower);
    mute_both(&mut cluster, leader, 1);
    cluster.pause(1, false);
    assert_eq!(after(&mut cluster, follower, &format!("GET {A}"), 3 * TICK), None, "a stale read");
}

#[test]
pub(crate) fn a_replica_that_does_not_lead_confirms_no_read() {
    let mut cluster = newest();
    let old = term(&cluster, 1);
    assert!(!confirms(&mut cluster, 3, 2, old), "a follower's commit index may be stale");
    let (_, follower) = replace_the_leader(&mut cluster);
    cluster.heal();
    cluster.pause(1, false);
    assert!(cluster.run_until(100 * TICK, |it| term(it, 1) > old));
    assert!(!confirms(&mut cluster, 1, follower, old), "a deposed leader's may be stale");
}

#[test]
pub(crate) fn a_new_leader_confirms_no_read_before_it_has_committed() {
    let mut cluster = newest();
    assert_eq!(call(&mut cluster, 1, &format!("SET {A} new")), "+OK");
    cluster.kill(1);
    assert!(cluster.run_until(100 * TICK, |it| it.leader(0).is_some()));
    let leader = cluster.leader(0).expect("it was waited for").node.get();
    let (follower, term) = (5 - leader, term(&cluster, leader));
    assert!(!confirms(&mut cluster, leader, follower, term), "its commit index may be stale");
    cluster.run(2 * TICK);
    assert!(confirms(&mut cluster, leader, follower, term));
}

#[test]
pub(crate) fn a_leader_answers_only_those_that_are_a_quorum_with_it() {
    let mut cluster = one_shard(6);
    let raft = cluster.core(addr(1, 0)).raft(GroupId::new(0)).expect("it leads");
    let (term, voters) = (raft.term().get(), raft.membership().voters.clone());
    for node in 2..=6 {
        let is_voter = voters.iter().any(|it| it.get() == node);
        assert_eq!(confirms(&mut cluster, 1, node, term), is_voter, "node {node} is no quorum");
    }
}

#[test]
pub(crate) fn an_answer_serves_no_read_that_arrived_after_its_question() {
    let mut cluster = newest();
    let first = begin_read(&mut cluster, 1);
    let answer = answer_to(&mut cluster, &first);
    for number in [2, 3] {
        assert!(begin_read(&mut cluster, number).sends.is_empty(), "a round is in flight");
    }
    let second = step(&mut cluster, 2, signal(1, &answer));
    assert_eq!(tokens(&second), [1], "an old answer");
    let answer = answer_to(&mut cluster, &second);
    assert_eq!(tokens(&step(&mut cluster, 2, signal(1, &answer))), [2, 3], "an old answer");
}

#[test]
fn a_round_without_an_answer_holds_up_other_reads_for_a_tick_at_most() {
    let mut cluster = newest();
    cluster.mute(2, 1);
    assert_eq!(after(&mut cluster, 2, &format!("GET {A}"), 3), None);
    cluster.heal();
    assert_eq!(after(&mut cluster, 2, &format!("GET {A}"), TICK + 5).as_deref(), Some("$old"));
}

#[test]
pub(crate) fn a_follower_goes_by_the_log_time_in_the_answer() {
    let mut cluster = newest();
    assert_eq!(call(&mut cluster, 1, &format!("PEXPIRE {A} 60000")), ":1");
    cluster.run(10 * TICK);
    let asked = begin_read(&mut cluster, 1);
    let mut answer = answer_to(&mut cluster, &asked);
    let time = answer.last_chunk_mut().expect("log time ends it");
    *time = (u64::from_le_bytes(*time) + 60_000).to_le_bytes();
    let effects = step(&mut cluster, 2, signal(1, &answer));
    assert_eq!(effects.replies, [], "an expired key");
    assert!(matches!(effects.sends[..], [(_, PeerMessage::Forward(_))]), "{effects:?}");
}

#[test]
fn a_follower_that_is_behind_leaves_reads_to_its_leader() {
    let faults: [fn(&mut Cluster); 2] = [|it| it.mute(1, 2), |it| it.freeze_disk(2, true)];
    for fault in faults {
        let mut cluster = newest();
        fault(&mut cluster);
        for value in 0..20 {
            assert_eq!(call(&mut cluster, 1, &format!("SET {A} {value}")), "+OK");
        }
        cluster.heal();
        let (get, mget) = (format!("GET {A}"), format!("MGET {A} {A2}"));
        assert_eq!(after(&mut cluster, 2, &get, 7 * TICK).as_deref(), Some("$19"));
        assert_eq!(after(&mut cluster, 2, &get, TICK).as_deref(), Some("$19"), "it waits again");
        assert_eq!(after(&mut cluster, 2, &mget, 3 * TICK).as_deref(), Some("[$19 _]"));
    }
}

#[test]
fn a_lost_question_delays_a_read_by_a_heartbeat_interval() {
    for (line, want) in [(format!("GET {A}"), "$old"), (format!("MGET {A2} {A}"), "[_ $old]")] {
        let mut cluster = newest();
        cluster.mute(2, 1);
        let token = crate::cross_shard::submit(&mut cluster, 2, command(&newest(), &line));
        cluster.run(2);
        cluster.heal();
        cluster.run(8 * TICK);
        assert_eq!(cluster.answer(token).map(show).as_deref(), Some(want));
    }
}

/// Only the leader can end the first key. The later reads of the pipeline must not pass that one.
#[test]
fn pipelined_reads_on_one_bucket_stay_in_order_when_one_needs_the_leader() {
    for delay in 0..2 * TICK {
        let mut cluster = newest();
        assert_eq!(call(&mut cluster, 1, &format!("SET {{{A}}}x 1 PX 60")), "+OK");
        cluster.run(TICK + delay);
        let lines = [format!("GET {{{A}}}x"), format!("GET {A}"), format!("STRLEN {A}")];
        let commands = lines.map(|line| command(&cluster, &line)).into();
        let tokens = cluster.submit_all(addr(2, 0), Via::Plain, ReadMode::Leader, None, commands);
        let got: Vec<_> = tokens.into_iter().map(|token| show(&cluster.wait(token))).collect();
        assert!(got == ["_", "$old", ":3"] || got == ["$1", "$old", ":3"], "{got:?}");
    }
}

#[test]
fn a_read_of_several_shards_takes_one_round_trip() {
    let mut cluster = cluster_of(3, 1);
    assert_eq!(call(&mut cluster, 1, &format!("MSET {A} 1 {B} 2")), "+OK");
    cluster.run(10 * TICK);
    let before = forwarded(&cluster);
    for node in 1..=3 {
        let got = after(&mut cluster, node, &format!("MGET {A} {A2} {B}"), 7);
        assert_eq!(got.as_deref(), Some("[$1 _ $2]"), "node {node}");
    }
    assert_eq!(forwarded(&cluster), before);
}

#[test]
pub(crate) fn a_deposed_leader_serves_no_spanning_read() {
    let mut cluster = newest();
    replace_the_leader(&mut cluster);
    cluster.pause(1, false);
    assert_eq!(after(&mut cluster, 1, &format!("MGET {A} {A2}"), 3 * TICK), None, "a stale read");
}

#[test]
pub(crate) fn a_spanning_read_sees_a_write_that_its_replica_had_not_applied() {
    let mut cluster = newest();
    for (write, want) in
        [(format!("SET {A2} new"), "[$old $new]"), (format!("DEL {A}"), "[_ $new]")]
    {
        call(&mut cluster, 1, &write);
        assert_eq!(call(&mut cluster, 2, &format!("MGET {A} {A2}")), want, "a stale read");
    }
}

#[test]
pub(crate) fn a_spanning_read_waits_for_a_transaction_that_is_decided() {
    for nodes in [1, 3] {
        let mut cluster = cluster_of(nodes, 1);
        for node in 1..=nodes {
            assert_eq!(call(&mut cluster, 1, &format!("MSET {A} {node} {B} {node}")), "+OK");
            let got = call(&mut cluster, node, &format!("MGET {A} {B}"));
            assert_eq!(got, format!("[${node} ${node}]"), "half a transaction");
        }
    }
}
